//! Makes a production configuration fit for a sandbox's host.
//!
//! Only listed settings apply, so that a setting that is added later cannot reach outside the sandbox by accident.

use crate::core::Settings;

/// They concern only the agent's own decisions. Listeners, files, keys, access rules, templates, links and forwarding do not.
const INSIDE: [&str; 9] = [
    "on_agent_failure",
    "withdraw_max",
    "udp_checks_need_answer",
    "history_max_mb",
    "service_metrics",
    "record_callers",
    "save_catalog",
    "enable_local_script_checks",
    "query",
];

/// These are off unless the configuration sets them, because a host that a test has failed often would otherwise stay out of
/// lookups for minutes after its repair.
pub(super) const DAMPING: [&str; 2] = ["hold_min", "check_hold_min"];

pub(super) fn stays_inside(key: &str) -> bool {
    INSIDE.contains(&key)
        || Settings::KEYS.contains(&key)
        || key.starts_with("prefer")
        || (key.starts_with("dns_") && key != "dns_recursors")
}
