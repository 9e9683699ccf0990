//! The settings of the preference rule; see `docs/reference/preference.md`.

use super::ConfigFault;
use super::raw::RawConfig;
use crate::view::{PreferenceSettings, ZoneCallers};

pub(super) const ZONE_CALLERS: [(&str, ZoneCallers); 3] =
    [("local", ZoneCallers::Local), ("all", ZoneCallers::All), ("xds", ZoneCallers::Xds)];

pub(super) fn from_raw(raw: &RawConfig) -> Result<PreferenceSettings, ConfigFault> {
    Ok(PreferenceSettings {
        is_off: !raw.flag_or("prefer", true)?,
        in_passing: raw.flag("prefer_in_passing")?,
        zone_callers: raw.word("prefer_zone_for", "local, all or xds", &ZONE_CALLERS)?.unwrap_or_default(),
    })
}
