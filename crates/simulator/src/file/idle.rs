//! Finds the parts of a file that do nothing: faults, loads and callers without effect, and bounds that cannot
//! fail.
//!
//! Such a part is legitimate at some points of a grid, as in a control run with `crashes = [0, 10]`. It is a
//! mistake only if it does nothing anywhere. So building a scenario only records what is idle in it, and the
//! records of all points decide.

use super::error::ScenarioFault;
use std::collections::BTreeMap;

/// The parts of a file that were built so far, by name. Each has a warning for as long as it was always idle.
#[derive(Debug, Default)]
pub(super) struct IdleParts(BTreeMap<String, Option<ScenarioFault>>);

impl IdleParts {
    /// Records a part of one scenario, with a warning if it does nothing there.
    pub(super) fn record(&mut self, part: String, idle: Option<ScenarioFault>) {
        let known = self.0.entry(part).or_insert_with(|| idle.clone());
        if idle.is_none() {
            *known = None;
        }
    }

    /// The warnings about the parts that were idle in every scenario.
    pub(super) fn always(&self) -> impl Iterator<Item = &ScenarioFault> {
        self.0.values().flatten()
    }
}
