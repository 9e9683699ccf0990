//! Reads configuration files and flags into keys with values, and records the source of each value. The
//! values are checked elsewhere.

use super::definitions::{self, RawDefinition};
use super::key_lines::KeyLines;
use super::remark::Remark;
use super::sources::{ConfigDirectory, ConfigFile, Language};
use super::table::all_keys;
use super::templates::{self, RawTemplate};
use super::{ConfigFault, environment, links, protect, queries, restrictions, syntax};
use crate::agent::args::AgentArgs;
use crate::node::definition::lines::LineIndex;
use crate::node::files;
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use toml::de::{DeTable, DeValue};

/// Maximum size of a configuration file in bytes, far more than the maximum number of services needs.
const FILE_BYTES_MAX: usize = 256 << 20;

/// Maximum number of unexpected keys that a warning lists.
const OTHERS_LISTED_MAX: usize = 20;

/// The source of a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// The default value.
    Default,
    /// A command line flag.
    Flag,
    /// An environment variable.
    Variable(Arc<str>),
    /// A file and a line number, starting at 1.
    File(Arc<Path>, usize),
}

impl Origin {
    /// Another line of the same file.
    pub(super) fn at_line(&self, line: usize) -> Self {
        match self {
            Self::File(path, _) => Self::File(Arc::clone(path), line),
            Self::Default | Self::Flag | Self::Variable(_) => self.clone(),
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::Flag => f.write_str("command line"),
            Self::Variable(name) => write!(f, "environment variable {name}"),
            Self::File(path, line) => write!(f, "{}:{line}", path.display()),
        }
    }
}

/// The values of all files, the environment and the flags, before they are checked.
#[derive(Debug, Default)]
pub(super) struct RawConfig {
    values: BTreeMap<&'static str, (toml::Value, Origin)>,
    /// For the values that come from files: one for a table, or for each item of a list.
    key_lines: BTreeMap<&'static str, Vec<KeyLines>>,
    tags: BTreeMap<String, (toml::Value, Origin)>,
    definitions: Vec<RawDefinition>,
    templates: Vec<RawTemplate>,
    remarks: Vec<Remark>,
    /// Files in configuration directories with an unsupported extension.
    unread: Vec<PathBuf>,
    /// The files that are valid TOML. Their keys were read even if some are wrong.
    parsed_files: Vec<Arc<Path>>,
    /// Whether a file or directory was named, and whether a file was read.
    pub(super) has_sources: bool,
    pub(super) has_files: bool,
}

impl RawConfig {
    /// Reads the files that `args` names, and applies environment variables and flags on top.
    pub(super) fn load(args: &AgentArgs) -> Result<Self, ConfigFault> {
        let (raw, faults) = Self::load_despite_faults(args);
        faults.into_iter().next().map_or(Ok(raw), Err)
    }

    /// The files and the directories that flags name, or else the environment.
    pub(super) fn named_paths(args: &AgentArgs) -> [Vec<PathBuf>; 2] {
        [(&args.config_files, "config"), (&args.config_dirs, "config_dir")]
            .map(|(given, key)| if given.is_empty() { environment::paths(args, key) } else { given.clone() })
    }

    /// Like [`Self::load`], with everything that can be read.
    pub(super) fn load_despite_faults(args: &AgentArgs) -> (Self, Vec<ConfigFault>) {
        let (mut raw, mut faults) = (Self::default(), Vec::new());
        let [files, dirs] = Self::named_paths(args);
        let mut sources: Vec<_> = files.iter().map(|path| Ok(ConfigFile::named(path))).collect();
        for dir in &dirs {
            match ConfigDirectory::read(dir) {
                Ok(found) => {
                    raw.has_sources = true;
                    raw.unread.extend(found.others);
                    sources.extend(found.sources.into_iter().map(Ok));
                }
                Err(fault) => sources.push(Err(fault)),
            }
        }
        for source in sources {
            match source.map(|source| (raw.add_file(&source), source)) {
                Ok((Ok(()), _)) => {}
                Ok((Err(fault), source)) if source.is_optional => {
                    raw.remarks.push(Remark::new(format!("{fault}; the file is left out"), true));
                }
                Ok((Err(fault), _)) | Err(fault) => faults.push(fault),
            }
        }
        if args.is_sandboxed {
            raw.confine();
        }
        faults.extend(environment::add(&mut raw, args).err());
        faults.extend(raw.add_flags(args).err());
        (raw, faults)
    }

