//! The encoded form of the keyring, for the network and the disk.
//!
//! This module defines the values only. `core::keys::keyring` decides which entry wins when two keyrings are
//! merged.

use crate::model::{KeyMaterial, NodeKey};
use serde::{Deserialize, Serialize};

/// See [`crate::model::Stamp`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedStamp {
    /// One more than the highest counter that its writer had seen.
    pub counter: u64,
    /// The node that wrote it.
    pub node: NodeKey,
}

/// The entry of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedKey {
    /// The key's id.
    pub id: u32,
    /// When it was installed or removed.
    pub stamp: SharedStamp,
    /// The key; `None` after it was removed.
    pub material: Option<KeyMaterial>,
}

/// A keyring.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedKeyring {
    /// Entries in the order of their ids.
    pub keys: Vec<SharedKey>,
    /// The key that seals datagrams.
    pub primary: KeyMaterial,
    /// When it became the primary key.
    pub primary_stamp: SharedStamp,
    /// Removals up to this counter may have been forgotten. A key that was installed before it and is not
    /// listed was removed.
    pub floor: u64,
}
