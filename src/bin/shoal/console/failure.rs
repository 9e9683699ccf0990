use super::Exit;
use shoal::client::{Error, default_socket_path, default_socket_path_for};
use shoal_protocol::model::phrases::INVALID_PATH;
use shoal_protocol::model::phrases::TOKEN_EXPECTED;
use std::io;
use std::path::Path;

/// Why a command failed.
#[derive(Debug)]
pub(crate) enum CliFailure {
    /// The reader closed the output, as `head` does. This is not an error.
    Closed,
    /// An error to print.
    Message {
        /// The result of the command.
        exit: Exit,
        /// The text, without the program's name.
        message: String,
    },
}

impl CliFailure {
    /// A negative answer, with exit code 1.
    pub(crate) fn no(message: impl Into<String>) -> Self {
        Self::Message { exit: Exit::No, message: message.into() }
    }

    /// Invalid arguments, with exit code 2.
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::Message { exit: Exit::Usage, message: message.into() }
    }
}

impl From<io::Error> for CliFailure {
    /// Converts an error from writing the result.
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            return Self::Closed;
        }
        Self::no(format!("cannot write the output: {error}"))
    }
}

impl From<Error> for CliFailure {
    fn from(error: Error) -> Self {
        if matches!(&error, Error::Api { status: 404, message } if message.starts_with(INVALID_PATH)) {
            return Self::no(format!(
                "the agent does not know this request\n`shoal info` shows its version; if it is older than this command \
                 ({}), restart it with the new binary",
                shoal::VERSION
            ));
        }
        let exit = match &error {
            Error::NoAgent { .. } | Error::Untrusted { .. } => Exit::NoAgent,
            Error::Invalid { .. } | Error::Api { status: 400, .. } => Exit::Usage,
            _ => Exit::No,
        };
        let hint = match &error {
            Error::NoAgent { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
                "\nthis user may not open the socket: use sudo, or join the socket's group (shoal, if packaged; in a \
                 unit, SupplementaryGroups=shoal); see socket_group and socket_mode in the agent's configuration"
            }
            Error::NoAgent { path, .. } if is_host_and_port(path) => {
                "\nthis was taken as the path of a socket; for TCP, write --socket tcp://HOST:PORT"
            }
            Error::Api { status: 403, message } if message.contains(TOKEN_EXPECTED) => {
                "\nthis command sends the token from the environment variable SHOAL_HTTP_TOKEN"
            }
            Error::NoAgent { .. } => {
                "\nstart one on this host with `shoal agent`, or pass another socket with --socket or $SHOAL_SOCKET"
            }
            Error::Protocol { .. } => "\nthis may not be the socket of a shoal agent",
            _ => "",
        };
        let elsewhere = match &error {
            Error::NoAgent { path, source } if source.kind() == io::ErrorKind::NotFound => {
                let of_root = default_socket_path_for(|_| None, 0);
                agent_of_root(Path::new(path), &default_socket_path(), &of_root)
            }
            _ => String::new(),
        };
        Self::Message { exit, message: format!("{error}{hint}{elsewhere}") }
    }
}

fn is_host_and_port(path: &str) -> bool {
    !path.contains('/') && path.rsplit(':').next().is_some_and(|port| port.parse::<u16>().is_ok())
}

/// Returns a hint to use `sudo` if `path` is `own`, the default socket of a user other than root. An agent that was
/// started with `sudo` has the default socket `of_root`, whose directory other users may be unable to search.
fn agent_of_root(path: &Path, own: &Path, of_root: &Path) -> String {
    if path != own || path == of_root || matches!(of_root.try_exists(), Ok(false)) {
        return String::new();
    }
    format!(
        "\nthe socket of the system's agent is {0}: run this command with sudo, or with --socket {0}; in a unit, set \
         Environment=SHOAL_SOCKET={0} and SupplementaryGroups=shoal",
        of_root.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_default_socket_of_an_ordinary_user_suggests_sudo() {
        let dir = tempfile::tempdir().expect("a directory");
        let (own, of_root) = (Path::new("/run/user/1000/shoal/agent.sock"), dir.path().join("agent.sock"));
        let hint = |path: &Path, own: &Path| agent_of_root(path, own, &of_root);
        assert!(hint(own, own).is_empty(), "the system has no agent either");

        std::fs::write(&of_root, "").expect("is written");
        assert!(hint(own, own).contains(&format!("is {}: run this command with sudo", of_root.display())));
        assert!(hint(&of_root, &of_root).is_empty(), "root has this default itself");
        assert!(hint(Path::new("/tmp/other.sock"), own).is_empty(), "the user named another socket");
    }

    #[test]
    fn unknown_path_suggests_to_compare_versions() {
        let message = "Invalid URL path: not a recognized HTTP API endpoint".to_owned();
        let failure = CliFailure::from(Error::Api { status: 404, message });
        assert!(
            matches!(failure, CliFailure::Message { message, .. } if message.starts_with("the agent does not know") && message.contains("if it is older"))
        );
    }
}