    /// Keeps only the values that [stay inside a sandbox](super::sandboxed).
    fn confine(&mut self) {
        let mut ignored: Vec<&str> =
            self.values.keys().copied().filter(|key| !super::sandboxed::stays_inside(key)).collect();
        self.values.retain(|key, _| !ignored.contains(key));
        ignored.extend((!std::mem::take(&mut self.templates).is_empty()).then_some("template"));
        self.key_lines.retain(|key, _| !ignored.contains(key));
        // The ignored settings may name these files.
        self.unread.clear();
        if !ignored.is_empty() {
            self.note(format!("a sandbox ignores these settings: {}", ignored.join(", ")));
        }
        for key in super::sandboxed::DAMPING {
            self.values.entry(key).or_insert(("0s".into(), Origin::Default));
        }
    }

    /// Whether a value that came from `origin` may still be there, although it was not read this time.
    pub(super) fn may_have_missed(&self, origin: &Origin) -> bool {
        match origin {
            Origin::File(path, _) => {
                !self.parsed_files.contains(path) && !matches!(path.try_exists(), Ok(false))
            }
            Origin::Default | Origin::Flag | Origin::Variable(_) => false,
        }
    }

    pub(super) fn value(&self, key: &str) -> Option<&toml::Value> {
        self.entry(key).map(|(value, _)| value)
    }

    pub(super) fn origin(&self, key: &str) -> Origin {
        self.entry(key).map_or(Origin::Default, |(_, origin)| origin.clone())
    }

    /// Where `inner` is in the table `key`. `at` is the position of the table if there is a list of them.
    pub(super) fn origin_inside(&self, key: &str, at: usize, inner: &str) -> Origin {
        let lines = self.key_lines.get(key).and_then(|each| each.get(at));
        lines.map_or_else(|| self.origin(key), |lines| lines.origin(inner))
    }

    /// An error about `key` with its value as written.
    pub(super) fn fault(&self, key: &str, want: impl Into<String>) -> ConfigFault {
        let value = match self.entry(key) {
            None => "nothing".to_owned(),
            Some((value, _)) if key == "tokens" || (key == "http_token_file" && !value.is_str()) => {
                "***".to_owned()
            }
            Some((value, _)) => crate::model::without_passwords(&value.to_string()).into_owned(),
        };
        ConfigFault::Value { origin: self.origin(key), key: key.to_owned(), value, want: want.into() }
    }

    pub(super) fn text(&self, key: &str, want: &str) -> Result<Option<&str>, ConfigFault> {
        match self.entry(key) {
            None => Ok(None),
            Some((toml::Value::String(text), _)) => Ok(Some(text)),
            Some(_) => Err(self.fault(key, want)),
        }
    }

