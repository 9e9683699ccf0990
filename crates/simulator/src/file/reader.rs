//! A reader for one TOML table. The caller asks for each key by name and type; [`TableReader::finish`] then
//! refuses all other keys. So the valid keys of a table are listed only where they are read.

use super::error::{FileFault, ScenarioFault, near, one_of};
use super::tree::{LocatedValue, TomlTable, TomlValue};
use crate::model::{DURATION_WANT, parse_duration};
use rand::RngExt as _;
use rand::rngs::SmallRng;
use std::time::Duration;

/// A duration that is drawn each time that it is needed.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Span {
    pub(super) min: Duration,
    pub(super) max: Duration,
}

impl Span {
    pub(super) fn draw(self, rng: &mut SmallRng) -> Duration {
        self.min + (self.max - self.min).mul_f64(rng.random())
    }
}

/// A table being read.
pub(super) struct TableReader<'a> {
    table: &'a TomlTable,
    path: String,
    asked: Vec<&'a str>,
}

impl<'a> TableReader<'a> {
    /// `path` names the table in errors. It is empty for the document itself.
    pub(super) fn new(table: &'a TomlTable, path: impl Into<String>) -> Self {
        Self { table, path: path.into(), asked: Vec::new() }
    }

    /// A reader for an item that has to be a table.
    pub(super) fn of_item(item: &'a LocatedValue, path: impl Into<String>) -> Result<Self, ScenarioFault> {
        let path = path.into();
        match &item.value {
            TomlValue::Table(table) => Ok(Self::new(table, path)),
            other => Err(value_fault(&path, item.line, other, "a table")),
        }
    }

    /// The line at which the table begins.
    pub(super) const fn line(&self) -> usize {
        self.table.line
    }

