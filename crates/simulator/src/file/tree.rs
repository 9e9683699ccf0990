//! A TOML document as plain values, each with its line number. This module parses the text and replaces
//! `$parameters` by their values. It does not know which keys are valid.

use super::error::{FileFault, ScenarioFault, one_of};
use crate::model::syntax_error_cause;
use std::collections::BTreeMap;
use std::fmt;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// Longest value in an error message, in characters.
const SHOWN_MAX: usize = 60;

/// A value and its line number.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct LocatedValue {
    pub(super) line: usize,
    pub(super) value: TomlValue,
}

/// A TOML value.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum TomlValue {
    Text(String),
    Integer(i64),
    Float(f64),
    Flag(bool),
    List(Vec<LocatedValue>),
    Table(TomlTable),
    /// A date, or a number that is out of range. No key accepts these.
    Other(String),
}

/// Keys with their values, in the order of the file.
#[derive(Debug, Clone, PartialEq, Default)]
pub(super) struct TomlTable {
    pub(super) line: usize,
    pub(super) keys: Vec<(String, LocatedValue)>,
}

impl TomlTable {
    /// Parses a document. Its lines get the numbers from `first_line` on.
    pub(super) fn parse(text: &str, first_line: usize) -> Result<Self, ScenarioFault> {
        let parsed = DeTable::parse(text).map_err(|error| {
            let cause = syntax_error_cause(text, &error.to_string(), false)
                .map(|cause| format!(" ({cause})"))
                .unwrap_or_default();
            ScenarioFault {
                line: None,
                fault: FileFault::Syntax(format!("{}{cause}", error.to_string().trim_end())),
            }
        })?;
        let lines = LineBreaks(text.match_indices('\n').map(|(at, _)| at).collect(), first_line);
        Ok(lines.table(parsed.get_ref(), first_line))
    }

    pub(super) fn get(&self, key: &str) -> Option<&LocatedValue> {
        self.keys.iter().find(|(k, _)| k == key).map(|(_, item)| item)
    }

    /// Is this text a value anywhere in the table?
    pub(super) fn contains_text(&self, text: &str) -> bool {
        self.keys.iter().any(|(_, item)| item.contains_text(text))
    }

    /// Replaces each text `"$name"` by the value of that parameter, and a leading `$$` by `$`.
    pub(super) fn filled(
        &self,
        parameters: &BTreeMap<String, TomlValue>,
        path: &str,
    ) -> Result<Self, ScenarioFault> {
        let keys = self.keys.iter().map(|(key, item)| {
            let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
            Ok((key.clone(), item.filled(parameters, &path)?))
        });
        Ok(Self { line: self.line, keys: keys.collect::<Result<_, ScenarioFault>>()? })
    }
}

impl LocatedValue {
    fn contains_text(&self, text: &str) -> bool {
        match &self.value {
            TomlValue::List(list) => list.iter().any(|item| item.contains_text(text)),
            TomlValue::Table(table) => table.contains_text(text),
            _ => self.as_text() == Some(text),
        }
    }

    fn filled(&self, parameters: &BTreeMap<String, TomlValue>, path: &str) -> Result<Self, ScenarioFault> {
        let value = match &self.value {
            TomlValue::Text(text) => match text.strip_prefix('$') {
                Some(text) if text.starts_with('$') => TomlValue::Text(text.to_owned()),
                Some(name) => parameters.get(name).cloned().ok_or_else(|| ScenarioFault {
                    line: Some(self.line),
                    fault: FileFault::Value {
                        key: path.to_owned(),
                        value: self.value.to_string(),
                        want: if parameters.is_empty() {
                            "a value, because there is no [grid] with parameters".to_owned()
                        } else {
                            format!("a parameter: {}", one_of(name, parameters.keys().map(String::as_str)))
                        },
                    },
                })?,
                None => self.value.clone(),
            },
            TomlValue::List(list) => TomlValue::List(
                list.iter().map(|item| item.filled(parameters, path)).collect::<Result<_, _>>()?,
            ),
            TomlValue::Table(table) => TomlValue::Table(table.filled(parameters, path)?),
            TomlValue::Integer(_) | TomlValue::Float(_) | TomlValue::Flag(_) | TomlValue::Other(_) => {
                self.value.clone()
            }
        };
        Ok(Self { line: self.line, value })
    }

