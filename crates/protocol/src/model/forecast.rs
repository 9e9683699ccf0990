//! The agent's report on what its next start would make of its files.

use serde::{Deserialize, Serialize};

/// How a restart would differ from the running agent. Everything is empty if it would not.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartForecast {
    /// Why the files could not be examined.
    pub unchecked: Option<String>,
    /// Why the agent would not start, or could not rejoin.
    pub failure: Option<String>,
    /// The parts of the files that the agent would skip.
    pub faults: Vec<String>,
    /// The settings, definitions and files that differ, and that a reload would apply.
    pub needs_reload: Vec<String>,
    /// The other differences.
    pub needs_restart: Vec<String>,
    /// What the next start would do.
    #[serde(default)]
    pub plan: Option<String>,
    /// The live cluster that it would leave.
    #[serde(default)]
    pub leaves_cluster: Option<String>,
    /// The changes whose effect is unknown.
    #[serde(default)]
    pub untested: Vec<String>,
}

impl RestartForecast {
    /// Errors quote the files, which not every reader of the API may see.
    pub fn hide_errors(&mut self) {
        self.faults.truncate(1);
        for text in self.failure.iter_mut().chain(&mut self.faults) {
            "the files have an error, which only callers with the right to administer can see"
                .clone_into(text);
        }
    }
}
