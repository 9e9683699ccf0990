//! The oracle's record of the catalog: everything that each owner has written, and what each agent shows of
//! it.
//!
//! An owner's own agent defines what was written: every entry that it shows for its own node counts as a
//! write, in that order. Other agents may show only versions that were written. They may never show an older
//! version after a newer one, and never restore an entry after they have accepted its deletion.

use super::grid::{ExpectedRow, ObserverGrid};
use super::{NodeState, OwnerIx};
use crate::model::{EntryKey, Generation, Instant, Version, entry_kind};
use std::collections::BTreeMap;

/// A write or a deletion of an entry by its owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Op {
    at: Instant,
    /// The host whose agent made the change. Two hosts can claim the same name.
    writer: usize,
    generation: Generation,
    version: Version,
    /// Hash of the content; `None` for a deletion.
    content: Option<u64>,
}

impl Op {
    fn stamp(&self) -> (Generation, Version) {
        (self.generation, self.version)
    }
}

/// An agent's view of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Cell {
    /// The last operation that the agent has accepted, counted from 1; 0 for none.
    op: u32,
    shown: bool,
}

/// The expected state of an entry at every agent.
#[derive(Debug, Clone, PartialEq, Eq)]
enum ExpectedEntry {
    Anything,
    Nothing,
    /// One of these operations (counted from 1), the newest last. A write by an earlier generation with the
    /// same content is as good as the newest.
    OneOf(Vec<u32>),
}

impl ExpectedRow<Cell> for ExpectedEntry {
    fn accepts(&self, cell: &Cell) -> bool {
        match self {
            Self::Anything => true,
            Self::Nothing => !cell.shown,
            Self::OneOf(ops) => cell.shown && ops.contains(&cell.op),
        }
    }
}

struct OracleSlot {
    owner: OwnerIx,
    key: EntryKey,
    ops: Vec<Op>,
}

/// A newer operation has reached an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Arrival {
    /// When the owner made the change; `None` for the deletion of an entry that the agent did not show.
    pub(crate) written: Option<Instant>,
    /// The earlier operations that the agent has skipped.
    pub(crate) superseded: Vec<UnseenWrite>,
}

/// An operation that an agent has not shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct UnseenWrite {
    /// When the owner made the change.
    pub(crate) written: Instant,
    /// When the owner deleted the entry, if that made the agent's empty view right again.
    pub(crate) deleted: Option<Instant>,
}

/// The entries of all owners.
pub(crate) struct CatalogOracle {
    grid: ObserverGrid<ExpectedEntry, Cell>,
    slots: Vec<OracleSlot>,
    by_owner: Vec<BTreeMap<EntryKey, usize>>,
}

impl CatalogOracle {
    pub(crate) const fn new() -> Self {
        Self { grid: ObserverGrid::new(), slots: Vec::new(), by_owner: Vec::new() }
    }

    pub(crate) fn add_owner(&mut self) {
        self.by_owner.push(BTreeMap::new());
    }

    pub(crate) fn add_observer(&mut self) {
        self.grid.add_column();
    }

    pub(crate) const fn wrong(&self) -> usize {
        self.grid.wrong()
    }

    /// Includes or excludes an observer. Excluded observers have no wrong views.
    pub(crate) fn count(&mut self, observer: usize, counted: bool) {
        self.grid.count(observer, counted);
    }

    /// Clears the observer's views, because its agent starts without memory.
    pub(crate) fn forget(&mut self, observer: usize) {
        self.grid.clear_column(observer);
    }

    /// The first wrong view: owner, key, observer, and a description.
    pub(crate) fn first_wrong(&self) -> Option<(OwnerIx, &EntryKey, usize, String)> {
        let (row, observer) = self.grid.first_wrong()?;
        let slot = &self.slots[row];
        let name = |op: u32| match slot.ops.get((op as usize).wrapping_sub(1)) {
            Some(Op { generation, version, content: Some(_), .. }) => {
                format!("{}.{}", generation.0, version.0)
            }
            Some(Op { content: None, .. }) => "deleted".to_owned(),
            None => "nothing".to_owned(),
        };
        let cell = self.grid.cell(row, observer);
        let seen = if cell.shown { name(cell.op) } else { "nothing".to_owned() };
        let expected = match self.grid.expected(row) {
            ExpectedEntry::Anything => "anything".to_owned(),
            ExpectedEntry::Nothing => "nothing".to_owned(),
            ExpectedEntry::OneOf(ops) => ops.last().map_or_else(|| "nothing".to_owned(), |op| name(*op)),
        };
        Some((slot.owner, &slot.key, observer, format!("shows {seen}: expected {expected}")))
    }

