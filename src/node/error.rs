//! Reasons why a node does not start.

use super::host::NoAddress;
use super::persist::DataDirError;
use std::io;
use std::net::SocketAddr;

/// Why a node did not start. A failed start leaves nothing behind except directories.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// A value that was given to the builder is invalid.
    #[error("{what} {value:?}: expected {want}")]
    Invalid {
        /// The name of the value.
        what: &'static str,
        /// The value; empty for a key.
        value: String,
        /// The expected values.
        want: String,
    },
    /// The key file cannot be read or is invalid.
    #[error("key file {path}: {error}")]
    KeyFile {
        /// The file.
        path: String,
        /// What is wrong, and what was expected. Never contains any content of the file.
        error: String,
    },
    /// This host does not have such an address.
    #[error(transparent)]
    NoAddress(#[from] NoAddress),
    /// Another process uses the gossip address.
    #[error(
        "gossip address {0} is in use by another process: expected a free port (0 lets the system choose)"
    )]
    InUse(SocketAddr),
    /// The gossip address cannot be bound.
    #[error("cannot receive gossip at {addr}: {error}")]
    Gossip {
        /// The address.
        addr: SocketAddr,
        /// The error of the system.
        error: io::Error,
    },
    /// Gossip would leave the host unencrypted, so others could read and forge it.
    #[error(
        "bind {0}: expected a loopback address, or a key, or allow_plaintext: without a key gossip that leaves \
         this host is readable and forgeable by others"
    )]
    Plaintext(SocketAddr),
    /// Another live node has the name.
    #[error(
        "node name {name:?}: the live node at {holder} has it: expected a name that is unique in the cluster"
    )]
    NameTaken {
        /// The name.
        name: String,
        /// The address of the other node.
        holder: SocketAddr,
    },
    /// The data directory cannot be used.
    #[error("{}", without_flags(.0))]
    DataDir(#[from] DataDirError),
    /// A thread or the runtime cannot be started.
    #[error("cannot start: {0}")]
    System(#[from] io::Error),
}

/// The text of an error, without the flags of the command line that its own text recommends.
fn without_flags(error: &DataDirError) -> String {
    match error {
        DataDirError::InUse { dir, holder } => {
            format!("data directory {} is in use by another node{holder}", dir.display())
        }
        DataDirError::Io { what, path, error } => format!("cannot {what} {}: {error}", path.display()),
    }
}

/// Prints the sentence, because `main` and `unwrap` show this form.
impl std::fmt::Debug for StartError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}
