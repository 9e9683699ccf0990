//! The record of refused and unsupported requests, for the doctor and the dashboard.
//!
//! Many programs carry on after a refusal without telling anybody: a broker starts a cluster of its own, and a proxy drops
//! its routes. Equal refusals share an entry. A full record drops an entry of its most frequent kind and caller, so that a
//! scanner cannot push out the one rejected registration.

use shoal_types::api::{RefusalEntry, RefusalSource};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

const ENTRIES_MAX: usize = 128;
/// For each caller and kind.
const WARNINGS_MAX: usize = 5;
const KEPT_FOR_MS: u64 = 24 * 3_600_000;
const NAME_CHARS_MAX: usize = 128;
const REASON_CHARS_MAX: usize = 400;
/// The endpoints at which a PUT registers a service.
const REGISTRATIONS: [&str; 3] =
    ["/v1/agent/service/register", "/v1/catalog/register", "/v1/shoal/holders/:id"];

/// Marks a response of this agent that does not serve its request. Responses of Consul's servers have none.
#[derive(Debug, Clone)]
pub(crate) struct RefusalNote {
    pub(crate) reason: String,
    /// Whether a 404 means that the agent lacks the feature.
    pub(crate) is_unsupported: bool,
}

/// The entries, the one with the oldest last refusal first.
#[derive(Debug, Default)]
pub(crate) struct RefusalRecord(Mutex<Vec<RefusalEntry>>);

impl RefusalRecord {
    fn current(&self, unix_ms: u64) -> MutexGuard<'_, Vec<RefusalEntry>> {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|entry| unix_ms.saturating_sub(entry.last_unix_ms) < KEPT_FOR_MS);
        entries
    }

    /// Logs a warning for a new entry. A caller gets only a few, so that it does not bury other callers' warnings.
    pub(crate) fn add(&self, mut source: RefusalSource, reason: &str, unix_ms: u64) {
        for name in [&mut source.caller, &mut source.method, &mut source.service] {
            *name = one_line(name, NAME_CHARS_MAX);
        }
        let reason = one_line(reason, REASON_CHARS_MAX);
        let mut entries = self.current(unix_ms);
        let earlier = entries.iter().position(|entry| entry.source == source).map(|at| entries.remove(at));
        let is_similar =
            |entry: &&RefusalEntry| entry.source.kind == source.kind && entry.source.caller == source.caller;
        if earlier.is_none() && entries.iter().filter(is_similar).count() < WARNINGS_MAX {
            let RefusalSource { caller, method, endpoint, service, status, .. } = &source;
            let message = "a request was refused or is not supported; `shoal doctor` counts further ones";
            tracing::warn!(
                target: "shoal::api::call::refusals",
                caller, method, endpoint, service, status, reason, "{message}"
            );
        }
        if entries.len() >= ENTRIES_MAX {
            make_room(&mut entries);
        }
        let (count, first_unix_ms) = earlier.map_or((0, unix_ms), |entry| (entry.count, entry.first_unix_ms));
        entries.push(RefusalEntry {
            source,
            reason,
            count: count + 1,
            first_unix_ms,
            last_unix_ms: unix_ms,
            registered_since: false,
        });
    }

    /// Marks the refused registrations of `service` as settled. They stay listed, because a denial may matter for security.
    pub(crate) fn note_registered(&self, service: &str) {
        for entry in self.0.lock().unwrap_or_else(PoisonError::into_inner).iter_mut() {
            entry.registered_since |= REGISTRATIONS.contains(&entry.source.endpoint.as_str())
                && entry.source.service.eq_ignore_ascii_case(&one_line(service, NAME_CHARS_MAX));
        }
    }

    /// The newest first.
    pub(crate) fn list(&self, unix_ms: u64) -> Vec<RefusalEntry> {
        self.current(unix_ms).iter().rev().cloned().collect()
    }
}

fn make_room(entries: &mut Vec<RefusalEntry>) {
    let (mut of_kind, mut of_caller) = (BTreeMap::<_, usize>::new(), BTreeMap::<_, usize>::new());
    for RefusalEntry { source, .. } in entries.iter() {
        *of_kind.entry(source.kind).or_default() += 1;
        *of_caller.entry((source.kind, &source.caller)).or_default() += 1;
    }
    let crowding = |at: &usize| {
        let source = &entries[*at].source;
        (of_kind[&source.kind], of_caller[&(source.kind, &source.caller)], Reverse(*at))
    };
    if let Some(at) = (0..entries.len()).max_by_key(crowding) {
        entries.remove(at);
    }
}

/// Text from a client as one line of limited length.
pub(crate) fn one_line(text: &str, chars_max: usize) -> String {
    text.trim().chars().take(chars_max).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_types::api::RefusalKind;

    fn source(kind: RefusalKind, caller: &str, service: &str) -> RefusalSource {
        let (caller, service) = (caller.to_owned(), service.to_owned());
        RefusalSource {
            kind,
            caller,
            method: "PUT".to_owned(),
            endpoint: "/".to_owned(),
            service,
            status: 400,
        }
    }

    #[test]
    fn floods_of_refusals_are_bounded_and_push_out_no_other_caller() {
        let record = RefusalRecord::default();
        record.add(source(RefusalKind::Invalid, "nomad", "web"), "invalid", 0);
        for n in 0..1_000 {
            let long = format!("{n}\n{}", "x".repeat(1_000));
            record.add(source(RefusalKind::Denied, &long, ""), &long, n);
            record.add(source(RefusalKind::Invalid, "script", &long), &long, n);
        }
        let entries = record.list(1_000);
        assert_eq!(entries.len(), ENTRIES_MAX);
        assert_eq!(entries[ENTRIES_MAX - 1].source.caller, "nomad");
        let newest = &entries[0];
        assert!(newest.reason.starts_with("999 x"));
        assert_eq!((newest.source.service.len(), newest.reason.len()), (NAME_CHARS_MAX, REASON_CHARS_MAX));
    }

    #[test]
    fn equal_refusals_share_an_entry_until_a_day_after_the_last() {
        let record = RefusalRecord::default();
        record.add(source(RefusalKind::Invalid, "nomad", "web"), "first", 10);
        record.add(source(RefusalKind::Invalid, "nomad", "web"), "second", 20);
        let [entry] = &record.list(KEPT_FOR_MS + 19)[..] else { panic!("expected one entry") };
        assert_eq!(
            (entry.count, entry.first_unix_ms, entry.last_unix_ms, &*entry.reason),
            (2, 10, 20, "second")
        );
        assert!(record.list(KEPT_FOR_MS + 20).is_empty());
    }
}