    /// The text, if the value is one.
    pub(super) fn as_text(&self) -> Option<&str> {
        match &self.value {
            TomlValue::Text(text) => Some(text),
            TomlValue::Integer(_)
            | TomlValue::Float(_)
            | TomlValue::Flag(_)
            | TomlValue::List(_)
            | TomlValue::Table(_)
            | TomlValue::Other(_) => None,
        }
    }
}

impl TomlValue {
    /// Parses a value from a command line: a number or a flag if possible, otherwise a text.
    pub(super) fn from_word(word: &str) -> Self {
        if let Ok(number) = word.parse() {
            return Self::Integer(number);
        }
        match (word, word.parse::<f64>()) {
            ("true", _) => Self::Flag(true),
            ("false", _) => Self::Flag(false),
            (_, Ok(number)) if number.is_finite() => Self::Float(number),
            _ => Self::Text(word.to_owned()),
        }
    }

    /// Is the value a text, a number or a flag?
    pub(super) const fn is_plain(&self) -> bool {
        matches!(self, Self::Text(_) | Self::Integer(_) | Self::Float(_) | Self::Flag(_))
    }

    /// The value in the form that [`Self::from_word`] parses.
    pub(super) fn word(&self) -> String {
        match self {
            Self::Text(text) => text.clone(),
            other => other.to_string(),
        }
    }
}

impl fmt::Display for TomlValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::Text(text) => format!("{text:?}"),
            Self::Integer(n) => n.to_string(),
            Self::Float(n) => format!("{n:?}"),
            Self::Flag(flag) => flag.to_string(),
            Self::List(list) => {
                let items: Vec<String> = list.iter().map(|item| item.value.to_string()).collect();
                format!("[{}]", items.join(", "))
            }
            Self::Table(table) => {
                let keys = table.keys.iter().map(|(key, item)| format!("{key} = {}", item.value));
                format!("{{ {} }}", keys.collect::<Vec<_>>().join(", "))
            }
            Self::Other(text) => text.clone(),
        };
        match text.char_indices().nth(SHOWN_MAX) {
            Some((end, _)) => write!(f, "{}...", &text[..end]),
            None => f.write_str(&text),
        }
    }
}

/// The positions of the line breaks, and the number of the first line.
struct LineBreaks(Vec<usize>, usize);

impl LineBreaks {
    fn of(&self, at: usize) -> usize {
        self.1 + self.0.partition_point(|end| *end < at)
    }

    fn table(&self, table: &DeTable<'_>, line: usize) -> TomlTable {
        let mut keys: Vec<_> = table.iter().collect();
        keys.sort_by_key(|(key, _)| key.span().start);
        let keys = keys.into_iter().map(|(key, value)| {
            let line = self.of(key.span().start);
            (key.get_ref().to_string(), self.item(value, line))
        });
        TomlTable { line, keys: keys.collect() }
    }

    fn item(&self, value: &Spanned<DeValue<'_>>, line: usize) -> LocatedValue {
        let value = match value.get_ref() {
            DeValue::String(text) => TomlValue::Text(text.to_string()),
            DeValue::Integer(n) => i64::from_str_radix(n.as_str(), n.radix())
                .map_or_else(|_| TomlValue::Other(n.to_string()), TomlValue::Integer),
            DeValue::Float(n) => {
                n.as_str().parse().map_or_else(|_| TomlValue::Other(n.to_string()), TomlValue::Float)
            }
            DeValue::Boolean(flag) => TomlValue::Flag(*flag),
            DeValue::Datetime(date) => TomlValue::Other(date.to_string()),
            DeValue::Array(list) => {
                let items = list.iter().map(|item| self.item(item, self.of(item.span().start)));
                TomlValue::List(items.collect())
            }
            DeValue::Table(table) => TomlValue::Table(self.table(table, line)),
        };
        LocatedValue { line, value }
    }
}
