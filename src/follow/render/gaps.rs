//! What an agent without its cluster's catalog cannot tell a template.

use super::table::{TemplateData, TemplateInstance};
use super::work::RenderMode;
use crate::client::Status;
use crate::model::CatalogState;
use serde::Deserialize;

/// Ends every message about a gap.
pub(super) const GAP_ADVICE: &str =
    "see `shoal doctor`, and run `shoal join --stop-waiting` if the missing hosts are gone for good";

/// A restarted agent confirms a writer within this time, even if its peers are slow. Until then files keep a writer that
/// nothing contradicts, because a pool closes all its connections when the writer disappears.
const CONFIRMATION_MAX_S: f64 = 3.0;

/// The fields of the agent's status that change what a response means.
#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct CatalogGaps {
    pub(super) node: String,
    pub(super) cut_off: bool,
    catalog_state: String,
    unconfirmed_writers: Vec<String>,
    /// Empty unless files may keep these, because the agent has only just restarted.
    presumed_writers: Vec<String>,
}

impl CatalogGaps {
    /// A field that the status lacks means no gap.
    pub(super) fn of(status: &Status, mode: RenderMode) -> Self {
        let mut gaps = Self::deserialize(&status.all).unwrap_or_default();
        let has_just_started =
            status.all["uptime_s"].as_f64().is_some_and(|uptime_s| uptime_s < CONFIRMATION_MAX_S);
        // After `--once`, nobody would remove the writer if the confirmation failed.
        if !has_just_started || mode == RenderMode::Once || gaps.cut_off {
            gaps.presumed_writers.clear();
        }
        gaps
    }

    /// Whether the last rendering can fill any of the gaps.
    pub(super) const fn needs_last_rendering(&self) -> bool {
        self.cut_off || !self.presumed_writers.is_empty()
    }

    /// Whether the agent is about to confirm the instance as its service's single writer.
    pub(super) fn presumes_writer(&self, row: &TemplateInstance) -> bool {
        self.presumed_writers.contains(&format!("{}/{}", row.node, row.id))
    }

    /// Whether the agent still waits for other hosts. No event reports the end of that wait.
    pub(super) fn may_change(&self) -> bool {
        CatalogState::from_name(&self.catalog_state).is_some_and(|state| !state.is_confirmed())
    }

    /// Whether `data` has no usable instance because the agent cannot confirm the service's single writer.
    pub(super) fn hides_writer(&self, data: &TemplateData) -> bool {
        let TemplateData::Instances(rows, _) = data else { return false };
        rows.first().is_some_and(|row| self.unconfirmed_writers.contains(&row.service.to_lowercase()))
            && !rows.iter().any(TemplateInstance::is_usable)
    }
}
