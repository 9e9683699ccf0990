//! Reads and writes the settings of agents.

use super::error::{ScenarioFault, one_of};
use super::reader::{TableReader, as_duration, value_fault};
use super::tree::{LocatedValue, TomlValue};
use crate::core::{Config, SettingValue, Settings};
use crate::model::{DURATION_WANT, OnAgentFailure, parse_duration};
use crate::view::WITHDRAW_MAX;

/// Keys of `settings` that the agent's configuration has besides [`Settings::KEYS`].
const OTHER_SETTINGS: [&str; 2] = ["on_agent_failure", "withdraw_max"];

/// Reads `profile` and `settings` of nodes: the configuration of the protocol, and `withdraw_max`. They override `common`,
/// which is `[settings]`.
pub(super) fn config(
    reader: &mut TableReader<'_>,
    common: Option<&LocatedValue>,
) -> Result<(Config, u8), ScenarioFault> {
    let (mut on_agent_failure, mut withdraw_max) = (OnAgentFailure::default(), WITHDRAW_MAX);
    let mut profile = reader.word("profile", Settings::PROFILES)?;
    let own = reader.item("settings");
    let mut tables = Vec::new();
    if let Some(common) = common {
        let mut keys = TableReader::of_item(common, "settings")?;
        profile = profile.or(keys.word("profile", Settings::PROFILES)?);
        tables.push((keys, true));
    }
    if let Some(own) = own {
        tables.push((TableReader::of_item(own, reader.path_of("settings"))?, false));
    }
    let mut settings = profile.and_then(Settings::profile).unwrap_or_default();
    for (keys, is_common) in &mut tables {
        for (key, item) in keys.free() {
            let path = keys.path_of(key);
            let wrong = |want: &str| value_fault(&path, item.line, &item.value, want);
            match key {
                "profile" if *is_common => {}
                "on_agent_failure" => {
                    let parsed = item.as_text().and_then(OnAgentFailure::parse);
                    on_agent_failure = parsed.ok_or_else(|| wrong("verify or critical"))?;
                }
                "withdraw_max" => {
                    let TomlValue::Integer(percent @ 0..=100) = item.value else {
                        return Err(wrong("0 to 100 (percent)"));
                    };
                    withdraw_max = u8::try_from(percent).expect("it is at most 100");
                }
                _ => {
                    let value = setting(&settings, key, item, &path)?;
                    settings.set(key, value).map_err(|e| wrong(&e.want))?;
                }
            }
        }
    }
    let config = Config::new(settings).map_err(|e| {
        let last = tables.iter().rfind(|(keys, _)| keys.has(e.key)).or(tables.last());
        let (path, line) = last.map_or_else(
            || (e.key.to_owned(), 1),
            |(keys, _)| (keys.path_of(e.key), keys.fault(e.key, "").line.unwrap_or(1)),
        );
        // Show the value that is in effect. It can come from a profile and contradict another key.
        let value = TomlValue::Other(e.value);
        value_fault(&path, line, &value, e.want)
    })?;
    Ok((config.with_on_agent_failure(on_agent_failure), withdraw_max))
}

fn setting(
    settings: &Settings,
    key: &str,
    item: &LocatedValue,
    path: &str,
) -> Result<SettingValue, ScenarioFault> {
    let wrong = |want: &str| value_fault(path, item.line, &item.value, want);
    match (settings.get(key), &item.value) {
        (Some(SettingValue::Duration(_)), value) => {
            as_duration(value).map(SettingValue::Duration).ok_or_else(|| wrong(DURATION_WANT))
        }
        (Some(SettingValue::Number(_)), TomlValue::Integer(n)) if *n >= 0 => {
            Ok(SettingValue::Number(n.unsigned_abs()))
        }
        (Some(SettingValue::Number(_)), _) => Err(wrong("a whole number")),
        (None, _) => {
            let known = Settings::KEYS.iter().copied().chain(OTHER_SETTINGS);
            Err(wrong(&format!("a setting: {}", one_of(key, known))))
        }
    }
}

/// The lines of `[settings]` for the settings that an agent shows in its status: its profile, and what differs from that.
pub fn settings_lines(shown: &serde_json::Value) -> String {
    let profile = shown["profile"].as_str().and_then(Settings::profile).unwrap_or_default();
    let is_written = |(key, value): &(&String, &serde_json::Value)| {
        let duration = value.as_str().and_then(parse_duration).map(SettingValue::Duration);
        match profile.get(key) {
            Some(usual) => duration.or(value.as_u64().map(SettingValue::Number)) != Some(usual),
            None => *key == "profile" || OTHER_SETTINGS.contains(&key.as_str()),
        }
    };
    let all = shown.as_object().into_iter().flatten();
    all.filter(is_written).map(|(key, value)| format!("{key} = {value}\n")).collect()
}
