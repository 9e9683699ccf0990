//! What a member found at the ports of a node whose agent does not answer.
//!
//! A report is an entry in the table of the member that made it, with a kind of its own. So it is spread and
//! repaired like every entry, and agents that do not know the kind relay it.

use super::codec::{self, Malformed};
use super::frame::Epoch;
use crate::model::{EntryKey, Generation, Incarnation, NodeKey, Port, Version};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Entry kind of reports. The id of the entry is the key of the node in hex.
pub const PORT_REPORT_KIND: u8 = 4;

/// The result of one member's latest port check of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortReport {
    /// The epoch in which the node was accused.
    pub epoch: Epoch,
    /// Its incarnation at that time.
    pub incarnation: Incarnation,
    /// The members that accuse the node make round 1. One member makes each later round. For every port the
    /// latest round counts. Round 0 is about a restarting node, and has `closed` ports if its host seems to be off.
    pub round: u16,
    /// The ports that accepted a connection, in ascending order.
    pub open: Vec<Port>,
    /// The ports that did not, as far as an earlier round had found them open.
    pub closed: Vec<Port>,
}

impl PortReport {
    /// Decodes the body of an entry.
    pub fn decode(body: &[u8]) -> Result<Self, Malformed> {
        codec::decode(body)
    }

    /// Encodes the body of an entry.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Like [`Self::encode`], followed by how far the reporter's copy of the node's table is complete.
    pub(crate) fn encode_with_table(&self, table: (Generation, Version)) -> Vec<u8> {
        codec::encode(&(self, table))
    }

    /// What [`Self::encode_with_table`] has appended. Earlier releases append nothing.
    pub(crate) fn table_in(body: &[u8]) -> Option<(Generation, Version)> {
        codec::decode::<(Self, _)>(body).ok().map(|(_, table)| table)
    }
}

/// The key of the report about a node.
pub fn report_key(subject: NodeKey) -> EntryKey {
    EntryKey::Unknown(PORT_REPORT_KIND, Arc::from(format!("{:016x}", subject.0)))
}

/// The node that a report is about; `None` if this is not the key of a report.
pub fn subject_of(key: &EntryKey) -> Option<NodeKey> {
    let EntryKey::Unknown(PORT_REPORT_KIND, id) = key else { return None };
    let subject = NodeKey(u64::from_str_radix(id, 16).ok()?);
    (report_key(subject) == *key).then_some(subject)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_names_the_node() {
        let subject = NodeKey(0xabc);
        assert_eq!(subject_of(&report_key(subject)), Some(subject));
        for id in ["abc", "+000000000000abc", "000000000000ABC0", ""] {
            assert_eq!(subject_of(&EntryKey::Unknown(PORT_REPORT_KIND, id.into())), None, "{id}");
        }
        assert_eq!(subject_of(&EntryKey::Node), None);
    }
}
