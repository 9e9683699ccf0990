//! Reads and merges the configuration files of a Consul agent: lists are appended, and otherwise the last value wins.

use shoal::node::definition::hcl;
use shoal::node::definition::json::Json;
use shoal_protocol::model::read_text;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read as _;
use std::path::{Path, PathBuf};

/// Maximum size of a file in bytes.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// The file with which the swap moves Consul's ports. Shoal gets the ports from before, also if that step is repeated.
pub(super) const MOVED_PORTS_FILE: &str = "zz-ports.hcl";
/// Keys whose values are tables with keys of the user's choice.
const MAPS: &[&str] = &["node_meta", "dns_config.service_ttl"];
/// Keys whose values are tables of settings. All other values stay whole.
const SECTIONS: &[&str] = &[
    "acl",
    "acl.tokens",
    "addresses",
    "dns_config",
    "dns_config.soa",
    "http_config",
    "locality",
    "ports",
    "tls",
    "tls.defaults",
    "tls.https",
];

/// The merged files of a Consul agent.
#[derive(Debug, Default)]
pub(crate) struct ConsulSettings {
    /// By their dotted keys.
    values: BTreeMap<String, ConsulValue>,
    /// In the order of reading.
    files: Vec<String>,
    /// The sections that some file has.
    sections: BTreeSet<String>,
}

/// A value, with the index of the file and the line that set it last.
#[derive(Debug)]
struct ConsulValue {
    json: Json,
    file: usize,
    line: usize,
}

impl ConsulSettings {
    /// Reads a file, or the `*.hcl` and `*.json` of a directory in the order of their names.
    pub(crate) fn read(&mut self, path: &Path) -> Result<(), String> {
        let unreadable = |error: std::io::Error| format!("cannot read {}: {error}", path.display());
        if path.file_name().is_some_and(|name| name == MOVED_PORTS_FILE) {
            return Ok(());
        }
        if !path.is_dir() {
            return self.read_file(path);
        }
        let entries = std::fs::read_dir(path).and_then(|all| all.map(|it| Ok(it?.path())).collect());
        let mut files: Vec<PathBuf> = entries.map_err(unreadable)?;
        files.retain(|file| !file.is_dir() && file.extension().is_some_and(|it| it == "hcl" || it == "json"));
        files.sort_unstable();
        if files.is_empty() {
            return Err(format!("{}: expected a directory with *.hcl or *.json files", path.display()));
        }
        files.iter().try_for_each(|file| self.read(file))
    }

