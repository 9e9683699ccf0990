//! The effects of an input, until the agent or its caller takes them.

pub(crate) mod datagrams;
pub(crate) mod packing;
mod path_size;
mod queue;
pub(crate) mod rumours;
pub(crate) mod tree;

use crate::core::event::Event;
use crate::core::signal::Signal;
use crate::core::stats::Stats;
use crate::core::{Config, Identity};
use crate::model::EntryKey;
use crate::model::Instant;
use crate::wire::ClusterHash;
use crate::wire::Frame;
use crate::wire::port_report::PORT_REPORT_KIND;
use datagrams::Datagrams;
use rumours::Rumours;
use std::collections::VecDeque;
use std::net::SocketAddr;
use tree::Tree;

/// Datagrams and events for the caller, rumours for other members, and signals for other parts.
pub(crate) struct Outbox {
    pub(crate) datagrams: Datagrams,
    pub(crate) rumours: Rumours,
    pub(crate) tree: Tree,
    /// The counters that no part keeps itself.
    pub(crate) stats: Stats,
    events: VecDeque<Event>,
    signals: VecDeque<Signal>,
}

impl Outbox {
    /// `seed` is that of the rumours' targets.
    pub(crate) fn new(identity: &Identity, config: &Config, seed: u64, now: Instant) -> Self {
        let cluster = ClusterHash::of(&identity.cluster);
        Self {
            datagrams: Datagrams::new(cluster, config.clone()),
            rumours: Rumours::new(identity.name.key(), config.clone(), cluster, seed, now),
            tree: Tree::new(!seed, now),
            stats: Stats::default(),
            events: VecDeque::new(),
            signals: VecDeque::new(),
        }
    }

    /// The counters, with those of the rumours.
    pub(crate) fn stats(&self) -> Stats {
        Stats {
            rumours_queued: self.rumours.queued(),
            rumours_sent: self.rumours.sent() + self.tree.records_sent(),
            rumours_shed: self.rumours.shed(),
            rumours_waiting: self.rumours.waiting(),
            ..self.stats.clone()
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

    /// Reports an event. Alias checks and port checks read the same tables as the caller, so they are told too.
    pub(crate) fn emit(&mut self, event: Event) {
        if let Event::MemberChanged(key) | Event::MemberRemoved(key) | Event::EntryChanged(key, _) = &event
            && !matches!(self.signals.back(), Some(Signal::NodeChanged(last)) if last == key)
        {
            self.signal(Signal::NodeChanged(*key));
        }
        if let Event::EntryChanged(by, entry @ EntryKey::Unknown(PORT_REPORT_KIND, _)) = &event {
            self.signal(Signal::PortReportChanged { by: *by, entry: entry.clone() });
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

    /// Drops the rumours, datagrams and events that wait.
    pub(crate) fn clear(&mut self) {
        self.rumours.forget_all();
        self.tree.clear();
        self.datagrams.clear();
        self.events.clear();
    }
}
