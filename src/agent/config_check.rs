//! `shoal config check`: validates the configuration, and predicts the next start.

use super::addresses::AgentAddresses;
use super::args::AgentArgs;
use super::config::AgentConfig;
use super::run::{EXIT_WRONG_USE, write_error};
use super::trial;
use crate::client::{Client, default_socket_path, default_socket_path_for};
use crate::model::{RestartForecast, visible};
use shoal_types::api::ForecastReport;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

const LOCALLY: &str = " here, as this user";
const NOT_CHECKED: &str = "free ports, write permissions and name conflicts";
/// Longer than an agent takes to give up reading its files.
const FORECAST_MAX: Duration = Duration::from_secs(5);

/// Checks the configuration. Writes the effective configuration to `out` in the format of a configuration
/// file, followed by comments that list the services and checks defined in the files.
pub fn config_check(args: &AgentArgs, out: &mut dyn Write, err: &mut dyn Write) -> ExitCode {
    let Some(config) = check_files(args, out, err) else { return ExitCode::from(EXIT_WRONG_USE) };
    // The check may run as another user or on another host than the agent, so none of this is an error.
    if let Some(danger) = print_forecast(&local_forecast(&config), LOCALLY, out) {
        write_warning(err, &danger);
    }
    let _ = writeln!(out, "# not checked: {NOT_CHECKED}; `shoal doctor` checks those");
    ExitCode::SUCCESS
}

/// Like [`config_check`], but also fails if the next start would fail or leave the cluster.
pub fn restart_check(args: &AgentArgs, out: &mut dyn Write, err: &mut dyn Write) -> ExitCode {
    let Some(config) = check_files(args, out, err) else { return ExitCode::from(EXIT_WRONG_USE) };
    let (forecast, place) = match forecast_of_agent(&config) {
        Ok(forecast) => (forecast, ""),
        Err(why) => {
            write_warning(
                err,
                &format!("{why}, so this is a local preview, which does not check {NOT_CHECKED}"),
            );
            (local_forecast(&config), LOCALLY)
        }
    };
    if let Some(danger) = print_forecast(&forecast, place, out) {
        write_error(err, &danger);
        return ExitCode::from(EXIT_WRONG_USE);
    }
    // The running agent may still show a valid certificate, which the restart would lose.
    if let Some(setting) = config.certificates.not_valid_now() {
        write_error(
            err,
            &format!(
                "the next start would show the certificate in {setting}: expected one that is valid now"
            ),
        );
        return ExitCode::from(EXIT_WRONG_USE);
    }
    let changes = [forecast.needs_restart, forecast.needs_reload].concat();
    if !changes.is_empty() {
        let _ = writeln!(err, "shoal: the restart changes {}", visible(&changes.join(", ")));
    }
    if !forecast.untested.is_empty() {
        write_warning(
            err,
            &format!("only a real start can try the change of {}", forecast.untested.join(", ")),
        );
    }
    ExitCode::SUCCESS
}

/// Prints the configuration, and what is wrong with it. Returns `None` if it is invalid.
fn check_files(args: &AgentArgs, out: &mut dyn Write, err: &mut dyn Write) -> Option<AgentConfig> {
    let config = AgentConfig::load(args).inspect_err(|fault| write_error(err, fault)).ok()?;
    let (faults, warnings): (Vec<_>, Vec<_>) = config.remarks().iter().partition(|remark| remark.is_fault());
    let tried = trial::run(&config);
    let left_out = tried.iter().flat_map(|(_, left_out)| left_out.iter().cloned());
    let warnings = warnings.into_iter().map(ToString::to_string).chain(left_out);
    let warnings = warnings.chain(super::forecast::missing_templates(&config));
    for warning in warnings.chain(config.unusable_join_programs()).chain(config.lack_of_files()) {
        write_warning(err, &warning);
    }
    faults.iter().for_each(|fault| write_error(err, fault));
    let definitions = match &tried {
        Ok((definitions, _)) if faults.is_empty() => definitions,
        Ok(_) => return None,
        Err(why) => {
            write_error(err, why);
            return None;
        }
    };
    // Ignore a closed pipe: the reader chose to stop.
    let _ = write!(out, "{}", config.to_text());
    for line in AgentAddresses::lines(&config).into_iter().chain(definitions.lines()) {
        let _ = writeln!(out, "# {line}");
    }
    Some(config)
}

