use comfy_table::{Cell, ContentArrangement, presets};
use shoal_protocol::model::visible;
use std::fmt;

/// Minimum width of the last column.
const LAST_COLUMN_MIN: usize = 24;
/// A cell of this width never counts as oversized.
const ORDINARY_WIDTH: usize = 48;
/// Spaces between columns.
const GAP: usize = 2;

/// A plain text table: a header in capitals, and columns separated by two spaces. Each row is one line, so
/// that tools such as `grep` and `awk` work with it.
pub(crate) struct TextTable {
    header: Vec<String>,
    rows: Vec<Vec<String>>,
    /// Maximum width in columns; `None` if the output is not a terminal.
    width: Option<usize>,
    shorten: Shorten,
}

/// Shortens the text of a cell in the last column to a maximum number of characters, if there is one.
pub(crate) type Shorten = fn(&str, Option<usize>) -> String;

impl TextTable {
    pub(crate) fn new(header: &[&str]) -> Self {
        let header = header.iter().map(|name| (*name).to_owned()).collect();
        Self { header, rows: Vec::new(), width: None, shorten: cut_end }
    }

    /// Limits the table to `width` columns. `shorten` shortens the cells of the last column.
    pub(crate) fn fit(self, width: Option<usize>, shorten: Shorten) -> Self {
        Self { width, shorten, ..self }
    }

    /// Adds a row. Control characters are removed, because text from other hosts must not move the cursor of
    /// the terminal.
    pub(crate) fn row(&mut self, cells: &[String]) {
        debug_assert_eq!(cells.len(), self.header.len(), "a row has one cell per column");
        self.rows.push(cells.iter().map(|cell| on_one_line(cell)).collect());
    }

    /// Says for each row whether a cell before the last is much wider than most of its column. Such a row is not aligned,
    /// because it would push all others off the screen. It is not cut either: people copy names from it.
    fn oversized(&self) -> Vec<bool> {
        let limit = |column: usize| {
            let mut widths: Vec<usize> = self.rows.iter().map(|row| row[column].chars().count()).collect();
            widths.sort_unstable();
            widths.get(widths.len().saturating_sub(1) / 2).map_or(0, |median| 2 * median).max(ORDINARY_WIDTH)
        };
        let limits: Vec<usize> = (0..self.header.len().saturating_sub(1)).map(limit).collect();
        self.rows
            .iter()
            .map(|row| row.iter().zip(&limits).any(|(cell, limit)| cell.chars().count() > *limit))
            .collect()
    }

    fn last_column_max(&self, oversized: &[bool]) -> Option<usize> {
        let others = self.header.len().saturating_sub(1);
        let widest = |column: usize| {
            let cells = self
                .rows
                .iter()
                .zip(oversized)
                .filter(|(_, is)| !**is)
                .map(|(row, _)| row[column].chars().count());
            cells.chain([self.header[column].chars().count()]).max().unwrap_or(0)
        };
        let taken: usize = (0..others).map(|column| widest(column) + GAP).sum();
        self.width.map(|width| width.saturating_sub(taken).max(LAST_COLUMN_MIN))
    }
}

/// Drops the cells of the `columns` whose flag says that they are not shown.
pub(crate) fn shown_cells<T, const N: usize>(columns: &[(&str, bool); N], cells: [T; N]) -> Vec<T> {
    cells.into_iter().zip(columns).filter(|(_, (_, is_shown))| *is_shown).map(|(cell, _)| cell).collect()
}

/// Replaces runs of white space and control characters by single spaces, and escapes other invisible
/// characters.
pub(crate) fn on_one_line(text: &str) -> String {
    let spaced: String = text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
    visible(&spaced.split_whitespace().collect::<Vec<_>>().join(" ")).into_owned()
}

/// Cuts `text` at the end, for tables without a special way to shorten.
pub(crate) fn cut_end(text: &str, max: Option<usize>) -> String {
    max.map_or_else(|| text.to_owned(), |max| cut(text, max))
}

pub(crate) fn cut(text: &str, max: usize) -> String {
    if text.chars().count() <= max {
        return text.to_owned();
    }
    let kept: String = text.chars().take(max.saturating_sub(1)).collect();
    format!("{}…", kept.trim_end())
}

impl fmt::Display for TextTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let oversized = self.oversized();
        let last_max = self.last_column_max(&oversized);
        let last = self.header.len().saturating_sub(1);
        let mut table = comfy_table::Table::new();
        table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
        table.set_header(self.header.iter().map(Cell::new));
        let mut unaligned = vec![None];
        for (row, is_oversized) in self.rows.iter().zip(oversized) {
            let cells = row.iter().enumerate().map(|(column, cell)| {
                let cell = if column == last { (self.shorten)(cell, last_max) } else { cell.clone() };
                // An empty cell would shift the fields of the row for tools such as `awk`.
                if cell.is_empty() { "-".to_owned() } else { cell }
            });
            let cells: Vec<String> = cells.collect();
            unaligned.push(is_oversized.then(|| cells.join(&" ".repeat(GAP))));
            table.add_row(if is_oversized { vec![String::new()] } else { cells });
        }
        for column in table.column_iter_mut() {
            column.set_padding((0, u16::try_from(GAP).expect("a small constant")));
        }
        for (n, (aligned, unaligned)) in table.lines().zip(unaligned).enumerate() {
            let end = if n == 0 { "" } else { "\n" };
            write!(f, "{end}{}", unaligned.unwrap_or(aligned).trim_end())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aligns_columns() {
        let mut table = TextTable::new(&["NAME", "STATUS", "TAGS"]);
        table.row(&["web".into(), "passing".into(), "a,b".into()]);
        table.row(&["a-longer-name".into(), "critical".into(), String::new()]);
        let want = "NAME           STATUS    TAGS\nweb            passing   a,b\na-longer-name  critical  -";
        assert_eq!(table.to_string(), want);
    }

    #[test]
    fn shortens_the_last_column_only_on_a_terminal() {
        let table = |width| {
            let mut table = TextTable::new(&["NODE", "OUTPUT"]).fit(width, cut_end);
            table.row(&["n".repeat(20), "x".repeat(500)]);
            table.to_string()
        };
        for width in [80, 200] {
            let longest = table(Some(width)).lines().map(|line| line.chars().count()).max();
            assert_eq!(longest, Some(width));
            assert!(table(Some(width)).ends_with('…'));
        }
        assert!(table(None).ends_with(&"x".repeat(500)));
    }

    #[test]
    fn removes_line_breaks_and_control_characters() {
        let mut table = TextTable::new(&["OUTPUT"]);
        table.row(&["first\nsecond\r\n\x1b[2Jthird\t\u{9b}x".into()]);
        assert_eq!(table.to_string(), "OUTPUT\nfirst second [2Jthird x");
        let mut table = TextTable::new(&["OUTPUT"]);
        table.row(&["a\u{202e}b\u{200b}c\u{7f}".into()]);
        assert_eq!(table.to_string(), "OUTPUT\na\\u{202e}b\\u{200b}c");
    }

    #[test]
    fn one_long_name_does_not_widen_the_other_rows() {
        let (mut table, long) = (TextTable::new(&["NAME", "N"]), "x".repeat(200));
        for name in ["a", &long, "b"] {
            table.row(&[name.to_owned(), "1".to_owned()]);
        }
        assert_eq!(table.to_string(), format!("NAME  N\na     1\n{long}  1\nb     1"));
    }
}
