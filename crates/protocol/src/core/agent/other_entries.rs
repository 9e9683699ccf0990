//! Entries of this node besides its registrations and values: what it tells its cluster about others, and its
//! prepared queries. The core spreads them without reading them.

use super::Agent;
use crate::model::{EntryKey, Instant, PreparedQuery};
use crate::wire::query;
use bytes::Bytes;
use std::collections::BTreeMap;

impl Agent {
    /// Writes or deletes an entry of this node. Returns false, and writes nothing, if the entry is too large, the node
    /// has too many entries, or the agent ends. Call [`Self::send_entries`] after the last one.
    #[doc(hidden)]
    pub fn put_entry(&mut self, entry: EntryKey, body: Option<Bytes>, now: Instant) -> bool {
        self.cx.at(now);
        let is_new = self.entry_bytes(self.cx.own.key(), &entry).is_none();
        let is_full = || self.entries_with(self.registrations.state()) >= self.cx.config.max_entries_per_node;
        let fits = match &body {
            Some(body) => body.len() <= self.cx.config.max_record_bytes && !(is_new && is_full()),
            None => true,
        };
        if !fits || !self.cx.own.serves_host() {
            return false;
        }
        if !(is_new && body.is_none()) {
            self.replica.own_table(&self.members).tell(entry, body, &mut self.cx);
            self.drain(now);
        }
        true
    }

    /// Replaces the prepared queries of this node. Returns false if there are too many entries.
    pub fn set_queries(&mut self, queries: &[PreparedQuery], now: Instant) -> bool {
        self.cx.at(now);
        let new: BTreeMap<EntryKey, Vec<u8>> =
            queries.iter().map(|it| (query::entry_key(&it.name), query::encode(it))).collect();
        let known = self.entry_keys(self.cx.own.key()).filter(|entry| query::name_of(entry).is_some());
        let old: Vec<EntryKey> = known.filter(|entry| !new.contains_key(entry)).collect();
        for entry in old {
            self.put_entry(entry, None, now);
        }
        let mut has_room = true;
        for (entry, body) in new {
            if self.entry_bytes(self.cx.own.key(), &entry) != Some(&body) {
                has_room &= self.put_entry(entry, Some(Bytes::from(body)), now);
            }
        }
        self.send_entries(now);
        has_room
    }

    /// Sends what [`Self::put_entry`] wrote.
    #[doc(hidden)]
    pub fn send_entries(&mut self, now: Instant) {
        self.cx.at(now);
        self.settle(now);
    }
}
