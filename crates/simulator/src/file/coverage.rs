//! Checks a file's claims against its whole grid, and against the runs that are really made.

use super::description::FIRST_LINE;
use super::error::{FileError, ScenarioFault};
use super::expect::ExpectTable;
use super::idle::IdleParts;
use super::reader::value_fault;
use super::tree::TomlValue;
use super::{Point, ScenarioFile, located};
use crate::Mode;

impl ScenarioFile {
    /// The names of the tables of expectations, such as `[expect.swim]`, that apply to none of these points in
    /// any of these modes. The expectations of an included file never apply.
    ///
    /// # Errors
    /// If `[expect]` is invalid, which parsing has ruled out.
    pub fn unchecked_tables(&self, points: &[Point], modes: &[Mode]) -> Result<Vec<String>, FileError> {
        let mut tables = self.expect_tables()?;
        tables.retain(|table| !table.applies(points, modes));
        let mut unchecked: Vec<String> = tables.iter().map(|table| format!("[{}]", table.path)).collect();
        if self.included_expects {
            unchecked.push(format!("[expect] of the included {}", self.included));
        }
        Ok(unchecked)
    }

    /// Builds enough scenarios to use each value of the grid and each table of expectations.
    pub(super) fn check_points(&self) -> Result<IdleParts, FileError> {
        let (all, tables) = (self.own_points(), self.expect_tables()?);
        let selected = tables.iter().filter_map(|table| all.iter().find(|point| table.selects(point)));
        let mut points = self.grid.cover();
        points.extend(selected.cloned());
        let mut parts = IdleParts::default();
        for (number, point) in points.iter().enumerate() {
            if !points[..number].contains(point) {
                self.build_modes(point, &tables, &mut parts)?;
            }
        }
        Ok(parts)
    }

    /// The faults, loads, callers and bounds that do nothing at any point. The file runs without them.
    pub fn idle_parts(&self) -> Result<Vec<FileError>, FileError> {
        let (mut parts, tables) = (self.check_points()?, self.expect_tables()?);
        for point in self.own_points() {
            if parts.always().next().is_none() {
                break;
            }
            self.build_modes(&point, &tables, &mut parts)?;
        }
        Ok(parts.always().map(|fault| self.error(fault.clone())).collect())
    }

    /// What else is valid, but probably not meant. `modes` are those that run.
    pub fn doubtful_parts(&self, modes: &[Mode]) -> Result<Vec<FileError>, FileError> {
        let mut faults = Vec::from_iter(self.unused_parameter());
        let (points, modes) = (self.own_points(), [modes, &self.modes].concat());
        for table in self.expect_tables()? {
            faults.extend(table.plain_minimums());
            if table.applies(&points, &modes) {
                continue;
            }
            faults.push(table.fault(match modes.contains(&table.mode) {
                true => format!("a table for some point of the grid: {}", self.grid.describe()),
                false => format!("a table for a mode that runs: add {:?} to modes", table.mode.word()),
            }));
        }
        Ok(faults.into_iter().map(|fault| self.error(fault)).collect())
    }

    /// Builds a point in the modes of the file, and in those that only have expectations.
    fn build_modes(
        &self,
        point: &Point,
        tables: &[ExpectTable],
        parts: &mut IdleParts,
    ) -> Result<(), FileError> {
        let is_used = |mode: &Mode| self.modes.contains(mode) || tables.iter().any(|it| it.mode == *mode);
        for mode in Mode::ALL.into_iter().filter(is_used) {
            self.scenario_with_parts(point, mode, 1, parts)?;
        }
        Ok(())
    }

    /// A parameter that nothing refers to, so that its points are all the same run.
    fn unused_parameter(&self) -> Option<ScenarioFault> {
        let TomlValue::Table(grid) = &self.table.get("grid")?.value else { return None };
        let (name, item) = grid.keys.iter().find(|(name, item)| {
            let varies = matches!(&item.value, TomlValue::List(values) if values.len() > 1);
            // An included file may use its parameter in a part that `include` does not take.
            varies && item.line < FIRST_LINE && !self.table.contains_text(&format!("${name}"))
        })?;
        let want = format!("a parameter that the file uses: write \"${name}\" where its value belongs");
        Some(value_fault(&format!("grid.{name}"), item.line, &item.value, want))
    }

    fn own_points(&self) -> Vec<Point> {
        [self.grid.points(), self.grid.sample()].concat()
    }

    fn expect_tables(&self) -> Result<Vec<ExpectTable>, FileError> {
        ExpectTable::all(&self.table, &self.grid).map_err(|fault| self.error(fault))
    }

    fn error(&self, fault: ScenarioFault) -> FileError {
        located(fault, &self.file, &self.included)
    }
}
