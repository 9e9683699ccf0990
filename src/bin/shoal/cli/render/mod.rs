//! `render`: the flags and messages of [`follow::render`](shoal::follow::render).

use super::Exit;
use super::link::ClusterFlag;
use super::support::args::{self, Common};
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use nix::sys::signal::Signal;
use shoal::client::Client;
use shoal::follow::render::{
    self, EscapeFormat, RenderEnd, RenderPass, RenderPlan, RenderReporter, TemplateFile,
};
use std::path::Path;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;

/// Flags of `shoal render`.
#[derive(Debug, clap::Args)]
#[command(after_help = "TEMPLATE is a minijinja (Jinja2) template with these functions:\n\
    service(\"web\")  the preferred passing and warning instances. backups=true adds fallback instances,\n\
    \x20               all=true adds every instance, passing=true excludes warnings, tag=\"x\" or\n\
    \x20               tag=[\"x\", \"y\"] requires tags, node=\"n1\" picks a node, and cluster=\"eu\" a linked\n\
    \x20               cluster. literal=true turns off consul-template's syntax, such as TAG.NAME.\n\
    \x20               Fields: service, id, node, address, port, endpoint (address:port), tags, meta,\n\
    \x20               node_meta, weight, rank, left_out and health\n\
    services()      all services: name, tags\n\
    nodes()         live nodes: name, address, status, tags\n\
    members()       all nodes, including failed ones: name, address with port, status, tags, rtt_ms\n\
    env(\"NAME\")     an environment variable; the second argument is the default\n\n\
    Extra filters: `host` (::1 becomes [::1]), `word` (a/b becomes a_b) and `ident` (a/b becomes a--2Fb;\n\
    different inputs never collide). Extra tests: `ip` and `hostname`.\n\n\
    Catalog values are escaped for the format of OUT: haproxy, nginx, json, shell or plain (which\n\
    replaces only control characters). Unless you pass --escape, the format is inferred from the names\n\
    of OUT and TEMPLATE. {{ x|safe }} disables escaping.\n\n\
    If OUT is -, the result goes to standard output. Otherwise OUT is replaced atomically, keeping its\n\
    mode and owner, and is left alone if its content is unchanged. With --verify, a shell command\n\
    validates the new file first: {} and $SHOAL_FILE refer to the new file, and $SHOAL_OUT to the file\n\
    being replaced. If rendering or validation fails, the error is printed and the last good file stays\n\
    in place. The --exec command runs after files have been replaced.\n\
    SIGHUP forces a new render. On SIGINT or SIGTERM, the command exits with status 0.\n\
    Exit status 1 with --once: a template or a command failed.\n\n\
    Examples:\n  shoal render upstreams.conf.j2 - --once\n  \
    shoal render haproxy.cfg.j2 /etc/haproxy/haproxy.cfg --verify 'haproxy -c -f {}' \\\n      \
    --exec /usr/local/sbin/reload-haproxy\n  \
    shoal render a.j2:/etc/a.conf b.j2:/etc/b.conf --exec 'systemctl reload ab'")]
pub(crate) struct Render {
    /// TEMPLATE OUT, or one or more TEMPLATE:OUT
    #[arg(required = true, value_name = "TEMPLATE OUT|TEMPLATE:OUT")]
    files: Vec<String>,

    /// Escape catalog values for this format: haproxy, nginx, json, shell or plain
    /// [default: inferred from the file names]
    #[arg(long, value_name = "FORMAT", value_parser = format)]
    escape: Option<EscapeFormat>,

    /// Replace a file only if this command accepts the new content
    #[arg(long, value_name = "CMD")]
    verify: Option<String>,

    /// Run this command after replacing any files
    #[arg(long, value_name = "CMD")]
    exec: Option<String>,

    /// Render once and exit
    #[arg(long, conflicts_with_all = ["interval", "debounce", "max_wait"])]
    once: bool,

    /// Delay rendering until nothing has changed for this long
    #[arg(long, value_name = "DURATION", default_value = "200ms", value_parser = args::duration)]
    debounce: Duration,

    /// Maximum delay between a change and rendering
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = args::duration)]
    max_wait: Duration,

    /// Also render at this interval, to pick up template edits and new round-trip times
    #[arg(long, value_name = "DURATION", value_parser = args::duration)]
    interval: Option<Duration>,

    /// Timeout for each run of the --verify or --exec command
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = args::duration)]
    timeout: Duration,

    #[command(flatten)]
    elsewhere: ClusterFlag,

    #[command(flatten)]
    common: Common,
}

