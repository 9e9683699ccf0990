//! What a member found at the ports of a node whose agent does not answer.
//!
//! A report is an entry in the table of the member that made it, with a kind of its own. So it is spread and
//! repaired like every entry, and agents that do not know the kind relay it.

use super::frame::Epoch;
use crate::model::{EntryKey, Generation, Incarnation, NodeKey, Port, Version, entry_kind};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;

/// The key of the entry that asks for checks of the handshake alone at one of its owner's ports.
pub fn handshake_key(port: Port) -> EntryKey {
    EntryKey::from_parts(entry_kind::HANDSHAKE_PORT, &port.to_string())
}

/// The body of a report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PortReport {
    pub(crate) ports: PortFindings,
    /// How far the reporter's copy of the node's table was complete when it wrote the report.
    pub(crate) table: (Generation, Version),
    pub(crate) servers: ServerFindings,
}

/// The result of one member's latest port check of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PortFindings {
    /// The epoch in which the node was accused.
    pub(crate) epoch: Epoch,
    /// Its incarnation at that time.
    pub(crate) incarnation: Incarnation,
    /// The members that accuse the node make round 1. One member makes each later round. For every port the
    /// latest round counts. Round 0 is about a restarting node, and has `closed` ports if its host seems to be off.
    pub(crate) round: u16,
    /// The ports that accepted a connection, in ascending order.
    pub(crate) open: Vec<Port>,
    /// The ports that did not, as far as an earlier round had found them open.
    pub(crate) closed: Vec<Port>,
}

/// What a deputy knows about the server behind an open port. Where deputies disagree, the greatest value wins.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum ServerState {
    /// The deputy has only just connected.
    #[default]
    Pending,
    /// The deputy does not wait for signs of life.
    Unwatched,
    Mute,
    Hung,
    Alive,
}

/// What the same check says about the node's host and about the servers behind the open ports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ServerFindings {
    /// The address at which any deputy has reached the host since its agent's last answer.
    pub(crate) reached_at: Option<IpAddr>,
    /// The `open` ports without a sign of life, in ascending order.
    pub(crate) quiet: Vec<(Port, ServerState)>,
    /// This deputy suspects that the host's address has been reused.
    pub(crate) is_lost: bool,
}

impl ServerFindings {
    /// The state behind one of the report's `open` ports.
    pub(crate) fn state_of(&self, port: Port) -> ServerState {
        let position = self.quiet.binary_search_by_key(&port, |(port, _)| *port);
        position.map_or(ServerState::Alive, |position| self.quiet[position].1)
    }
}

/// The key of the report about a node.
pub(crate) fn report_key(subject: NodeKey) -> EntryKey {
    EntryKey::Other(entry_kind::PORT_REPORT, Arc::from(format!("{:016x}", subject.0)))
}

/// The node that a report is about; `None` if this is not the key of a report.
pub(crate) fn subject_of(key: &EntryKey) -> Option<NodeKey> {
    let EntryKey::Other(entry_kind::PORT_REPORT, id) = key else { return None };
    let subject = NodeKey(u64::from_str_radix(id, 16).ok()?);
    (report_key(subject) == *key).then_some(subject)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::codec;

    #[test]
    fn report_keeps_its_bytes_and_needs_all_its_parts() {
        let report = PortReport {
            ports: PortFindings {
                epoch: Epoch(7),
                incarnation: 1,
                round: 2,
                open: vec![80, 81],
                closed: Vec::new(),
            },
            table: (Generation(3), Version::default()),
            servers: ServerFindings {
                reached_at: Some([10, 0, 0, 1].into()),
                quiet: vec![(81, ServerState::Hung)],
                is_lost: false,
            },
        };
        let ports = [7, 0, 0, 0, 0, 0, 0, 0, 1, 2, 2, 80, 81, 0];
        let (table, servers) = ([3, 0], [1, 0, 10, 0, 0, 1, 1, 81, 3, 0]);
        let bytes = [&ports[..], &table, &servers].concat();

        assert_eq!(codec::encode(&report), bytes);
        assert_eq!(codec::decode(&bytes), Ok(report));
        assert!(codec::decode::<PortReport>(&bytes[..ports.len() + table.len()]).is_err());
    }

    #[test]
    fn key_names_the_node() {
        let subject = NodeKey(0xabc);
        assert_eq!(subject_of(&report_key(subject)), Some(subject));
        for id in ["abc", "+000000000000abc", "000000000000ABC0", ""] {
            assert_eq!(subject_of(&EntryKey::Other(entry_kind::PORT_REPORT, id.into())), None, "{id}");
        }
        assert_eq!(subject_of(&EntryKey::Node), None);
    }
}