    /// The entries of `owner` that `observer` shows according to its reports: key, generation, version and
    /// content.
    pub(crate) fn shown_of(
        &self,
        owner: OwnerIx,
        observer: usize,
    ) -> impl Iterator<Item = (&EntryKey, Generation, Version, u64)> {
        self.by_owner[owner.0].iter().filter_map(move |(key, &row)| {
            let cell = self.grid.cell(row, observer);
            let op = self.slots[row].ops.get((cell.op as usize).checked_sub(1)?)?;
            Some((key, op.generation, op.version, op.content.filter(|_| cell.shown)?))
        })
    }

    /// Has the owner ever written this content with this generation and version?
    pub(crate) fn was_written(
        &self,
        owner: OwnerIx,
        key: &EntryKey,
        stamp: (Generation, Version),
        content: u64,
    ) -> bool {
        let ops = self.by_owner[owner.0].get(key).map_or(&[][..], |&row| &self.slots[row].ops);
        ops.iter().any(|op| op.stamp() == stamp && op.content == Some(content))
    }

    fn row(&mut self, owner: OwnerIx, key: &EntryKey) -> usize {
        if let Some(&row) = self.by_owner[owner.0].get(key) {
            return row;
        }
        let row = self.grid.add_row(ExpectedEntry::Nothing);
        self.slots.push(OracleSlot { owner, key: key.clone(), ops: Vec::new() });
        self.by_owner[owner.0].insert(key.clone(), row);
        row
    }

    /// The owner's own agent shows this entry, so the owner has written it.
    pub(crate) fn written(
        &mut self,
        owner: OwnerIx,
        key: &EntryKey,
        writer: usize,
        stamp: (Generation, Version),
        content: u64,
        now: Instant,
    ) -> Result<(), String> {
        let row = self.row(owner, key);
        let ops = &mut self.slots[row].ops;
        match ops.iter().rev().find(|op| op.stamp() == stamp && op.content.is_some()) {
            Some(known) if known.content == Some(content) => return Ok(()),
            Some(_) => {
                return Err(format!(
                    "wrote {key:?} twice as {}.{} with different contents",
                    stamp.0.0, stamp.1.0
                ));
            }
            None => {}
        }
        ops.push(Op { at: now, writer, generation: stamp.0, version: stamp.1, content: Some(content) });
        Ok(())
    }

    /// The owner's own agent no longer shows this entry, so the owner has deleted it.
    pub(crate) fn deleted(&mut self, owner: OwnerIx, key: &EntryKey, writer: usize, now: Instant) {
        let row = self.row(owner, key);
        let ops = &mut self.slots[row].ops;
        // The last operation can be that of another host with the same name, which has left.
        let last = ops.iter().rfind(|op| op.writer == writer).or(ops.last()).copied();
        if let Some(last) = last
            && last.content.is_some()
        {
            ops.push(Op { at: now, writer, content: None, ..last });
        }
    }

    /// The owner has left, which deletes all its entries except its node record.
    pub(crate) fn deleted_all(&mut self, owner: OwnerIx, writer: usize, now: Instant) {
        let keys: Vec<EntryKey> =
            self.by_owner[owner.0].keys().filter(|k| **k != EntryKey::Node).cloned().collect();
        for key in keys {
            self.deleted(owner, &key, writer, now);
        }
    }

    /// The entries that the owner has written and not deleted.
    pub(crate) fn current_entries(&self, owner: OwnerIx) -> Vec<EntryKey> {
        let rows = self.by_owner[owner.0].iter();
        rows.filter(|(_, row)| self.slots[**row].ops.last().is_some_and(|op| op.content.is_some()))
            .map(|(key, _)| key.clone())
            .collect()
    }

    /// The entries that the host `writer` has written and not deleted, whatever other hosts with its name
    /// did.
    pub(crate) fn current_entries_of(&self, owner: OwnerIx, writer: usize) -> Vec<EntryKey> {
        let last = |row: usize| self.slots[row].ops.iter().rfind(|op| op.writer == writer);
        let rows = self.by_owner[owner.0].iter();
        rows.filter(|(_, row)| last(**row).is_some_and(|op| op.content.is_some()))
            .map(|(key, _)| key.clone())
            .collect()
    }