impl Render {
    fn plan(self) -> Result<RenderPlan, CliFailure> {
        let plan = RenderPlan {
            fails_over: self.elsewhere.is_any(),
            files: pairs(&self.files)?,
            escape: self.escape,
            verify: self.verify,
            exec: self.exec,
            debounce: self.debounce,
            max_wait: self.max_wait,
            interval: self.interval,
            timeout: self.timeout,
        };
        if plan.verify.is_some() && plan.files.iter().any(TemplateFile::is_printed) {
            return Err(CliFailure::usage(
                "--verify cannot check standard output (-): expected a file as OUT",
            ));
        }
        Ok(plan)
    }
}

fn format(name: &str) -> Result<EscapeFormat, String> {
    EscapeFormat::parse(name).ok_or_else(|| format!("expected {}", EscapeFormat::WANT))
}

fn pairs(files: &[String]) -> Result<Vec<TemplateFile>, CliFailure> {
    if let Some(pairs) =
        files.iter().map(|text| TemplateFile::parse(text)).collect::<Option<Vec<TemplateFile>>>()
    {
        if !TemplateFile::are_apart(&pairs) {
            return Err(CliFailure::usage(
                "two templates have the same OUT: expected a separate file for each",
            ));
        }
        return Ok(pairs);
    }
    match files {
        [template, out] => Ok(vec![TemplateFile { template: template.into(), out: out.into() }]),
        _ => {
            let files = files.join(" ");
            Err(CliFailure::usage(format!("{files}: expected TEMPLATE OUT, or pairs TEMPLATE:OUT")))
        }
    }
}

pub(super) async fn render(args: Render, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let mut client = args.common.reader(output)?;
    // Handle signals also with --once, so that an interrupted run leaves no temporary file.
    let mut signals = crate::console::signals::signals()
        .map_err(|e| CliFailure::no(format!("cannot receive signals: {e}")))?;
    if !args.elsewhere.is_any() {
        tokio::select! {
            known = args.elsewhere.wait_until_known(&client, args.once, output) => known?,
            () = async { while signals.recv().await == Some(Signal::SIGHUP) {} } => {
                return Ok(if args.once { Exit::No } else { Exit::Done });
            }
        }
        client = args.elsewhere.client(&args.common, None, output).await?;
    }
    keep_rendered(args, client, signals, output).await
}

async fn keep_rendered(
    args: Render,
    client: Client,
    signals: UnboundedReceiver<Signal>,
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    let once = args.once;
    let plan = args.plan()?;
    for out in plan.files.iter().map(|file| file.out.to_string_lossy()).filter(|out| out.contains(':')) {
        output.note(format_args!(
            "warning: {out:?} is the name of the file; pass a command with --exec, not after a colon"
        ));
    }
    if once {
        return match render::once(plan, client, signals, output).await? {
            RenderPass::Done => Ok(Exit::Done),
            // With --once, the exit code says whether the files were written.
            RenderPass::Failed | RenderPass::Stopped | RenderPass::TooEarly | RenderPass::Unreached => {
                Ok(Exit::No)
            }
            RenderPass::Unanswered(error) => Err(error.into()),
        };
    }
    Ok(match render::keep(plan, client, signals, output).await? {
        RenderEnd::Stopped => Exit::Done,
        RenderEnd::Over => Exit::No,
    })
}

impl RenderReporter for Output<'_> {
    type Stop = CliFailure;
    const CAPTURES: bool = false;

    fn printed(&mut self, text: &str) -> Result<(), CliFailure> {
        self.raw(text.as_bytes())?;
        self.flush()
    }

    fn wrote(&mut self, out: &Path) -> Result<(), CliFailure> {
        self.done(format_args!("wrote {}", out.display()))?;
        self.flush()
    }

    fn left_out(&mut self, out: &Path, what: &str) {
        self.note(format_args!("{}: left out: {what}", out.display()));
    }

    fn warn(&mut self, problem: &str) {
        self.note(format_args!("warning: {problem}"));
    }

    fn failed(&mut self, problem: &str) {
        self.error(problem);
    }

    fn incomplete(&mut self, problem: &str) {
        self.error(problem);
    }

    fn remark(&mut self, text: &str) {
        self.note(text);
    }

    fn round_ended(&mut self, _: bool) {}
}

#[cfg(test)]
mod tests;
