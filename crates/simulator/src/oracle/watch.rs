//! The number of members in each state that each agent shows, and how often its set of live members changes.
//!
//! Every change updates the numbers, so taking a sample does not visit the members.

use crate::HostId;
use crate::model::MemberStatus;
use serde::{Deserialize, Serialize};

/// Numbers of members by the status that an agent shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Tally {
    /// Members shown as alive, including the agent's own node.
    pub alive: usize,
    /// Members shown as suspect.
    pub suspect: usize,
    /// Members shown as failed.
    pub failed: usize,
    /// Members shown as left.
    pub left: usize,
}

impl Tally {
    /// Number of alive and suspect members.
    pub const fn live(&self) -> usize {
        self.alive + self.suspect
    }

    const fn count(&mut self, status: MemberStatus) -> &mut usize {
        match status {
            MemberStatus::Alive => &mut self.alive,
            MemberStatus::Suspect => &mut self.suspect,
            MemberStatus::Failed => &mut self.failed,
            MemberStatus::Left => &mut self.left,
        }
    }
}

/// The numbers of one observer.
#[derive(Debug, Clone, Copy, Default)]
struct ObserverCounts {
    tally: Tally,
    /// The set of live members has changed since the last finished input.
    changed: bool,
    live_shown: usize,
}

/// The numbers of all observers.
pub(super) struct ObserverCounters {
    watched: Vec<ObserverCounts>,
    touched: Option<HostId>,
}

/// The change that readers of an agent see after an input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct VisibleChange {
    pub(super) host: HostId,
    /// The set of live members has changed.
    pub(super) changed: bool,
    /// The number of live members, if it has changed.
    pub(super) live: Option<usize>,
}

impl ObserverCounters {
    pub(super) const fn new() -> Self {
        Self { watched: Vec::new(), touched: None }
    }

    pub(super) fn add_observer(&mut self) {
        self.watched.push(ObserverCounts::default());
    }

    /// Clears the observer's numbers, because its agent starts without memory.
    pub(super) fn forget(&mut self, host: HostId) {
        self.watched[host.index()] = ObserverCounts::default();
    }

    /// The observer starts in a settled cluster and shows this many members, all alive.
    pub(super) fn settled(&mut self, host: HostId, members: usize) {
        let tally = Tally { alive: members, ..Tally::default() };
        self.watched[host.index()] = ObserverCounts { tally, changed: false, live_shown: members };
        self.touched = None;
    }

    pub(super) fn tally(&self, host: HostId) -> Tally {
        self.watched[host.index()].tally
    }

    /// The observer shows a member with another status.
    pub(super) fn moved(&mut self, host: HostId, before: Option<MemberStatus>, after: Option<MemberStatus>) {
        let w = &mut self.watched[host.index()];
        if let Some(status) = before {
            *w.tally.count(status) -= 1;
        }
        if let Some(status) = after {
            *w.tally.count(status) += 1;
        }
        let live = |status: Option<MemberStatus>| status.is_some_and(MemberStatus::is_live);
        w.changed |= live(before) != live(after);
        self.touched = Some(host);
    }

    /// Called after all changes from one input. Returns what readers now see; `None` if nothing changed.
    pub(super) fn input_over(&mut self) -> Option<VisibleChange> {
        let host = self.touched.take()?;
        let w = &mut self.watched[host.index()];
        let live = w.tally.live();
        let shown = VisibleChange { host, changed: w.changed, live: (live != w.live_shown).then_some(live) };
        w.changed = false;
        w.live_shown = live;
        Some(shown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_from_one_input_are_one_batch() {
        use MemberStatus::{Alive, Failed, Suspect};
        let host = HostId(0);
        let mut w = ObserverCounters::new();
        w.add_observer();
        assert_eq!(w.input_over(), None);
        for _ in 0..3 {
            w.moved(host, None, Some(Alive));
        }
        assert_eq!(w.input_over(), Some(VisibleChange { host, changed: true, live: Some(3) }));
        w.moved(host, Some(Alive), Some(Suspect));
        assert_eq!(w.input_over(), Some(VisibleChange { host, changed: false, live: None }));
        w.moved(host, Some(Suspect), Some(Failed));
        w.moved(host, None, Some(Alive));
        assert_eq!(w.input_over(), Some(VisibleChange { host, changed: true, live: None }));
        assert_eq!(w.tally(host), Tally { alive: 3, suspect: 0, failed: 1, left: 0 });
        w.forget(host);
        assert_eq!(w.tally(host), Tally::default());
    }
}
