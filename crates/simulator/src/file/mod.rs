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
mod coverage;
mod description;
mod error;
mod expect;
mod faults;
mod grid;
mod idle;
mod lines;
mod load;
mod network;
mod nodes;
mod other_files;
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
use expect::{ExpectKey, ExpectTable};
use idle::IdleParts;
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
const ALWAYS_SHOWN: [&str; 20] = [
    "converged_s",
    "detected_full_max",
    "silenced_full_max",
    "propagated_p99",
    "false_failures_total",
    "members_falsely_failed",
    "instances_withdrawn",
    "instances_gone_max",
    "bytes_per_node_s_mean",
    "zone_bytes",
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
    /// The included file has expectations, which `include` does not take.
    included_expects: bool,
    table: TomlTable,
}

/// Parses and checks the text of a scenario file. `file` is its name in errors. Whether its tables of expectations
/// apply to any run depends on the runs, so [`ScenarioFile::unchecked_tables`] tells that.
pub fn parse(file: &str, text: &str) -> Result<ScenarioFile, FileError> {
    checked(file, TomlTable::parse(text, 1).map_err(|fault| fault.in_file(file))?, "")
}

/// A text as a value of a scenario file.
pub fn quoted(text: &str) -> String {
    let escape = if text.starts_with('$') { "$" } else { "" };
    basic_string(&format!("{escape}{text}"))
}

/// A TOML string on one line, without characters that a terminal would act on.
pub fn basic_string(text: &str) -> String {
    let escaped = text.chars().map(|c| match c {
        '"' | '\\' => format!("\\{c}"),
        c if crate::model::is_hidden(c) => format!("\\U{:08X}", u32::from(c)),
        c => c.to_string(),
    });
    format!("\"{}\"", escaped.collect::<String>())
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
    let alone = ScenarioFile::read(included.0, alone).map_err(|fault| fault.in_file(included.0))?;
    alone.check_points()?;
    let other =
        TomlTable::parse(included.1, description::FIRST_LINE).map_err(|fault| fault.in_file(included.0))?;
    let merged = checked(file, description::merged(other, own), included.0)?;
    Ok(ScenarioFile { included_expects: alone.has("expect"), ..merged })
}

fn checked(file: &str, table: TomlTable, included: &str) -> Result<ScenarioFile, FileError> {
    let mut parsed = ScenarioFile::read(file, table).map_err(|fault| located(fault, file, included))?;
    included.clone_into(&mut parsed.included);
    parsed.check_points()?;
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
            included_expects: false,
            table: TomlTable::default(),
        };
        Ok(Self { table, ..parsed })
    }

    /// Builds the scenario for one point of the grid. Run it with the same seed.
    pub fn scenario(&self, point: &Point, mode: Mode, seed: u64) -> Result<Scenario, FileError> {
        self.scenario_with_parts(point, mode, seed, &mut IdleParts::default())
    }

    /// Like [`Self::scenario`], and records in `parts` what does nothing in it.
    fn scenario_with_parts(
        &self,
        point: &Point,
        mode: Mode,
        seed: u64,
        parts: &mut IdleParts,
    ) -> Result<Scenario, FileError> {
        let filled = self.table.filled(&point.parameters(), "");
        let built = filled.and_then(|table| self.build(&table, point, mode, seed, parts));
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
        parts: &mut IdleParts,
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
        // The protocols that Shoal is compared with do not make its promises.
        let is_judged = reader.flag("judge")?.unwrap_or(false) && mode == Mode::Shoal;
        let judged = |scenario: Scenario| if is_judged { scenario.judged() } else { scenario };
        if self.is_swarm {
            reader.finish()?;
            return Ok(judged(swarm(&self.name, seed)).mode(mode));
        }
        other_files::refuse_other_kind_of_file(table)?;
        let lasts = reader.need_duration("lasts")?;
        if lasts.is_zero() || lasts > LASTS_MAX {
            return Err(reader.fault(
                "lasts",
                format!("more than zero, at most {}", crate::model::show_duration(LASTS_MAX)),
            ));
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
        reader.item("expect");
        let expected = expect::of_run(&ExpectTable::all(table, &self.grid)?, point, mode)?;
        let can_run_on = expected.iter().any(ExpectKey::extends_run);
        let (faults, cut_short) = faults::Faults::new(&nodes, &base, lasts, can_run_on, seed)
            .read(reader.tables("faults")?, parts)?;
        let starts = nodes.starts.iter().any(|start| *start != Start::Never)
            || faults.iter().any(|(_, action, _)| matches!(action, Action::Start(_)));
        let idle =
            (!starts).then(|| reader.fault("nodes", r#"a node that starts: all have start = "never""#));
        parts.record("nodes".to_owned(), idle);
        let services = callers::programs(reader.tables("programs")?, &nodes)?;
        let callers = callers::callers(reader.tables("callers")?, &nodes, lasts, seed, parts)?;
        let loads = load::loads(reader.tables("load")?, &nodes, (lasts, can_run_on), seed, parts)?;
        reader.finish()?;

        let last = |times: &mut dyn Iterator<Item = Duration>| times.max().unwrap_or_default();
        let calm = calm.unwrap_or_else(|| {
            last(&mut faults.iter().map(|(at, ..)| *at))
                .max(last(&mut loads.iter().map(|(from, load, _)| *from + load.lasts)))
                .max(last(&mut nodes.starts.iter().filter_map(|start| match start {
                    Start::At(at) => Some(*at),
                    Start::Settled | Start::Never => None,
                })))
                .min(lasts)
        });
        let scenario = lines.into_iter().fold(self.populate(nodes, base), Scenario::line);
        let scenario = latencies.into_iter().fold(scenario, Scenario::latency);
        let mut scenario = judged(scenario).mode(mode).calm_from(calm).lasts(lasts);
        if let Some(every) = sample_every {
            scenario = scenario.sample_every(every);
        }
        for (at, action, stimulus) in faults {
            scenario = scenario.at_for(at, action, stimulus);
        }
        scenario = services.into_iter().fold(scenario, Scenario::program);
        scenario = callers.into_iter().fold(scenario, Scenario::caller);
        for (from, load, stimulus) in loads {
            scenario = scenario.at_for(from, Action::Load(load), stimulus);
        }
        scenario.cut_short = cut_short;
        Ok(expect::add(scenario, expected, parts))
    }

    fn populate(&self, nodes: Nodes, base: Conditions) -> Scenario {
        let mut scenario = Scenario::new(&self.name).conditions(base);
        scenario.staggered = nodes.staggered;
        for (name, hosts) in nodes.directory.reported().take(GROUPS_MAX) {
            scenario = scenario.group(&name, hosts);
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
    name.trim_suffix(".toml")
}
