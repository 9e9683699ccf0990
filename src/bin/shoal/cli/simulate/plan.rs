//! Creates the list of runs from the scenario files and the flags.

use super::record::RunRecord;
use super::store;
use crate::console::failure::CliFailure;
use shoal::host::os::shell_word;
use shoal_protocol::model::read_text;
use shoal_simulator::Mode;
use shoal_simulator::file::{self, FileError, Point, ScenarioFile};
use std::io::Read as _;
use std::path::{Path, PathBuf};

/// A scenario file with its planned runs.
pub(super) struct PlannedScenario {
    pub(super) path: PathBuf,
    pub(super) file: ScenarioFile,
    pub(super) points: Vec<Point>,
    /// The names of the modes. Results are compared with those of the first one.
    pub(super) modes: Vec<String>,
    /// The first seed and the number of seeds.
    pub(super) seeds: (u64, u64),
    /// The tables of expectations that apply to none of the planned runs, the faults that they are too short for, and the
    /// places of parts that do nothing.
    pub(super) unchecked: Vec<String>,
    /// The parts of the file that are probably not meant as they are written.
    pub(super) warnings: Vec<FileError>,
    /// The question that the scenario answers about the file at `path`.
    question: Option<String>,
    /// The common part of the keys of its runs: a hash of this program, and the text of the file with what it includes.
    base_key: (u64, String),
}

/// Flags that change the planned runs of all files.
pub(super) struct PlanOptions<'a> {
    pub(super) seed: Option<u64>,
    pub(super) seeds: Option<u64>,
    pub(super) modes: &'a [String],
    pub(super) set: &'a [(String, String)],
    pub(super) sample: bool,
}

/// One run, as indexes into the plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RunIndex {
    pub(super) file: usize,
    pub(super) point: usize,
    pub(super) mode: usize,
    pub(super) seed: u64,
}

/// Reads all files and plans their runs.
pub(super) fn plan(paths: &[PathBuf], options: &PlanOptions<'_>) -> Result<Vec<PlannedScenario>, CliFailure> {
    let program = store::program();
    let mut planned: Vec<PlannedScenario> = Vec::new();
    for path in paths {
        let one = PlannedScenario::read(path, options, program)?;
        if planned.iter().any(|other| other.file.name == one.file.name) {
            let name = &one.file.name;
            return Err(CliFailure::usage(format!(
                "two files have the name {name}: expected different names, because each name has its own reports"
            )));
        }
        planned.push(one);
    }
    for (name, value) in options.set {
        if !planned.iter().any(|one| one.file.grid.names().any(|n| n == name)) {
            let grid = planned[0].file.grid.clone();
            let want = grid.fixed(name, value).err().unwrap_or_default();
            return Err(CliFailure::usage(format!("--set {name}={value}: expected {want}")));
        }
    }
    Ok(planned)
}

/// Maximum size of a scenario file in bytes.
const FILE_BYTES_MAX: u64 = 16 << 20;

fn read_file(path: &Path) -> Result<String, String> {
    let unreadable = |error: &dyn std::fmt::Display| format!("cannot read {}: {error}", path.display());
    if path.is_dir() {
        return Err(unreadable(&"it is a directory: expected scenario files, such as DIR/*.toml"));
    }
    if path.extension().is_none() && !path.exists() {
        let wanted = path.with_extension("toml");
        return Err(unreadable(&format_args!(
            "no such file: expected a scenario file, such as {}",
            wanted.display()
        )));
    }
    let mut bytes = Vec::new();
    let read =
        std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|error| unreadable(&error))? as u64 > FILE_BYTES_MAX {
        return Err(unreadable(&format_args!("it is larger than {FILE_BYTES_MAX} bytes")));
    }
    read_text(bytes).map_err(|error| unreadable(&error))
}

