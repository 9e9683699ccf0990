//! The oracle's record of membership: the status that each agent shows for each member, compared with what
//! really runs.

use super::grid::{ExpectedRow, ObserverGrid};
use super::{NodeState, OwnerIx};
use crate::model::{Generation, Member, MemberStatus};

/// An agent's view of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct ObservedMember {
    /// `None` if the member is unknown or forgotten.
    pub(crate) status: Option<MemberStatus>,
    pub(crate) generation: Generation,
    /// The member is live, but shown as failed for a while because it kept failing and coming back.
    pub(crate) held: bool,
}

impl From<Option<&Member>> for ObservedMember {
    fn from(member: Option<&Member>) -> Self {
        member.map_or_else(Self::default, |m| Self {
            status: Some(m.status),
            generation: m.generation,
            held: m.held,
        })
    }
}

/// The expected state of a member at every agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ExpectedMember {
    Anything,
    /// Alive or suspect in this generation, or live but shown as failed because it kept failing.
    Live(Generation),
    Failed,
    LeftOrForgotten,
    NotLive,
}

impl ExpectedRow<ObservedMember> for ExpectedMember {
    fn accepts(&self, cell: &ObservedMember) -> bool {
        let live = cell.status.is_some_and(MemberStatus::is_live);
        match self {
            Self::Anything => true,
            Self::Live(generation) => (live || cell.held) && cell.generation == *generation,
            Self::Failed => cell.status == Some(MemberStatus::Failed) && !cell.held,
            Self::LeftOrForgotten => matches!(cell.status, None | Some(MemberStatus::Left)),
            Self::NotLive => !live && !cell.held,
        }
    }
}

/// The views of all members at all agents. Each row belongs to one node name.
pub(crate) struct MemberOracle {
    grid: ObserverGrid<ExpectedMember, ObservedMember>,
}

impl MemberOracle {
    pub(crate) const fn new() -> Self {
        Self { grid: ObserverGrid::new() }
    }

    pub(crate) fn add_owner(&mut self) {
        self.grid.add_row(ExpectedMember::NotLive);
    }

    pub(crate) fn add_observer(&mut self) {
        self.grid.add_column();
    }

    pub(crate) const fn wrong(&self) -> usize {
        self.grid.wrong()
    }

    pub(crate) fn count(&mut self, observer: usize, counted: bool) {
        self.grid.count(observer, counted);
    }

    pub(crate) fn is_counted(&self, observer: usize) -> bool {
        self.grid.is_counted(observer)
    }

    pub(crate) fn forget(&mut self, observer: usize) {
        self.grid.clear_column(observer);
    }

    pub(crate) fn seen(&self, owner: OwnerIx, observer: usize) -> ObservedMember {
        self.grid.cell(owner.0, observer)
    }

    pub(crate) fn set_seen(&mut self, owner: OwnerIx, observer: usize, seen: ObservedMember) {
        self.grid.set_cell(owner.0, observer, seen);
    }

    /// Sets the same view of `owner` for every observer.
    pub(crate) fn set_for_all(&mut self, owner: OwnerIx, seen: ObservedMember) {
        self.grid.set_row(owner.0, seen);
    }

    /// The views of `owner` at the included observers.
    pub(crate) fn observers(&self, owner: OwnerIx) -> impl Iterator<Item = (usize, ObservedMember)> + '_ {
        self.grid.counted_cells(owner.0)
    }

    /// Updates the expected state of `owner`, whose last generation was `generation`.
    pub(crate) fn update_expected(&mut self, owner: OwnerIx, state: NodeState, generation: Generation) {
        let expected = match state {
            NodeState::Live(_) => ExpectedMember::Live(generation),
            NodeState::Suspended => ExpectedMember::Anything,
            NodeState::Left => ExpectedMember::LeftOrForgotten,
            NodeState::Uncertain => ExpectedMember::NotLive,
            // Agents cannot show a process as failed if none of them has ever known its generation.
            NodeState::Crashed => {
                let known = self
                    .grid
                    .counted_cells(owner.0)
                    .any(|(_, seen)| seen.status.is_some() && seen.generation == generation);
                if known { ExpectedMember::Failed } else { ExpectedMember::NotLive }
            }
        };
        if *self.grid.expected(owner.0) != expected {
            self.grid.set_expected(owner.0, expected);
        }
    }

    /// The first wrong view: owner, observer, and a description.
    pub(crate) fn first_wrong(&self) -> Option<(OwnerIx, usize, String)> {
        let (row, observer) = self.grid.first_wrong()?;
        let ObservedMember { status, generation, .. } = self.grid.cell(row, observer);
        let status = status.map_or("unknown", MemberStatus::as_str);
        let what = format!(
            "shows it as {status} in generation {}: expected {:?}",
            generation.0,
            self.grid.expected(row)
        );
        Some((OwnerIx(row), observer, what))
    }
}
