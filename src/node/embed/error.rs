//! Errors of a running node.

use crate::client;
use crate::model::NameError;
use crate::node::request::{Request, RequestError};
use std::time::Duration;
use tokio::sync::mpsc::error::TrySendError;

/// Why a call of a [`Node`](super::Node) failed.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An argument is invalid. Nothing was changed.
    #[error("{what} {value:?}: expected {want}")]
    Invalid {
        /// The name of the argument.
        what: &'static str,
        /// Its value.
        value: String,
        /// The expected values.
        want: String,
    },
    /// The service cannot be registered as it is. Nothing was changed.
    #[error("{0}")]
    Service(String),
    /// The node has refused the request, or could not carry it out.
    #[error(transparent)]
    Refused(RequestError),
    /// Too many requests are waiting. Try again in a moment.
    #[error("too many requests are waiting: try again in a moment")]
    Busy,
    /// Too few members have confirmed the leave in time. The node has ended anyway.
    #[error("too few members confirmed within {0:?} that this node left; others may mark it failed")]
    NotLeft(Duration),
    /// No other member was found in time.
    #[error(
        "no other member within {timeout:?} ({seen}): expected a running node with the same key and cluster name"
    )]
    Alone {
        /// How long the node has waited.
        timeout: Duration,
        /// What came from each join address.
        seen: String,
    },
    /// The node has ended.
    #[error("the node has ended")]
    Ended,
}

impl Error {
    pub(super) fn name(what: &'static str, value: &str, error: &NameError) -> Self {
        Self::Invalid { what, value: value.to_owned(), want: error.want.to_owned() }
    }

    pub(super) fn not_sent(error: TrySendError<Request>) -> Self {
        match error {
            TrySendError::Full(_) => Self::Busy,
            TrySendError::Closed(_) => Self::Ended,
        }
    }
}

impl From<RequestError> for Error {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::ShuttingDown => Self::Ended,
            error => Self::Refused(error),
        }
    }
}

impl From<client::Error> for Error {
    fn from(error: client::Error) -> Self {
        Self::Service(error.to_string())
    }
}

/// Prints the sentence, because `main` and `unwrap` show this form.
impl std::fmt::Debug for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}