impl PlannedScenario {
    fn read(path: &Path, options: &PlanOptions<'_>, program: u64) -> Result<Self, CliFailure> {
        let (shown, mut text) = (path.display().to_string(), read_file(path).map_err(CliFailure::usage)?);
        let file = match file::included_path(&text) {
            None => file::parse(&shown, &text),
            Some(written) => {
                let other = path.with_file_name(&written);
                let included = read_file(&other).map_err(|error| {
                    let line = text.lines().position(|line| line.trim_start().starts_with("include"));
                    let line = line.map(|line| format!(":{}", line + 1)).unwrap_or_default();
                    CliFailure::usage(format!(
                        "{shown}{line}: include = {written:?}: {error}; expected a path from this file's directory"
                    ))
                })?;
                let file = file::parse_including(&shown, &text, (&other.to_string_lossy(), &included));
                text.push_str(&included);
                file
            }
        };
        Self::of(path, file, options, (program, text))
    }

    /// Plans the scenario `text`, which answers `question` about the cluster in this file, at its first point.
    pub(super) fn asking(
        &self,
        question: &str,
        name: &str,
        text: &str,
        options: &PlanOptions<'_>,
    ) -> Result<Self, CliFailure> {
        let (program, own) = &self.base_key;
        if file::included_path(own).is_some() {
            return Err(CliFailure::usage(
                "--what cannot use a file with `include`: expected the file that has the [[nodes]]; add [[callers]] or [settings] to a copy of it",
            ));
        }
        let file = file::parse_including(name, text, (&self.path.to_string_lossy(), own));
        let mut planned = Self::of(&self.path, file, options, (*program, format!("{text}{own}")))?;
        planned.points.truncate(1);
        Ok(Self { question: Some(question.to_owned()), ..planned })
    }

    fn of(
        path: &Path,
        file: Result<ScenarioFile, FileError>,
        options: &PlanOptions<'_>,
        base_key: (u64, String),
    ) -> Result<Self, CliFailure> {
        let file = file.map_err(|error| CliFailure::usage(error.to_string()))?;
        let mut grid = file.grid.clone();
        for (name, value) in options.set.iter().filter(|(name, _)| file.grid.names().any(|n| n == name)) {
            grid = grid
                .fixed(name, value)
                .map_err(|want| CliFailure::usage(format!("--set {name}={value}: expected {want}")))?;
        }
        let points = if options.sample { grid.sample() } else { grid.points() };
        let modes: Vec<String> = if options.modes.is_empty() {
            file.modes.iter().map(|mode| mode.word().to_owned()).collect()
        } else {
            options.modes.to_vec()
        };
        let count = match (options.seed, options.seeds) {
            (_, Some(count)) => count,
            (Some(_), None) => 1,
            (None, None) if options.sample => file.sample_seeds,
            (None, None) => file.seeds,
        };
        let first = options.seed.unwrap_or(1);
        if first.checked_add(count).is_none() {
            return Err(CliFailure::usage(format!("--seed {first}: expected at most {}", u64::MAX - count)));
        }
        let named: Vec<Mode> = modes.iter().filter_map(|mode| Mode::named(mode)).collect();
        let invalid = |error: FileError| CliFailure::usage(error.to_string());
        let mut unchecked = file.unchecked_tables(&points, &named).map_err(invalid)?;
        let mut warnings = file.idle_parts().map_err(invalid)?;
        if file.has("expect") {
            let place = |idle: &FileError| Some(format!("line {} of {}", idle.line?, idle.file));
            unchecked.extend(warnings.iter().filter_map(place));
        }
        warnings.extend(file.doubtful_parts(&named).map_err(invalid)?);
        let mut planned = Self {
            unchecked,
            warnings,
            path: path.to_owned(),
            points,
            modes,
            seeds: (first, count),
            question: None,
            base_key,
            file,
        };
        // A value from --set may be invalid for the scenario. Find that out before the runs start.
        for point in 0..planned.points.len() {
            for mode in 0..planned.modes.len() {
                let scenario = planned.scenario(RunIndex { file: 0, point, mode, seed: planned.seeds.0 })?;
                for fault in scenario.faults_cut_short() {
                    if !planned.unchecked.contains(fault) {
                        planned.unchecked.push(fault.clone());
                    }
                }
            }
        }
        Ok(planned)
    }