    /// An agent shows this version of an entry. `strict` is off for owners whose name was claimed by two live
    /// nodes: their records may replace each other in any order.
    pub(crate) fn shown(
        &mut self,
        owner: OwnerIx,
        key: &EntryKey,
        observer: usize,
        stamp: (Generation, Version),
        content: u64,
        strict: bool,
    ) -> Result<Option<Arrival>, String> {
        let row = self.row(owner, key);
        let ops = &self.slots[row].ops;
        let label = || format!("{}.{}", stamp.0.0, stamp.1.0);
        let Some(index) = ops.iter().rposition(|op| op.stamp() == stamp && op.content.is_some()) else {
            return Err(format!("shows version {}, which its owner never wrote", label()));
        };
        if ops[index].content != Some(content) {
            return Err(format!("shows version {} with different content than its owner wrote", label()));
        }
        let op = u32::try_from(index + 1).expect("fewer than 2^32 writes fit in memory");
        let before = self.grid.cell(row, observer);
        if let Some(last) = before.op.checked_sub(1).and_then(|i| ops.get(i as usize))
            && strict
        {
            if last.stamp() > stamp {
                return Err(format!(
                    "went back to version {} from {}.{}",
                    label(),
                    last.generation.0,
                    last.version.0
                ));
            }
            if last.content.is_none() && op < before.op {
                return Err(format!("shows version {} again after accepting its deletion", label()));
            }
        }
        self.set_cell(row, observer, Cell { op, shown: true });
        let ops = &self.slots[row].ops;
        let arrival = || Arrival { written: Some(ops[index].at), superseded: unseen(&ops[..index], before) };
        Ok((op > before.op).then(arrival))
    }

    /// An agent no longer shows this entry.
    pub(crate) fn absent(&mut self, owner: OwnerIx, key: &EntryKey, observer: usize) -> Option<Arrival> {
        let row = self.row(owner, key);
        let before = self.grid.cell(row, observer);
        let ops = &self.slots[row].ops;
        // The agent has accepted at least the first deletion after the version that it showed. If there is
        // none, it has forgotten the entry of a failed owner.
        let deletion = ops.iter().skip(before.op as usize).position(|op| op.content.is_none());
        let op = match deletion {
            Some(offset) => {
                before.op + 1 + u32::try_from(offset).expect("fewer than 2^32 writes fit in memory")
            }
            None => before.op,
        };
        self.set_cell(row, observer, Cell { op, shown: false });
        let ops = &self.slots[row].ops[..op as usize];
        let (last, earlier) = ops.split_last().filter(|_| deletion.is_some())?;
        Some(Arrival {
            written: before.shown.then_some(last.at),
            superseded: unseen(if before.shown { earlier } else { ops }, before),
        })
    }

    /// The operations of `owner` that included observers have not shown, each with its observer.
    pub(crate) fn unseen_of(&self, owner: OwnerIx) -> Vec<(usize, UnseenWrite)> {
        let rows = self.by_owner[owner.0].values().copied().filter(|row| self.may_be_unseen(*row));
        let cells =
            rows.flat_map(|row| self.grid.counted_cells(row).map(move |(observer, _)| (row, observer)));
        cells
            .flat_map(|(row, observer)| self.unseen_in(row, observer).map(move |it| (observer, it)))
            .collect()
    }

    /// The operations that `observer` has not shown, each with its owner.
    pub(crate) fn unseen_by(&self, observer: usize) -> Vec<(OwnerIx, UnseenWrite)> {
        let rows = (0..self.slots.len()).filter(|row| self.may_be_unseen(*row));
        rows.flat_map(|row| self.unseen_in(row, observer).map(move |it| (self.slots[row].owner, it)))
            .collect()
    }

    /// Spares a visit to each cell of the many rows that all observers show.
    fn may_be_unseen(&self, row: usize) -> bool {
        let OracleSlot { key, ops, .. } = &self.slots[row];
        is_measured(key) && (self.grid.wrong_in(row) > 0 || ops.last().is_some_and(|op| op.content.is_none()))
    }

