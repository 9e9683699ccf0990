//! Reads `[grid]`: parameters with lists of values. The points of the grid are all combinations of values.

use super::error::{ScenarioFault, one_of};
use super::reader::{TableReader, as_duration, as_number, value_fault};
use super::tree::{LocatedValue, TomlValue};
use std::collections::BTreeMap;
use std::fmt;

/// Largest number of points in a grid.
const POINTS_MAX: usize = 100_000;

/// One value for each parameter of a file.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Point {
    values: Vec<(String, TomlValue)>,
}

impl Point {
    /// Names and values in the order of the file, in the form that [`Grid::fixed`] accepts.
    pub fn words(&self) -> impl Iterator<Item = (&str, String)> {
        self.values.iter().map(|(name, value)| (name.as_str(), value.word()))
    }

    /// Are there no parameters?
    pub const fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Does `selector`, such as `loss=0.5 n=5`, describe this point? `1` equals `1.0`, and `60s` equals `1m`.
    pub(super) fn matches(&self, selector: &str) -> bool {
        assignments(selector).all(|(name, word)| {
            let wanted = TomlValue::from_word(word);
            let is_equal = |value: &TomlValue| {
                value.word() == word
                    || as_number(value).is_some() && as_number(value) == as_number(&wanted)
                    || as_duration(value).is_some() && as_duration(value) == as_duration(&wanted)
            };
            self.values.iter().any(|(known, value)| known == name && is_equal(value))
        })
    }

    pub(super) fn parameters(&self) -> BTreeMap<String, TomlValue> {
        self.values.iter().cloned().collect()
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, (name, value)) in self.words().enumerate() {
            write!(f, "{}{name}={value}", if number == 0 { "" } else { " " })?;
        }
        Ok(())
    }
}

/// Parameters with their values: all values, and a smaller sample for quick runs.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Grid {
    full: Vec<(String, Vec<TomlValue>)>,
    sample: Vec<(String, Vec<TomlValue>)>,
}

impl Grid {
    /// Reads `[grid]` and `[grid_sample]`.
    pub(super) fn read(reader: &mut TableReader<'_>) -> Result<Self, ScenarioFault> {
        let Some(mut table) = reader.table("grid")? else {
            return match reader.item("grid_sample") {
                Some(_) => Err(reader.fault("grid_sample", "a [grid] that it is a sample of")),
                None => Ok(Self::default()),
            };
        };
        let mut full = Vec::new();
        for (name, item) in table.free() {
            full.push((name.to_owned(), values(item, &table.path_of(name))?));
        }
        let mut sample = full.clone();
        if let Some(mut table) = reader.table("grid_sample")? {
            for (name, item) in table.free() {
                let Some((_, values_of)) = sample.iter_mut().find(|(n, _)| n == name) else {
                    let known = full.iter().map(|(name, _)| name.as_str());
                    return Err(table.fault(name, format!("a parameter of [grid]: {}", one_of(name, known))));
                };
                *values_of = values(item, &table.path_of(name))?;
            }
        }
        let grid = Self { full, sample };
        let size = grid.full.iter().map(|(_, values)| values.len()).try_fold(1_usize, usize::checked_mul);
        if size.is_none_or(|size| size > POINTS_MAX) {
            return Err(reader.fault("grid", format!("at most {POINTS_MAX} points")));
        }
        Ok(grid)
    }

    /// The names of all parameters.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.full.iter().map(|(name, _)| name.as_str())
    }

    /// Checks that `selector`, such as `loss=0.5 n=5`, names only parameters. The error says what was expected.
    pub(super) fn check_selector(&self, selector: &str) -> Result<(), String> {
        match assignments(selector).find(|(name, _)| !self.names().any(|known| known == *name)) {
            Some((name, _)) => Err(format!("a parameter with its value: {}", one_of(name, self.names()))),
            None => Ok(()),
        }
    }

    /// The parameters with their values, for error messages.
    pub(super) fn describe(&self) -> String {
        let words = |values: &[TomlValue]| values.iter().map(TomlValue::word).collect::<Vec<_>>().join(", ");
        let parameters = self.full.iter().map(|(name, values)| format!("{name} is one of {}", words(values)));
        parameters.collect::<Vec<_>>().join("; ")
    }

    /// All points.
    pub fn points(&self) -> Vec<Point> {
        span(&self.full)
    }

    /// The points of the sample.
    pub fn sample(&self) -> Vec<Point> {
        span(&self.sample)
    }

    /// Sets one parameter to the single value `word`, a number or a text that need not be in its list. The
    /// error names the existing parameters.
    pub fn fixed(mut self, name: &str, word: &str) -> Result<Self, String> {
        if !self.names().any(|n| n == name) {
            return Err(match self.full.is_empty() {
                true => "a file with a [grid]: this one has no parameters".to_owned(),
                false => format!("a parameter: {}", one_of(name, self.names())),
            });
        }
        for (_, values) in self.full.iter_mut().chain(&mut self.sample).filter(|(n, _)| n == name) {
            *values = vec![TomlValue::from_word(word)];
        }
        Ok(self)
    }

    /// A small set of points that together contain every value of every parameter, of the full grid and of
    /// the sample.
    pub(super) fn cover(&self) -> Vec<Point> {
        let mut points = Vec::new();
        for part in [&self.full, &self.sample] {
            let longest = part.iter().map(|(_, values)| values.len()).max().unwrap_or(1);
            points.extend((0..longest).map(|n| {
                Point {
                    values: part
                        .iter()
                        .map(|(name, values)| (name.clone(), values[n.min(values.len() - 1)].clone()))
                        .collect(),
                }
            }));
        }
        points
    }
}

fn assignments(selector: &str) -> impl Iterator<Item = (&str, &str)> {
    selector.split_whitespace().map(|word| word.split_once('=').unwrap_or((word, "")))
}

fn values(item: &LocatedValue, path: &str) -> Result<Vec<TomlValue>, ScenarioFault> {
    const WANT: &str = "a list of numbers or texts, at least one";
    let wrong = || value_fault(path, item.line, &item.value, WANT);
    let list = match &item.value {
        TomlValue::List(list) if !list.is_empty() => list.iter().map(|item| item.value.clone()).collect(),
        TomlValue::List(_) => return Err(wrong()),
        single => vec![single.clone()],
    };
    if list.iter().all(TomlValue::is_plain) { Ok(list) } else { Err(wrong()) }
}

/// All combinations of values. The first parameter changes slowest.
fn span(parameters: &[(String, Vec<TomlValue>)]) -> Vec<Point> {
    let mut points = vec![Point::default()];
    for (name, values) in parameters {
        points = points
            .iter()
            .flat_map(|point| {
                values.iter().map(|value| {
                    let mut longer = point.clone();
                    longer.values.push((name.clone(), value.clone()));
                    longer
                })
            })
            .collect();
    }
    points
}