    /// Parses the text of `key`. If `parse` returns `None`, the error says that `want` was expected.
    pub(super) fn parsed<T>(
        &self,
        key: &str,
        want: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, ConfigFault> {
        self.text(key, want)?.map(|text| parse(text).ok_or_else(|| self.fault(key, want))).transpose()
    }

    /// Reads a time with its zone, with or without quotes.
    pub(super) fn time(&self, key: &str, want: &str) -> Result<Option<jiff::Timestamp>, ConfigFault> {
        match self.entry(key) {
            Some((toml::Value::Datetime(time), _)) => {
                time.to_string().parse().map(Some).map_err(|_| self.fault(key, want))
            }
            _ => self.parsed(key, want, |text| text.parse().ok()),
        }
    }

    /// One of `words`.
    pub(super) fn word<T: Copy>(
        &self,
        key: &str,
        want: &str,
        words: &[(&str, T)],
    ) -> Result<Option<T>, ConfigFault> {
        self.parsed(key, want, |text| words.iter().find(|(word, _)| *word == text).map(|(_, value)| *value))
    }

    fn entry(&self, key: &str) -> Option<&(toml::Value, Origin)> {
        debug_assert!(known(key).is_some(), "the setting {key} needs a row in table.rs");
        self.values.get(key)
    }

    pub(super) fn flag(&self, key: &str) -> Result<bool, ConfigFault> {
        self.flag_or(key, false)
    }

    pub(super) fn flag_or(&self, key: &str, default: bool) -> Result<bool, ConfigFault> {
        match self.entry(key) {
            None => Ok(default),
            Some((toml::Value::Boolean(on), _)) => Ok(*on),
            Some((toml::Value::String(word), Origin::Variable(_))) => {
                environment::switch(word).ok_or_else(|| self.fault(key, "true or false"))
            }
            Some(_) => Err(self.fault(key, "true or false")),
        }
    }

    pub(super) fn number(&self, key: &str) -> Result<Option<u64>, ConfigFault> {
        match self.entry(key) {
            None => Ok(None),
            Some((toml::Value::Integer(n), _)) if *n >= 0 => Ok(Some(n.unsigned_abs())),
            Some((toml::Value::String(text), Origin::Variable(_))) => {
                text.parse().map(Some).map_err(|_| self.fault(key, "a whole number"))
            }
            Some(_) => Err(self.fault(key, "a whole number")),
        }
    }

    pub(super) fn table(&self, key: &str, want: &str) -> Result<Option<&toml::Table>, ConfigFault> {
        match self.entry(key) {
            None => Ok(None),
            Some((toml::Value::Table(table), _)) => Ok(Some(table)),
            Some(_) => Err(self.fault(key, want)),
        }
    }

    /// Reads a list of anything.
    pub(super) fn list(&self, key: &str, want: &str) -> Result<&[toml::Value], ConfigFault> {
        match self.entry(key) {
            None => Ok(&[]),
            Some((toml::Value::Array(list), _)) => Ok(list),
            Some(_) => Err(self.fault(key, want)),
        }
    }

    /// Reads a string or a list of strings.
    pub(super) fn texts(&self, key: &str, want: &str) -> Result<Vec<String>, ConfigFault> {
        self.texts_split_by(key, want, environment::list)
    }

    /// Like [`Self::texts`]. `split` makes a list of the text of a variable.
    pub(super) fn texts_split_by(
        &self,
        key: &str,
        want: &str,
        split: fn(&str) -> Vec<String>,
    ) -> Result<Vec<String>, ConfigFault> {
        match self.entry(key) {
            None => Ok(Vec::new()),
            Some((toml::Value::String(text), Origin::Variable(_))) => Ok(split(text)),
            Some((value, _)) => super::section::texts(value).ok_or_else(|| self.fault(key, want)),
        }
    }

    /// The node's tags. Each tag is a separate key, so a flag can replace one and keep the others.
    pub(super) fn tags(&self) -> impl Iterator<Item = (&str, &toml::Value, &Origin)> {
        self.tags.iter().map(|(key, (value, origin))| (key.as_str(), value, origin))
    }

    /// The definitions of services and checks, in the order of the files.
    pub(super) fn definitions(&self) -> &[RawDefinition] {
        &self.definitions
    }

    /// The templates, in the order of the files.
    pub(super) fn templates(&self) -> &[RawTemplate] {
        &self.templates
    }

    pub(super) fn note(&mut self, text: String) {
        self.remarks.push(Remark::new(text, false));
    }

    /// Sets a value and replaces an existing one.
    pub(super) fn set(&mut self, key: &'static str, value: toml::Value, origin: Origin) {
        self.key_lines.remove(key);
        self.values.insert(key, (value, origin));
    }

    /// Returns all remarks about the sources. `used` are files that the configuration itself names. They may
    /// be in a configuration directory without being definitions.
    pub(super) fn remarks(&self, used: &[&Path]) -> Vec<Remark> {
        let real = |path: &Path| std::fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        let is_used = |path: &Path| used.iter().any(|used| real(used) == real(path));
        let unread = self.unread.iter().filter(|path| !is_used(path)).map(|path| {
            let expected = "expected a name that ends in .toml, .json or .hcl";
            Remark::new(format!("{} is not read: {expected}", path.display()), false)
        });
        let odd_paths = ["socket", "data_dir"].into_iter().filter_map(|key| {
            let path = self.entry(key)?.0.as_str()?;
            let why = match path.rsplit_once(':') {
                _ if path.starts_with('~') => "only a shell expands ~: expected a full path",
                Some((_, port)) if key == "socket" && port.parse::<u16>().is_ok() => {
                    "this is the path of a Unix socket; http (--http) serves the API over TCP"
                }
                _ => return None,
            };
            Some(Remark::new(format!("{key} = {path:?}: {why}"), false))
        });
        self.remarks.iter().cloned().chain(unread).chain(odd_paths).collect()
    }

    fn add_file(&mut self, source: &ConfigFile) -> Result<(), ConfigFault> {
        let ConfigFile { path, language, is_optional } = source;
        (self.has_sources, self.has_files) = (true, true);
        let (_, text) = files::read_input(path, FILE_BYTES_MAX).map_err(|error| {
            let hint = if path.is_dir() { "; pass a directory with --config-dir" } else { "" };
            ConfigFault::Unreadable { path: path.clone(), error: format!("{error}{hint}") }
        })?;
        if *language == Language::Toml
            && path.extension().is_some_and(|it| it == "yaml" || it == "yml")
            && parse(path, &text).is_err()
        {
            let error =
                "Shoal does not read YAML: expected TOML, or service definitions in JSON or HCL".to_owned();
            return Err(ConfigFault::Syntax { path: path.clone(), error });
        }
        let (found, others) = match language {
            Language::Toml if !is_optional => return self.add_text(path, &text),
            Language::Toml => definitions::alone_in_toml(path, &text)?,
            Language::Json | Language::Hcl => definitions::in_document(path, &text, *language, *is_optional)?,
        };
        // Configuration entries of Consul's mesh have a name and a kind.
        let is_of_mesh = found.is_empty() && others.iter().any(|key| key.eq_ignore_ascii_case("kind"));
        if let Some(fault) = definitions::bare_definition(path, &others).filter(|_| !is_of_mesh) {
            self.remarks.push(fault);
            return Ok(());
        }
        self.add_definitions(found);
        if !others.is_empty() {
            let more = others.len().saturating_sub(OTHERS_LISTED_MAX);
            let more = if more > 0 { format!(" and {more} more") } else { String::new() };
            self.note(format!(
                "{}: {}{more}: expected service, services, check or checks; settings of the agent are read from *.toml",
                path.display(),
                others[..others.len().min(OTHERS_LISTED_MAX)].join(", ")
            ));
        }
        Ok(())
    }

    /// Adds definitions of services and checks.
    pub(super) fn add_definitions(&mut self, found: Vec<RawDefinition>) {
        self.definitions.extend(found);
    }

    /// Applies the keys of one TOML file on top of the current values.
    pub(super) fn add_text(&mut self, path: &Path, text: &str) -> Result<(), ConfigFault> {
        let table = parse(path, text)?;
        let keys: Vec<String> = table.get_ref().keys().map(|key| key.get_ref().to_string()).collect();
        // Among settings, `name` and `port` are mistyped settings, without which the agent must not start.
        let has_settings = keys.iter().any(|key| known(key).is_some() || key == templates::KEY);
        if let Some(fault) = definitions::bare_definition(path, &keys).filter(|_| !has_settings) {
            self.remarks.push(fault);
            return Ok(());
        }
        let path: Arc<Path> = Arc::from(path);
        self.parsed_files.push(Arc::clone(&path));
        let lines = LineIndex::new(text);
        let place = |offset| Origin::File(Arc::clone(&path), lines.at(offset));
        let misplaced =
            |(key, value): (&toml::Spanned<toml::de::DeString<'_>>, &toml::Spanned<DeValue<'_>>)| {
                restrictions::misplaced_guard(key.get_ref(), value.get_ref(), &place)
            };
        let mut fault = table.get_ref().iter().find_map(misplaced);
        for (key, value) in table.get_ref() {
            let origin = place(key.span().start);
            let name: &str = key.get_ref();
            if let Some(is_service) = definitions::holds(name) {
                let value = value.get_ref();
                self.definitions.extend(definitions::in_toml(value, is_service, &origin, &lines, false));
                continue;
            }
            if name == templates::KEY {
                self.add_templates(value.get_ref(), &origin, &lines);
                continue;
            }
            let key_lines = KeyLines::of_each(value.get_ref(), &origin, &lines);
            let value = plain(value.get_ref());
            if matches!(name, "tag" | "tags") {
                // Only for tags under a `[tag]` header, not for an inline table.
                if text[..key.span().start].trim_end().ends_with('[') {
                    self.warn_of_settings_among_tags(&value, &origin);
                }
                match (value, key_lines.first()) {
                    (toml::Value::Table(table), Some(lines)) => {
                        self.tags.extend(table.into_iter().map(|(k, v)| (k.clone(), (v, lines.origin(&k)))));
                    }
                    (value, _) => fault = fault.or(self.add_tags(value, &origin).err()),
                }
                continue;
            }
            let Some(known) = known(name) else {
                fault.get_or_insert_with(|| unknown(origin, name, &value));
                continue;
            };
            let value =
                if known == protect::FILES_KEY && value.is_str() { vec![value].into() } else { value };
            if [links::KEY, protect::KEY, protect::FILES_KEY, queries::KEY].contains(&known)
                && let toml::Value::Array(more) = &value
                && let Some((toml::Value::Array(list), _)) = self.values.get_mut(known)
            {
                // Each file may add some.
                list.extend(more.iter().cloned());
                self.key_lines.entry(known).or_default().extend(key_lines);
                continue;
            }
            if restrictions::MERGED.contains(&known) && self.values.contains_key(known) && !is_empty(&value) {
                fault = fault.or(self.continue_table(known, value, key_lines, origin).err());
            } else if !is_empty(&value) {
                self.warn_of_discarded_keys(known, &value, &origin);
                self.values.insert(known, (value, origin));
                self.key_lines.insert(known, key_lines);
            }
        }
        fault.map_or(Ok(()), Err)
    }

    /// Adds a later file's part to one of the [merged](restrictions::MERGED) tables.
    fn continue_table(
        &mut self,
        key: &'static str,
        value: toml::Value,
        lines: Vec<KeyLines>,
        origin: Origin,
    ) -> Result<(), ConfigFault> {
        let conflict = match (self.values.get_mut(key), value) {
            (Some((toml::Value::Table(earlier), _)), toml::Value::Table(later)) => {
                restrictions::merge(earlier, later)
            }
            _ => Some(Vec::new()),
        };
        let fault = conflict.map(|path| {
            let inner = path.last().map_or("", String::as_str);
            ConfigFault::Conflict {
                origin: lines.first().map_or(origin, |lines| lines.origin(inner)),
                key: [key.to_owned()].iter().chain(&path).cloned().collect::<Vec<_>>().join("."),
                earlier: self.origin_inside(key, 0, &inner.to_lowercase()),
            }
        });
        if let Some(first) = self.key_lines.get_mut(key).and_then(|each| each.first_mut()) {
            lines.into_iter().for_each(|later| first.continue_with(later));
        }
        fault.map_or(Ok(()), Err)
    }

    /// Any other table replaces an earlier file's table as a whole.
    fn warn_of_discarded_keys(&mut self, key: &str, value: &toml::Value, origin: &Origin) {
        let (Some((toml::Value::Table(earlier), earlier_origin)), toml::Value::Table(table)) =
            (self.entry(key), value)
        else {
            return;
        };
        let discarded: Vec<&str> =
            earlier.keys().filter(|name| !table.contains_key(*name)).map(String::as_str).collect();
        if !discarded.is_empty() {
            self.note(format!(
                "{origin}: [{key}] replaces the whole table at {earlier_origin}, and so discards {}: expected the table in \
                 one file",
                shortened(&discarded.join(", "))
            ));
        }
    }

    /// Warns about settings under `[tag]`. A line that was added at the end of a file belongs to the last
    /// table.
    fn warn_of_settings_among_tags(&mut self, value: &toml::Value, origin: &Origin) {
        let names =
            value.as_table().into_iter().flat_map(toml::Table::keys).filter(|key| known(key).is_some());
        let names: Vec<&str> = names.map(String::as_str).collect();
        if !names.is_empty() {
            let them = names.join(", ");
            let is = if names.len() == 1 { "is a tag" } else { "are tags" };
            self.note(format!(
                "{origin}: below [tag], {them} {is} of the node: put settings above all tables"
            ));
        }
    }

    /// Adds templates: one table or a list of tables.
    fn add_templates(&mut self, value: &DeValue<'_>, origin: &Origin, lines: &LineIndex) {
        let values = match plain(value) {
            toml::Value::Array(list) => list,
            one => vec![one],
        };
        let each = KeyLines::of_each(value, origin, lines).into_iter().zip(values);
        self.templates.extend(each.map(|(lines, value)| RawTemplate { lines, value }));
    }

    /// Adds the values of `lower` that are not set here.
    #[cfg(test)]
    pub(super) fn under(&mut self, lower: Self) {
        for (key, value) in lower.values {
            self.values.entry(key).or_insert(value);
        }
        for (key, value) in lower.tags {
            self.tags.entry(key).or_insert(value);
        }
        self.templates.extend(lower.templates);
        self.remarks.extend(lower.remarks);
    }

    pub(super) fn add_tags(&mut self, value: toml::Value, origin: &Origin) -> Result<(), ConfigFault> {
        let fault = |value: &toml::Value| ConfigFault::Value {
            origin: origin.clone(),
            key: "tag".to_owned(),
            value: value.to_string(),
            want: "K=V, a list of K=V, or a table of texts".to_owned(),
        };
        if let toml::Value::Table(table) = value {
            self.tags.extend(table.into_iter().map(|(k, v)| (k, (v, origin.clone()))));
            return Ok(());
        }
        let list = if let toml::Value::Array(list) = value { list } else { vec![value] };
        for item in list {
            let (key, value) = item.as_str().and_then(|s| s.split_once('=')).ok_or_else(|| fault(&item))?;
            self.tags.insert(key.to_owned(), (toml::Value::String(value.to_owned()), origin.clone()));
        }
        Ok(())
    }

    fn add_flags(&mut self, args: &AgentArgs) -> Result<(), ConfigFault> {
        let path_text = |path: &Option<PathBuf>| path.as_ref().map(|p| p.to_string_lossy().into_owned());
        let texts = [
            ("node", args.node.clone()),
            ("cluster", args.cluster.clone()),
            ("bind", args.bind.clone()),
            ("advertise", args.advertise.clone()),
            ("socket", path_text(&args.socket)),
            ("http", args.http.clone()),
            ("http_token_file", path_text(&args.http_token_file)),
            ("xds", args.xds.clone()),
            ("dns", args.dns.clone()),
            ("dns_domain", args.dns_domain.clone()),
            ("data_dir", path_text(&args.data_dir)),
            ("profile", args.profile.clone()),
            ("key_file", path_text(&args.key_file)),
            ("log_level", args.log_level.clone()),
            ("log_format", args.log_format.clone()),
        ];
        for (key, text) in texts {
            if let Some(text) = text.filter(|t| !t.is_empty()) {
                self.values.insert(key, (toml::Value::String(text), Origin::Flag));
            }
        }
        for (key, on) in [
            ("no_persist", args.no_persist),
            ("allow_plaintext", args.allow_plaintext),
            ("http_allow_remote", args.http_allow_remote),
            ("enable_script_checks", args.enable_script_checks),
            ("enable_local_script_checks", args.enable_local_script_checks),
            ("allow_scripts_by_all_users", args.allow_scripts_by_all_users),
        ] {
            if on {
                self.values.insert(key, (toml::Value::Boolean(true), Origin::Flag));
            }
        }
        let list = |items: &[String]| -> Vec<toml::Value> {
            items.iter().filter(|i| !i.is_empty()).cloned().map(toml::Value::String).collect()
        };
        let join = list(&args.join.iter().flat_map(|text| super::join::split(text)).collect::<Vec<_>>());
        if !join.is_empty() {
            self.values.insert("join", (toml::Value::Array(join), Origin::Flag));
        }
        self.add_tags(toml::Value::Array(list(&args.tags)), &Origin::Flag)
    }
}

/// Returns the known key with this name.
pub(super) fn known(name: &str) -> Option<&'static str> {
    all_keys().find(|k| *k == name)
}

