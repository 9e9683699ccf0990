//! Definitions of services and checks in configuration files.
//!
//! Each definition keeps its file and line for error messages. No two definitions may have the same id.
//! [`crate::node::definition`] defines the format of a definition.

use super::raw::{Origin, RawConfig, known, parse};
use super::remark::Remark;
use super::sources::Language;
use super::{AgentConfig, ConfigFault, syntax};
use crate::model::{
    Alias, CheckDefinition, CheckId, CheckKind, CheckStatus, EntryKey, FileDefinitions, InstanceId,
    LocalError, ServiceDefinition, fault_in_dns,
};
use crate::node::definition::file::{self, Notation, ParsedDefinition, Refusal};
use crate::node::definition::hcl;
use crate::node::definition::json::{Json, JsonKey};
use crate::node::definition::lines::LineIndex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use toml::de::DeValue;

/// A definition as it was read.
#[derive(Debug)]
pub(super) struct RawDefinition {
    value: Json,
    is_service: bool,
    origin: Origin,
    notation: Notation,
    /// If true, an error in it does not prevent the agent from starting.
    is_optional: bool,
}

impl RawDefinition {
    /// The name of the definition in messages.
    fn title(&self) -> String {
        let kind = if self.is_service { "service" } else { "check" };
        file::title(&self.value).map_or_else(|| kind.to_owned(), |title| format!("{kind} {title:?}"))
    }

    /// Adds the file and line of the definition to remarks.
    fn with_origin(&self, remarks: Vec<file::DefinitionRemark>) -> Vec<Remark> {
        let with_origin = |remark: file::DefinitionRemark| {
            let text = format!("{}: {}: {}", self.at(remark.line), self.title(), remark.text);
            Remark::new(text, remark.is_fault)
        };
        remarks.into_iter().map(with_origin).collect()
    }

    fn at(&self, line: Option<usize>) -> Origin {
        line.map_or_else(|| self.origin.clone(), |line| self.origin.at_line(line))
    }
}

/// All services and checks that the files define.
#[derive(Debug, Clone, Default)]
pub(in crate::agent) struct Definitions {
    files: Arc<FileDefinitions>,
    origins: BTreeMap<EntryKey, Origin>,
    /// Definitions that the agent leaves out if they are invalid.
    optional: BTreeSet<EntryKey>,
}

impl Definitions {
    pub(super) fn collect(raw: &RawConfig, scripts: bool) -> Result<(Self, Vec<Remark>), ConfigFault> {
        let (mut all, mut remarks) = (Self::default(), Vec::new());
        let (mut files, mut unloadable) = (FileDefinitions::default(), Vec::new());
        // Read optional files last: if two files define the same id, the definition in the regular file wins.
        let (optional, given): (Vec<_>, Vec<_>) =
            raw.definitions().iter().partition(|found| found.is_optional);
        for found in given.into_iter().chain(optional) {
            match all.add(found, scripts, &mut files) {
                Ok(more) => remarks.extend(more),
                Err(mut refusal) => {
                    // A line that was added at the end of a file belongs to the last table.
                    if refusal
                        .unknown
                        .is_some_and(|key| found.notation == Notation::Equals && known(&key).is_some())
                    {
                        let text = &mut refusal.remark.text;
                        text.truncate(
                            text.rfind(crate::node::definition::notations::KEY_LIST).unwrap_or(text.len()),
                        );
                        text.push_str(" (a setting of the agent: put settings above all tables)");
                    }
                    let (origin, what) = (found.at(refusal.remark.line), found.title());
                    let fault = ConfigFault::Definition { origin, what, why: refusal.remark.text };
                    if !found.is_optional && !refusal.was_taken {
                        return Err(fault);
                    }
                    remarks.extend(found.with_origin(refusal.others));
                    let instance = file::instance_of_check(&found.value).filter(|_| !found.is_service);
                    let outcome = match instance.and_then(|id| InstanceId::new(id).ok()) {
                        Some(instance) => {
                            unloadable.push((instance, found));
                            "it is left out, and its service is critical"
                        }
                        None => "it is left out",
                    };
                    remarks.push(Remark::new(format!("{fault}; {outcome}"), true));
                }
            }
        }
        for (number, (instance, found)) in (1..).zip(unloadable) {
            let check = failing_check(number, instance, found);
            all.optional.insert(EntryKey::Check(check.id.clone()));
            all.origins.insert(EntryKey::Check(check.id.clone()), found.origin.clone());
            files.checks.push(check);
        }
        all.files = Arc::new(files);
        Ok((all, remarks))
    }

