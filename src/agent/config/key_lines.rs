//! The lines of the keys inside a table, so that an error names the line of its key and not that of the table.

use super::Origin;
use crate::node::definition::lines::LineIndex;
use std::collections::BTreeMap;
use toml::de::DeValue;

/// Where a table begins, and where its keys and those of the tables in it are.
#[derive(Debug, Clone)]
pub(super) struct KeyLines {
    table: Origin,
    keys: BTreeMap<String, usize>,
    /// The parts of the same table in later files.
    continued: Vec<Self>,
}

/// Prepared queries accept a key in several spellings.
fn folded(key: &str) -> String {
    key.replace('_', "").to_lowercase()
}

impl KeyLines {
    pub(super) fn new(value: &DeValue<'_>, table: Origin, lines: &LineIndex) -> Self {
        let mut keys = BTreeMap::new();
        for (key, value) in value.as_table().into_iter().flatten() {
            let line = lines.at(key.span().start);
            keys.entry(folded(key.get_ref())).or_insert(line);
            keys.insert(key.get_ref().to_string(), line);
            keys.extend(Self::new(value.get_ref(), Origin::Default, lines).keys);
        }
        Self { table, keys, continued: Vec::new() }
    }

    /// One for each item of a list, or for a value that is no list.
    pub(super) fn of_each(value: &DeValue<'_>, origin: &Origin, lines: &LineIndex) -> Vec<Self> {
        let DeValue::Array(list) = value else { return vec![Self::new(value, origin.clone(), lines)] };
        list.iter()
            .map(|item| Self::new(item.get_ref(), origin.at_line(lines.at(item.span().start)), lines))
            .collect()
    }

    pub(super) fn continue_with(&mut self, later: Self) {
        self.continued.push(later);
    }

    /// Where a key first is. Where the table is, if it has no such key.
    pub(super) fn origin(&self, key: &str) -> Origin {
        let find = |key: &str| {
            let mut parts = std::iter::once(self).chain(&self.continued);
            parts.find_map(|part| Some(part.table.at_line(*part.keys.get(key)?)))
        };
        find(key).or_else(|| find(&folded(key))).unwrap_or_else(|| self.table.clone())
    }
}

/// The key that an error begins with: `KEY = VALUE: ...` or `unknown key KEY: ...`.
pub(super) fn key_of(error: &str) -> &str {
    let path = error.trim_start_matches("unknown key ").split([' ', ':']).next().unwrap_or_default();
    path.rsplit('.').next().unwrap_or(path)
}
