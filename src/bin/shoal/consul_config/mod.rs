//! Translates the configuration of a Consul agent into Shoal's.
//!
//! [`files`] merges the files as Consul does. Each rule here takes the keys that it translates out of them, so whatever
//! remains has no counterpart, and gets a comment from [`advice`]. Comments never repeat a value, because Consul's files
//! hold keys and tokens. A comment about a difference begins with Consul's key. Templates are evaluated on this [`host`].
//! `tests/system/consul/config` compares the result with a real Consul.

mod advice;
mod dns;
mod files;
mod gossip;
mod host;
mod listeners;
mod port_swap;
mod sockaddr;
#[cfg(test)]
mod tests;
mod trust;

pub(crate) use files::ConsulSettings;
pub(crate) use host::ConsulHost;
pub(crate) use port_swap::PortSwap;

use shoal::host::subnet::Subnet;
use shoal::node::definition::json::{Json, JsonKey};
use shoal_protocol::model::{NodeName, visible};
use std::fmt::Write as _;

/// Where the packages suggest keeping the gossip key.
const KEY_FILE: &str = "/etc/shoal/gossip.key";

/// A configuration file for Shoal.
#[derive(Debug, Default)]
pub(crate) struct ShoalFile {
    pub(crate) text: String,
    /// The comments that must not be overlooked: Shoal would allow more than Consul, lock callers out, or not start.
    pub(crate) warnings: Vec<String>,
    /// What the operator has to decide before the file is used.
    pub(crate) undecided: Option<String>,
}

impl ShoalFile {
    fn set(&mut self, key: &str, value: impl Into<toml::Value>) {
        writeln!(self.text, "{key} = {}", value.into()).expect("a string has room");
    }

    fn comment(&mut self, text: &str) {
        writeln!(self.text, "# {}", visible(text).replace('\n', " ")).expect("a string has room");
    }

    fn warn(&mut self, text: String) {
        self.comment(&text);
        self.warnings.push(text);
    }
}

/// What becomes of Consul's API and DNS addresses.
#[derive(Debug, Default)]
pub(crate) struct ListenerOptions {
    /// Leaves their ports to Consul.
    pub(crate) omit: bool,
    /// The networks that keep their access to plain HTTP.
    pub(crate) trusted: Vec<Subnet>,
    /// `None` until the operator has decided.
    pub(crate) access: Option<ApiAccess>,
}

/// Who may use the API over TCP, in place of Consul's own restrictions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ApiAccess {
    /// Callers with a token.
    Tokens,
    /// Everybody whom `[access]` does not exclude.
    Open,
}

pub(crate) fn translate(
    mut consul: ConsulSettings,
    host: &ConsulHost,
    listeners: &ListenerOptions,
) -> Result<ShoalFile, String> {
    let mut file = ShoalFile::default();
    file.set("cluster", consul.text("datacenter")?.unwrap_or_else(|| "dc1".to_owned()).to_lowercase());
    match consul.text("node_name")? {
        Some(name) if NodeName::new(&name).is_ok() => file.set("node", name),
        Some(_) => file.comment("node_name: omitted, because node takes up to 128 letters, digits, -, _ and dots. The default is the hostname."),
        None => {}
    }
    gossip::addresses(&mut consul, host, &mut file)?;
    gossip::join(&mut consul, &mut file)?;
    if let Some(timeout) = consul.text("reconnect_timeout")? {
        file.set("reap_after", timeout);
    }
    file.comment("Create this file once with `shoal keygen`, and copy it to every host.");
    file.set("key_file", KEY_FILE);
    listeners::translate(&mut consul, host, listeners, &mut file)?;
    dns::translate(&mut consul, host, &mut file)?;
    tags(&mut consul, &mut file)?;
    scripts_and_log(&mut consul, &mut file)?;
    advice::write(
        consul.remaining().filter(|(key, _)| *key != "acl.enabled" || consul.is_set(key)),
        &mut file,
    );
    Ok(file)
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
        file.comment("The tags zone and region make DNS prefer nearby instances (docs/reference/preference.md). `prefer = false` turns that off.");
    }
    if !tags.is_empty() {
        file.set("tag", tags);
    }
    Ok(())
}

fn scripts_and_log(consul: &mut ConsulSettings, file: &mut ShoalFile) -> Result<(), String> {
    let from_callers = consul.flag("enable_script_checks")?;
    if from_callers {
        file.comment("enable_script_checks: API callers may not register scripts unless you set enable_script_checks, with a token or [access] rules.");
    }
    if consul.optional_flag("enable_local_script_checks")?.unwrap_or(from_callers) {
        file.set("enable_local_script_checks", true);
    }
    if consul.flag("enable_agent_tls_for_checks")? {
        file.warn(
            "enable_agent_tls_for_checks: Shoal's checks present no client certificate, so the check of a server that demands one \
             stays critical. Before step 4, replace it with a script check, such as curl --fail --cert FILE --key FILE URL. If the \
             server only has a private CA, set SSL_CERT_FILE for the agent."
                .to_owned(),
        );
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
