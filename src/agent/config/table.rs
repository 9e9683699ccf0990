//! The table of the agent's settings. The protocol's timings and limits have their own, [`Settings::KEYS`].
//!
//! A row makes a key known in files and in the environment. Parsing stays in the sections, because keys constrain each other.

use super::{
    AgentConfig, LOG_FORMATS, PROFILES, links, on_call, preference, protect, queries, settings, templates,
};
use crate::core::Settings;
use crate::model::show_duration;
use std::path::Path;
use std::time::Duration;

struct Setting {
    key: &'static str,
    effect: SettingEffect,
    /// The value as it would stand in a file, or `None` to omit the key. Never a secret.
    show: fn(&AgentConfig) -> Option<toml::Value>,
}

/// When a change of a setting takes effect.
#[derive(Clone, Copy)]
pub(in crate::agent) enum SettingEffect {
    /// A reload copies the fields that the row names. [`crate::agent::reload::apply`] passes them on to the running parts.
    Reload(fn(&mut AgentConfig, &AgentConfig)),
    Restart,
    /// At a restart, whose outcome the doctor cannot predict.
    Untested,
}

macro_rules! settings {
    ($($key:literal $effect:ident $(($($($field:ident).+),+))? |$config:ident| $value:expr;)*) => {
        &[$(Setting {
            key: $key,
            effect: SettingEffect::$effect $((|current, new| { $(current.$($field).+.clone_from(&new.$($field).+);)+ }))?,
            show: |$config| Some($value.into()),
        },)*]
    };
}