    pub(super) fn read_file(&mut self, path: &Path) -> Result<(), String> {
        let name = path.display().to_string();
        let mut bytes = Vec::new();
        std::fs::File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
            .map_err(|error| format!("cannot read {name}: {error}"))?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(format!("{name}: expected at most {FILE_BYTES_MAX} bytes"));
        }
        self.add(&name, &read_text(bytes).map_err(|error| format!("{name}: {error}"))?)
    }

    pub(super) fn add(&mut self, name: &str, text: &str) -> Result<(), String> {
        let is_json = text.trim_start().starts_with('{');
        // HCL also reads JSON with comments and trailing commas.
        let lenient = |error| {
            let inner = text.trim().strip_circumfix('{', '}');
            inner.and_then(|it| hcl::parse(it).ok()).ok_or(error)
        };
        let parsed = if is_json { Json::parse_file(text).or_else(lenient) } else { hcl::parse(text) };
        // A word without quotes may be a secret.
        let without_value =
            |error: String| format!("{name}: {}", error.split(", found ").next().unwrap_or_default());
        self.merge("", parsed.map_err(without_value)?, self.files.len());
        self.files.push(name.to_owned());
        Ok(())
    }

    fn merge(&mut self, section: &str, value: Json, file: usize) {
        let Json::Object(fields) = value else { return };
        self.sections.insert(section.to_owned());
        for (name, value) in fields {
            let key = if section.is_empty() {
                name.to_lowercase()
            } else {
                format!("{section}.{}", name.to_lowercase())
            };
            let is_table = MAPS.contains(&key.as_str()) || SECTIONS.contains(&key.as_str());
            // Repeated blocks are a list.
            let values = match value {
                Json::List(blocks) if is_table => blocks,
                value => vec![value],
            };
            for value in values {
                match (self.values.get_mut(&key).map(|known| &mut known.json), value) {
                    (_, Json::Null) => {}
                    (_, value @ Json::Object(_)) if SECTIONS.contains(&key.as_str()) => {
                        self.merge(&key, value, file)
                    }
                    (Some(Json::List(known)), Json::List(more)) => known.extend(more),
                    (Some(Json::Object(known)), Json::Object(more)) => known.extend(more),
                    (_, json) => {
                        self.values.insert(key.clone(), ConsulValue { json, file, line: name.line });
                    }
                }
            }
        }
    }

    pub(super) fn take(&mut self, key: &str) -> Option<Json> {
        self.values.remove(key).map(|value| value.json)
    }

    fn origin(&self, value: &ConsulValue) -> String {
        format!("{}:{}", self.files[value.file], value.line)
    }

    fn typed<T>(
        &mut self,
        key: &str,
        want: &str,
        read: impl FnOnce(&Json) -> Option<T>,
    ) -> Result<Option<T>, String> {
        let Some(value) = self.values.remove(key) else { return Ok(None) };
        // A line for a cloud provider may hold credentials.
        let shown = if key.ends_with("_join") { "...".to_owned() } else { value.json.shown() };
        read(&value.json)
            .map(Some)
            .ok_or_else(|| format!("{}: {key} = {shown}: expected {want}", self.origin(&value)))
    }

    /// Takes a setting that has two names. The later file wins, and within a file the new name.
    pub(super) fn renamed<T>(
        &mut self,
        old: &str,
        new: &str,
        read: fn(&mut Self, &str) -> Result<Option<T>, String>,
    ) -> Result<Option<T>, String> {
        let file = |key: &str| self.values.get(key).map(|value| value.file);
        let (winner, loser) = if file(old) > file(new) { (old, new) } else { (new, old) };
        read(self, loser)?;
        read(self, winner)
    }

    pub(super) fn text_or_empty(&mut self, key: &str) -> Result<Option<String>, String> {
        self.typed(key, "a quoted string", as_text)
    }

    /// An empty text counts as not set.
    pub(super) fn text(&mut self, key: &str) -> Result<Option<String>, String> {
        Ok(self.text_or_empty(key)?.filter(|text| !text.is_empty()))
    }

    pub(super) fn texts(&mut self, key: &str) -> Result<Vec<String>, String> {
        let read = |value: &Json| match value {
            Json::List(items) => items.iter().map(as_text).collect(),
            one => as_text(one).map(|text| vec![text]),
        };
        Ok(self.typed(key, "a list of strings", read)?.unwrap_or_default())
    }

    pub(super) fn number(&mut self, key: &str) -> Result<Option<i64>, String> {
        self.typed(key, "a whole number", |value| as_text(value)?.parse().ok())
    }

    pub(super) fn optional_flag(&mut self, key: &str) -> Result<Option<bool>, String> {
        self.typed(key, "true or false", |value| as_text(value)?.parse().ok())
    }

    pub(super) fn flag(&mut self, key: &str) -> Result<bool, String> {
        Ok(self.optional_flag(key)?.unwrap_or_default())
    }

    /// The keys that were not taken, each with its file and line.
    pub(super) fn remaining(&self) -> impl Iterator<Item = (&str, String)> {
        self.values.iter().map(|(key, value)| (key.as_str(), self.origin(value)))
    }

    /// Whether a key that was not taken has a value other than false or empty.
    pub(super) fn is_set(&self, key: &str) -> bool {
        self.values.get(key).is_some_and(|value| match &value.json {
            Json::Null => false,
            Json::List(items) => !items.is_empty(),
            other => as_text(other).is_none_or(|text| !["", "false", "0"].contains(&text.as_str())),
        })
    }

    pub(super) fn has_section(&self, name: &str) -> bool {
        self.sections.contains(name)
    }

    /// The keys that begin with one of `starts`, each with the file that set it last.
    pub(super) fn files_of(&self, starts: &[&str]) -> Vec<(&str, &Path)> {
        let found = self.values.iter().filter(|(key, _)| starts.iter().any(|start| key.starts_with(start)));
        found.map(|(key, value)| (key.as_str(), Path::new(&self.files[value.file]))).collect()
    }

    /// The ports that are set and not turned off, by their keys.
    pub(super) fn ports(&self) -> BTreeMap<String, u16> {
        let port = |(key, value): (&String, &ConsulValue)| {
            let port = as_text(&value.json)?.parse().ok().filter(|port| *port != 0)?;
            Some((key.strip_prefix("ports.")?.to_owned(), port))
        };
        self.values.iter().filter_map(port).collect()
    }
}

fn as_text(value: &Json) -> Option<String> {
    match value {
        Json::Text(text) => Some(text.clone()),
        Json::Int(number) => Some(number.to_string()),
        Json::Bool(flag) => Some(flag.to_string()),
        Json::Null | Json::Float(_) | Json::List(_) | Json::Object(_) => None,
    }
}
