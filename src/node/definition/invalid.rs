//! The reason why a registration is rejected.

/// Describes an invalid registration in Consul's words.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Invalid {
    pub text: String,
    pub(crate) kind: InvalidKind,
}

/// What is invalid. Consul's API answers each kind with another status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InvalidKind {
    /// The body, or the value of a field.
    Value,
    /// The service or check that is named does not exist.
    Unknown,
    /// A tagged address does not fit its tag.
    TaggedAddress,
}

impl Invalid {
    pub(super) fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), kind: InvalidKind::Value }
    }

    /// No check has this id.
    pub(crate) fn unknown_check(id: &str) -> Self {
        let text =
            format!("Unknown check ID {id:?}. Ensure that the check ID is passed, not the check name.");
        Self { text, kind: InvalidKind::Unknown }
    }

    pub(super) fn unknown_service(text: String) -> Self {
        Self { text, kind: InvalidKind::Unknown }
    }

    pub(super) fn tagged_address(text: String) -> Self {
        Self { text, kind: InvalidKind::TaggedAddress }
    }
}