    fn unseen_in(&self, row: usize, observer: usize) -> impl Iterator<Item = UnseenWrite> + use<> {
        let cell = self.grid.cell(row, observer);
        let is_wrong = !self.grid.expected(row).accepts(&cell);
        unseen(&self.slots[row].ops, cell).into_iter().filter(move |it| is_wrong || it.deleted.is_some())
    }

    fn set_cell(&mut self, row: usize, observer: usize, cell: Cell) {
        self.grid.set_cell(row, observer, cell);
    }

    /// Every observer shows the newest version of all entries of `owner`.
    pub(crate) fn set_for_all(&mut self, owner: OwnerIx) {
        for &row in self.by_owner[owner.0].values() {
            let ops = &self.slots[row].ops;
            let op = u32::try_from(ops.len()).expect("fewer than 2^32 writes fit in memory");
            let shown = ops.last().is_some_and(|op| op.content.is_some());
            self.grid.set_row(row, Cell { op, shown });
        }
    }

    /// Does the observer's view differ from the expected state?
    pub(crate) fn is_wrong(&self, owner: OwnerIx, key: &EntryKey, observer: usize) -> bool {
        self.by_owner[owner.0]
            .get(key)
            .is_some_and(|&row| !self.grid.expected(row).accepts(&self.grid.cell(row, observer)))
    }

    /// Updates the expected state of all entries of `owner`.
    pub(crate) fn update_expected(&mut self, owner: OwnerIx, state: NodeState) {
        let rows: Vec<usize> = self.by_owner[owner.0].values().copied().collect();
        for row in rows {
            self.update_row(row, state);
        }
    }

    /// Updates the expected state of one entry.
    pub(crate) fn update_expected_of(&mut self, owner: OwnerIx, key: &EntryKey, state: NodeState) {
        let row = self.row(owner, key);
        self.update_row(row, state);
    }

    fn update_row(&mut self, row: usize, state: NodeState) {
        let slot = &self.slots[row];
        let expected = match state {
            NodeState::Live(holder) => {
                let last = slot.ops.iter().rposition(|op| op.writer == holder.index());
                Self::newest(&slot.ops, last.map_or(0, |index| index + 1))
            }
            NodeState::Suspended | NodeState::Uncertain => ExpectedEntry::Anything,
            NodeState::Left if slot.key == EntryKey::Node => ExpectedEntry::Anything,
            NodeState::Left => ExpectedEntry::Nothing,
            // A crashed owner cannot repeat its last write. So the newest version that has reached any agent
            // counts.
            NodeState::Crashed => {
                let known = self.grid.counted_cells(row).map(|(_, cell)| cell.op as usize);
                Self::newest(&slot.ops, known.max().unwrap_or(0))
            }
        };
        if *self.grid.expected(row) != expected {
            self.grid.set_expected(row, expected);
        }
    }

    /// The expected state if the first `count` operations are known.
    fn newest(ops: &[Op], count: usize) -> ExpectedEntry {
        let Some(&last) = ops[..count].last() else { return ExpectedEntry::Nothing };
        let Some(content) = last.content else { return ExpectedEntry::Nothing };
        let same = ops[..count].iter().zip(1_u32..).filter(|(op, number)| {
            *number as usize == count || (op.content == Some(content) && op.generation != last.generation)
        });
        ExpectedEntry::OneOf(same.map(|(_, number)| number).collect())
    }
}

/// Whether the writes of an entry count as changes of the catalog. A return mark is news about a member.
pub(super) const fn is_measured(key: &EntryKey) -> bool {
    !matches!(key, EntryKey::Other(entry_kind::RETURN_MARK, _))
}

/// Those of `ops` that follow the view `cell`, and would have changed it for readers.
fn unseen(ops: &[Op], cell: Cell) -> Vec<UnseenWrite> {
    let shown = ops.get((cell.op as usize).wrapping_sub(1)).filter(|_| cell.shown);
    let (mut found, mut deleted) = (Vec::new(), None);
    for (index, op) in ops.iter().enumerate().skip(cell.op as usize).rev() {
        // A new generation writes all entries again, and agents need not report those that stay the same.
        let repeats = |other: &Op| other.content == op.content && other.generation != op.generation;
        if op.content.is_none() && !cell.shown {
            deleted = Some(op.at);
        } else if !ops[..index].last().is_some_and(repeats) && !shown.is_some_and(repeats) {
            found.push(UnseenWrite { written: op.at, deleted });
        }
    }
    found
}

#[cfg(test)]
mod tests;
