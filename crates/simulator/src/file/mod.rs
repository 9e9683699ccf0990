//! Scenario files: TOML text that describes nodes, faults, load and expectations.
//!
//! ```toml
//! about = "Three nodes, one of which dies."
//! lasts = "40s"
//!
//! [[nodes]]
//! count = 3
//!
//! [[faults]]
//! at = "10s"
//! do = "crash"
//! nodes = "n2"
//!
//! [expect]
//! detected_full_p99 = "< 15s"
//! false_failures_total = 0
//! ```
//!
//! This module turns the text into a [`Scenario`] and describes mistakes in it. It never reads a file; the
//! caller passes the text. A file can define parameters in `[grid]`. The text `"$name"` then stands for the
//! value of the parameter `name`, and each [`Point`] of the grid gives its own scenario.

mod callers;
mod description;
mod error;
mod expect;
mod faults;
mod grid;
mod lines;
mod load;
mod network;
mod nodes;
mod reader;
mod schedule;
mod services;
mod settings;
mod target;
#[cfg(test)]
mod tests;
mod tree;

pub use error::{FileError, FileFault};
pub use grid::{Grid, Point};
pub use network::LATENCIES_MAX;
pub use services::{INSTANCES_MAX, is_service_name};
pub use settings::settings_lines;

use super::scenario::{FIGURES, FigureKind};
use super::{Action, Conditions, HostId, Mode, Scenario, swarm};
use error::{ScenarioFault, one_of};
use nodes::{Nodes, Start};
use reader::TableReader;
use std::time::Duration;
use tree::TomlTable;

/// Shortest interval between two samples of a run.
const SAMPLE_EVERY_MIN: Duration = Duration::from_millis(10);
/// Largest number of seeds that a file may request.
const SEEDS_MAX: u64 = 1_000_000;
/// Longest virtual time of a run: 30 days, more than the longest partition of interest.
const LASTS_MAX: Duration = Duration::from_secs(30 * 24 * 3_600);

/// Largest number of groups of nodes for which a report has figures.
const GROUPS_MAX: usize = 64;

/// Figures that are shown for every file to which they apply.
const ALWAYS_SHOWN: [&str; 19] = [
    "converged_s",
    "detected_full_max",
    "silenced_full_max",
    "propagated_p99",
    "false_failures_total",
    "members_falsely_failed",
    "instances_withdrawn",
    "instances_gone_max",
    "bytes_per_node_s_mean",
    "line_bytes",
    "linked_max",
    "requests",
    "requests_failed_share",
    "requests_failed_peak",
    "requests_failed_at_end",
    "requests_no_instance",
    "requests_dead",
    "requests_overloaded",
    "requests_timed_out",
];

/// A checked scenario file.
#[derive(Debug, Clone)]
pub struct ScenarioFile {
    /// The file's name without directory and extension.
    pub name: String,
    /// A description of the scenario.
    pub about: String,
    /// The paper and figure that the scenario reproduces; empty if none.
    pub reproduces: String,
    /// Results that others published: the name of a figure or a description, and the value.
    pub known: Vec<(String, String)>,
    /// Number of seeds to run unless the caller sets another.
    pub seeds: u64,
    /// Number of seeds to run for the sample of the grid.
    pub sample_seeds: u64,
    /// Membership protocols to run. The first is the baseline of comparisons.
    pub modes: Vec<Mode>,
    /// The parameters.
    pub grid: Grid,
    /// The whole scenario is drawn from the seed.
    pub is_swarm: bool,
    /// The file's name in errors.
    file: String,
    /// The same of the file that it includes.
    included: String,
    table: TomlTable,
}

/// Parses and checks the text of a scenario file. `file` is its name in errors.
pub fn parse(file: &str, text: &str) -> Result<ScenarioFile, FileError> {
    checked(file, TomlTable::parse(text, 1).map_err(|fault| fault.in_file(file))?, "")
}

/// A text as a value of a scenario file.
pub fn quoted(text: &str) -> String {
    let escape = if text.starts_with('$') { "$" } else { "" };
    toml::Value::String(format!("{escape}{text}")).to_string()
}

/// The path that `include` of a scenario file names, if it has one.
pub fn included_path(text: &str) -> Option<String> {
    Some(TomlTable::parse(text, 1).ok()?.get("include")?.as_text()?.to_owned())
}

