//! The effects of an input, until the agent or its caller takes them.

pub(crate) mod datagrams;
pub(crate) mod packing;
pub(crate) mod path_size;
pub(crate) mod queue;
pub(crate) mod rumours;

use crate::core::event::Event;
use crate::core::signal::Signal;
use crate::model::EntryKey;
use crate::wire::port_report::PORT_REPORT_KIND;
use std::collections::VecDeque;

/// Events for the caller, and signals for other parts.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    events: VecDeque<Event>,
    signals: VecDeque<Signal>,
}

impl Outbox {
    /// Reports an event. Alias checks and port checks read the same tables as the caller, so they are told too.
    pub(super) fn emit(&mut self, event: Event) {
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

    pub(super) fn signal(&mut self, signal: Signal) {
        self.signals.push_back(signal);
    }

    pub(super) fn poll_signal(&mut self) -> Option<Signal> {
        self.signals.pop_front()
    }

    pub(super) fn poll_event(&mut self) -> Option<Event> {
        debug_assert!(self.signals.is_empty(), "an input has left signals behind: {:?}", self.signals);
        self.events.pop_front()
    }

    /// Drops the events that wait.
    pub(super) fn clear(&mut self) {
        self.events.clear();
    }
}
