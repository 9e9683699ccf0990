//! The settings of the preference rule; see `docs/preference.md`.

use super::ConfigFault;
use super::raw::RawConfig;
use crate::view::{PreferenceSettings, ZoneCallers};

pub(super) const KEYS: &[&str] = &["prefer", "prefer_in_passing", "prefer_zone_for"];
const ZONE_CALLERS: [(&str, ZoneCallers); 3] =
    [("local", ZoneCallers::Local), ("all", ZoneCallers::All), ("xds", ZoneCallers::Xds)];

pub(super) fn from_raw(raw: &RawConfig) -> Result<PreferenceSettings, ConfigFault> {
    let callers =
        |text: &str| ZONE_CALLERS.iter().find(|(word, _)| *word == text).map(|(_, callers)| *callers);
    Ok(PreferenceSettings {
        is_off: !raw.flag_or("prefer", true)?,
        in_passing: raw.flag("prefer_in_passing")?,
        zone_callers: raw.parsed("prefer_zone_for", "local, all or xds", callers)?.unwrap_or_default(),
    })
}

pub(super) fn show(settings: PreferenceSettings) -> impl Iterator<Item = (&'static str, toml::Value)> {
    let callers = ZONE_CALLERS
        .iter()
        .find(|(_, callers)| *callers == settings.zone_callers)
        .map_or("", |(word, _)| word);
    KEYS.iter().copied().zip([(!settings.is_off).into(), settings.in_passing.into(), callers.into()])
}
