//! This host's registrations, and their publication as this node's catalog entries.

use super::Agent;
use crate::core::outbox::rumours::Age;
use crate::model::{Entry, EntryKey, Extensions, Instant, LocalError, NodeRecord, Version};
use crate::wire::frame::{Head, Record};
use crate::wire::record;
use bytes::Bytes;
use std::collections::BTreeMap;

impl Agent {
    // ---- commands

    /// Checks whether the node could have these tags.
    pub fn check_tags(&self, tags: &BTreeMap<String, String>) -> Result<(), LocalError> {
        if !self.cx.own.serves_host() {
            return Err(LocalError::Leaving);
        }
        let mut node = self.own_node(false);
        node.tags.clone_from(tags);
        crate::core::registry::limits::validate_size("node tags", &Entry::Node(node), &self.cx.config)
    }

    /// Replaces the node's tags.
    pub fn set_tags(&mut self, tags: BTreeMap<String, String>, now: Instant) -> Result<(), LocalError> {
        self.cx.at(now);
        self.check_tags(&tags)?;
        if self.cx.own.identity().tags != tags {
            self.cx.own.set_tags(tags);
            self.announce_own_node(now);
            self.settle(now);
        }
        Ok(())
    }

    /// Replaces the version in the node's record.
    #[doc(hidden)]
    pub fn set_agent_version(&mut self, version: &str, now: Instant) {
        self.cx.at(now);
        if self.cx.own.serves_host() && self.cx.config.agent_version() != version {
            self.cx.config = self.cx.config.clone().with_agent_version(version);
            self.announce_own_node(now);
            self.settle(now);
        }
    }

    pub(super) fn announce_own_node(&mut self, now: Instant) {
        let record = self.write_own_node(false);
        self.cx.out.rumours.record(record, EntryKey::Node, Age::none(now), None, now);
    }

    // ---- time

    // ---- publication as catalog entries

    pub(super) fn write_own_node(&mut self, left: bool) -> Record {
        let body = Bytes::from(record::encode(&Entry::Node(self.own_node(left))));
        self.replica.own_table(&self.members).write(EntryKey::Node, Some(body), &mut self.cx)
    }

    fn own_node(&self, left: bool) -> NodeRecord {
        let mut node = NodeRecord {
            name: self.cx.own.identity().name.clone(),
            id: self.cx.own.identity().id,
            addr: self.cx.own.addr(),
            tags: self.cx.own.identity().tags.clone(),
            agent_version: self.cx.config.agent_version().to_owned(),
            left,
            extensions: Extensions::new(),
        };
        node.set_on_agent_failure(self.cx.config.on_agent_failure());
        node.set_suspicion_min(self.cx.config.suspicion_min);
        self.keys.describe(&mut node);
        node
    }

    // ---- limits

    // ---- what other nodes report about this node's table

    /// Other members have a table of this node that this run did not write. Starts an epoch after it.
    pub(super) fn handle_own_head(&mut self, head: &Head, now: Instant) {
        // The table may belong to another node with this name. Two nodes that keep starting later epochs than
        // each other would never stop.
        if self.is_name_contested(now) {
            return;
        }
        let ahead = head.generation > self.cx.own.generation()
            || (head.generation == self.cx.own.generation() && head.version > self.own_version());
        if ahead && head.generation <= self.replica.catalog().generation_max {
            self.renew_after(crate::wire::frame::Epoch((head.generation.0 << 16) | 0xffff), now);
        }
    }

    fn own_version(&self) -> Version {
        self.replica.catalog().owner(self.cx.own.key()).map_or(Version(0), |o| o.complete_to())
    }
}
