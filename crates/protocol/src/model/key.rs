//! The commands that change the cluster's keyring.

use super::{KeyId, KeyMaterial, NodeKey};

/// Maximum number of keys in a keyring.
pub const KEYS_MAX: usize = 8;

/// A change of the cluster's keyring.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyringCommand {
    /// Start to accept this key.
    Install(KeyMaterial),
    /// Encrypt with this key, which must be installed. Fails while live members lack the key, unless `force`
    /// is set. Those members cannot read the datagrams of this node then.
    Use {
        /// The key.
        id: KeyId,
        /// Ignore members that lack the key.
        force: bool,
    },
    /// Stop accepting this key. Fails while live members encrypt with it, unless `force` is set. This node
    /// cannot read the datagrams of those members then.
    Remove {
        /// The key.
        id: KeyId,
        /// Ignore members that use the key.
        force: bool,
    },
}

/// Why a change of the keyring was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyringError {
    /// This agent runs without encryption.
    #[error(
        "this agent gossips without encryption: start every agent of the cluster with --key-file first \
         (docs/operations/transitions.md says how, without an outage)"
    )]
    Plaintext,
    /// The keyring has no such key.
    #[error("no key {0} is installed")]
    Unknown(KeyId),
    /// The key is the primary key, with which the cluster encrypts.
    #[error("key {0} is the primary key, with which the cluster encrypts: use another key first")]
    IsPrimary(KeyId),
    /// A different key has the same id.
    #[error("another key already has the id {0}: generate a new key")]
    SameId(KeyId),
    /// The keyring is full.
    #[error("the keyring already has {KEYS_MAX} keys: remove one first")]
    Full,
    /// Live members do not have the key yet.
    #[error(
        "key {id} is missing on {count} live members ({names}): wait until `keyring list` shows it on all members, or force the change"
    )]
    Missing {
        /// The key.
        id: KeyId,
        /// Number of members without it.
        count: usize,
        /// Names of some of them.
        names: String,
    },
    /// Live members still encrypt with the key.
    #[error(
        "key {id} is used by {count} live members ({names}): wait until `keyring list` shows that no member uses it, or force the change"
    )]
    InUse {
        /// The key.
        id: KeyId,
        /// Number of members that use it.
        count: usize,
        /// Names of some of them.
        names: String,
    },
    /// The cluster is rotating to the key in its key files.
    #[error("the cluster is switching to the key in its key files: try again in a few seconds")]
    Rotating,
    /// The agent is leaving the cluster.
    #[error("the agent is leaving")]
    Leaving,
}

/// Orders changes of one keyring entry: the change with the greater stamp wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    /// One more than the highest counter that the writer had seen.
    pub counter: u64,
    /// Whose change it is. Decides between equal counters.
    pub node: NodeKey,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_of_a_command_hides_its_key() {
        let key = KeyMaterial::from_bytes([7; 32]);
        let shown = format!("{:?}", KeyringCommand::Install(key.clone()));
        assert!(shown.contains(&key.id().to_string()) && !shown.contains(&key.to_base64()), "{shown}");
    }
}
