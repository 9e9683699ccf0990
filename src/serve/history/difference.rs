//! Says how two versions of a record differ, such as `priority 1 -> 0; meta.version 14.2 -> 15.0`.
//!
//! The observation of a change points to the record that it replaced, so this needs no copy of the catalog. Records are
//! destructured, so that a new field cannot be forgotten. Fields that affect routing come first, because the text is bounded.
//!
//! Values are truncated to 60 characters, and the list to 600 bytes. For changes that were made while the agent was down, the list
//! covers only an instance's status, priority, address, port and tags.

use super::state::InstanceState;
use crate::client::{Endpoint, format_duration};
use crate::model::{
    ActiveCheck, CheckDefinition, CheckKind, CheckTarget, CheckText, OnAgentFailure, PRIORITY_KEY,
    PackedCheck, PackedService, ServiceLocality, ServiceRecord, check_field, named_ports, names_secret,
    tagged_urls, without_keys, without_passwords,
};
use crate::view::{ChangeKind, EventName, Observation, ReplacedRecord};
use std::collections::{BTreeMap, BTreeSet};

/// Further changes are only counted.
pub(super) const DIFFERENCE_BYTES_MAX: usize = 600;
const VALUE_CHARS_MAX: usize = 60;
/// What a long value keeps before its first difference.
const CONTEXT_CHARS: usize = 20;

/// The changes so far.
#[derive(Default)]
struct RecordDifference {
    text: String,
    omitted: usize,
}

/// `None` unless the observation is an update.
pub(super) fn of_update(observation: &Observation) -> Option<String> {
    let mut difference = RecordDifference::default();
    match (observation.event, observation.replaced.as_ref()?, &observation.change.kind) {
        (EventName::InstanceUpdated, ReplacedRecord::Instance(old), ChangeKind::InstanceChanged(new, _)) => {
            difference.instance(old, &new.record);
        }
        (EventName::CheckUpdated, ReplacedRecord::Check(old), ChangeKind::CheckChanged { check, .. }) => {
            difference.check(old, &check.record);
        }
        (EventName::CheckUpdated, ReplacedRecord::Definition { old, new }, _) => {
            difference.definition(old, new)
        }
        (EventName::MemberTags, ReplacedRecord::Member(old), ChangeKind::MemberChanged(new)) => {
            difference.pairs("", &old.record.tags, &new.record.tags);
        }
        (EventName::MemberVersion, ReplacedRecord::Member(old), ChangeKind::MemberChanged(new)) => {
            difference.field("version", &old.record.agent_version, &new.record.agent_version);
        }
        _ => return None,
    }
    Some(difference.finish())
}

/// What recorded states show of a change. They have no metadata, and their weight is the weight that lookups
/// return.
pub(super) fn of_states(old: &InstanceState, new: &InstanceState) -> String {
    let mut difference = RecordDifference::default();
    difference.field("priority", &old.priority, &new.priority);
    difference.field("address", &old.address, &new.address);
    difference.field("port", &old.port, &new.port);
    difference.tags(&old.tags, &new.tags);
    difference.finish()
}

impl RecordDifference {
    fn instance(&mut self, old: &PackedService, new: &PackedService) {
        self.field("priority", &old.priority(), &new.priority());
        let mut records = [old.unpack(), new.unpack()];
        if old.priority() != new.priority() {
            for record in &mut records {
                record.meta.remove(PRIORITY_KEY);
            }
        }
        self.optional("signer", old.claimed_key().as_deref(), new.claimed_key().as_deref());
        if let (Some(old), Some(new)) = (old.signed_ip(), new.signed_ip()) {
            self.field("signed address", &old, &new);
        }
        let [old, new] = &records;
        let ServiceRecord {
            id: _,
            name,
            tags,
            address,
            tagged_addresses: _,
            port,
            socket_path,
            meta,
            weights,
            enable_tag_override,
            extensions,
        } = old;
        self.field("address", address, &new.address);
        self.field("port", port, &new.port);
        self.field("socket", socket_path, &new.socket_path);
        self.field("weight", &weights.passing, &new.weights.passing);
        self.field("warning weight", &weights.warning, &new.weights.warning);
        self.pairs("", &optional_fields(old), &optional_fields(new));
        self.tags(tags, &new.tags);
        self.pairs("meta.", meta, &new.meta);
        self.field("name", name, &new.name);
        self.field("enable_tag_override", enable_tag_override, &new.enable_tag_override);
        if self.text.is_empty() {
            self.undisclosed("fields that this version does not know", extensions, &new.extensions);
        }
    }

    fn check(&mut self, old: &PackedCheck, new: &PackedCheck) {
        let CheckText {
            id: _,
            name,
            service_id: _,
            status: _,
            notes,
            output: _,
            kind,
            interval,
            timeout,
            mut extensions,
        } = old.read();
        let mut new = new.read();
        // A check has this field only while it is critical.
        extensions.remove(&check_field::REMOVAL_DELAY);
        new.extensions.remove(&check_field::REMOVAL_DELAY);
        self.field("type", kind, new.kind);
        self.field("interval", interval, new.interval);
        self.field("timeout", timeout, new.timeout);
        self.field("name", name, new.name);
        self.field("notes", notes, new.notes);
        self.undisclosed("fields that this version does not know", &extensions, &new.extensions);
    }

