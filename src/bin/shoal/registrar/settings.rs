//! What a container says about its services in labels and environment variables, and a pod in annotations.
//!
//! Two notations mean the same: `shoal.check.http` and registrator's `SERVICE_CHECK_HTTP`. With the number of a
//! container port, as in `shoal.80.name` or `SERVICE_80_NAME`, a setting applies to that port only. A label
//! overrides an environment variable, and Shoal's own notation overrides the other.

use shoal::serve::suggest::nearest;
use std::collections::BTreeMap;

/// The settings that exist, by their names in this module.
const KEYS: &[&str] = &[
    "name",
    "id",
    "tags",
    "ignore",
    "port",
    "network",
    "weight",
    "priority",
    "all_instances",
    "single_writer",
    "on_agent_failure",
    "port_check",
    "check_http",
    "check_https",
    "check_http_method",
    "check_https_method",
    "check_tls_skip_verify",
    "check_tcp",
    "check_grpc",
    "check_grpc_use_tls",
    "check_ttl",
    "check_script",
    "check_cmd",
    "check_interval",
    "check_timeout",
    "check_initial_status",
    "check_deregister_after",
];
/// Settings without a name in registrator's notation. Programs have variables such as `SERVICE_PORT` for their own use.
const OWN_KEYS: &[&str] = &["port", "network", "priority", "all_instances", "single_writer", "port_check"];
/// Marks metadata among the settings.
const META: &str = "meta ";

#[derive(Debug, Default)]
pub(crate) struct LabelSettings {
    general: BTreeMap<String, String>,
    of_ports: BTreeMap<u16, BTreeMap<String, String>>,
    /// Own labels that do not exist, without `shoal.`.
    unknown: Vec<String>,
}

