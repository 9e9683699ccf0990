//! Catalog data as templates see it, inside a worker.
//!
//! Some formats cannot write every character in every position. A row that contains such characters is
//! watched: it records which of its texts the template read. If such a character ends up where it cannot be
//! written, the rows that it came from are left out and the others are rendered.

use super::escape::{EscapeFormat, Unwritable};
use super::table::{
    NodeRow, TOPICS_MAX, TemplateData, TemplateInstance, TemplateService, TemplateTopic, too_many,
};
use minijinja::Value;
use minijinja::value::{Enumerator, Object, Serde, ValueKind};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// An instance, with the fields that select it.
#[derive(Debug)]
pub(super) struct InstanceValue {
    pub(super) health: String,
    pub(super) is_usable: bool,
    pub(super) rank: u32,
    pub(super) row: TemplateRow,
}

/// A node as an element of `nodes()` and of `members()`.
#[derive(Debug)]
pub(super) struct NodeValue {
    pub(super) is_live: bool,
    pub(super) node: TemplateRow,
    pub(super) member: TemplateRow,
}

/// A row as a template sees it, and its name in reports about rows that were left out.
#[derive(Debug)]
pub(super) struct TemplateRow {
    name: Arc<str>,
    value: Value,
}

/// The answer to one question.
#[derive(Debug)]
pub(super) enum KnownRows {
    /// With the list of health statuses at the end of the name, if there is one.
    Instances(Vec<InstanceValue>, Option<String>),
    Services(Vec<TemplateRow>),
    Nodes(Vec<NodeValue>),
}

/// The known answers, the questions that were asked, and those without an answer.
#[derive(Debug)]
pub(super) struct Rows {
    format: EscapeFormat,
    known: BTreeMap<TemplateTopic, KnownRows>,
    asked: BTreeSet<TemplateTopic>,
    missing: BTreeSet<TemplateTopic>,
    /// Names of the rows that are left out.
    left_out: BTreeSet<Arc<str>>,
    /// Names of all watched rows.
    watched: BTreeSet<Arc<str>>,
    seen: ReadTexts,
}

/// The texts with such characters that the template read, and the rows that contain them.
type ReadTexts = Arc<Mutex<BTreeSet<(Value, Arc<str>)>>>;

