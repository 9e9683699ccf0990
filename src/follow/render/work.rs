//! One pass over the templates of a plan: fetches their data, replaces their files and runs the commands.

use super::message::{self, RenderJob, WorkerOutcome as Rendered};
use super::process::Worker;
use super::seen_names::SeenNames;
use super::table::TemplateTable;
use super::{
    EscapeFormat, RETRY_PAUSE, RenderPass, RenderPlan, RenderReporter, TemplateFile, pending, source,
    stays_unreached, target,
};
use crate::client::{Client, Error, LookupPurpose, Watch};
use crate::edge::disk::disk;
use crate::edge::task;
use crate::follow::command_run::{Attention, CommandCapture, RunEnd, ShellCommand};
use crate::follow::exit::describe_exit;
use nix::sys::signal::Signal;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::Instant;

/// A template may ask about services that earlier answers named. This limits the number of such rounds.
const ROUNDS_MAX: usize = 16;
/// Pause before a failed template or `--exec` command is repeated; doubled each time.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// The result of one template.
enum TemplateOutcome {
    Replaced,
    Unchanged,
    Stopped,
    Unanswered(Error),
    /// An error message for people.
    Failed(String),
}

pub(super) struct Work {
    pub(super) plan: RenderPlan,
    pub(super) client: Client,
    pub(super) table: TemplateTable,
    /// The warnings of the last pass, which are not repeated.
    warned: BTreeSet<String>,
    pub(super) attention: Attention,
    /// The agent has not been asked yet whether it is still catching up.
    pub(super) is_fresh: bool,
    /// The files that did not exist and were rendered without the whole catalog, by their number in the plan.
    provisional: BTreeSet<usize>,
    /// Whether the last pass rendered every template.
    pub(super) is_rendered: bool,
    /// Whether an earlier process replaced a file and ended before the `--exec` command had succeeded.
    is_exec_pending: bool,
    pub(super) exec_retry: RetrySchedule,
    /// For a pass in which a template failed. The cause, such as a full disk, can end without any change in the catalog.
    pub(super) render_retry: RetrySchedule,
}

/// When a step that has failed is repeated.
#[derive(Default)]
pub(super) struct RetrySchedule {
    pub(super) at: Option<Instant>,
    pause: Duration,
}

impl RetrySchedule {
    fn note_failure(&mut self) {
        self.pause = (self.pause * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
        self.at = Some(Instant::now() + self.pause);
    }
}

impl Work {
    pub(super) fn new(
        plan: RenderPlan,
        client: Client,
        signals: UnboundedReceiver<Signal>,
        report: &mut impl RenderReporter,
    ) -> Self {
        let mut seen = SeenNames::default();
        for out in plan.written() {
            if let Err(problem) = seen.load(out) {
                report.warn(&problem);
            }
        }
        Self {
            is_exec_pending: plan.exec.is_some() && plan.written().any(pending::is_marked),
            plan,
            client: client.with_purpose(LookupPurpose::Template),
            table: TemplateTable::new(seen),
            warned: BTreeSet::new(),
            attention: Attention::new(signals),
            is_fresh: true,
            provisional: BTreeSet::new(),
            is_rendered: false,
            exec_retry: RetrySchedule::default(),
            render_retry: RetrySchedule::default(),
        }
    }

    /// Opens the stream of changes, and waits while the agent refuses it for now, as before the first contact with a linked
    /// cluster. Returns `None` if a signal ended the wait.
    pub(super) async fn watch<R: RenderReporter>(
        &mut self,
        report: &mut R,
    ) -> Result<Option<Watch>, R::Stop> {
        let mut is_told = false;
        loop {
            // Events only say which responses are outdated, so the content of a snapshot is never used.
            let client = self.client.with_purpose(LookupPurpose::Monitor);
            match self.attention.or_stopped(client.watch_changes()).await.transpose() {
                Err(error) if is_transient(&error) && !error.is_unreachable() => {
                    if !std::mem::replace(&mut is_told, true) {
                        report.remark(&format!("{error}; the files remain unchanged, retrying"));
                    }
                }
                opened => return Ok(opened?),
            }
            if self.attention.or_stopped(tokio::time::sleep(RETRY_PAUSE)).await.is_none() {
                return Ok(None);
            }
        }
    }

