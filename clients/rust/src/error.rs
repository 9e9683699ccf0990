use std::io;
use std::time::Duration;

/// Why a call failed.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No agent listens at the address, or this user may not connect.
    #[error("no agent at {path}: {source}")]
    NoAgent {
        /// The socket's path, or `tcp://HOST:PORT`.
        path: String,
        /// The error from connecting.
        source: io::Error,
    },
    /// Another user controls the default socket path. Nothing was sent.
    #[error(
        "{path} belongs to {owner}, not to you or root, so nothing was sent: if you trust that user, pass the path with \
         --socket or SHOAL_SOCKET; otherwise set XDG_RUNTIME_DIR to a directory of your own"
    )]
    Untrusted {
        /// The socket's path.
        path: String,
        /// The user who owns its directory, or who runs the process that listens there.
        owner: String,
    },
    /// The agent refused the request; the message is the agent's.
    #[error("{message}")]
    Api {
        /// The HTTP status.
        status: u16,
        /// The agent's error text, or the request and the status if it gave none.
        message: String,
    },
    /// The client cannot interpret the answer.
    #[error("{request}: invalid response: {problem}")]
    Protocol {
        /// Method and path.
        request: String,
        /// What was wrong with the answer.
        problem: String,
    },
    /// The connection broke, and a retry was impossible or failed as well.
    #[error("{request}: {source}")]
    Io {
        /// Method and path.
        request: String,
        /// The underlying error.
        source: io::Error,
    },
    /// The agent accepted the request and did not answer in time.
    #[error("{request}: no response from the agent at {path} within {}", super::format_duration(*.after))]
    Timeout {
        /// Method and path.
        request: String,
        /// The agent's address.
        path: String,
        /// How long the client waited.
        after: Duration,
    },
    /// The client rejected a value before it sent a request.
    #[error("{what} {value:?}: expected {want}")]
    Invalid {
        /// What the value stands for.
        what: &'static str,
        /// The value as given.
        value: String,
        /// What is accepted.
        want: &'static str,
    },
}

impl Error {
    /// Whether the agent answered that it does not know the given id.
    pub fn is_unknown(&self) -> bool {
        matches!(self, Self::Api { status: 404, .. })
    }

    /// Whether the agent did not answer or the connection broke. A later retry may succeed.
    pub fn is_unreachable(&self) -> bool {
        matches!(self, Self::NoAgent { .. } | Self::Io { .. } | Self::Timeout { .. })
    }
}

/// Prints the sentence, because `main` and `unwrap` show this form.
impl std::fmt::Debug for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}