    fn add(
        &mut self,
        found: &RawDefinition,
        scripts: bool,
        files: &mut FileDefinitions,
    ) -> Result<Vec<Remark>, Refusal> {
        let (defined, remarks) = file::read(found.value.clone(), found.is_service, found.notation)?;
        let (keys, checks) = match &defined {
            ParsedDefinition::Service(service) => (keys_of(service).collect(), service.checks.as_slice()),
            ParsedDefinition::Check(check) => {
                (vec![EntryKey::Check(check.id.clone())], std::slice::from_ref(check.as_ref()))
            }
        };
        if !scripts && checks.iter().any(file::is_script) {
            let why = "args: scripts are disabled on this agent: expected enable_local_script_checks = true (or \
                       enable_script_checks, for callers as well)";
            return Err(Refusal::new(None, why.to_owned()));
        }
        let mut own = BTreeSet::new();
        for key in &keys {
            let other = self.origins.get(key).or_else(|| (!own.insert(key)).then_some(&found.origin));
            if let Some(other) = other {
                return Err(Refusal::new(None, format!("{} is defined at {other} already", named(key))));
            }
        }
        for key in keys {
            if found.is_optional {
                self.optional.insert(key.clone());
            }
            self.origins.insert(key, found.origin.clone());
        }
        match defined {
            ParsedDefinition::Service(service) => files.services.push(*service),
            ParsedDefinition::Check(check) => files.checks.push(*check),
        }
        Ok(found.with_origin(remarks))
    }

    /// Names the services that DNS cannot ask for.
    pub(super) fn warnings(&self, serves_dns: bool) -> Vec<Remark> {
        let mut remarks = Vec::new();
        for service in self.files.services.iter().map(|definition| &definition.service) {
            let Some(origin) = self.origins.get(&EntryKey::Service(service.id.clone())) else { continue };
            let fault = fault_in_dns(service.name.as_str()).filter(|_| serves_dns);
            remarks.extend(fault.map(|warning| Remark::new(format!("{origin}: {warning}"), false)));
        }
        remarks
    }

    /// The definitions for the agent.
    pub(in crate::agent) fn files(&self) -> &Arc<FileDefinitions> {
        &self.files
    }

    /// Adds the file and line of the definition to an error of the agent, if it can be determined.
    pub(in crate::agent) fn explain(&self, error: &LocalError) -> String {
        if let LocalError::TooManyEntries { max, .. } = error {
            let count = self.origins.len();
            return format!(
                "definition files: {count} services and checks: expected at most {max} on this node (max_entries_per_node)"
            );
        }
        let Some((key, origin)) = self.culprit(error).and_then(|key| self.origins.get_key_value(&key)) else {
            return format!("definition files: {error}");
        };
        match error {
            LocalError::UnknownService(_) => {
                format!("{origin}: {}: {error}: expected a service of this host (service_id)", named(key))
            }
            // These errors already name the definition.
            _ => format!("{origin}: {error}"),
        }
    }

    /// Removes the optional definition that caused an error. If it cannot be determined, or `alone` is false,
    /// all optional definitions are removed. Returns a description of what was removed, or `None` if the
    /// error concerns a required definition.
    pub(in crate::agent) fn leave_out(&mut self, error: &LocalError, alone: bool) -> Option<String> {
        let culprit = self.culprit(error);
        let key = culprit.as_ref().filter(|key| alone && self.optional.contains(key)).cloned();
        let description = match &key {
            Some(_) => self.explain(error),
            None if self.optional.is_empty() || culprit.is_some_and(|key| !self.optional.contains(&key)) => {
                return None;
            }
            // For example, there are too many definitions.
            None => format!("{}: all definitions in HCL files are left out", self.explain(error)),
        };
        let gone = key.map_or_else(|| std::mem::take(&mut self.optional), |key| BTreeSet::from([key]));
        let files = Arc::make_mut(&mut self.files);
        files.services.retain(|service| !keys_of(service).any(|key| gone.contains(&key)));
        files.checks.retain(|check| !gone.contains(&EntryKey::Check(check.id.clone())));
        let checks = files.checks.iter().map(|check| EntryKey::Check(check.id.clone()));
        let left: BTreeSet<EntryKey> = files.services.iter().flat_map(keys_of).chain(checks).collect();
        self.optional.retain(|key| left.contains(key));
        self.origins.retain(|key, _| left.contains(key));
        Some(description)
    }

    /// Whether an error concerns an optional definition.
    pub(in crate::agent) fn is_optional(&self, error: &LocalError) -> bool {
        self.culprit(error).is_some_and(|key| self.optional.contains(&key))
    }

