//! The settings of the history, the record of callers, the saved catalog and the metrics for services; see `docs/configuration.md`.

use super::ConfigFault;
use super::raw::RawConfig;
use crate::serve::api::ServiceMetrics;

const HISTORY_MB: u16 = 64;
/// A query reads the whole history, which takes seconds at this size.
const HISTORY_MB_MAX: u16 = 4_000;
pub(super) const SERVICE_METRICS: [(&str, ServiceMetrics); 3] =
    [("local", ServiceMetrics::Local), ("all", ServiceMetrics::All), ("none", ServiceMetrics::None)];

#[derive(Debug, Clone, Copy)]
pub(in crate::agent) struct OnCallConfig {
    pub(super) history_mb: u16,
    pub(in crate::agent) service_metrics: ServiceMetrics,
    pub(in crate::agent) record_callers: bool,
    pub(in crate::agent) save_catalog: bool,
}

impl OnCallConfig {
    pub(super) fn from_raw(raw: &RawConfig) -> Result<Self, ConfigFault> {
        let fault = || {
            raw.fault(
                "history_max_mb",
                format!("a number of megabytes up to {HISTORY_MB_MAX}, or 0 for no history"),
            )
        };
        let given = raw.number("history_max_mb").map_err(|_| fault())?.unwrap_or(HISTORY_MB.into());
        let history_mb = u16::try_from(given).ok().filter(|mb| *mb <= HISTORY_MB_MAX).ok_or_else(fault)?;
        let service_metrics =
            raw.word("service_metrics", "local, all or none", &SERVICE_METRICS)?.unwrap_or_default();
        Ok(Self {
            history_mb,
            service_metrics,
            record_callers: raw.flag_or("record_callers", true)?,
            save_catalog: raw.flag_or("save_catalog", true)?,
        })
    }

    /// `None` if the history is off.
    pub(in crate::agent) fn history_bytes(self) -> Option<u64> {
        (self.history_mb > 0).then(|| u64::from(self.history_mb) * 1_000_000)
    }
}