/// Includes the sockets that commands use, because the change may be to the socket itself.
fn agent_sockets(config: &AgentConfig) -> impl Iterator<Item = PathBuf> {
    let of_root = default_socket_path_for(|_| None, 0);
    [config.socket().to_owned(), default_socket_path(), of_root].into_iter().filter(|socket| socket.exists())
}

fn write_warning(err: &mut dyn Write, warning: &str) {
    let _ = writeln!(err, "shoal: warning: {}", visible(&crate::model::abridged(warning)));
}

/// Prints the plan as a comment. Returns why a restart is dangerous, if it is.
fn print_forecast(forecast: &RestartForecast, place: &str, out: &mut dyn Write) -> Option<String> {
    let plan = match &forecast.failure {
        Some(why) => format!("the next start would fail{place}: {why}"),
        None => format!("the next start {}", forecast.plan.as_deref().unwrap_or_default()),
    };
    let _ = writeln!(out, "# {}", visible(&plan).replace('\n', " "));
    if forecast.failure.is_some() {
        return Some(plan);
    }
    Some(format!(
        "the next start leaves cluster {}, in which this host has peers",
        forecast.leaves_cluster.as_ref()?
    ))
}

fn local_forecast(config: &AgentConfig) -> RestartForecast {
    match super::forecast::preview(config) {
        Ok(preview) => RestartForecast {
            plan: Some(preview.summary),
            leaves_cluster: preview.leaves,
            ..RestartForecast::default()
        },
        Err(why) => RestartForecast { failure: Some(why), ..RestartForecast::default() },
    }
}

/// The error says why no forecast applies.
fn forecast_of_agent(config: &AgentConfig) -> Result<RestartForecast, String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| error.to_string())?;
    let mut objection = None;
    for socket in agent_sockets(config) {
        match runtime.block_on(ask_agent(&socket, config)) {
            Ok(forecast) => return Ok(forecast),
            Err(why) => objection = objection.or(Some(format!("the agent at {} {why}", socket.display()))),
        }
    }
    Err(objection.unwrap_or_else(|| format!("no agent runs at {}", config.socket().display())))
}

async fn ask_agent(socket: &Path, config: &AgentConfig) -> Result<RestartForecast, String> {
    let request = async { Client::connect(socket)?.get_with_index("/v1/shoal/doctor?restart-only").await };
    let response = tokio::time::timeout(FORECAST_MAX, request).await.map_err(|_| "does not respond")?;
    let (ForecastReport { restart, version, sources }, _) =
        response.map_err(|error| format!("gave no forecast ({error})"))?;
    if version != crate::VERSION {
        return Err("has another version".to_owned());
    }
    if let Some(why) = &restart.unchecked {
        return Err(format!("gave no forecast ({why})"));
    }
    // Symbolic links are resolved now, because a deployment may have moved them since the agent started.
    let sources: Vec<_> = sources.iter().filter_map(|source| std::fs::canonicalize(source).ok()).collect();
    let is_source = |path: &Path| path.canonicalize().is_ok_and(|path| sources.contains(&path));
    let is_read = |path: &Path| is_source(path) || (path.is_file() && path.parent().is_some_and(is_source));
    match config.sources().into_iter().find(|path| !is_read(path)) {
        Some(path) => Err(format!("does not read {}", path.display())),
        None => Ok(restart),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_configuration_is_reported_and_exits_with_2() {
        let args = AgentArgs { bind: Some("nowhere".to_owned()), no_persist: true, ..AgentArgs::default() };
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let code = config_check(&args, &mut out, &mut err);
        assert_eq!(format!("{code:?}"), format!("{:?}", ExitCode::from(2)));
        let said = String::from_utf8(err).expect("is text");
        assert!(said.starts_with("shoal: error: command line: bind = \"nowhere\""), "{said}");
        assert!(out.is_empty());
    }

    #[test]
    fn valid_configuration_is_printed_as_toml() {
        let args = AgentArgs { node: Some("n1".to_owned()), no_persist: true, ..AgentArgs::default() };
        let (mut out, mut err) = (Vec::new(), Vec::new());
        assert_eq!(config_check(&args, &mut out, &mut err), ExitCode::SUCCESS);
        let shown: toml::Table = String::from_utf8(out).expect("is text").parse().expect("is TOML");
        assert_eq!(shown["node"].as_str(), Some("n1"));
        assert_eq!(shown["probe_interval"].as_str(), Some("1s"));
        assert!(String::from_utf8(err).expect("is text").contains("no configuration file was read"));
    }
}