#[rustfmt::skip]
const SETTINGS: &[Setting] = settings! {
    "node"                       Restart               |c| c.node.as_str();
    "cluster"                    Restart               |c| c.cluster.as_str();
    "bind"                       Untested              |c| c.bind.to_string();
    "advertise"                  Untested              |c| text(&c.advertise)?;
    "join"                       Untested              |c| c.join_texts();
    "socket"                     Restart               |c| path(&c.socket);
    "socket_mode"                Restart               |c| format!("{:04o}", c.socket_mode);
    "socket_group"               Restart               |c| c.socket_group.as_ref()?.name.as_str();
    "data_dir"                   Restart               |c| path(c.data_dir.as_ref()?);
    "no_persist"                 Restart               |c| c.data_dir.is_none().then_some(true)?;
    "profile"                    Restart               |c| word(&PROFILES, c.profile)?;
    "key_file"                   Restart               |c| path(c.key_file.as_ref()?);
    "allow_plaintext"            Restart               |c| c.allow_plaintext;
    "exit_after_leave"           Restart               |c| c.exit_after_leave;
    "on_agent_failure"           Restart               |c| c.core.on_agent_failure().as_str();
    "withdraw_max"               Restart               |c| c.withdraw_max;
    "udp_checks_need_answer"     Restart               |c| c.udp_checks_need_answer;
    "tag"                        Reload(tags)          |c| c.tags.clone();
    "log_level"                  Reload(log_level)     |c| c.log_level.as_str();
    "log_format"                 Restart               |c| word(&LOG_FORMATS, c.log_format)?;
    "http"                       Restart               |c| text(&c.access.http)?;
    "xds"                        Restart               |c| text(&c.access.xds)?;
    "metrics"                    Restart               |c| text(&c.metrics)?;
    "http_allow_remote"          Restart               |c| c.access.allow_remote;
    "http_hosts"                 Reload(access.hosts)  |c| texts(&c.access.hosts);
    "access"                     Reload(access.rules, access.consul_rule, access.callers_rule) |c| c.access.show_rules()?;
    "http_token_file"            Reload(access.tokens) |c| path(c.access.tokens.shared_path()?);
    "tokens"                     Reload(access.tokens) |c| c.access.tokens.show_named()?;
    "http_require_token"         Reload(access.tokens) |c| c.access.tokens.is_always_required;
    "http_token_in_query"        Reload(access.tokens) |c| c.access.tokens.accepts_query;
    "http_trusted_networks"      Reload(access.tokens) |c| texts(&c.access.tokens.trusted);
    "consul"                     Reload(access.consul) |c| texts(&c.access.consul.urls);
    "consul_token_file"          Reload(access.consul) |c| path(c.access.consul.token_file.as_ref()?);
    "consul_ca_file"             Reload(access.consul) |c| path(c.access.consul.files.ca.as_ref()?);
    "consul_cert_file"           Reload(access.consul) |c| path(c.access.consul.files.cert.as_ref()?);
    "consul_key_file"            Reload(access.consul) |c| path(c.access.consul.files.key.as_ref()?);
    "consul_server_name"         Reload(access.consul) |c| text(&c.access.consul.files.server_name)?;
    "https"                      Restart               |c| c.https()?.place.to_string();
    "https_cert_file"            Restart               |c| path(&c.https()?.files.cert);
    "https_key_file"             Restart               |c| path(&c.https()?.files.key);
    "https_client_ca_file"       Restart               |c| path(c.https()?.files.client_ca.as_ref()?);
    "history_max_mb"             Restart               |c| i64::from(c.on_call.history_mb);
    "service_metrics"            Restart               |c| word(&on_call::SERVICE_METRICS, c.on_call.service_metrics)?;
    "record_callers"             Restart               |c| c.on_call.record_callers;
    "save_catalog"               Restart               |c| c.on_call.save_catalog;
    "prefer"                     Restart               |c| !c.preference.is_off;
    "prefer_in_passing"          Restart               |c| c.preference.in_passing;
    "prefer_zone_for"            Restart               |c| word(&preference::ZONE_CALLERS, c.preference.zone_callers)?;
    "enable_script_checks"       Untested              |c| c.scripts.from_callers;
    "enable_local_script_checks" Restart               |c| c.scripts.from_files;
    "allow_scripts_by_all_users" Reload(scripts.from_all_users) |c| c.scripts.from_all_users;
    "dns"                        Restart               |c| text(&c.dns.addr)?;
    "dns_domain"                 Restart               |c| c.dns.options.zone.as_str();
    "dns_alt_domain"             Restart               |c| c.dns.options.alt_zone.as_ref()?.as_str();
    "dns_recursors"              Restart               |c| texts(&c.dns.options.recursors);
    "dns_recursor_timeout"       Restart               |c| show_duration(c.dns.options.recursor_timeout);
    "dns_only_passing"           Restart               |c| c.dns.options.only_passing;
    "dns_node_ttl"               Restart               |c| seconds(c.dns.options.node_ttl);
    "dns_service_ttl"            Restart               |c| seconds_by_name(c.dns.options.service_ttl.patterns());
    "dns_a_record_limit"         Restart               |c| count(c.dns.options.a_record_limit);
    "dns_udp_answer_limit"       Restart               |c| count(c.dns.options.udp_answer_limit);
    "dns_enable_truncate"        Restart               |c| c.dns.options.enable_truncate;
    "dns_node_meta_txt"          Restart               |c| c.dns.options.node_meta_txt;
    "dns_soa_refresh"            Restart               |c| seconds(c.dns.options.soa.refresh);
    "dns_soa_retry"              Restart               |c| seconds(c.dns.options.soa.retry);
    "dns_soa_expire"             Restart               |c| seconds(c.dns.options.soa.expire);
    "dns_soa_min_ttl"            Restart               |c| seconds(c.dns.options.soa.minimum);
    "link"                       Untested              |c| unless_empty(c.links.show())?;
    "advertise_wan"              Restart               |c| text(&c.links.advertise)?;
    "former_cluster"             Restart               |c| text(&c.transition()?.cluster)?;
    "former_key_file"            Restart               |c| path(c.transition.as_ref()?.key_file.as_ref()?);
    "former_plaintext"           Restart               |c| c.transition()?.keys.as_ref()?.is_empty().then_some(true)?;
    "former_until"               Restart               |c| c.transition()?.until.to_string();
    "protect"                    Reload(protect)       |c| unless_empty(c.protect.show())?;
    "service_key_files"          Reload(protect)       |c| unless_empty(c.protect.key_files.clone())?;
    "query"                      Reload(queries)       |c| unless_empty(queries::show(&c.queries))?;
    "template"                   Reload(templates)     |c| unless_empty(templates::show(&c.templates))?;
};

