//! Translates the configuration of a Consul agent into Shoal's.
//!
//! [`files`] merges the files as Consul does. Each rule here takes the keys that it translates out of them, so whatever
//! remains has no counterpart, and gets a comment from [`advice`]. Comments never repeat a value, because Consul's files
//! hold keys and tokens.

mod addresses;
mod advice;
pub(crate) mod cloud_providers;
mod files;
#[cfg(test)]
mod tests;

pub(crate) use files::ConsulSettings;

use crate::definition::json::{Json, JsonKey};
use crate::model::visible;
use std::fmt::Write as _;

/// Where the packages suggest keeping the gossip key.
const KEY_FILE: &str = "/etc/shoal/gossip.key";

/// Consul's keys whose values Shoal takes unchanged, with their names there.
const RENAMED: &[(&str, &str)] = &[
    ("node_name", "node"),
    ("domain", "dns_domain"),
    ("alt_domain", "dns_alt_domain"),
    ("recursors", "dns_recursors"),
    ("dns_config.recursor_timeout", "dns_recursor_timeout"),
    ("dns_config.only_passing", "dns_only_passing"),
    ("dns_config.node_ttl", "dns_node_ttl"),
    ("dns_config.service_ttl", "dns_service_ttl"),
    ("dns_config.a_record_limit", "dns_a_record_limit"),
    ("dns_config.udp_answer_limit", "dns_udp_answer_limit"),
    ("dns_config.enable_truncate", "dns_enable_truncate"),
    ("dns_config.enable_additional_node_meta_txt", "dns_node_meta_txt"),
    ("reconnect_timeout", "reap_after"),
];

/// The text of a configuration file for Shoal.
#[derive(Debug, Default)]
struct ShoalFile(String);

impl ShoalFile {
    fn set(&mut self, key: &str, value: impl Into<toml::Value>) {
        writeln!(self.0, "{key} = {}", value.into()).expect("a string has room");
    }

    fn comment(&mut self, text: &str) {
        writeln!(self.0, "# {}", visible(text).replace('\n', " ")).expect("a string has room");
    }
}

/// Returns the configuration. Without `has_listeners` it leaves the ports of the API and of DNS to Consul.
pub(crate) fn translate(mut consul: ConsulSettings, has_listeners: bool) -> Result<String, String> {
    let mut file = ShoalFile::default();
    file.set("cluster", consul.text("datacenter")?.unwrap_or_else(|| "dc1".to_owned()).to_lowercase());
    addresses::gossip(&mut consul, &mut file)?;
    file.comment("Create this file once with `shoal keygen`, and copy it to every host.");
    file.set("key_file", KEY_FILE);
    let mut listeners = ShoalFile::default();
    addresses::listeners(&mut consul, &mut listeners)?;
    if has_listeners {
        file.0.push_str(&listeners.0);
    } else {
        file.comment("Without --no-listeners, this command also prints the addresses of the API and of DNS.");
    }
    for (theirs, ours) in RENAMED {
        if let Some(value) = consul.take(theirs).as_ref().and_then(as_toml) {
            file.set(ours, value);
        }
    }
    for name in ["refresh", "retry", "expire", "min_ttl"] {
        if let Some(seconds) = consul.number(&format!("dns_config.soa.{name}"))? {
            file.set(&format!("dns_soa_{name}"), format!("{seconds}s"));
        }
    }
    tags(&mut consul, &mut file)?;
    scripts_and_log(&mut consul, &mut file)?;
    let rest = advice::for_keys(consul.remaining());
    if !rest.is_empty() {
        file.0.push_str("\n# Not translated:\n");
        rest.iter().for_each(|line| file.comment(line));
    }
    Ok(file.0)
}

fn tags(consul: &mut ConsulSettings, file: &mut ShoalFile) -> Result<(), String> {
    let mut tags = consul
        .take("node_meta")
        .as_ref()
        .and_then(as_toml)
        .and_then(|it| it.try_into::<toml::Table>().ok())
        .unwrap_or_default();
    // Consul reads any plain value as a text.
    tags.iter_mut().filter(|(_, it)| !it.is_str()).for_each(|(_, it)| *it = it.to_string().into());
    for key in ["region", "zone"] {
        tags.extend(consul.text(&format!("locality.{key}"))?.map(|value| (key.to_owned(), value.into())));
    }
    if tags.contains_key("zone") || tags.contains_key("region") {
        file.comment("The tags zone and region make DNS prefer nearby instances (docs/preference.md). `prefer = false` turns that off.");
    }
    if !tags.is_empty() {
        file.set("tag", tags);
    }
    Ok(())
}

fn scripts_and_log(consul: &mut ConsulSettings, file: &mut ShoalFile) -> Result<(), String> {
    let from_callers = consul.flag("enable_script_checks")?;
    if from_callers {
        file.comment("enable_script_checks: this covers definition files only. For API callers, also set enable_script_checks, with a token or [access] rules.");
    }
    if consul.flag("enable_local_script_checks")? || from_callers {
        file.set("enable_local_script_checks", true);
    }
    if let Some(level) = consul.text("log_level")?.map(|level| level.to_lowercase()) {
        file.set("log_level", if level == "err" { "error" } else { &level });
    }
    if consul.flag("log_json")? {
        file.set("log_format", "json");
    }
    Ok(())
}

/// `None` for a value that is not set.
fn as_toml(value: &Json) -> Option<toml::Value> {
    Some(match value {
        Json::Null => return None,
        Json::Text(text) if text.is_empty() => return None,
        Json::Text(text) => text.as_str().into(),
        Json::Bool(flag) => (*flag).into(),
        Json::Int(number) => (*number).into(),
        Json::Float(number) => (*number).into(),
        Json::List(items) => items.iter().filter_map(as_toml).collect::<Vec<_>>().into(),
        Json::Object(fields) => {
            let field = |(key, value): &(JsonKey, Json)| {
                (str::to_owned(key), as_toml(value).unwrap_or_else(|| "".into()))
            };
            fields.iter().map(field).collect::<toml::Table>().into()
        }
    })
}