    /// Returns the definition that caused an error.
    fn culprit(&self, error: &LocalError) -> Option<EntryKey> {
        match error {
            LocalError::UnknownService(id) => {
                let wants =
                    |check: &&CheckDefinition| check.service_id.as_ref().is_some_and(|s| s.as_str() == id);
                self.files.checks.iter().find(wants).map(|check| EntryKey::Check(check.id.clone()))
            }
            LocalError::RecordTooLarge { what, .. } => {
                self.origins.keys().find(|key| named(key) == *what).cloned()
            }
            LocalError::CheckTaken { check, .. } => Some(EntryKey::Check(check.clone())),
            _ => None,
        }
    }

    /// Describes each definition in one line.
    pub(in crate::agent) fn lines(&self) -> impl Iterator<Item = String> + '_ {
        let of_node = self.files.checks.iter().filter(|check| check.service_id.is_none());
        let of_node: BTreeSet<EntryKey> = of_node.map(|check| EntryKey::Check(check.id.clone())).collect();
        self.origins.iter().map(move |(key, origin)| {
            let whose = if of_node.contains(key) { " of this node, so for every service on it" } else { "" };
            format!("{}{whose} ({origin})", named(key))
        })
    }
}

/// Stands for a service's check that cannot be loaded, because the service would otherwise pass unchecked. A node's check gets
/// none, because one typo could then withdraw a whole fleet.
///
/// It is an alias of an instance that does not exist, because no heartbeat can make that pass.
fn failing_check(number: u32, instance: InstanceId, found: &RawDefinition) -> CheckDefinition {
    let id = CheckId::new(format!("_unloadable:{number}")).expect("the ID is short and printable");
    let missing = InstanceId::new("_check-that-cannot-be-loaded").ok();
    let kind = CheckKind::Alias(Arc::new(Alias { node: None, service: missing }));
    CheckDefinition {
        name: "Check that cannot be loaded".to_owned(),
        notes: format!("`shoal config check` says what is wrong at {}", found.origin),
        initial_status: Some(CheckStatus::Critical),
        ..CheckDefinition::new(id, Some(instance), kind)
    }
}

/// The keys of an instance and its checks.
fn keys_of(service: &ServiceDefinition) -> impl Iterator<Item = EntryKey> {
    let checks = service.checks.iter().map(|check| EntryKey::Check(check.id.clone()));
    std::iter::once(EntryKey::Service(service.service.id.clone())).chain(checks)
}

fn named(key: &EntryKey) -> String {
    match key {
        EntryKey::Service(id) => format!("service {:?}", id.as_str()),
        EntryKey::Check(id) => format!("check {:?}", id.as_str()),
        EntryKey::Node | EntryKey::Other(..) => "this".to_owned(),
    }
}

impl AgentConfig {
    /// The services and checks that the files define.
    pub(in crate::agent) const fn definitions(&self) -> &Definitions {
        &self.definitions
    }
}

/// Returns `None` if a key does not contain definitions, and otherwise whether they are services. As in
/// Consul, case is ignored.
pub(super) fn holds(key: &str) -> Option<bool> {
    file::KEYS.iter().find(|(name, _)| name.eq_ignore_ascii_case(key)).map(|(_, is_service)| *is_service)
}

/// Reads the definitions under such a key of a TOML file: one table or a list of tables.
pub(super) fn in_toml(
    value: &DeValue<'_>,
    is_service: bool,
    origin: &Origin,
    lines: &LineIndex,
    is_optional: bool,
) -> Vec<RawDefinition> {
    let found = |value: &DeValue<'_>, origin: Origin| RawDefinition {
        value: json(value, lines),
        is_service,
        origin,
        notation: Notation::Equals,
        is_optional,
    };
    let DeValue::Array(list) = value else { return vec![found(value, origin.clone())] };
    list.iter().map(|item| found(item.get_ref(), origin.at_line(lines.at(item.span().start)))).collect()
}

/// Reads the definitions of a TOML file whose settings are ignored. Also returns its other keys.
pub(super) fn alone_in_toml(
    path: &Path,
    text: &str,
) -> Result<(Vec<RawDefinition>, Vec<String>), ConfigFault> {
    let (lines, table) = (LineIndex::new(text), parse(path, text)?);
    let (mut found, mut others) = (Vec::new(), Vec::new());
    for (key, value) in table.get_ref() {
        let origin = Origin::File(Arc::from(path), lines.at(key.span().start));
        match holds(key.get_ref()) {
            Some(is_service) => found.extend(in_toml(value.get_ref(), is_service, &origin, &lines, true)),
            None => others.push(key.get_ref().to_string()),
        }
    }
    Ok((found, others))
}