    /// Renders every template, and runs the `--exec` command if a file was replaced.
    pub(super) async fn render_all<R: RenderReporter>(
        &mut self,
        report: &mut R,
    ) -> Result<RenderPass, R::Stop> {
        if self.is_fresh {
            match self.attention.or_stopped(self.client.status()).await {
                Some(Ok(status)) if stays_unreached(&status) => return Ok(RenderPass::Unreached),
                Some(Ok(status)) if status.catching_up => return Ok(RenderPass::TooEarly),
                Some(Ok(_)) => {
                    self.is_fresh = false;
                    if !std::mem::take(&mut self.provisional).is_empty() {
                        self.table.forget_all();
                    }
                }
                Some(Err(error)) if is_transient(&error) => return Ok(RenderPass::Unanswered(error)),
                Some(Err(error)) => return Err(error.into()),
                None => return Ok(RenderPass::Stopped),
            }
        }
        let before = self.table.take_used();
        let (mut replaced, mut failed, mut ended) = (false, false, None);
        for at in 0..self.plan.files.len() {
            match self.render_one(at, report).await? {
                TemplateOutcome::Replaced => replaced = true,
                TemplateOutcome::Unchanged => {}
                TemplateOutcome::Failed(problem) => {
                    report.failed(&problem);
                    failed = true;
                }
                TemplateOutcome::Stopped => ended = Some(RenderPass::Stopped),
                TemplateOutcome::Unanswered(error) => ended = Some(RenderPass::Unanswered(error)),
            }
            // One cluster that cannot be read does not hold up the templates that do not need it.
            if !matches!(ended, None | Some(RenderPass::Unanswered(Error::Api { .. }))) {
                break;
            }
        }
        let whole = !failed && ended.is_none();
        self.table.keep_used(if whole { BTreeSet::new() } else { before });
        let mut warnings: BTreeSet<String> = self.table.warnings().collect();
        if whole && self.client.incomplete_catalog().is_some() {
            warnings.insert(
                "the agent has only a part of the catalog, so services that it does not know are empty"
                    .to_owned(),
            );
        }
        warnings.difference(&self.warned).for_each(|problem| report.warn(problem));
        self.warned = warnings;
        self.is_rendered = whole;
        if failed {
            self.render_retry.note_failure();
        } else {
            self.render_retry = RetrySchedule::default();
        }
        // Even if other templates have to wait: the replaced files must take effect.
        if std::mem::take(&mut self.is_exec_pending) || replaced {
            self.exec_retry = RetrySchedule::default();
            match self.exec(report).await {
                Some(good) => failed |= !good,
                None => ended = Some(RenderPass::Stopped),
            }
        }
        if ended.is_none() {
            // The command may have failed in an earlier pass and not have run since.
            report.round_ended(!failed && self.exec_retry.at.is_none());
        }
        Ok(ended.unwrap_or(if failed { RenderPass::Failed } else { RenderPass::Done }))
    }

    /// Renders the files that do not exist from what the agent knows, because a program may not start without them. Unless
    /// `is_unchanged`, also renders those again that were written so. Returns false if a signal ended it.
    pub(super) async fn render_provisional<R: RenderReporter>(
        &mut self,
        is_unchanged: bool,
        report: &mut R,
    ) -> Result<bool, R::Stop> {
        let monitor = self.client.with_purpose(LookupPurpose::Monitor);
        let strict = std::mem::replace(&mut self.client, monitor);
        let mut replaced = false;
        for at in 0..self.plan.files.len() {
            let file = &self.plan.files[at];
            let is_new = (file.is_printed() || !disk().exists(&file.out)) && self.provisional.insert(at);
            if !is_new && (is_unchanged || !self.provisional.contains(&at)) {
                continue;
            }
            match self.render_one(at, report).await? {
                TemplateOutcome::Replaced => replaced = true,
                TemplateOutcome::Failed(problem) => {
                    report.failed(&problem);
                    self.render_retry.note_failure();
                }
                TemplateOutcome::Stopped => return Ok(false),
                TemplateOutcome::Unanswered(_) if is_new => drop(self.provisional.remove(&at)),
                TemplateOutcome::Unchanged | TemplateOutcome::Unanswered(_) => {}
            }
        }
        self.client = strict;
        Ok(!replaced || self.exec(report).await.is_some())
    }

