//! Requests that the agent has refused or does not support. Their senders often carry on without telling anybody.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, count, show_span, times};
use shoal_types::api::{RefusalEntry, RefusalKind, RefusalSource};

/// An older refusal is only a note, so that the warning ends soon after its cause.
const RECENT_MS: u64 = 15 * 60_000;
/// Fewer refused reads are probably somebody trying a command.
const REPEATS_MIN: u64 = 10;
/// Findings of each name.
const LISTED_MAX: usize = 5;

fn needs_action(entry: &RefusalEntry, unix_ms: u64) -> bool {
    let is_casual = match (entry.source.method.as_str(), entry.source.kind) {
        // Programs test for features that way, and a Consul without ACLs or namespaces responds the same. Most keys that
        // read as absent are optional.
        ("GET", RefusalKind::Unsupported) => {
            entry.source.endpoint == "other" || matches!(entry.source.status, 401 | 404)
        }
        ("GET", _) => entry.count < REPEATS_MIN,
        // Many clients register again after such a heartbeat.
        _ => entry.source.status == 404 && entry.count < REPEATS_MIN,
    };
    !is_casual && !entry.registered_since && unix_ms.saturating_sub(entry.last_unix_ms) < RECENT_MS
}

fn describe(entry: &RefusalEntry, unix_ms: u64) -> String {
    let (RefusalSource { caller, method, endpoint, status, .. }, reason) = (&entry.source, &entry.reason);
    let service = if entry.source.service.is_empty() {
        String::new()
    } else {
        format!(" for {}", entry.source.service)
    };
    let (times, age) = (times(entry.count), show_span(unix_ms.saturating_sub(entry.last_unix_ms)));
    let outcome = if entry.registered_since { " (the service has registered since)" } else { "" };
    format!(
        "{caller} sent {method} {endpoint}{service} {times}, last {age} ago, and got {status}: {reason}{outcome}"
    )
}

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let (unsupported, refused): (Vec<_>, Vec<_>) =
        facts.refusals.iter().partition(|entry| entry.source.kind == RefusalKind::Unsupported);
    for (finding, mut entries) in [
        (
            DoctorFinding::new(FindingName::RequestsUnsupported, Severity::Note, "")
                .means("a program that needs keys, sessions or another missing feature of Consul may run without it unnoticed")
                .remedy(
                    "to forward keys, sessions and ACLs, name Consul's servers in the setting consul; otherwise point the \
                     program at Consul, or turn the feature off there",
                ),
            unsupported,
        ),
        (
            DoctorFinding::new(FindingName::RequestsRefused, Severity::Note, "")
                .means("a service may be missing from the catalog, or a caller may have no addresses or outdated ones")
                .remedy("correct what the reason names: the request, its token, an access rule or a limit"),
            refused,
        ),
    ] {
        // Each caller's most urgent entry comes before any caller's second, so that a noisy one hides no other.
        let urgency = |entry: &RefusalEntry| (!needs_action(entry, facts.unix_ms), entry.source.method == "GET");
        entries.sort_by_key(|entry| urgency(entry));
        let mut ranked = Vec::new();
        for (at, entry) in entries.iter().enumerate() {
            let turn = entries[..at].iter().filter(|earlier| earlier.source.caller == entry.source.caller).count();
            ranked.push((!needs_action(entry, facts.unix_ms), turn, at));
        }
        ranked.sort_unstable();
        for (position, (is_note, _, at)) in ranked.into_iter().take(LISTED_MAX).enumerate() {
            let mut seen = describe(entries[at], facts.unix_ms);
            if position + 1 == LISTED_MAX && entries.len() > LISTED_MAX {
                seen += &format!(" (/v1/shoal/refusals lists {})", count(entries.len() - LISTED_MAX, "other"));
            }
            let severity = if is_note { Severity::Note } else { Severity::Warning };
            report.add(DoctorFinding { severity, about: entries[at].source.caller.clone(), ..finding.clone().seen(seen) });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(kind: &str, method: &str, count: u64) -> RefusalEntry {
        let entry = serde_json::json!({
            "kind": kind, "caller": "uid 7", "method": method, "endpoint": "/", "service": "web", "status": 400,
            "reason": "why", "count": count, "first_unix_ms": 0, "last_unix_ms": 0, "registered_since": false,
        });
        serde_json::from_value(entry).expect("is valid")
    }

    fn findings(kind: &str, method: &str, count: u64, age_ms: u64) -> Vec<(&'static str, Severity)> {
        let refusals = vec![refusal(kind, method, count)];
        let mut report = DoctorReport::default();
        judge(&Facts { refusals, unix_ms: age_ms, ..Facts::default() }, &mut report);
        report.findings.iter().map(|finding| (finding.name.as_str(), finding.severity)).collect()
    }

    #[test]
    fn noisy_caller_hides_no_other() {
        let entry = |caller: &str| {
            let mut entry = refusal("denied", "PUT", 1);
            caller.clone_into(&mut entry.source.caller);
            entry
        };
        let refusals = [vec![entry("noisy"); 100], vec![entry("quiet")]].concat();
        let mut report = DoctorReport::default();
        judge(&Facts { refusals, ..Facts::default() }, &mut report);
        let callers: Vec<&str> = report.findings.iter().map(|finding| finding.about.as_str()).collect();
        assert_eq!(callers, ["noisy", "quiet", "noisy", "noisy", "noisy"]);
    }

    #[test]
    fn recent_changes_missing_features_and_repeated_reads_are_warnings() {
        assert_eq!(findings("invalid", "PUT", 1, 0), [("requests_refused", Severity::Warning)]);
        assert_eq!(findings("invalid", "PUT", 1, RECENT_MS), [("requests_refused", Severity::Note)]);
        assert_eq!(findings("unsupported", "GET", 1, 0), [("requests_unsupported", Severity::Warning)]);
        assert_eq!(findings("denied", "GET", 1, 0), [("requests_refused", Severity::Note)]);
        assert_eq!(findings("denied", "GET", REPEATS_MIN, 0), [("requests_refused", Severity::Warning)]);
    }
}
