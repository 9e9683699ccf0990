//! Recognises words in the place of a service's name that were meant as something else.
//!
//! Almost any text is a valid name, so the agent cannot tell: `shoal register web.json` would create a service.

use crate::cli::support::args::Definition;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use shoal::client::Client;
use shoal::serve::suggest::did_you_mean;
use shoal_protocol::model::PRIORITY_KEY;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

const FILE_ADVICE: &str = "put a definition file into the agent's --config-dir and run `shoal reload`";

fn is_file_name(name: &str) -> bool {
    let extension = Path::new(name).extension().and_then(|it| it.to_str()).unwrap_or_default();
    ["json", "hcl", "toml", "yaml", "yml"].contains(&extension.to_lowercase().as_str())
}

/// A job may also be named after a file of its own, such as the one that it exports.
fn is_definition_file(name: &str) -> bool {
    const KEYS: [&str; 5] = ["service", "services", "check", "checks", "name"];
    if !is_file_name(name) || !Path::new(name).is_file() {
        return false;
    }
    let mut beginning = Vec::new();
    File::open(name).and_then(|file| file.take(4_096).read_to_end(&mut beginning)).ok();
    let text = String::from_utf8_lossy(&beginning).to_lowercase();
    let lines = text.lines().filter(|line| !line.trim_start().starts_with(['#', '/']));
    let mut words = lines.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && c != '_'));
    words.find(|word| !word.is_empty()).is_some_and(|first| KEYS.contains(&first))
}

/// What else the name may have been meant as, and what to write instead.
fn resemblance(name: &str, definition: &Definition) -> Option<(&'static str, &'static str)> {
    let has_place = definition.port.is_some() || definition.address.is_some();
    let is_address = name.contains("://") || name.parse::<u16>().is_ok() || with_port(name).is_some();
    if is_file_name(name) && !has_place {
        Some(("a file", FILE_ADVICE))
    } else if is_address && !has_place {
        Some(("an address", "write the name first, and then the port: web 8080"))
    } else if name.starts_with("name=") {
        Some(("a key and a value", "write the name alone"))
    } else {
        None
    }
}

/// The service in a DNS name such as `v2.web.service.consul`.
fn in_dns_name(name: &str) -> Option<&str> {
    name.split_once(".service.")?.0.rsplit('.').next()
}

/// Splits `web:8080`.
fn with_port(name: &str) -> Option<(&str, u16)> {
    let (name, port) = name.rsplit_once(':')?;
    Some((name, port.parse().ok()?))
}

/// Refuses the name of a definition file that exists, and notes what only may be a mistake. With `--id`, any name is taken
/// as meant.
pub(in crate::cli) fn check_registration(
    name: &str,
    definition: &Definition,
    output: &mut Output<'_>,
) -> Result<(), CliFailure> {
    if definition.id.is_none() {
        let hint = "If it is the name, pass --id too";
        if is_definition_file(name) {
            return Err(CliFailure::usage(format!(
                "{name:?} is a definition file: expected the name of a service; {FILE_ADVICE}. {hint}"
            )));
        }
        if let Some((what, advice)) = resemblance(name, definition) {
            output.note(format_args!("the name {name:?} looks like {what}; {advice}. {hint}"));
        }
    }
    let priority = definition.priority.map(|priority| priority.to_string());
    let differs = |(key, value): &&(String, String)| {
        key == PRIORITY_KEY && priority.as_ref().is_some_and(|it| it != value)
    };
    if let Some((key, value)) = definition.meta.iter().find(differs) {
        output.note(format_args!("--meta {key}={value} contradicts --priority: expected one of them"));
    }
    if let Some(service) = in_dns_name(name) {
        output.note(format_args!(
            "the agent adds the DNS suffix by itself: did you mean the name {service:?}?"
        ));
    }
    if let Some(tag) = definition.tags.iter().find(|tag| tag.contains(',') && !tag.contains('=')) {
        output.note(format_args!("{tag:?} is one tag; repeat --tag for several"));
    }
    let has_second_pair =
        |value: &str| value.split(',').skip(1).any(|part| part.contains('=')) && !value.contains(' ');
    if let Some((key, value)) = definition.meta.iter().find(|(_, value)| has_second_pair(value)) {
        output.note(format_args!("{key} has the value {value:?}; repeat --meta for several pairs"));
    }
    Ok(())
}

/// Says that no service has this name, and what may have been meant.
pub(in crate::cli) async fn unknown(client: &Client, name: &str) -> Result<String, CliFailure> {
    if client.status().await.is_ok_and(|status| status.catching_up) {
        return Ok(format!(
            "no service {name:?} is known yet: the agent is still catching up with the cluster"
        ));
    }
    let hint =
        guess(client, name).await?.unwrap_or_else(|| "; `shoal services` lists the services".to_owned());
    Ok(format!("no service {name:?} is registered{hint}"))
}

/// What may have been meant by the name of a service that does not exist, as the end of a sentence.
pub(in crate::cli) async fn guess(client: &Client, name: &str) -> Result<Option<String>, CliFailure> {
    let known = client.services().await?;
    let bare = in_dns_name(name).or(with_port(name).map(|(name, _)| name));
    let hint = match (bare, name) {
        _ if known.keys().any(|known| known.eq_ignore_ascii_case(name)) => return Ok(None),
        (Some(bare), _) => format!("; give the name alone: {bare}"),
        (None, "list" | "ls" | "all" | "services" | "nodes" | "checks") => {
            "; omit the name to get all".to_owned()
        }
        (None, "register" | "deregister") => format!("; the command is `shoal {name}`"),
        (None, _) => did_you_mean(name, known.keys().map(String::as_str)),
    };
    Ok(Some(hint).filter(|hint| !hint.is_empty()))
}

/// What to tell somebody who may have given a definition file instead of an instance's ID.
pub(in crate::cli) fn file_hint(id: &str) -> Option<&'static str> {
    is_file_name(id)
        .then_some("; to remove what a definition file registers, delete the file and run `shoal reload`")
}