impl LabelSettings {
    /// `env` has lines of `NAME=VALUE`. Of two labels with one name, the later one counts.
    pub(crate) fn new<'a>(
        env: &[String],
        labels: impl Iterator<Item = (&'a String, &'a String)> + Clone,
    ) -> Self {
        let mut settings = Self::default();
        for (name, value) in env.iter().filter_map(|line| line.split_once('=')) {
            if let Some((port, key)) = registrator_key(name)
                // Other variables may hold secrets, so they do not become metadata.
                && is_registrators(&key)
            {
                settings.insert(port, key, value);
            }
        }
        for (name, value) in labels.clone() {
            if let Some((port, key)) = registrator_key(name) {
                let key = if is_registrators(&key) { key } else { format!("{META}{key}") };
                settings.insert(port, key, value);
            }
        }
        for (name, value) in labels {
            let Some(name) = name.strip_prefix("shoal.") else { continue };
            let (port, key) = own_key(name);
            if KEYS.contains(&key.as_str()) || key.starts_with(META) {
                settings.insert(port, key, value);
            } else {
                settings.unknown.push(name.to_owned());
            }
        }
        settings
    }

    fn insert(&mut self, port: Option<u16>, key: String, value: &str) {
        let of = port.map_or(&mut self.general, |port| self.of_ports.entry(port).or_default());
        of.insert(key, value.trim().to_owned());
    }

    /// Names the labels that begin with `shoal.` and have no meaning, each with the most similar one that exists. If
    /// there is none, the text lists all that exist.
    pub(crate) fn unknown(&self) -> Option<String> {
        let existing: Vec<String> =
            KEYS.iter().filter(|key| **key != "check_cmd").map(|key| label(key)).collect();
        let mut names = Vec::new();
        let mut expected = String::new();
        for unknown in &self.unknown {
            let (port, rest) = split_port(unknown);
            if let Some(near) = nearest(rest, existing.iter().map(String::as_str)) {
                let port = port.map(|port| format!("{port}.")).unwrap_or_default();
                names.push(format!("shoal.{unknown} (did you mean shoal.{port}{near}?)"));
            } else {
                names.push(format!("shoal.{unknown}"));
                expected = format!(": expected shoal.{}, or shoal.meta.KEY", existing.join(", shoal."));
            }
        }
        (!names.is_empty()).then(|| format!("unknown label {}{expected}", names.join(", ")))
    }

    /// The ports that have settings of their own.
    pub(crate) fn ports(&self) -> impl Iterator<Item = u16> {
        self.of_ports.keys().copied()
    }

    /// A setting of the port itself. An empty one counts as missing.
    pub(crate) fn of_port(&self, port: u16, key: &str) -> Option<&str> {
        self.of_ports
            .get(&port)
            .and_then(|of| of.get(key))
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }

    /// A setting of the whole container.
    pub(crate) fn general(&self, key: &str) -> Option<&str> {
        self.general.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// The setting that applies to a port.
    pub(crate) fn get(&self, port: u16, key: &str) -> Option<&str> {
        self.of_port(port, key).or_else(|| self.general(key))
    }

    /// Whether a switch is on. registrator takes every text for "on"; here `false`, `no`, `off` and `0` are off.
    pub(crate) fn is_on(&self, port: u16, key: &str) -> bool {
        self.get(port, key).is_some_and(is_on)
    }

    /// Whether a port is to be ignored. As in registrator, an empty setting of the port overrides that of the container.
    pub(crate) fn is_ignored(&self, port: u16) -> bool {
        let of_port = self.of_ports.get(&port).and_then(|of| of.get("ignore"));
        of_port.or_else(|| self.general.get("ignore")).is_some_and(|value| is_on(value))
    }

    pub(crate) fn is_all_ignored(&self) -> bool {
        self.general("ignore").is_some_and(is_on) && self.ports().all(|port| self.is_ignored(port))
    }

    /// Whether a setting exists, for all ports or for one.
    pub(crate) fn has(&self, key: &str) -> bool {
        self.general(key).is_some() || self.ports().any(|port| self.of_port(port, key).is_some())
    }

    /// The name of the service on a port, by registrator's rules: with other ports, it gets the port as a suffix.
    pub(crate) fn service_name(
        &self,
        port: u16,
        has_others: bool,
        default: impl FnOnce() -> String,
    ) -> String {
        if let Some(name) = self.of_port(port, "name") {
            return name.to_owned();
        }
        let name = self.general("name").map_or_else(default, str::to_owned);
        if has_others { format!("{name}-{port}") } else { name }
    }

    /// The metadata of a port.
    pub(crate) fn meta(&self, port: u16) -> BTreeMap<String, String> {
        let of_port = self.of_ports.get(&port).into_iter().flatten();
        let all = self.general.iter().chain(of_port);
        all.filter_map(|(key, value)| Some((key.strip_prefix(META)?.to_owned(), value.clone()))).collect()
    }
}

pub(crate) fn is_on(value: &str) -> bool {
    !matches!(value.to_ascii_lowercase().as_str(), "" | "false" | "no" | "off" | "0")
}

fn is_registrators(key: &str) -> bool {
    KEYS.contains(&key) && !OWN_KEYS.contains(&key)
}

/// Reads `SERVICE_80_CHECK_HTTP` as port 80 and `check_http`.
fn registrator_key(name: &str) -> Option<(Option<u16>, String)> {
    let name = name.strip_prefix("SERVICE_")?.to_ascii_lowercase();
    match name.split_once('_') {
        Some((port, key)) if port.parse::<u16>().is_ok() => Some((port.parse().ok(), key.to_owned())),
        _ => Some((None, name)),
    }
}

/// Reads `80.check.http` as port 80 and `check_http`.
fn own_key(name: &str) -> (Option<u16>, String) {
    let (port, name) = split_port(name);
    let key = match name.strip_prefix("meta.") {
        Some(meta) => format!("{META}{meta}"),
        None => name.to_ascii_lowercase().replace(['.', '-'], "_"),
    };
    (port, key)
}

