//! A readable log of a run: the actions of the scenario, and each change of the status that one agent shows
//! for a member.
//!
//! The log is bounded: after 100,000 status changes it only counts further ones. Logging does not affect the
//! run.

use crate::model::{Instant, MemberStatus, NodeName};

/// Status changes that the log keeps.
const STATUSES_MAX: usize = 100_000;

/// An entry of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Logged {
    /// When.
    pub at: Instant,
    /// What.
    pub what: Happening,
}

/// The kinds of log entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Happening {
    /// The scenario performed an action; the text describes it.
    Action(String),
    /// An agent changed the status that it shows for a member.
    Status {
        /// The node whose agent changed it.
        observer: NodeName,
        /// The member.
        subject: NodeName,
        /// The former status; `None` if the member was not listed.
        from: Option<MemberStatus>,
        /// The new status; `None` if the member is no longer listed.
        to: Option<MemberStatus>,
    },
}

/// The log of one run, in order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Journal {
    lines: Vec<Logged>,
    statuses: usize,
}

impl Journal {
    /// The recorded entries, in order.
    pub fn lines(&self) -> &[Logged] {
        &self.lines
    }

    /// Status changes that the log did not keep because it was full.
    pub const fn left_out(&self) -> usize {
        self.statuses.saturating_sub(STATUSES_MAX)
    }

    /// Frees the memory of the entries.
    pub fn discard_lines(&mut self) {
        *self = Self::default();
    }

    pub(super) fn action(&mut self, at: Instant, what: String) {
        self.lines.push(Logged { at, what: Happening::Action(what) });
    }

    pub(super) fn status(
        &mut self,
        at: Instant,
        observer: &NodeName,
        subject: &NodeName,
        from: Option<MemberStatus>,
        to: Option<MemberStatus>,
    ) {
        self.statuses += 1;
        if self.statuses <= STATUSES_MAX {
            let what = Happening::Status { observer: observer.clone(), subject: subject.clone(), from, to };
            self.lines.push(Logged { at, what });
        }
    }
}