fn unknown(origin: Origin, name: &str, value: &toml::Value) -> ConfigFault {
    let hint = super::hints::for_key(name);
    let holds_settings = value.as_table().is_some_and(|table| table.keys().any(|key| known(key).is_some()));
    let want = if holds_settings && !all_keys().any(|key| strsim::levenshtein(key, name) <= 2) {
        format!("settings at the top of the file: remove the line [{name}]")
    } else if let Some(hint) = hint {
        format!("a known key ({hint})")
    } else {
        format!("one of {}, service, check, template", all_keys().collect::<Vec<_>>().join(", "))
    };
    ConfigFault::UnknownKey { origin, key: name.to_owned(), value: shortened(&value.to_string()), want }
}

/// Shortens a value for an error message.
pub(super) fn shortened(value: &str) -> String {
    let mut value = crate::model::without_keys(value).replace('\n', " ");
    if let Some((end, _)) = value.char_indices().nth(60) {
        value.truncate(end);
        value.push_str("...");
    }
    value
}

/// Parses a TOML file.
pub(super) fn parse<'t>(path: &Path, text: &'t str) -> Result<toml::Spanned<DeTable<'t>>, ConfigFault> {
    DeTable::parse(text).map_err(|error| syntax::fault(path, text, &error.to_string(), false))
}

/// An empty string means that a value is not set, like `SHOAL_HTTP=` in an environment file.
fn is_empty(value: &toml::Value) -> bool {
    value.as_str() == Some("")
}

/// Converts a value and drops its position in the file.
fn plain(value: &DeValue<'_>) -> toml::Value {
    match value {
        DeValue::String(s) => toml::Value::String(s.to_string()),
        // Keep a number that does not fit as text. It is then rejected with its original digits.
        DeValue::Integer(i) => i64::from_str_radix(i.as_str(), i.radix())
            .map_or_else(|_| toml::Value::String(i.to_string()), toml::Value::Integer),
        DeValue::Float(f) => {
            f.as_str().parse().map_or_else(|_| toml::Value::String(f.to_string()), toml::Value::Float)
        }
        DeValue::Boolean(b) => toml::Value::Boolean(*b),
        DeValue::Datetime(d) => toml::Value::Datetime(*d),
        DeValue::Array(list) => toml::Value::Array(list.iter().map(|v| plain(v.get_ref())).collect()),
        DeValue::Table(table) => toml::Value::Table(
            table.iter().map(|(k, v)| (k.get_ref().to_string(), plain(v.get_ref()))).collect(),
        ),
    }
}