    pub(super) fn jobs(&self, file: usize) -> impl Iterator<Item = RunIndex> + '_ {
        let (first, count) = self.seeds;
        let modes = self.modes.len();
        (0..self.points.len()).flat_map(move |point| {
            (0..modes).flat_map(move |mode| {
                (first..first.saturating_add(count)).map(move |seed| RunIndex { file, point, mode, seed })
            })
        })
    }

    /// The run whose log is written.
    pub(super) const fn first(&self, file: usize) -> RunIndex {
        RunIndex { file, point: 0, mode: 0, seed: self.seeds.0 }
    }

    /// Returns the index of a run among all runs of this file.
    pub(super) fn index(&self, job: RunIndex) -> usize {
        let seeds = usize::try_from(self.seeds.1).unwrap_or(usize::MAX);
        let seed = usize::try_from(job.seed - self.seeds.0).unwrap_or(usize::MAX);
        (job.point * self.modes.len() + job.mode) * seeds + seed
    }

    /// Number of planned runs.
    pub(super) fn len(&self) -> usize {
        self.points.len() * self.modes.len() * usize::try_from(self.seeds.1).unwrap_or(usize::MAX)
    }

    /// Number of planned runs to which no expectation applies.
    pub(super) fn runs_without_expectations(&self) -> usize {
        // All seeds of a point and mode have the same expectations.
        let groups = || self.jobs(0).filter(|job| job.seed == self.seeds.0);
        let has_none = |job: &RunIndex| !self.scenario(*job).is_ok_and(|it| it.has_expectations());
        groups().filter(has_none).count() * (self.len() / groups().count())
    }

    pub(super) fn scenario(&self, job: RunIndex) -> Result<shoal_simulator::Scenario, CliFailure> {
        let mode = Mode::named(&self.modes[job.mode]).expect("modes were checked when they were parsed");
        let point = &self.points[job.point];
        let scenario = self.file.scenario(point, mode, job.seed);
        let mut scenario = scenario.map_err(|error| CliFailure::usage(error.to_string()))?;
        for (name, value) in point.words() {
            scenario = scenario.parameter(name, &value);
        }
        Ok(scenario.replayed_by(&self.replay(job)))
    }

    /// Like [`replay`](Self::replay), for a finished run.
    pub(super) fn replay_of(&self, run: &RunRecord) -> String {
        let is_there =
            |point: &Point| point.words().all(|(name, value)| run.parameters.get(name) == Some(&value));
        let point = self.points.iter().position(is_there).unwrap_or_default();
        let mode = self.modes.iter().position(|mode| *mode == run.mode).unwrap_or_default();
        self.replay(RunIndex { file: 0, point, mode, seed: run.seed })
    }

    /// Returns the shell command that repeats a run.
    pub(super) fn replay(&self, job: RunIndex) -> String {
        let mut line =
            format!("shoal simulate {} --seed {}", shell_word(&self.path.to_string_lossy()), job.seed);
        if let Some(question) = &self.question {
            line.push_str(&format!(" --what {}", shell_word(question)));
        }
        if self.modes.len() > 1 || self.modes[job.mode] != Mode::Shoal.word() {
            line.push_str(&format!(" --mode {}", self.modes[job.mode]));
        }
        for (name, value) in self.points[job.point].words() {
            line.push_str(&format!(" --set {}", shell_word(&format!("{name}={value}"))));
        }
        line
    }

    /// Returns the key of a run in the [`store`].
    pub(super) fn key(&self, job: RunIndex) -> String {
        let (program, text) = &self.base_key;
        let point = self.points[job.point].to_string();
        store::key(*program, &[text, &point, &self.modes[job.mode], &job.seed.to_string()])
    }
}
