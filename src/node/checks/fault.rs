//! The error texts of checks, in the wording that users know from Consul.

use crate::model::show_duration;
use nix::errno::Errno;
use std::error::Error;
use std::time::Duration;

/// The output of a check whose target could not be reached or queried.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct CheckFault(String);

impl CheckFault {
    pub(super) fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// A timeout.
    pub(super) fn timeout(timeout: Duration) -> Self {
        Self(format!("i/o timeout ({})", show_duration(timeout)))
    }

    /// An error with the operation during which it occurred.
    pub(super) fn at(what: impl std::fmt::Display, error: &(dyn Error + 'static)) -> Self {
        Self(format!("{what}: {}", reason(error)))
    }
}

/// Formats an error and its sources, outermost first. Errors of the system are in lower case and without
/// their number (`connection refused`).
pub(super) fn reason(error: &(dyn Error + 'static)) -> String {
    let mut parts: Vec<String> = Vec::new();
    let mut next = Some(error);
    while let Some(error) = next {
        let text = own_text(error);
        // Many errors already contain the text of their source.
        if !parts.last().is_some_and(|last| last.contains(&text)) {
            parts.push(text);
        }
        next = error.source();
    }
    parts.join(": ")
}

fn own_text(error: &(dyn Error + 'static)) -> String {
    let number = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::raw_os_error);
    let Some(number) = number else { return error.to_string() };
    let text = Errno::from_raw(number).desc();
    let mut chars = text.chars();
    let first = chars.next().map(|c| c.to_ascii_lowercase());
    first.into_iter().chain(chars).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;

    #[test]
    fn system_errors_are_worded_as_in_consul() {
        let refused = io::Error::from_raw_os_error(nix::libc::ECONNREFUSED);
        let fault = CheckFault::at("dial tcp 127.0.0.1:1: connect", &refused);
        assert_eq!(fault.to_string(), "dial tcp 127.0.0.1:1: connect: connection refused");
        assert_eq!(CheckFault::timeout(Duration::from_secs(10)).to_string(), "i/o timeout (10s)");
    }

    #[test]
    fn repeated_source_text_is_omitted() {
        let inner = io::Error::other("the disk is gone");
        assert_eq!(reason(&io::Error::other(inner)), "the disk is gone");
    }
}