/// Splits the port from `80.check.http`.
fn split_port(name: &str) -> (Option<u16>, &str) {
    match name.split_once('.') {
        Some((port, key)) if port.parse::<u16>().is_ok() => (port.parse().ok(), key),
        _ => (None, name),
    }
}

/// Writes `check_http_method` as `check.http-method`, as the documentation does.
fn label(key: &str) -> String {
    let (group, name) = key.strip_prefix("check_").map_or(("", key), |name| ("check.", name));
    format!("{group}{}", name.replace('_', "-"))
}

/// Splits a list at its commas. `\,` is a comma inside of an item.
pub(crate) fn split_list(text: &str) -> Vec<String> {
    let mut items = vec![String::new()];
    let mut rest = text.chars().peekable();
    while let Some(c) = rest.next() {
        let item = items.last_mut().expect("begins with one item");
        match c {
            '\\' if rest.peek() == Some(&',') => item.extend(rest.next()),
            ',' => items.push(String::new()),
            c => item.push(c),
        }
    }
    items.iter().map(|item| item.trim().to_owned()).filter(|item| !item.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(env: &[&str], labels: &[(&str, &str)]) -> LabelSettings {
        let env: Vec<_> = env.iter().map(|&line| line.to_owned()).collect();
        let labels: BTreeMap<_, _> =
            labels.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
        LabelSettings::new(&env, labels.iter())
    }

    #[test]
    fn labels_override_variables_and_ports_override_the_container() {
        let settings = settings(
            &["SERVICE_NAME=env", "SERVICE_TAGS=env", "SERVICE_80_ID=of-80", "PATH=/bin"],
            &[
                ("SERVICE_NAME", "label"),
                ("shoal.name", "own"),
                ("shoal.80.name", "web"),
                ("SERVICE_443_NAME", "tls"),
            ],
        );
        assert_eq!(settings.get(80, "name"), Some("web"));
        assert_eq!(settings.get(443, "name"), Some("tls"));
        assert_eq!(settings.get(5, "name"), Some("own"));
        assert_eq!((settings.get(80, "tags"), settings.get(80, "id")), (Some("env"), Some("of-80")));
        assert_eq!(settings.ports().collect::<Vec<_>>(), [80, 443]);
    }

    #[test]
    fn only_labels_become_metadata_because_variables_hold_secrets() {
        let settings = settings(
            &["SERVICE_PASSWORD=secret"],
            &[("SERVICE_REGION", "eu"), ("SERVICE_443_SNI", "on"), ("shoal.meta.Zone", "a")],
        );
        let pairs =
            |port| settings.meta(port).into_iter().map(|(k, v)| format!("{k}={v}")).collect::<Vec<_>>();
        assert_eq!(pairs(80), ["Zone=a", "region=eu"]);
        assert_eq!(pairs(443), ["Zone=a", "region=eu", "sni=on"]);
    }

    #[test]
    fn suggests_existing_labels_for_unknown_ones() {
        let unknown = |labels: &[&str]| {
            settings(&[], &labels.iter().map(|name| (*name, "x")).collect::<Vec<_>>()).unknown()
        };
        assert_eq!(unknown(&["shoal.check.interval", "shoal.80.name", "shoal.meta.zone", "other"]), None);
        assert_eq!(
            unknown(&["shoal.nmae", "shoal.80.check.http-metod"]).as_deref(),
            Some(
                "unknown label shoal.80.check.http-metod (did you mean shoal.80.check.http-method?), \
                 shoal.nmae (did you mean shoal.name?)"
            )
        );
        let all = unknown(&["shoal.protocol"]).expect("it does not exist");
        assert!(all.starts_with("unknown label shoal.protocol: expected shoal.name, shoal.id, "), "{all}");
        assert!(all.ends_with(", shoal.check.deregister-after, or shoal.meta.KEY"), "{all}");
    }

    #[test]
    fn splits_lists_at_commas_without_a_backslash() {
        assert_eq!(split_list(r"a, b\,c,,d\"), ["a", "b,c", r"d\"]);
    }
}
