//! User events: messages that people and programs send to all nodes of the cluster, without a guarantee of
//! delivery.

use super::{NodeId, NodeName};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Maximum total length of an event's name and payload in bytes.
pub const USER_EVENT_BYTES_MAX: usize = 512;
/// Maximum total length of an event's three filters in bytes.
pub const USER_EVENT_FILTER_BYTES_MAX: usize = 256;

/// Maximum number of events that a node sends, or accepts from others, within a minute.
pub const USER_EVENTS_PER_MINUTE_MAX: usize = 4_096;

/// Maximum size of one compiled filter in bytes.
pub const USER_EVENT_REGEX_BYTES_MAX: usize = 256 << 10;

/// Identifies an event: a version-4 UUID (RFC 9562).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct UserEventId(pub [u8; 16]);

impl UserEventId {
    /// The run of the sender and the number of the event in it, if the id has them: bytes 4 to 11 and 12 to 15. The
    /// first four bytes are their checksum. Other ids are random.
    pub fn sequence(self) -> Option<(u64, u32)> {
        let bits = u128::from_be_bytes(self.0);
        (self.numbered(bits as u32) == self).then_some(((bits >> 32) as u64, bits as u32))
    }

    /// The next id of the same run. A random id begins a run.
    pub fn successor(self) -> Self {
        self.numbered(self.sequence().map_or(0, |(_, number)| number.wrapping_add(1)))
    }

    fn numbered(mut self, number: u32) -> Self {
        self.0[12..].copy_from_slice(&number.to_be_bytes());
        let checksum = xxhash_rust::xxh3::xxh3_64(&self.0[4..]) as u32;
        self.0[..4].copy_from_slice(&checksum.to_be_bytes());
        self
    }

    /// Creates an id from 128 random bits.
    pub fn from_random(bits: u128) -> Self {
        Self(NodeId::from_random(bits).0)
    }

    /// Both halves of the UUID combined with XOR. Consul's dialect uses this number as the index of blocking
    /// queries for events.
    pub fn folded(self) -> u64 {
        let bits = u128::from_be_bytes(self.0);
        let (high, low) = ((bits >> 64) as u64, bits as u64);
        high ^ low
    }
}

impl fmt::Display for UserEventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        NodeId(self.0).fmt(f)
    }
}

impl fmt::Debug for UserEventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// The content of an event and its recipients. Filters are regular expressions; an empty one matches
/// everything.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserEventContent {
    /// The name by which listeners select events.
    pub name: String,
    /// Data for the listeners. Shoal does not interpret it.
    pub payload: Vec<u8>,
    /// Selects the nodes that deliver the event, by node name.
    pub node_filter: String,
    /// Selects the nodes that deliver the event, by the names of their services.
    pub service_filter: String,
    /// Restricts `service_filter` to services with a matching tag.
    pub tag_filter: String,
}

impl UserEventContent {
    /// Checks the name and the size limits.
    pub fn check(&self) -> Result<(), UserEventError> {
        let bytes = self.name.len() + self.payload.len();
        if bytes > USER_EVENT_BYTES_MAX {
            return Err(UserEventError::TooLarge { bytes });
        }
        let bytes = self.node_filter.len() + self.service_filter.len() + self.tag_filter.len();
        if bytes > USER_EVENT_FILTER_BYTES_MAX {
            return Err(UserEventError::FiltersTooLarge { bytes });
        }
        if self.name.is_empty() { Err(UserEventError::NoName) } else { Ok(()) }
    }
}

/// A user event as it is gossiped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserEvent {
    /// The id of the event.
    pub id: UserEventId,
    /// The node on which the event was fired.
    pub from: NodeName,
    /// Its content and recipients.
    pub content: UserEventContent,
}

/// Why an event was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UserEventError {
    /// The event has no name.
    #[error("the user event has no name: expected one")]
    NoName,
    /// Name and payload exceed [`USER_EVENT_BYTES_MAX`].
    #[error(
        "user event of {bytes} bytes: expected at most {USER_EVENT_BYTES_MAX} of name and payload together"
    )]
    TooLarge {
        /// Their total length.
        bytes: usize,
    },
    /// The filters exceed [`USER_EVENT_FILTER_BYTES_MAX`].
    #[error("filters of {bytes} bytes: expected at most {USER_EVENT_FILTER_BYTES_MAX} together")]
    FiltersTooLarge {
        /// Their total length.
        bytes: usize,
    },
    /// This agent remembers a limited number of event ids, and that many events arrived within a minute.
    #[error("more than {known} user events within a minute: try again later")]
    TooMany {
        /// The number of ids that it remembers.
        known: usize,
    },
    /// The agent is leaving or has left.
    #[error("the agent is leaving the cluster")]
    Leaving,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folded_event_id_matches_the_one_that_clients_compute() {
        let id = UserEventId(*b"\x2f\xcc\xb4\xe2\xc0\x29\x43\x45\x84\xe3\x2b\xc4\x85\xb9\x82\x52");
        let text = id.to_string();
        assert_eq!(text, "2fccb4e2-c029-4345-84e3-2bc485b98252");
        let half = |parts: &[&str]| u64::from_str_radix(&parts.concat(), 16).expect("hexadecimal");
        let high = half(&[&text[0..8], &text[9..13], &text[14..18]]);
        let low = half(&[&text[19..23], &text[24..36]]);
        assert_eq!(id.folded(), high ^ low);
    }

    #[test]
    fn rejects_oversized_events_and_reports_their_size() {
        let event = |name: &str, payload: usize, filter: usize| UserEventContent {
            name: name.to_owned(),
            payload: vec![0; payload],
            node_filter: "x".repeat(filter),
            service_filter: String::new(),
            tag_filter: String::new(),
        };
        assert_eq!(event("ab", 510, 256).check(), Ok(()));
        assert_eq!(event("ab", 511, 0).check(), Err(UserEventError::TooLarge { bytes: 513 }));
        assert_eq!(event("ab", 0, 257).check(), Err(UserEventError::FiltersTooLarge { bytes: 257 }));
        assert_eq!(event("", 0, 0).check(), Err(UserEventError::NoName));
    }
}
