//! Words a remote drain for the commands and the doctor.

use shoal::host::os::shell_word;
use shoal::serve::history::when;
use shoal_types::api::DrainReport;

/// The command that ends the drain.
pub(crate) fn off_command(drain: &DrainReport) -> String {
    let service = drain.service.as_deref().map(|service| format!(" --service={}", shell_word(service)));
    format!("shoal maintenance off --node {}{}", shell_word(&drain.node), service.unwrap_or_default())
}

/// Who has drained it, when and why.
pub(crate) fn drain_origin(drain: &DrainReport) -> String {
    let since = when::show_with_zone(drain.since_unix_ms, &when::now());
    let colon = if drain.reason.is_empty() { "" } else { ": " };
    format!("remote drain by {} since {since}{colon}{}", drain.by, drain.reason)
}
