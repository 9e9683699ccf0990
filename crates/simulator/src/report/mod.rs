//! Reports about the runs of one scenario, as text for machines, browsers and terminals.
//!
//! ```text
//!   runs ──► Outcome ──► summary ──┬─► json    every figure
//!                                  ├─► html    one page with charts, self-contained
//!                                  └─► table   rows for a terminal
//! ```
//!
//! These are pure functions from values to text. They run no simulation, write no file and read no clock; the
//! caller passes the real time. The same outcome gives the same bytes.

mod chart;
mod curves;
pub(crate) mod format;
mod html;
mod json;
mod palette;
mod summary;
mod table;

pub use html::html;
pub use html::{PagePreface, html_with};
pub use json::json;
pub use summary::{Group, Range, Summary};
pub use table::{Table, table};

use crate::{Figure, Report, Violation};
use std::collections::BTreeMap;
use std::time::Duration;

/// What the figures of a simulation leave out.
pub const NOT_SIMULATED: &str = "Not simulated: CPU time, disks and encryption. Encryption adds 16 bytes to each \
                                 datagram, and a registration waits for one fsync.";

/// One run: its mode, seed and parameters, and its result.
#[derive(Debug, Clone)]
pub struct Run {
    /// Its seed.
    pub seed: u64,
    /// The membership protocol: `shoal`, or one that it is compared with.
    pub mode: String,
    /// The values of its grid parameters; empty without a grid.
    pub parameters: BTreeMap<String, String>,
    /// The command that replays the run.
    pub replay: String,
    /// The measurements, or the broken invariant.
    pub report: Result<Measured, Violation>,
}

/// The measurements of one run. For ten thousand runs only the figures are kept. The complete reports, with
/// curves and samples, are kept for a few.
#[derive(Debug, Clone)]
pub struct Measured {
    /// Its figures, in the order of [`FIGURES`](crate::scenario::FIGURES).
    pub figures: Vec<Figure>,
    /// Descriptions of the expectations that were not met.
    pub failures: Vec<String>,
    /// A hash over everything that happened.
    pub trace_hash: u64,
    /// The complete report, if it was kept.
    pub whole: Option<Box<Report>>,
}

impl From<Report> for Measured {
    fn from(report: Report) -> Self {
        Self {
            figures: report.figures(),
            failures: report.failures.clone(),
            trace_hash: report.trace_hash,
            whole: Some(Box::new(report)),
        }
    }
}

impl Run {
    /// Did the run keep every invariant and meet every expectation?
    pub fn is_ok(&self) -> bool {
        self.report.as_ref().is_ok_and(|measured| measured.failures.is_empty())
    }

    /// One figure of the run, if it applies.
    pub fn figure(&self, name: &str) -> Option<f64> {
        let measured = self.report.as_ref().ok()?;
        measured.figures.iter().find(|figure| figure.name == name).map(|figure| figure.value)
    }

    /// The complete report, if it was kept.
    pub fn whole(&self) -> Option<&Report> {
        self.report.as_ref().ok()?.whole.as_deref()
    }

    /// Descriptions of the unmet expectations, or of the broken invariant.
    pub fn failures(&self) -> Vec<String> {
        match &self.report {
            Ok(measured) => measured.failures.clone(),
            Err(violation) => {
                let first = violation.text.lines().next().unwrap_or_default();
                vec![format!("broke an invariant: {first}")]
            }
        }
    }
}

/// The results of all runs of one scenario.
#[derive(Debug, Clone)]
pub struct Outcome {
    /// The scenario's name.
    pub name: String,
    /// A short description of the scenario.
    pub about: String,
    /// The experiment or failure that it reproduces; empty if none.
    pub reproduces: String,
    /// Published results. The key is the name of a figure where one matches, otherwise a description.
    pub known: BTreeMap<String, String>,
    /// The mode that others are compared with. If no run has this mode, it is the mode of the first run.
    pub baseline: String,
    /// All runs, in the order of the request.
    pub runs: Vec<Run>,
    /// Real time of all runs together.
    pub wall: Duration,
}

#[cfg(test)]
mod tests;