/// Reads the definitions of a JSON or HCL file. Also returns its other keys.
pub(super) fn in_document(
    path: &Path,
    text: &str,
    language: Language,
    is_optional: bool,
) -> Result<(Vec<RawDefinition>, Vec<String>), ConfigFault> {
    if text.trim().is_empty() {
        return Ok(Default::default());
    }
    // Some files contain JSON in spite of their extension.
    let is_json = language == Language::Json || text.trim_start().starts_with('{');
    let syntax = |error: String| syntax::fault(path, text, &error, is_json);
    let parsed = if is_json { Json::parse_file(text) } else { hcl::parse(text) };
    let Json::Object(fields) = parsed.map_err(syntax)? else {
        return Err(syntax("expected an object with service, services, check or checks".to_owned()));
    };
    let notation = if is_json { Notation::Colon } else { Notation::Equals };
    let (mut found, mut others) = (Vec::new(), Vec::new());
    for (key, value) in fields {
        let Some(is_service) = holds(&key) else {
            let near = |name: &str| strsim::damerau_levenshtein(&key.to_lowercase(), name) <= 2;
            if let Some((name, _)) = file::KEYS.iter().find(|(name, _)| near(name)) {
                return Err(ConfigFault::UnknownKey {
                    origin: Origin::File(Arc::from(path), key.line),
                    value: value.shown(),
                    want: format!("a known key (did you mean {name}?)"),
                    key: key.to_string(),
                });
            }
            if !is_optional {
                super::restrictions::refuse_ignored_guard(&key, &Origin::File(Arc::from(path), key.line))?;
            }
            others.push(key.to_string());
            continue;
        };
        let origin = Origin::File(Arc::from(path), key.line);
        let is_list = matches!(value, Json::List(_));
        let values = match value {
            Json::Null => Vec::new(),
            Json::List(list) => list,
            one => vec![one],
        };
        found.extend(values.into_iter().map(|value| {
            let line = if is_list { value.line() } else { None };
            let origin = line.map_or_else(|| origin.clone(), |line| origin.at_line(line));
            RawDefinition { value, is_service, origin, notation, is_optional }
        }));
    }
    Ok((found, others))
}

/// Recognises the body of a request that was saved as a file, by the `keys` at its top. Its check would be one of the node,
/// and take every service out of use.
pub(super) fn bare_definition(path: &Path, keys: &[String]) -> Option<Remark> {
    let is = |key: &String, names: &[&str]| names.iter().any(|name| key.eq_ignore_ascii_case(name));
    let found: Vec<&str> =
        keys.iter().filter(|key| is(key, &["name", "id", "port"])).map(String::as_str).collect();
    let expected =
        "expected the definition inside service or check, as in service = {...}; the file is left out";
    (!found.is_empty())
        .then(|| Remark::new(format!("{}: {}: {expected}", path.display(), found.join(", ")), true))
}

/// Reads the definitions of one file, including scripts. Returns `None` if any of them is invalid.
pub(in crate::agent) fn definitions_in(toml: bool, text: &str) -> Option<Arc<FileDefinitions>> {
    let mut raw = RawConfig::default();
    if toml {
        // No valid file has a NUL, so that separates files, whose tables are then merged.
        for file in text.split('\0') {
            raw.add_text(Path::new("fuzz.toml"), file).ok()?;
        }
    } else {
        // The text may also be JSON.
        raw.add_definitions(in_document(Path::new("fuzz.hcl"), text, Language::Hcl, false).ok()?.0);
    }
    Some(Definitions::collect(&raw, true).ok()?.0.files)
}

/// Converts a TOML value to the representation that the API uses.
fn json(value: &DeValue<'_>, lines: &LineIndex) -> Json {
    match value {
        DeValue::String(text) => Json::Text(text.to_string()),
        DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
            .map_or_else(|_| Json::Text(number.to_string()), Json::Int),
        DeValue::Float(number) => {
            number.as_str().parse().map_or_else(|_| Json::Text(number.to_string()), Json::Float)
        }
        DeValue::Boolean(flag) => Json::Bool(*flag),
        DeValue::Datetime(moment) => Json::Text(moment.to_string()),
        DeValue::Array(list) => Json::List(list.iter().map(|item| json(item.get_ref(), lines)).collect()),
        DeValue::Table(table) => {
            let field = |(key, value): (&toml::Spanned<_>, &toml::Spanned<DeValue<'_>>)| {
                let text: &std::borrow::Cow<'_, str> = key.get_ref();
                (JsonKey::new(text.to_string(), lines.at(key.span().start)), json(value.get_ref(), lines))
            };
            Json::Object(table.iter().map(field).collect())
        }
    }
}

#[cfg(test)]
mod tests;