/// The keys that have a single value. Templates accumulate over files, as services do.
pub(super) fn all_keys() -> impl Iterator<Item = &'static str> {
    let own = SETTINGS.iter().map(|setting| setting.key).filter(|key| *key != templates::KEY);
    own.chain(Settings::KEYS.iter().copied())
}

impl SettingEffect {
    pub(in crate::agent) fn of(key: &str) -> Self {
        SETTINGS.iter().find(|setting| setting.key == key).map_or(Self::Restart, |setting| setting.effect)
    }
}

impl AgentConfig {
    /// Takes over the values that may change while the agent runs.
    pub(in crate::agent) fn take_live_parts(&mut self, mut new: Self) {
        new.access.tokens.keep_requirements(&self.access.tokens);
        new.access.consul.tls.succeed(&self.access.consul.tls);
        for setting in SETTINGS {
            if let SettingEffect::Reload(take) = setting.effect {
                take(self, &new);
            }
        }
        // These come from files or from the host, and have no key.
        self.definitions = new.definitions;
        self.remarks = new.remarks;
        self.keys = new.keys;
        self.certificates = new.certificates;
        self.live_files = new.live_files;
        self.access.own_names = new.access.own_names;
    }

    /// Returns every key with its effective value. Reading the result as a file gives the same configuration.
    pub(crate) fn to_toml(&self) -> toml::Table {
        let entry = |setting: &Setting| Some((setting.key.to_owned(), (setting.show)(self)?));
        let mut table = SETTINGS.iter().filter_map(entry).collect();
        settings::show(&self.core, &mut table);
        table
    }

    /// Returns the same as text. Tables are written inline. Otherwise a setting that is added at the end
    /// would become a tag.
    pub(crate) fn to_text(&self) -> String {
        let mut table = self.to_toml();
        let tables = [links::KEY, protect::KEY, queries::KEY, templates::KEY]
            .into_iter()
            .filter_map(|key| table.remove_entry(key));
        let tables = tables.collect::<toml::Table>();
        let lines = table.iter().map(|(key, value)| format!("{key} = {value}\n"));
        lines.chain([tables.to_string()]).collect()
    }

    /// Returns the keys whose values differ.
    pub(crate) fn differences(&self, other: &Self) -> Vec<String> {
        let (mine, theirs) = (self.to_toml(), other.to_toml());
        let mut keys: Vec<String> = mine.keys().chain(theirs.keys()).cloned().collect();
        keys.sort_unstable();
        keys.dedup();
        keys.retain(|key| mine.get(key) != theirs.get(key));
        keys
    }
}

fn text(value: &Option<impl ToString>) -> Option<String> {
    value.as_ref().map(ToString::to_string)
}

fn texts(values: &[impl ToString]) -> Vec<String> {
    values.iter().map(ToString::to_string).collect()
}

fn path(path: &Path) -> String {
    path.display().to_string()
}

pub(super) fn word<T: PartialEq>(words: &[(&'static str, T)], value: T) -> Option<&'static str> {
    words.iter().find(|(_, meaning)| *meaning == value).map(|(word, _)| *word)
}

fn count(number: usize) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

fn seconds(seconds: u32) -> String {
    show_duration(Duration::from_secs(seconds.into()))
}

fn seconds_by_name(entries: impl Iterator<Item = (String, u32)>) -> toml::Table {
    entries.map(|(name, ttl)| (name, seconds(ttl).into())).collect()
}

fn unless_empty<T>(list: Vec<T>) -> Option<Vec<T>> {
    (!list.is_empty()).then_some(list)
}