/// Like [`parse`], for a file with `include`. `included` is the name and the text of the file that it names.
pub fn parse_including(file: &str, text: &str, included: (&str, &str)) -> Result<ScenarioFile, FileError> {
    let mut own = TomlTable::parse(text, 1).map_err(|fault| fault.in_file(file))?;
    own.keys.retain(|(key, _)| key != "include");
    // A misspelt key of the description would be left out without a word.
    let mut alone = TomlTable::parse(included.1, 1).map_err(|fault| fault.in_file(included.0))?;
    if alone.get("lasts").is_none() {
        let value = tree::TomlValue::Text(format!("{}s", LASTS_MAX.as_secs()));
        alone.keys.retain(|(key, _)| key != "callers");
        alone.keys.push(("lasts".to_owned(), tree::LocatedValue { line: 1, value }));
    }
    checked(included.0, alone, "")?;
    let other =
        TomlTable::parse(included.1, description::FIRST_LINE).map_err(|fault| fault.in_file(included.0))?;
    checked(file, description::merged(other, own), included.0)
}

fn checked(file: &str, table: TomlTable, included: &str) -> Result<ScenarioFile, FileError> {
    let mut parsed = ScenarioFile::read(file, table).map_err(|fault| located(fault, file, included))?;
    included.clone_into(&mut parsed.included);
    for point in parsed.grid.cover() {
        for mode in &parsed.modes {
            parsed.scenario(&point, *mode, 1)?;
        }
    }
    Ok(parsed)
}

/// Names the file to which the line of `fault` belongs.
fn located(fault: ScenarioFault, file: &str, included: &str) -> FileError {
    match fault.line.and_then(|line| line.checked_sub(description::FIRST_LINE)) {
        Some(before) => ScenarioFault { line: Some(before + 1), ..fault }.in_file(included),
        None => fault.in_file(file),
    }
}

impl ScenarioFile {
    fn read(file: &str, table: TomlTable) -> Result<Self, ScenarioFault> {
        let mut reader = TableReader::new(&table, "");
        if reader.has("include") {
            return Err(reader.fault("include", "the path of a file, and no include in that file"));
        }
        let known = match reader.table("known")? {
            None => Vec::new(),
            Some(mut known) => known
                .free()
                .map(|(key, item)| match item.as_text() {
                    Some(text) => Ok((key.to_owned(), text.to_owned())),
                    None => Err(known.fault(key, "a text")),
                })
                .collect::<Result<_, _>>()?,
        };
        let parsed = Self {
            name: stem(file).to_owned(),
            about: reader.text("about")?.unwrap_or_default().to_owned(),
            reproduces: reader.text("reproduces")?.unwrap_or_default().to_owned(),
            known,
            seeds: reader.whole("seeds", 1, SEEDS_MAX)?.unwrap_or(1),
            sample_seeds: reader.whole("sample_seeds", 1, SEEDS_MAX)?.unwrap_or(1),
            modes: modes(&mut reader)?,
            grid: Grid::read(&mut reader)?,
            is_swarm: reader.flag("swarm")?.unwrap_or(false),
            file: file.to_owned(),
            included: String::new(),
            table: TomlTable::default(),
        };
        Ok(Self { table, ..parsed })
    }

    /// Builds the scenario for one point of the grid. Run it with the same seed.
    pub fn scenario(&self, point: &Point, mode: Mode, seed: u64) -> Result<Scenario, FileError> {
        let filled = self.table.filled(&point.parameters(), "");
        let built = filled.and_then(|table| self.build(&table, point, mode, seed));
        built.map_err(|fault| {
            let mut error = located(fault, &self.file, &self.included);
            if let (FileFault::Value { want, .. }, false) = (&mut error.fault, point.is_empty()) {
                want.push_str(&format!(" (at {point})"));
            }
            error
        })
    }

