//! A table of what each observer sees, with a running count of the cells that differ from the expected state.
//!
//! A row is a member or a catalog entry; a column is an observer. Every change of a cell updates the count,
//! so asking whether everything is correct costs nothing. A change of a row's expected state visits that row.
//! Including or excluding an observer visits its column. Both are rare compared with changes of cells.
//!
//! In a settled cluster all observers see the same. A row therefore stores one common cell and the
//! exceptions, until there are too many exceptions. Otherwise the table for ten thousand nodes with ten
//! thousand observers would not fit in memory.

/// The expected state of a row, for all included observers.
pub(crate) trait ExpectedRow<C> {
    fn accepts(&self, cell: &C) -> bool;
}

/// Largest number of exceptions in a row. With more, the row stores every cell.
const EXCEPTIONS_MAX: usize = 24;

enum Cells<C> {
    /// All columns have the first cell, except those listed (sorted by column).
    Alike(C, Vec<(u32, C)>),
    Each(Vec<C>),
}

impl<C: Copy + PartialEq> Cells<C> {
    fn get(&self, column: usize) -> C {
        match self {
            Self::Alike(usual, exceptions) => {
                match exceptions.binary_search_by_key(&column, |(c, _)| *c as usize) {
                    Ok(at) => exceptions[at].1,
                    Err(_) => *usual,
                }
            }
            Self::Each(cells) => cells[column],
        }
    }

    /// `columns` is the number of columns.
    fn set(&mut self, column: usize, cell: C, columns: usize) {
        match self {
            Self::Alike(usual, exceptions) => {
                match exceptions.binary_search_by_key(&column, |(c, _)| *c as usize) {
                    Ok(at) if cell == *usual => {
                        exceptions.remove(at);
                    }
                    Ok(at) => exceptions[at].1 = cell,
                    Err(_) if cell == *usual => {}
                    Err(at) if exceptions.len() < EXCEPTIONS_MAX => {
                        let column = u32::try_from(column).expect("a world has fewer than 2^32 hosts");
                        exceptions.insert(at, (column, cell));
                    }
                    Err(_) => {
                        let mut each = vec![*usual; columns];
                        for (column, cell) in exceptions.iter() {
                            each[*column as usize] = *cell;
                        }
                        each[column] = cell;
                        *self = Self::Each(each);
                    }
                }
            }
            Self::Each(cells) => cells[column] = cell,
        }
    }
}

struct ObserverRow<W, C> {
    expected: W,
    cells: Cells<C>,
    wrong: usize,
}

/// The table.
pub(crate) struct ObserverGrid<W, C> {
    rows: Vec<ObserverRow<W, C>>,
    counted: Vec<bool>,
    counted_in_all: usize,
    wrong: usize,
}

impl<W: ExpectedRow<C>, C: Copy + Default + PartialEq> ObserverGrid<W, C> {
    pub(crate) const fn new() -> Self {
        Self { rows: Vec::new(), counted: Vec::new(), counted_in_all: 0, wrong: 0 }
    }

    /// Adds an observer that sees nothing and is not included yet.
    pub(crate) fn add_column(&mut self) {
        let column = self.counted.len();
        self.counted.push(false);
        for row in &mut self.rows {
            match &mut row.cells {
                Cells::Each(cells) => cells.push(C::default()),
                Cells::Alike(..) => row.cells.set(column, C::default(), column + 1),
            }
        }
    }

    /// Adds a row that no observer sees. Returns its number.
    pub(crate) fn add_row(&mut self, expected: W) -> usize {
        self.rows.push(ObserverRow { expected, cells: Cells::Alike(C::default(), Vec::new()), wrong: 0 });
        let row = self.rows.len() - 1;
        self.recount(row);
        row
    }

    /// Number of wrong cells of included observers.
    pub(crate) const fn wrong(&self) -> usize {
        self.wrong
    }

    /// Number of those in one row.
    pub(crate) fn wrong_in(&self, row: usize) -> usize {
        self.rows[row].wrong
    }

    pub(crate) fn cell(&self, row: usize, column: usize) -> C {
        self.rows[row].cells.get(column)
    }

    pub(crate) fn expected(&self, row: usize) -> &W {
        &self.rows[row].expected
    }