    /// Runs the `--exec` command, if there is one, and schedules a retry if it fails. Returns `None` if a
    /// signal ended it.
    pub(super) async fn exec<R: RenderReporter>(&mut self, report: &mut R) -> Option<bool> {
        self.exec_retry.at = None;
        let Some(line) = &self.plan.exec else { return Some(true) };
        match self.run::<R>("exec", ShellCommand::new(line)).await {
            TemplateOutcome::Failed(problem) => {
                report.failed(&problem);
                self.exec_retry.note_failure();
                Some(false)
            }
            TemplateOutcome::Stopped => None,
            TemplateOutcome::Replaced | TemplateOutcome::Unchanged | TemplateOutcome::Unanswered(_) => {
                for out in self.plan.written() {
                    if let Err(error) = pending::unmark(out) {
                        let out = out.display();
                        report.remark(&format!(
                            "the marker file next to {out} cannot be removed, so --exec runs again at the next start: {error}"
                        ));
                    }
                }
                Some(true)
            }
        }
    }

    async fn render_one<R: RenderReporter>(
        &mut self,
        at: usize,
        report: &mut R,
    ) -> Result<TemplateOutcome, R::Stop> {
        let rendered = self.text(at).await;
        let out = self.plan.files[at].out.clone();
        // The meanings are saved before the file that depends on them.
        if !self.table.seen().is_empty()
            && !self.plan.files[at].is_printed()
            && let Err(problem) = task::block(|| self.table.seen().save(&out)).await
        {
            report.warn(&problem);
        }
        let (text, left_out) = match rendered {
            Ok(rendered) => rendered,
            Err(step) => return Ok(step),
        };
        left_out.iter().for_each(|what| report.left_out(&out, what));
        if self.plan.files[at].is_printed() {
            report.printed(&text)?;
            return Ok(TemplateOutcome::Replaced);
        }
        let failed =
            |e: io::Error| TemplateOutcome::Failed(format!("{}: cannot be written: {e}", out.display()));
        let prepared = match task::block(|| target::prepare(&out, text.as_bytes())).await {
            Ok(Some(prepared)) => prepared,
            Ok(None) => return Ok(TemplateOutcome::Unchanged),
            Err(error) => return Ok(failed(error)),
        };
        if let Some(line) = &self.plan.verify {
            let line = line.replace("{}", &quoted(prepared.path()));
            let command = ShellCommand::new(&line)
                .env("SHOAL_FILE", Some(prepared.path()))
                .env("SHOAL_OUT", Some(&out));
            match self.run::<R>("verify", command).await {
                TemplateOutcome::Failed(problem) => {
                    return Ok(TemplateOutcome::Failed(format!(
                        "{} remains unchanged: {problem}",
                        out.display()
                    )));
                }
                TemplateOutcome::Stopped => return Ok(TemplateOutcome::Stopped),
                TemplateOutcome::Replaced | TemplateOutcome::Unchanged | TemplateOutcome::Unanswered(_) => {}
            }
        }
        let marked = if self.plan.exec.is_some() { pending::mark(&out) } else { Ok(()) };
        if let Err(error) = task::block(|| marked.and_then(|()| prepared.replace())).await {
            return Ok(failed(error));
        }
        report.wrote(&out)?;
        Ok(TemplateOutcome::Replaced)
    }