fn lock(seen: &ReadTexts) -> MutexGuard<'_, BTreeSet<(Value, Arc<str>)>> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Rows {
    pub(super) fn new(format: EscapeFormat) -> Self {
        Self {
            format,
            known: BTreeMap::new(),
            asked: BTreeSet::new(),
            missing: BTreeSet::new(),
            left_out: BTreeSet::new(),
            watched: BTreeSet::new(),
            seen: ReadTexts::default(),
        }
    }

    /// Records that the template asks about `topic`.
    pub(super) fn ask(&mut self, topic: &TemplateTopic) -> Result<(), String> {
        if !self.asked.contains(topic) {
            if self.asked.len() >= TOPICS_MAX {
                return Err(too_many());
            }
            self.asked.insert(topic.clone());
        }
        if !self.known.contains_key(topic) {
            self.missing.insert(topic.clone());
        }
        Ok(())
    }

    /// The answer, unless it must be fetched first.
    pub(super) fn known(&self, topic: &TemplateTopic) -> Option<&KnownRows> {
        self.known.get(topic)
    }

    pub(super) fn take_asked(&mut self) -> BTreeSet<TemplateTopic> {
        std::mem::take(&mut self.asked)
    }

    pub(super) fn take_missing(&mut self) -> BTreeSet<TemplateTopic> {
        std::mem::take(&mut self.missing)
    }

    /// Whether `row` is rendered.
    pub(super) fn shows(&self, row: &TemplateRow) -> bool {
        self.left_out.is_empty() || !self.left_out.contains(&row.name)
    }

    /// Forgets which texts the template read.
    pub(super) fn begin(&mut self) {
        lock(&self.seen).clear();
    }

    /// Leaves out the rows that the characters in `refused` came from; returns their names.
    pub(super) fn leave_out(&mut self, refused: &[Unwritable]) -> Vec<Arc<str>> {
        let seen = lock(&self.seen).clone();
        let rows_with = |is_it: &dyn Fn(&str) -> bool| -> Vec<Arc<str>> {
            let rows = seen.iter().filter(|(text, _)| text.as_str().is_some_and(is_it));
            rows.map(|(_, name)| Arc::clone(name)).collect()
        };
        let names = rows_with(&|text| refused.iter().any(|refused| refused.is_from(text)));
        // If no row matches, the template has changed the text. Then every watched row that it read is left
        // out.
        self.leave_out_rows(if names.is_empty() { rows_with(&|_| true) } else { names })
    }

    /// Leaves out all watched rows; returns their names.
    pub(super) fn leave_out_all(&mut self) -> Vec<Arc<str>> {
        self.leave_out_rows(self.watched.iter().cloned().collect())
    }

    fn leave_out_rows(&mut self, names: Vec<Arc<str>>) -> Vec<Arc<str>> {
        names.into_iter().filter(|name| self.left_out.insert(Arc::clone(name))).collect()
    }

    pub(super) fn put(&mut self, topic: TemplateTopic, answer: TemplateData) {
        let known = match answer {
            TemplateData::Instances(rows, health) => {
                KnownRows::Instances(rows.into_iter().map(|row| self.instance(row)).collect(), health)
            }
            TemplateData::Services(rows) => {
                KnownRows::Services(rows.iter().map(|row| self.service(row)).collect())
            }
            TemplateData::Nodes(rows) => KnownRows::Nodes(rows.iter().map(|row| self.node(row)).collect()),
        };
        self.known.insert(topic, known);
    }

    fn instance(&mut self, row: TemplateInstance) -> InstanceValue {
        let name = format!("instance {:?} of {:?} on {:?}", row.id, row.service, row.node);
        let value = self.row(name, &row);
        InstanceValue { is_usable: row.is_usable(), health: row.health, rank: row.rank, row: value }
    }

    fn service(&mut self, row: &TemplateService) -> TemplateRow {
        self.row(format!("service {:?}", row.name), row)
    }

    fn node(&mut self, row: &NodeRow) -> NodeValue {
        #[derive(Serialize)]
        struct Fields<'a> {
            name: &'a str,
            address: &'a str,
            status: &'a str,
            tags: &'a BTreeMap<String, String>,
            #[serde(skip_serializing_if = "Option::is_none")]
            rtt_ms: Option<Option<f64>>,
        }
        let NodeRow { is_live, name, ip, address, status, tags, rtt_ms } = row;
        let mut row = |address, rtt_ms| {
            self.row(format!("node {name:?}"), &Fields { name, address, status, tags, rtt_ms })
        };
        NodeValue { is_live: *is_live, node: row(ip, None), member: row(address, Some(*rtt_ms)) }
    }

    fn row(&mut self, name: String, fields: &impl Serialize) -> TemplateRow {
        let (name, value) = (Arc::<str>::from(name), Value::from(Serde(fields)));
        if !may_be_refused(self.format, &value) {
            return TemplateRow { name, value };
        }
        self.watched.insert(Arc::clone(&name));
        let (format, seen) = (self.format, Arc::clone(&self.seen));
        TemplateRow {
            name: Arc::clone(&name),
            value: TrackedMap { format, name, fields: value, seen }.into(),
        }
    }
}

impl TemplateRow {
    pub(super) fn value(&self) -> Value {
        self.value.clone()
    }
}

/// Whether any text in `value` has characters that the format cannot write in every position.
fn may_be_refused(format: EscapeFormat, value: &Value) -> bool {
    let inside = |value: &Value| {
        value.try_iter().is_ok_and(|mut items| items.any(|item| may_be_refused(format, &item)))
    };
    match value.kind() {
        ValueKind::String => value.as_str().is_some_and(|text| text.chars().any(|c| format.may_refuse(c))),
        ValueKind::Seq => inside(value),
        ValueKind::Map => value.try_iter().is_ok_and(|mut keys| {
            keys.any(|key| {
                may_be_refused(format, &key)
                    || value.get_item(&key).is_ok_and(|item| may_be_refused(format, &item))
            })
        }),
        _ => false,
    }
}

/// A map that records which texts with such characters are read from it.
#[derive(Debug)]
struct TrackedMap {
    format: EscapeFormat,
    name: Arc<str>,
    fields: Value,
    seen: ReadTexts,
}

impl TrackedMap {
    fn note(&self, value: &Value) {
        match value.as_str() {
            Some(text) if text.chars().any(|c| self.format.may_refuse(c)) => {
                lock(&self.seen).insert((value.clone(), Arc::clone(&self.name)));
            }
            Some(_) => {}
            None => value.try_iter().into_iter().flatten().for_each(|item| self.note(&item)),
        }
    }
}

impl From<TrackedMap> for Value {
    fn from(watched: TrackedMap) -> Self {
        Self::from_object(watched)
    }
}

impl Object for TrackedMap {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let value = self.fields.get_item(key).ok().filter(|value| !value.is_undefined())?;
        if value.kind() != ValueKind::Map {
            self.note(&value);
            return Some(value);
        }
        let (name, seen) = (Arc::clone(&self.name), Arc::clone(&self.seen));
        Some(Self { format: self.format, name, fields: value, seen }.into())
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        let keys: Vec<Value> = self.fields.try_iter().into_iter().flatten().collect();
        keys.iter().for_each(|key| self.note(key));
        Enumerator::Values(keys)
    }
}
