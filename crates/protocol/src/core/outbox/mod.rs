//! The effects of an input, until the agent or its caller takes them.

pub(crate) mod datagrams;
pub(crate) mod packing;
mod path_size;

use crate::core::event::Event;
use crate::core::signal::Signal;
use crate::core::stats::Stats;
use crate::core::{Config, Identity};
use crate::model::{EntryKey, entry_kind};
use crate::wire::ClusterHash;
use crate::wire::Frame;
use crate::wire::remote_drain;
use datagrams::Datagrams;
use std::collections::VecDeque;
use std::net::SocketAddr;

/// Datagrams and events for the caller, and signals for other parts.
pub(crate) struct Outbox {
    pub(crate) datagrams: Datagrams,
    /// The counters that no part keeps itself.
    pub(crate) stats: Stats,
    events: VecDeque<Event>,
    signals: VecDeque<Signal>,
}

impl Outbox {
    pub(crate) fn new(identity: &Identity, config: &Config) -> Self {
        Self {
            datagrams: Datagrams::new(ClusterHash::of(&identity.cluster), config.clone()),
            stats: Stats::default(),
            events: VecDeque::new(),
            signals: VecDeque::new(),
        }
    }

    /// Sends `frames` in one datagram; see [`Datagrams::send`].
    pub(crate) fn send(&mut self, to: SocketAddr, frames: &[Frame]) {
        self.datagrams.send(to, frames);
    }

    /// Counts a datagram or a frame that was dropped.
    pub(crate) fn count_drop(&mut self, why: &'static str) {
        *self.stats.dropped.entry(why).or_default() += 1;
    }

    /// Reports an event. Alias checks, port checks and drains read the same tables as the caller, so they are told too.
    pub(crate) fn emit(&mut self, event: Event) {
        if let Event::MemberChanged(key) | Event::MemberRemoved(key) | Event::EntryChanged(key, _) = &event
            && !matches!(self.signals.back(), Some(Signal::NodeChanged(last)) if last == key)
        {
            self.signal(Signal::NodeChanged(*key));
        }
        if let Event::EntryChanged(by, entry @ EntryKey::Other(entry_kind::PORT_REPORT, _)) = &event {
            self.signal(Signal::PortReportChanged { by: *by, entry: entry.clone() });
        }
        if let Event::EntryChanged(owner, entry) = &event
            && let Some(id) = remote_drain::id_of(entry)
        {
            self.signal(Signal::DrainCopyChanged(*owner, id));
        }
        self.events.push_back(event);
    }

    pub(crate) fn signal(&mut self, signal: Signal) {
        self.signals.push_back(signal);
    }

    pub(crate) fn poll_signal(&mut self) -> Option<Signal> {
        self.signals.pop_front()
    }

    pub(crate) fn poll_event(&mut self) -> Option<Event> {
        debug_assert!(self.signals.is_empty(), "an input has left signals behind: {:?}", self.signals);
        self.events.pop_front()
    }

    /// Drops the datagrams and events that wait.
    pub(crate) fn clear(&mut self) {
        self.datagrams.clear();
        self.events.clear();
    }
}
