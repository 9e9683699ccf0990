//! Requests that the agent has refused or does not support. Their senders often carry on without telling anybody.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, count, show_span, times};

/// An older refusal is only a note, so that the warning ends soon after its cause.
const RECENT_MS: u64 = 15 * 60_000;
/// Fewer refused reads are probably somebody trying a command.
const REPEATS_MIN: u64 = 10;
/// Findings of each name.
const LISTED_MAX: usize = 5;

/// Equal refusals of one caller.
#[derive(Debug, Clone, serde::Deserialize)]
pub(crate) struct RefusalFacts {
    kind: String,
    caller: String,
    method: String,
    endpoint: String,
    service: String,
    status: u16,
    reason: String,
    count: u64,
    last_unix_ms: u64,
    #[serde(default)]
    registered_since: bool,
}

impl RefusalFacts {
    fn needs_action(&self, unix_ms: u64) -> bool {
        let is_casual = match (self.method.as_str(), self.kind.as_str()) {
            // Programs test for features that way, and a Consul without ACLs or namespaces responds the same. Most keys that
            // read as absent are optional.
            ("GET", "unsupported") => self.endpoint == "other" || matches!(self.status, 401 | 404),
            ("GET", _) => self.count < REPEATS_MIN,
            // Many clients register again after such a heartbeat.
            _ => self.status == 404 && self.count < REPEATS_MIN,
        };
        !is_casual && !self.registered_since && unix_ms.saturating_sub(self.last_unix_ms) < RECENT_MS
    }

    fn describe(&self, unix_ms: u64) -> String {
        let Self { caller, method, endpoint, status, reason, .. } = self;
        let service = if self.service.is_empty() { String::new() } else { format!(" for {}", self.service) };
        let (times, age) = (times(self.count), show_span(unix_ms.saturating_sub(self.last_unix_ms)));
        let outcome = if self.registered_since { " (the service has registered since)" } else { "" };
        format!(
            "{caller} sent {method} {endpoint}{service} {times}, last {age} ago, and got {status}: {reason}{outcome}"
        )
    }
}

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let (unsupported, refused): (Vec<_>, Vec<_>) =
        facts.refusals.iter().partition(|entry| entry.kind == "unsupported");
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
        let urgency = |entry: &RefusalFacts| (!entry.needs_action(facts.unix_ms), entry.method == "GET");
        entries.sort_by_key(|entry| urgency(entry));
        let mut ranked = Vec::new();
        for (at, entry) in entries.iter().enumerate() {
            let turn = entries[..at].iter().filter(|earlier| earlier.caller == entry.caller).count();
            ranked.push((!entry.needs_action(facts.unix_ms), turn, at));
        }
        ranked.sort_unstable();
        for (position, (is_note, _, at)) in ranked.into_iter().take(LISTED_MAX).enumerate() {
            let mut seen = entries[at].describe(facts.unix_ms);
            if position + 1 == LISTED_MAX && entries.len() > LISTED_MAX {
                seen += &format!(" (/v1/shoal/refusals lists {})", count(entries.len() - LISTED_MAX, "other"));
            }
            let severity = if is_note { Severity::Note } else { Severity::Warning };
            report.add(DoctorFinding { severity, about: entries[at].caller.clone(), ..finding.clone().seen(seen) });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(kind: &str, method: &str, count: u64) -> RefusalFacts {
        let entry = serde_json::json!({
            "kind": kind, "caller": "uid 7", "method": method, "endpoint": "/", "service": "web", "status": 400,
            "reason": "why", "count": count, "last_unix_ms": 0,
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
        let entry = |caller: &str| RefusalFacts { caller: caller.to_owned(), ..refusal("denied", "PUT", 1) };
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