    /// Renders a template with the current catalog. Also returns the rows that were left out.
    async fn text(&mut self, at: usize) -> Result<(String, Vec<String>), TemplateOutcome> {
        let TemplateFile { template, out } = &self.plan.files[at];
        let name = template.display().to_string();
        let failed =
            |what: &str, error: io::Error| TemplateOutcome::Failed(format!("{name}: {what}: {error}"));
        let format = self.plan.escape.unwrap_or_else(|| EscapeFormat::of_files(out, template));
        let source = match self.attention.or_stopped(source::read(template)).await {
            Some(source) => source.map_err(|e| failed("cannot be read", e))?,
            None => return Err(TemplateOutcome::Stopped),
        };
        let job = RenderJob { name: name.clone(), source, format };
        let mut worker =
            Worker::start(&job).await.map_err(|e| failed("cannot start a process to render it", e))?;
        // The template will ask the same questions as last time, so send these answers at once.
        let mut answers: message::NewTemplateData<'_> = self.table.known().collect();
        for _ in 0..=ROUNDS_MAX {
            let (reply, text) =
                self.attention.or_stopped(worker.render(&answers)).await.ok_or(TemplateOutcome::Stopped)?;
            self.table
                .note_used(reply.asked)
                .map_err(|problem| TemplateOutcome::Failed(format!("{name}: {problem}")))?;
            let missing = match reply.outcome {
                Rendered::Rendered { left_out } => return Ok((text, left_out)),
                Rendered::Failed(problem) => return Err(TemplateOutcome::Failed(problem)),
                Rendered::Missing(missing) => missing,
            };
            for topic in &missing {
                match self
                    .attention
                    .or_stopped(self.table.fetch(&self.client, topic, self.plan.fails_over))
                    .await
                {
                    Some(Ok(())) => {}
                    Some(Err(error)) if is_transient(&error) => {
                        self.is_fresh = true;
                        return Err(TemplateOutcome::Unanswered(error));
                    }
                    Some(Err(error)) => return Err(TemplateOutcome::Failed(format!("{name}: {error}"))),
                    None => return Err(TemplateOutcome::Stopped),
                }
            }
            answers = missing.iter().filter_map(|topic| self.table.get_entry(topic)).collect();
        }
        Err(TemplateOutcome::Failed(format!(
            "{name}: its requests depend on each other in more than {ROUNDS_MAX} rounds"
        )))
    }

    /// Runs the command of `--NAME`. [`TemplateOutcome::Unchanged`] means that it succeeded.
    async fn run<R: RenderReporter>(&mut self, name: &str, command: ShellCommand) -> TemplateOutcome {
        let capture = CommandCapture::default();
        let command = if R::CAPTURES { command.captured(&capture) } else { command };
        let output = || match capture.text() {
            text if text.is_empty() => text,
            text => format!(": {text}"),
        };
        let command = command.env("SHOAL_SOCKET", Some(self.client.address().to_string()));
        match self.attention.run(command, self.plan.timeout).await {
            Ok(RunEnd::Ended(status)) if status.success() => TemplateOutcome::Unchanged,
            Ok(RunEnd::Ended(status)) => TemplateOutcome::Failed(format!(
                "the command of --{name} failed: {}{}",
                describe_exit(status),
                output()
            )),
            Ok(RunEnd::Late) => {
                let timeout = crate::client::format_duration(self.plan.timeout);
                TemplateOutcome::Failed(format!(
                    "the command of --{name} was killed: it took more than {timeout}{}",
                    output()
                ))
            }
            Ok(RunEnd::Stopped) => TemplateOutcome::Stopped,
            Err(error) => TemplateOutcome::Failed(format!("cannot run /bin/sh for --{name}: {error}")),
        }
    }
}

/// Whether a retry may succeed, because the agent is unreachable or busy. Other errors would repeat.
fn is_transient(error: &Error) -> bool {
    error.is_unreachable() || matches!(error, Error::Api { status: 429 | 500.., .. })
}

/// Quotes `path` as one shell word.
fn quoted(path: &Path) -> String {
    format!("'{}'", path.display().to_string().replace('\'', r"'\''"))
}
