use super::failure::CliFailure;
use super::table::{Shorten, TextTable, cut_end};
use serde::Serialize;
use shoal_protocol::model::{abridged, visible, visible_json, without_keys};
use std::fmt::Display;
use std::io::Write;

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum OutputFormat {
    /// Human-readable columns.
    Table,
    /// Machine-readable JSON.
    Json,
}

/// Writes a command's results and notes. Most of them contain text from other hosts and users, so this type
/// escapes invisible characters for all commands.
pub(crate) struct Output<'a> {
    out: &'a mut dyn Write,
    err: &'a mut dyn Write,
    format: OutputFormat,
    quiet: bool,
    /// Width of the terminal in columns; `None` if the output is not a terminal.
    width: Option<usize>,
    /// The agent that the command talks to, once it has chosen one.
    pub(crate) agent: Option<shoal::client::Client>,
}

impl<'a> Output<'a> {
    pub(crate) fn new(out: &'a mut dyn Write, err: &'a mut dyn Write) -> Self {
        Self { out, err, format: OutputFormat::Table, quiet: false, width: None, agent: None }
    }

    /// Sets the width of the terminal in columns.
    pub(crate) fn on_terminal(self, width: Option<usize>) -> Self {
        Self { width, ..self }
    }

    /// Returns the width of the terminal in columns. `None` means that nothing has to be shortened.
    pub(crate) fn width(&self) -> Option<usize> {
        self.width
    }

    /// Whether a person reads the result. Scripts get the documented columns or JSON.
    pub(crate) fn is_for_people(&self) -> bool {
        self.width.is_some() && !self.is_json()
    }

    pub(crate) fn set(&mut self, format: OutputFormat, quiet: bool) {
        self.format = format;
        self.quiet = quiet;
    }

    pub(crate) fn is_json(&self) -> bool {
        self.format == OutputFormat::Json
    }

    pub(crate) fn is_quiet(&self) -> bool {
        self.quiet
    }

    /// Prints one or more lines of the result.
    pub(crate) fn line(&mut self, line: impl Display) -> Result<(), CliFailure> {
        writeln!(self.out, "{}", visible(&line.to_string()))?;
        Ok(())
    }

    /// Prints JSON text as part of the result.
    pub(crate) fn json_line(&mut self, json: &str) -> Result<(), CliFailure> {
        writeln!(self.out, "{}", visible_json(json))?;
        Ok(())
    }

    /// Prints bytes of the result unchanged.
    pub(crate) fn raw(&mut self, bytes: &[u8]) -> Result<(), CliFailure> {
        self.out.write_all(bytes)?;
        Ok(())
    }

    /// Flushes the output, for results that arrive in parts.
    pub(crate) fn flush(&mut self) -> Result<(), CliFailure> {
        self.out.flush()?;
        Ok(())
    }

    /// Prints the whole result as JSON.
    pub(crate) fn json(&mut self, value: &impl Serialize) -> Result<(), CliFailure> {
        let text = serde_json::to_string_pretty(value).expect("results have text keys and plain values");
        self.json_line(&text)
    }

    /// Prints a list as a table or as JSON. For an empty table it prints `empty` on standard error, so that
    /// standard output stays empty.
    pub(crate) fn list<T: Serialize>(
        &mut self,
        rows: &[T],
        header: &[&str],
        cells: impl Fn(&T) -> Vec<String>,
        empty: &str,
    ) -> Result<(), CliFailure> {
        self.list_with(rows, header, cells, empty, cut_end)
    }

    /// Like [`list`](Self::list), with a function that shortens the last column.
    pub(crate) fn list_with<T: Serialize>(
        &mut self,
        rows: &[T],
        header: &[&str],
        cells: impl Fn(&T) -> Vec<String>,
        empty: &str,
        shorten: Shorten,
    ) -> Result<(), CliFailure> {
        if self.is_json() {
            return self.json(&rows);
        }
        if rows.is_empty() {
            self.note(empty);
            return Ok(());
        }
        let mut table = TextTable::new(header).fit(self.width, shorten);
        for row in rows {
            table.row(&cells(row));
        }
        self.line(table)
    }

    /// Prints a confirmation, unless the output is quiet or JSON.
    pub(crate) fn done(&mut self, text: impl Display) -> Result<(), CliFailure> {
        if self.quiet || self.is_json() { Ok(()) } else { self.line(text) }
    }

    /// Prints a note on standard error, unless the output is quiet.
    pub(crate) fn note(&mut self, text: impl Display) {
        if !self.quiet {
            self.error(text);
        }
    }

    /// Writes progress text unchanged to standard error. It may rewrite its line.
    pub(crate) fn progress(&mut self, text: &str) {
        self.err.write_all(text.as_bytes()).and_then(|()| self.err.flush()).ok();
    }

    /// Prints an error on standard error.
    pub(crate) fn error(&mut self, text: impl Display) {
        // Both streams often go to one terminal, and the result is buffered. The last flush reports a failure.
        self.out.flush().ok();
        // A closed standard error must not change the exit code.
        writeln!(self.err, "shoal: {}", visible(&abridged(&without_keys(&text.to_string())))).ok();
    }
}