    /// What only the host of a check knows. [`Self::check`] has the rest.
    fn definition(&mut self, old: &CheckDefinition, new: &CheckDefinition) {
        match (&old.kind, &new.kind) {
            (CheckKind::Ttl { ttl: old }, CheckKind::Ttl { ttl: new }) => {
                self.field("ttl", &format_duration(*old), &format_duration(*new));
            }
            (CheckKind::Alias(old), CheckKind::Alias(new)) => self.undisclosed("alias", old, new),
            (CheckKind::ActiveCheck(old), CheckKind::ActiveCheck(new)) => self.active_check(old, new),
            _ => {}
        }
        let [before, after] = [old, new].map(|check| check.deregister_critical_after.map(format_duration));
        self.optional("deregister_critical_service_after", before.as_deref(), after.as_deref());
        self.field("output_max_size", &old.output_bytes_max, &new.output_bytes_max);
    }

    fn active_check(&mut self, old: &ActiveCheck, new: &ActiveCheck) {
        let [before, after] = [old, new].map(|check| match &check.target {
            CheckTarget::Http(http) => Some(http.url.as_str()),
            CheckTarget::Tcp { address, .. }
            | CheckTarget::Udp { address }
            | CheckTarget::Grpc { address, .. }
            | CheckTarget::H2Ping { address, .. } => Some(address.as_str()),
            CheckTarget::Script { .. } => None,
        });
        self.optional("target", before, after);
        if before == after {
            // Arguments, headers and bodies hold secrets in forms that no mask knows.
            self.undisclosed(
                if before.is_some() { "request options" } else { "command" },
                &old.target,
                &new.target,
            );
        }
        self.field("success_before_passing", &old.successes_before_passing, &new.successes_before_passing);
        self.field("failures_before_warning", &old.failures_before_warning, &new.failures_before_warning);
        self.field("failures_before_critical", &old.failures_before_critical, &new.failures_before_critical);
    }

    fn tags(&mut self, old: &[String], new: &[String]) {
        let [before, after] = [old, new].map(BTreeSet::from_iter);
        for (verb, these, others) in [("removed", &before, &after), ("added", &after, &before)] {
            for tag in these.difference(others) {
                self.push(&format!("tag {} {verb}", excerpt(&masked(tag), 0)));
            }
        }
        if before == after {
            self.undisclosed("order or repetition of tags", &old, &new);
        }
    }

    fn pairs(&mut self, prefix: &str, old: &BTreeMap<String, String>, new: &BTreeMap<String, String>) {
        for key in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
            self.optional(
                &format!("{prefix}{key}"),
                old.get(key).map(String::as_str),
                new.get(key).map(String::as_str),
            );
        }
    }

    fn field<T: PartialEq + ToString + ?Sized>(&mut self, name: &str, old: &T, new: &T) {
        if old != new {
            self.optional(name, Some(&old.to_string()), Some(&new.to_string()));
        }
    }

    fn optional(&mut self, name: &str, old: Option<&str>, new: Option<&str>) {
        if old == new {
            return;
        }
        let is_secret = names_secret(name) || !without_passwords(&format!("{name}=x")).ends_with('x');
        let [old, new] = [old, new]
            .map(|value| value.map(|value| if is_secret { "***".to_owned() } else { masked(value) }));
        let common = match (&old, &new) {
            (Some(old), Some(new)) => old.chars().zip(new.chars()).take_while(|(a, b)| a == b).count(),
            _ => 0,
        };
        let name = excerpt(name, 0);
        if old == new {
            return self.push(&format!("{name} changed (masked)"));
        }
        let [old, new] = [old, new]
            .map(|value| value.map_or_else(|| "(none)".to_owned(), |value| excerpt(&value, common)));
        self.push(&format!("{name} {old} -> {new}"));
    }

    fn undisclosed<T: PartialEq>(&mut self, name: &str, old: &T, new: &T) {
        if old != new {
            self.push(&format!("{name} changed"));
        }
    }

    fn push(&mut self, change: &str) {
        if self.text.is_empty() {
            change.clone_into(&mut self.text);
        } else if self.text.len() + change.len() <= DIFFERENCE_BYTES_MAX {
            self.text.extend(["; ", change]);
        } else {
            self.omitted += 1;
        }
    }

    fn finish(self) -> String {
        if self.omitted == 0 { self.text } else { format!("{}; and {} more", self.text, self.omitted) }
    }
}

/// The tagged addresses and the known extensions of an instance.
fn optional_fields(record: &ServiceRecord) -> BTreeMap<String, String> {
    let ServiceLocality { region, zone } = ServiceLocality::of(&record.extensions).unwrap_or_default();
    let on_failure =
        if record.on_agent_failure() == OnAgentFailure::Critical { "critical" } else { "verify" };
    let plain = [("region", region), ("zone", zone), ("on_agent_failure", on_failure.to_owned())];
    let mut fields: BTreeMap<String, String> = plain
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| (name.to_owned(), value))
        .collect();
    for port in named_ports(&record.extensions) {
        let default = if port.is_default { " (default)" } else { "" };
        fields.insert(format!("port.{}", port.name), format!("{}{default}", port.port));
    }
    for (tag, tagged) in record.tagged_addresses.iter().chain(&tagged_urls(&record.extensions)) {
        fields.insert(format!("address.{tag}"), Endpoint::join(&tagged.address, tagged.port));
    }
    fields
}

fn masked(value: &str) -> String {
    without_keys(&without_passwords(value))
}

/// A short value whole, and of a long one the part around the character `focus`.
fn excerpt(value: &str, focus: usize) -> String {
    let length = value.chars().count();
    if length == 0 {
        return "\"\"".to_owned();
    }
    let skipped = focus.saturating_sub(CONTEXT_CHARS).min(length.saturating_sub(VALUE_CHARS_MAX));
    let kept: String = value.chars().skip(skipped).take(VALUE_CHARS_MAX).collect();
    let [head, tail] =
        [skipped > 0, skipped + VALUE_CHARS_MAX < length].map(|is_cut| if is_cut { "…" } else { "" });
    format!("{head}{kept}{tail}")
}
