//! Remarks about a configuration that do not prevent the agent from starting.

use std::fmt;

/// A remark for users.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Remark {
    text: String,
    /// Whether something cannot work as written. An agent still starts with it, but `config check` fails, and
    /// a reload that adds it is rejected.
    is_fault: bool,
}

impl Remark {
    pub(super) fn new(text: String, is_fault: bool) -> Self {
        Self { text: crate::model::without_keys(&text), is_fault }
    }

    /// Whether something cannot work as written.
    pub(crate) const fn is_fault(&self) -> bool {
        self.is_fault
    }

    /// Logs the remark.
    pub(in crate::agent) fn log(&self) {
        let reason = &self.text;
        if self.is_fault {
            tracing::error!(%reason, "a part of the configuration cannot work as it is written");
        } else {
            tracing::warn!(%reason, "a part of the configuration may not do what was intended");
        }
    }
}

impl fmt::Display for Remark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
