//! Separates the valid annotations from the others.
//!
//! Unlike the labels of a container, annotations change on live objects, and every node sees the same Service. So a mistake
//! in one must not take an instance away. An annotation is valid if the agent would accept an instance with it, and with
//! the valid ones before it.

use super::objects::PortProtocol;
use crate::registrar::instance::{InstanceDraft, ReachedAt, ReportedState};
use crate::registrar::settings::{LabelSettings, split_list};
use shoal_protocol::model::CheckStatus;
use std::net::Ipv4Addr;

const FOR_CONTAINERS: [&str; 4] = ["id", "network", "check_script", "check_cmd"];
const SWITCHES: [&str; 6] =
    ["ignore", "all_instances", "single_writer", "check_tcp", "check_tls_skip_verify", "check_grpc_use_tls"];
const SWITCH_WORDS: [&str; 8] = ["true", "yes", "on", "1", "false", "no", "off", "0"];
/// The keys that the plan adds to the metadata, which count against the agent's limit.
const OWN_META: [(&str, &str); 4] =
    [("kubernetes-node", "-"), ("namespace", "-"), ("pod", "-"), ("kubernetes-service", "-")];
/// Bytes of all annotations. They leave room in the 128 KiB that an agent accepts for a service by default.
const BYTES_MAX: usize = 100_000;
/// Characters of a value in a complaint.
const QUOTED_MAX: usize = 80;

type Annotation = (String, String);

/// Appends the valid annotations in `more` to `valid`, and returns a warning for each invalid or doubtful
/// one.
pub(super) fn add_valid<'a>(valid: &mut Vec<&'a Annotation>, more: &'a [Annotation]) -> Vec<String> {
    let are_all_valid =
        more.is_empty() || fault(&valid.iter().copied().chain(more).collect::<Vec<_>>()).is_none();
    let complaint = |annotation: &'a Annotation| {
        valid.push(annotation);
        let verdict = if !are_all_valid && let Some(why) = fault(valid) {
            valid.pop();
            format!("is ignored: {why}")
        } else if is_doubtful_switch(annotation) {
            "counts as true: expected true or false".to_owned()
        } else {
            return None;
        };
        let value: String = annotation.1.chars().take(QUOTED_MAX).collect();
        Some(format!("the annotation {}={value:?} {verdict}", annotation.0))
    };
    more.iter().filter_map(complaint).collect()
}

/// Ignoring such a switch would publish a pod with `shoal.ignore: "y"`.
fn is_doubtful_switch(annotation: &Annotation) -> bool {
    let settings = settings(&[annotation]);
    let is_doubtful = |value: &str| !SWITCH_WORDS.contains(&value.to_ascii_lowercase().as_str());
    let has_one = |port| SWITCHES.into_iter().filter_map(|key| settings.get(port, key)).any(is_doubtful);
    !annotation.1.is_empty() && settings.ports().chain([0]).any(has_one)
}

/// Of two annotations with one name, the later one counts.
pub(super) fn settings(annotations: &[&Annotation]) -> LabelSettings {
    LabelSettings::new(&[], annotations.iter().map(|(key, value)| (key, value)))
}

/// Reads the value of `shoal.port`.
pub(super) fn port_list(text: &str) -> Option<Vec<(u16, PortProtocol)>> {
    let parse = |item: &String| {
        let (number, protocol) = item.split_once('/').unwrap_or((item, "tcp"));
        let protocol = PortProtocol::ALL.into_iter().find(|it| it.as_str().eq_ignore_ascii_case(protocol))?;
        Some((number.parse::<u16>().ok().filter(|number| *number != 0)?, protocol))
    };
    split_list(text).iter().map(parse).collect::<Option<Vec<_>>>().filter(|ports| !ports.is_empty())
}

fn fault(annotations: &[&Annotation]) -> Option<String> {
    let bytes: usize = annotations.iter().map(|(key, value)| key.len() + value.len()).sum();
    if bytes > BYTES_MAX {
        return Some(format!("the annotations would take {bytes} bytes: expected at most {BYTES_MAX}"));
    }
    // The options of checks are only read if there is a check.
    let check = ("shoal.check.tcp".to_owned(), "true".to_owned());
    let settings = settings(&[&[&check], annotations].concat());
    if let Some(unknown) = settings.unknown() {
        return Some(unknown.replacen("label", "annotation", 1));
    }
    if FOR_CONTAINERS.into_iter().any(|key| settings.has(key)) {
        return Some("it is for containers only".to_owned());
    }
    if settings.general("port").is_some_and(|list| port_list(list).is_none()) {
        return Some("expected ports such as 80 or 80,53/udp".to_owned());
    }
    // No port has the number 0, so it gets the general settings.
    settings.ports().chain([0]).find_map(|port| fault_of_port(&settings, port))
}

fn fault_of_port(settings: &LabelSettings, port: u16) -> Option<String> {
    let draft = InstanceDraft {
        settings,
        port,
        id: "pod".to_owned(),
        service: settings.service_name(port, false, || "pod".to_owned()),
        at: &ReachedAt { address: String::new(), from_here: Ipv4Addr::LOCALHOST.into(), port: 1 },
        tags: Vec::new(),
        meta: &OWN_META,
        state_check: ("state".to_owned(), "state".to_owned()),
        allow_scripts: false,
    };
    draft.define(ReportedState::new(CheckStatus::Passing, ""), None).and_then(|it| it.validate()).err()
}