    pub(super) fn path_of(&self, key: &str) -> String {
        if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) }
    }

    /// An error about the value of `key`.
    pub(super) fn fault(&self, key: &str, want: impl Into<String>) -> ScenarioFault {
        match self.table.get(key) {
            Some(item) => value_fault(&self.path_of(key), item.line, &item.value, want),
            None => self.missing(key, want),
        }
    }

    fn missing(&self, key: &str, want: impl Into<String>) -> ScenarioFault {
        // If a similar key is present, it is probably a misspelling of this one. Report that key instead.
        let unread = self.table.keys.iter().filter(|(k, _)| !self.asked.contains(&k.as_str()));
        for (unread_key, item) in unread {
            if !near(unread_key, [key]).is_empty() {
                return self.unknown(unread_key, item, &[key]);
            }
        }
        // A key that is written below a header belongs to that table.
        let inner = self.table.keys.iter().filter(|_| self.path.is_empty()).flat_map(|(name, item)| {
            let items =
                if let TomlValue::List(list) = &item.value { &list[..] } else { std::slice::from_ref(item) };
            items.iter().filter_map(move |item| match &item.value {
                TomlValue::Table(table)
                    if matches!(name.as_str(), "nodes" | "network" | "settings" | "expect") =>
                {
                    table.get(key)
                }
                _ => None,
            })
        });
        if let Some(line) = inner.map(|item| item.line).next() {
            let want = "it above the first table: on this line it belongs to a table".to_owned();
            return ScenarioFault {
                line: Some(line),
                fault: FileFault::Missing { key: key.to_owned(), want },
            };
        }
        let fault = FileFault::Missing { key: self.path_of(key), want: want.into() };
        ScenarioFault { line: Some(self.table.line), fault }
    }

    fn unknown(&self, key: &str, item: &LocatedValue, known: &[&str]) -> ScenarioFault {
        let value = item.value.to_string();
        let want = one_of(key, known.iter().copied());
        ScenarioFault {
            line: Some(item.line),
            fault: FileFault::UnknownKey { key: self.path_of(key), value, want },
        }
    }

    /// The item under `key`, of any type.
    pub(super) fn item(&mut self, key: &'a str) -> Option<&'a LocatedValue> {
        if !self.asked.contains(&key) {
            self.asked.push(key);
        }
        self.table.get(key)
    }

    /// The item under a required key, of any type.
    pub(super) fn need(&mut self, key: &'a str, want: &str) -> Result<&'a LocatedValue, ScenarioFault> {
        self.item(key).ok_or_else(|| self.missing(key, want))
    }

    /// The value of `key`, without making the key a valid one.
    pub(super) fn peek(&self, key: &str) -> Option<&'a TomlValue> {
        self.table.get(key).map(|item| &item.value)
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.table.get(key).is_some()
    }

    /// All keys with their values, for tables that accept any key.
    pub(super) fn free(&mut self) -> impl Iterator<Item = (&'a str, &'a LocatedValue)> + use<'a> {
        let table = self.table;
        self.asked.extend(table.keys.iter().map(|(key, _)| key.as_str()));
        table.keys.iter().map(|(key, item)| (key.as_str(), item))
    }

    fn parsed<T>(
        &mut self,
        key: &'a str,
        want: &str,
        parse: impl FnOnce(&'a TomlValue) -> Option<T>,
    ) -> Result<Option<T>, ScenarioFault> {
        let Some(item) = self.item(key) else { return Ok(None) };
        parse(&item.value).map(Some).ok_or_else(|| self.fault(key, want))
    }

    pub(super) fn text(&mut self, key: &'a str) -> Result<Option<&'a str>, ScenarioFault> {
        self.parsed(key, "a text", |value| match value {
            TomlValue::Text(text) => Some(text.as_str()),
            _ => None,
        })
    }

    pub(super) fn flag(&mut self, key: &'a str) -> Result<Option<bool>, ScenarioFault> {
        self.parsed(key, "true or false", |value| match value {
            TomlValue::Flag(flag) => Some(*flag),
            _ => None,
        })
    }

    pub(super) fn duration(&mut self, key: &'a str) -> Result<Option<Duration>, ScenarioFault> {
        self.parsed(key, DURATION_WANT, as_duration)
    }

    pub(super) fn need_duration(&mut self, key: &'a str) -> Result<Duration, ScenarioFault> {
        self.duration(key)?.ok_or_else(|| self.missing(key, DURATION_WANT))
    }

    /// A duration, or `{ min, max }`.
    pub(super) fn span(&mut self, key: &'a str) -> Result<Option<Span>, ScenarioFault> {
        let Some(LocatedValue { value: TomlValue::Table(table), .. }) = self.item(key) else {
            return Ok(self.duration(key)?.map(|fixed| Span { min: fixed, max: fixed }));
        };
        let mut bounds = Self::new(table, self.path_of(key));
        let span = Span { min: bounds.need_duration("min")?, max: bounds.need_duration("max")? };
        bounds.finish()?;
        if span.min > span.max {
            return Err(self.fault(key, "{ min, max }, shortest first"));
        }
        Ok(Some(span))
    }

    pub(super) fn need_span(&mut self, key: &'a str) -> Result<Span, ScenarioFault> {
        self.span(key)?.ok_or_else(|| self.missing(key, DURATION_WANT))
    }

    pub(super) fn whole(&mut self, key: &'a str, min: u64, max: u64) -> Result<Option<u64>, ScenarioFault> {
        self.parsed(key, &format!("a whole number from {min} to {max}"), |value| match value {
            TomlValue::Integer(n) => u64::try_from(*n).ok().filter(|n| (min..=max).contains(n)),
            _ => None,
        })
    }

    /// A share, 0 to 1.
    pub(super) fn share(&mut self, key: &'a str) -> Result<Option<f64>, ScenarioFault> {
        self.parsed(key, "a share from 0 to 1, such as 0.05", |value| {
            as_number(value).filter(|share| (0.0..=1.0).contains(share))
        })
    }

    /// One of the given words.
    pub(super) fn word(&mut self, key: &'a str, words: &[&str]) -> Result<Option<&'a str>, ScenarioFault> {
        let Some(item) = self.item(key) else { return Ok(None) };
        match item.as_text() {
            Some(word) if words.contains(&word) => Ok(Some(word)),
            Some(word) => Err(self.fault(key, one_of(word, words.iter().copied()))),
            None => Err(self.fault(key, format!("one of {}", words.join(", ")))),
        }
    }

    pub(super) fn table(&mut self, key: &'a str) -> Result<Option<Self>, ScenarioFault> {
        let path = self.path_of(key);
        self.item(key).map(|item| Self::of_item(item, path)).transpose()
    }

    /// The tables of `[[key]]`.
    pub(super) fn tables(&mut self, key: &'a str) -> Result<Vec<Self>, ScenarioFault> {
        let path = self.path_of(key);
        let Some(item) = self.item(key) else { return Ok(Vec::new()) };
        match &item.value {
            TomlValue::List(list) => list.iter().map(|item| Self::of_item(item, path.clone())).collect(),
            _ => Err(self.fault(key, format!("a list of tables, each under [[{key}]]"))),
        }
    }

    /// Refuses all keys that the caller has not asked for.
    pub(super) fn finish(&self) -> Result<(), ScenarioFault> {
        let unread_key = self.table.keys.iter().find(|(key, _)| !self.asked.contains(&key.as_str()));
        unread_key.map_or(Ok(()), |(key, item)| Err(self.unknown(key, item, &self.asked)))
    }
}

/// An error about a value.
pub(super) fn value_fault(
    path: &str,
    line: usize,
    value: &TomlValue,
    want: impl Into<String>,
) -> ScenarioFault {
    let fault = FileFault::Value { key: path.to_owned(), value: value.to_string(), want: want.into() };
    ScenarioFault { line: Some(line), fault }
}

pub(super) fn as_duration(value: &TomlValue) -> Option<Duration> {
    match value {
        TomlValue::Text(text) => parse_duration(text),
        _ => None,
    }
}

pub(super) fn as_number(value: &TomlValue) -> Option<f64> {
    match value {
        TomlValue::Integer(n) => Some(*n as f64),
        TomlValue::Float(n) => Some(*n),
        _ => None,
    }
}