    /// The figures that the file mentions, and a few that are always shown, in the order of [`FIGURES`].
    pub fn figures_of_interest(&self) -> Vec<&'static FigureKind> {
        FIGURES.iter().filter(|kind| ALWAYS_SHOWN.contains(&kind.name) || self.mentions(kind.name)).collect()
    }

    /// Whether the file expects something of this figure, or has a published value for it.
    pub fn mentions(&self, figure: &str) -> bool {
        let table = |item: &'_ tree::LocatedValue| match &item.value {
            tree::TomlValue::Table(table) => table.keys.clone(),
            _ => Vec::new(),
        };
        let expected = self.table.get("expect").map(table).unwrap_or_default();
        let of_points = expected.iter().filter(|(key, _)| key.contains('='));
        let of_points: Vec<_> = of_points.flat_map(|(_, item)| table(item)).collect();
        let keys = expected.iter().chain(&of_points).map(|(key, _)| key);
        self.known.iter().map(|(key, _)| key).chain(keys).any(|key| key == figure)
    }

    /// Whether the file has this key at its top level, such as `faults`.
    pub fn has(&self, key: &str) -> bool {
        self.table.get(key).is_some()
    }

    fn build(
        &self,
        table: &TomlTable,
        point: &Point,
        mode: Mode,
        seed: u64,
    ) -> Result<Scenario, ScenarioFault> {
        let mut reader = TableReader::new(table, "");
        for key in [
            "about",
            "reproduces",
            "known",
            "seeds",
            "sample_seeds",
            "modes",
            "grid",
            "grid_sample",
            "swarm",
            "include",
        ] {
            reader.item(key);
        }
        if self.is_swarm {
            reader.finish()?;
            return Ok(swarm(&self.name, seed).mode(mode));
        }
        let lasts = reader.need_duration("lasts")?;
        if lasts.is_zero() || lasts > LASTS_MAX {
            return Err(reader.fault("lasts", format!("more than zero, at most {LASTS_MAX:?}")));
        }
        let calm = reader.duration("calm_from")?;
        if calm.is_some_and(|calm| calm > lasts) {
            return Err(reader.fault("calm_from", format!("at most lasts ({lasts:?})")));
        }
        let sample_every = reader.duration("sample_every")?;
        if sample_every.is_some_and(|every| every < SAMPLE_EVERY_MIN) {
            return Err(reader.fault("sample_every", format!("at least {SAMPLE_EVERY_MIN:?}")));
        }
        let base = match reader.table("network")? {
            None => Conditions::default(),
            Some(mut network) => {
                let conditions = network::conditions(&mut network, &Conditions::default())?;
                network.finish()?;
                conditions
            }
        };
        let mut nodes = nodes::nodes(reader.tables("nodes")?, reader.item("settings"), seed)?;
        if nodes.specs.is_empty() {
            return Err(reader.fault("nodes", "at least one node: [[nodes]] with a count"));
        }
        if let Some(mut groups) = reader.table("groups")? {
            nodes.directory.read_groups(&mut groups, seed)?;
        }
        let lines = lines::lines(reader.tables("lines")?, &mut nodes)?;
        let latencies = network::latencies(reader.tables("latencies")?, &nodes.directory, seed)?;
        let late = nodes.starts.iter().find(|start| matches!(start, Start::At(at) if *at > lasts));
        if let Some(Start::At(at)) = late {
            return Err(reader.fault("lasts", format!("at least {at:?}, when the last node starts")));
        }
        let faults = faults::Faults::new(&nodes, &base, lasts, seed).read(reader.tables("faults")?)?;
        let services = callers::programs(reader.tables("programs")?, &nodes)?;
        let callers = callers::callers(reader.tables("callers")?, &nodes, lasts, seed)?;
        let loads = load::loads(reader.tables("load")?, &nodes, lasts, seed)?;
        let expectations = self.expectations(&mut reader, point, mode)?;
        reader.finish()?;

        let last = |times: &mut dyn Iterator<Item = Duration>| times.max().unwrap_or_default();
        let calm = calm.unwrap_or_else(|| {
            last(&mut faults.iter().map(|(at, _)| *at))
                .max(last(&mut loads.iter().map(|(from, load)| *from + load.lasts)))
                .max(last(&mut nodes.starts.iter().filter_map(|start| match start {
                    Start::At(at) => Some(*at),
                    Start::Settled | Start::Never => None,
                })))
                .min(lasts)
        });
        let scenario = lines.into_iter().fold(self.populate(nodes, base), Scenario::line);
        let scenario = latencies.into_iter().fold(scenario, Scenario::latency);
        let mut scenario = scenario.mode(mode).calm_from(calm).lasts(lasts);
        if let Some(every) = sample_every {
            scenario = scenario.sample_every(every);
        }
        for (at, action) in faults {
            scenario = scenario.at(at, action);
        }
        scenario = services.into_iter().fold(scenario, Scenario::program);
        scenario = callers.into_iter().fold(scenario, Scenario::caller);
        for (from, load) in loads {
            scenario = scenario.at(from, Action::Load(load));
        }
        Ok(expectations.into_iter().fold(scenario, Scenario::expect))
    }

    fn populate(&self, nodes: Nodes, base: Conditions) -> Scenario {
        let mut scenario = Scenario::new(&self.name).conditions(base);
        for (name, hosts) in nodes.directory.reported().take(GROUPS_MAX) {
            scenario = scenario.group(name, hosts.clone());
        }
        for (number, (spec, start)) in nodes.specs.into_iter().zip(nodes.starts).enumerate() {
            scenario = scenario.node(spec);
            match start {
                Start::At(at) => scenario = scenario.at(at, Action::Start(HostId(number))),
                Start::Settled => scenario = scenario.settled([HostId(number)]),
                Start::Never => {}
            }
        }
        scenario
    }

    /// Reads `[expect]`, which applies to Shoal, and tables that apply to some runs only: `[expect.swim]` to
    /// that mode, and `[expect."loss=0.5"]` to Shoal at those points of the grid.
    fn expectations(
        &self,
        reader: &mut TableReader<'_>,
        point: &Point,
        mode: Mode,
    ) -> Result<Vec<super::Expectation>, ScenarioFault> {
        let Some(table) = reader.item("expect") else { return Ok(Vec::new()) };
        let tree::TomlValue::Table(all) = &table.value else {
            return Err(reader.fault("expect", "a table of figures"));
        };
        let is_mode = |key: &str| Mode::ALL.iter().any(|mode| mode.word() == key);
        let mut found = Vec::new();
        for (key, item) in all.keys.iter().filter(|(key, _)| is_mode(key)) {
            // Read the tables of all modes, so that a mistake is found whichever mode runs.
            let wanted = expect::expectations(TableReader::of_item(item, format!("expect.{key}"))?)?;
            if key == mode.word() {
                found.extend(wanted);
            }
        }
        for (key, item) in all.keys.iter().filter(|(key, _)| key.contains('=')) {
            let path = format!("expect.{key:?}");
            let applies = self.grid.covers(point, key);
            let applies = applies.map_err(|want| reader::value_fault(&path, item.line, &item.value, want))?;
            let wanted = expect::expectations(TableReader::of_item(item, path)?)?;
            if applies && mode == Mode::Shoal {
                found.extend(wanted);
            }
        }
        let common = TomlTable {
            line: all.line,
            keys: all.keys.iter().filter(|(key, _)| !is_mode(key) && !key.contains('=')).cloned().collect(),
        };
        let wanted = expect::expectations(TableReader::new(&common, "expect"))?;
        if mode == Mode::Shoal {
            found.extend(wanted);
        }
        Ok(found)
    }
}

fn modes(reader: &mut TableReader<'_>) -> Result<Vec<Mode>, ScenarioFault> {
    let words: Vec<&str> = Mode::ALL.iter().map(|mode| mode.word()).collect();
    let Some(item) = reader.item("modes") else { return Ok(vec![Mode::Shoal]) };
    let tree::TomlValue::List(list) = &item.value else {
        return Err(reader.fault("modes", format!("a list of {}", words.join(", "))));
    };
    let mut modes = Vec::new();
    for item in list {
        let word = item.as_text().unwrap_or_default();
        let mode = Mode::ALL.iter().find(|mode| mode.word() == word);
        let Some(mode) = mode.filter(|mode| !modes.contains(*mode)) else {
            let want = format!("{}, each once", one_of(word, words.iter().copied()));
            return Err(reader::value_fault("modes", item.line, &item.value, want));
        };
        modes.push(*mode);
    }
    if modes.is_empty() {
        return Err(reader.fault("modes", format!("at least one of {}", words.join(", "))));
    }
    Ok(modes)
}

fn stem(file: &str) -> &str {
    let name = file.rsplit('/').next().unwrap_or(file);
    name.strip_suffix(".toml").unwrap_or(name)
}