    /// The cells of a row that belong to included observers.
    pub(crate) fn counted_cells(&self, row: usize) -> impl Iterator<Item = (usize, C)> + '_ {
        let cells = &self.rows[row].cells;
        let counted = self.counted.iter().enumerate().filter(|(_, counted)| **counted);
        counted.map(|(column, _)| (column, cells.get(column)))
    }

    pub(crate) fn set_cell(&mut self, row: usize, column: usize, cell: C) {
        let columns = self.counted.len();
        let r = &mut self.rows[row];
        let before = !r.expected.accepts(&r.cells.get(column));
        let after = !r.expected.accepts(&cell);
        r.cells.set(column, cell, columns);
        if self.counted[column] && before != after {
            if after {
                r.wrong += 1;
                self.wrong += 1;
            } else {
                r.wrong -= 1;
                self.wrong -= 1;
            }
        }
    }

    /// Sets the same cell for every observer.
    pub(crate) fn set_row(&mut self, row: usize, cell: C) {
        self.rows[row].cells = Cells::Alike(cell, Vec::new());
        self.recount(row);
    }

    pub(crate) fn set_expected(&mut self, row: usize, expected: W) {
        self.rows[row].expected = expected;
        self.recount(row);
    }

    /// Includes or excludes an observer.
    pub(crate) fn count(&mut self, column: usize, counted: bool) {
        if self.counted[column] == counted {
            return;
        }
        self.counted[column] = counted;
        if counted {
            self.counted_in_all += 1;
        } else {
            self.counted_in_all -= 1;
        }
        for row in &mut self.rows {
            if !row.expected.accepts(&row.cells.get(column)) {
                if counted {
                    row.wrong += 1;
                    self.wrong += 1;
                } else {
                    row.wrong -= 1;
                    self.wrong -= 1;
                }
            }
        }
    }

    pub(crate) fn is_counted(&self, column: usize) -> bool {
        self.counted[column]
    }

    /// Clears the observer's cells, because its agent lost its memory.
    pub(crate) fn clear_column(&mut self, column: usize) {
        for row in 0..self.rows.len() {
            self.set_cell(row, column, C::default());
        }
    }

    /// The row and the observer of the first wrong cell.
    pub(crate) fn first_wrong(&self) -> Option<(usize, usize)> {
        let row = self.rows.iter().position(|r| r.wrong > 0)?;
        let expected = &self.rows[row].expected;
        let column = self.counted_cells(row).find(|(_, cell)| !expected.accepts(cell)).map(|(c, _)| c)?;
        Some((row, column))
    }

    fn recount(&mut self, row: usize) {
        let r = &self.rows[row];
        let wrong = match &r.cells {
            Cells::Alike(usual, exceptions) => {
                let counted = || exceptions.iter().filter(|(column, _)| self.counted[*column as usize]);
                let alike = self.counted_in_all - counted().count();
                let wrong = counted().filter(|(_, cell)| !r.expected.accepts(cell)).count();
                wrong + if r.expected.accepts(usual) { 0 } else { alike }
            }
            Cells::Each(cells) => {
                let cells = cells.iter().zip(&self.counted);
                cells.filter(|(cell, counted)| **counted && !r.expected.accepts(cell)).count()
            }
        };
        self.wrong = self.wrong - r.wrong + wrong;
        self.rows[row].wrong = wrong;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct AtLeast(u32);
    impl ExpectedRow<u32> for AtLeast {
        fn accepts(&self, cell: &u32) -> bool {
            *cell >= self.0
        }
    }

    #[test]
    fn wrong_count_is_correct_after_every_change() {
        let mut g = ObserverGrid::new();
        g.add_column();
        g.add_column();
        let row = g.add_row(AtLeast(1));
        assert_eq!(g.wrong(), 0, "no observer is included");
        g.count(0, true);
        g.count(1, true);
        assert_eq!((g.wrong(), g.first_wrong()), (2, Some((row, 0))));
        g.set_cell(row, 0, 1);
        assert_eq!((g.wrong(), g.first_wrong()), (1, Some((row, 1))));
        g.set_expected(row, AtLeast(2));
        assert_eq!(g.wrong(), 2);
        g.set_expected(row, AtLeast(0));
        assert_eq!((g.wrong(), g.first_wrong()), (0, None));
        g.set_expected(row, AtLeast(1));
        g.count(1, false);
        assert_eq!(g.wrong(), 0);
        g.clear_column(0);
        assert_eq!(g.wrong(), 1);
        g.add_column();
        assert_eq!(g.wrong(), 1);
    }

    #[test]
    fn rows_with_exceptions_count_like_full_rows() {
        let columns = 2 * EXCEPTIONS_MAX + 10;
        let mut g = ObserverGrid::new();
        for column in 0..columns {
            g.add_column();
            g.count(column, column % 3 != 0);
        }
        let row = g.add_row(AtLeast(1));
        g.set_row(row, 1);
        assert_eq!(g.wrong(), 0);
        let mut plain = vec![1_u32; columns];
        for step in 0..columns * 4 {
            let (column, cell) = ((step * 7) % columns, (step / 3) as u32 % 3);
            g.set_cell(row, column, cell);
            plain[column] = cell;
            let wrong = (0..columns).filter(|c| g.is_counted(*c) && plain[*c] < 1).count();
            assert_eq!(g.wrong(), wrong, "after step {step}");
            assert!((0..columns).all(|c| g.cell(row, c) == plain[c]));
        }
    }
}
