//! `shoal simulate`: runs scenario files on all cores and reports the results.
//!
//! This module plans the runs, distributes them to threads, keeps their results, and writes the files under
//! `--out`. The runs themselves are in [`shoal_simulator`]. Their results do not depend on this module.

mod clock;
mod compare;
mod export;
mod outcome;
mod plan;
mod progress;
mod questions;
mod record;
mod reports;
mod requests;
mod run;
mod store;
mod summary;
mod workers;

use super::Exit;
use super::support::args;
use crate::console::failure::CliFailure;
use crate::console::output::{Output, OutputFormat};
use clap::builder::PossibleValuesParser;
use plan::{PlanOptions, PlannedScenario, RunIndex};
use progress::{ProgressDisplay, RunProgress};
use reports::Results;
use run::Finished;
use shoal_simulator::questions::Question;
use shoal_simulator::{Mode, report};
use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::time::Duration;
use workers::WorkerEvent;

/// Flags of `shoal simulate`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "A scenario file describes the nodes, the faults to inject and the expected results. Runs\n\
    are deterministic: the same file, parameters, mode and seed always produce exactly the same run.\n\n\
    Exit status 0: all expectations were met. 1: a run failed; the command to reproduce it is printed.\n\
    2: invalid arguments or an invalid file.\n\n\
    With --out, each completed run is saved, so repeating an interrupted command resumes it.\n\n\
    Examples:\n  shoal simulate --example > first.toml\n  shoal simulate --from-cluster > mine.toml\n  \
    shoal simulate mine.toml --what zone-cut,upgrade=5%\n  \
    shoal simulate simulations/experiments/mass_crash.toml --sample\n  \
    shoal simulate simulations/swarm.toml --seeds 10000\n  \
    shoal simulate simulations/experiments/lifeguard_threshold.toml --out reports"
)]
pub(crate) struct Simulate {
    /// Scenario files
    #[arg(required_unless_present_any = ["from_cluster", "example"], value_name = "FILE")]
    files: Vec<PathBuf>,

    /// Print a commented scenario file to start from
    #[arg(long, exclusive = true)]
    example: bool,

    /// Print a scenario file that describes the running cluster
    #[arg(long, conflicts_with_all = ["files", "what", "compare", "out", "format"])]
    from_cluster: bool,

    /// With --from-cluster, the node tag to group hosts by [default: zone, otherwise rack]
    #[arg(long, value_name = "TAG", conflicts_with = "files")]
    by: Option<String>,

    /// With --from-cluster, the agent's socket, or tcp://HOST:PORT [default: as for other commands]
    #[arg(long, value_name = "PATH", conflicts_with = "files")]
    socket: Option<OsString>,

    /// Answer what-if questions about the cluster in FILE: host-dies, zone-cut=ZONE, power-loss=HOSTS,
    /// migration=PAUSE, upgrade=STEP%, deployment=SERVICE, noisy-rack=LOSS%. The values are optional
    #[arg(long, value_name = "QUESTIONS", value_delimiter = ',', value_parser = question, conflicts_with_all = ["compare", "modes"])]
    what: Vec<(String, Question)>,

    /// Also show the metrics for all files side by side; with --out, write them to DIR/compare
    #[arg(long)]
    compare: bool,

    /// Seed to run, or the first seed with --seeds [default: 1]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,

    /// Number of seeds to run [default: as in the file]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    seeds: Option<u64>,

    /// Write the reports, the completed runs and the log of one run to a folder in DIR with the name of the file
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,

    /// Run only this variant of the membership protocol; repeatable [default: as in the file]
    #[arg(long = "mode", value_name = "MODE", value_parser = PossibleValuesParser::new(Mode::ALL.map(Mode::word)))]
    modes: Vec<String>,

    /// Pin a parameter in the file's parameter grid to this value; repeatable
    #[arg(long, value_name = "NAME=VALUE", value_parser = args::pair)]
    set: Vec<(String, String)>,

    /// Run only the small sample of grid points and seeds that the file defines
    #[arg(long)]
    sample: bool,

    /// Number of parallel runs [default: one per core]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,

    /// Repeat all runs, including those already saved under --out
    #[arg(long, requires = "out")]
    fresh: bool,

    /// Output format; json prints one object per file, each on its own line
    #[arg(long, value_enum, value_name = "FORMAT", default_value_t = OutputFormat::Table)]
    format: OutputFormat,

    /// Print only results and errors, no progress
    #[arg(short, long)]
    quiet: bool,
}

fn question(text: &str) -> Result<(String, Question), String> {
    Ok((text.to_owned(), text.parse()?))
}

pub(super) async fn simulate(args: &Simulate, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    if args.example {
        output.raw(include_bytes!("example.toml"))?;
        return Ok(Exit::Done);
    }
    if args.from_cluster {
        if args.seed.is_some()
            || args.seeds.is_some()
            || args.sample
            || !args.set.is_empty()
            || !args.modes.is_empty()
        {
            output.note("--from-cluster runs nothing: pass --seeds and similar flags when you run the file");
        }
        let common =
            args::Common { socket: args.socket.clone(), http_token: None, format: None, quiet: args.quiet };
        return export::export(&common.reader(output)?, args.by.as_deref(), output).await;
    }
    output.set(args.format, args.quiet);
    let options = PlanOptions {
        seed: args.seed,
        seeds: args.seeds,
        modes: &args.modes,
        set: &args.set,
        sample: args.sample,
    };
    let planned = plan::plan(&args.files, &options)?;
    if !args.what.is_empty() {
        return questions::answer(&planned, args, &options, output);
    }
    for warning in planned.iter().flat_map(|one| &one.warnings) {
        output.error(format_args!("warning: {warning}"));
    }
    if args.compare && planned.len() < 2 {
        return Err(CliFailure::usage("--compare with one file: expected two or more"));
    }
    let results = run_planned(&planned, args, true, output)?;
    if args.compare {
        let all: Vec<_> = planned.iter().zip(&results).collect();
        compare::write(&all, (args.out.as_deref(), "compare"), &report::PagePreface::default(), &[])?;
        if !output.is_json() {
            let columns: Vec<compare::FigureColumn<'_>> = all
                .iter()
                .map(|(one, results)| (one.file.name.as_str(), *results, Results::median as _))
                .collect();
            let figures = planned.iter().flat_map(|one| one.file.figures_of_interest()).map(|kind| kind.name);
            let table = compare::table(&columns, &Vec::from_iter(figures));
            output.line(format_args!("\nside by side, medians:\n{table}"))?;
        }
    }
    let failed = planned.iter().zip(&results).filter(|(_, results)| results.has_failed());
    let failed: Vec<&str> = failed.map(|(one, _)| one.file.name.as_str()).collect();
    // Otherwise the last line could be the success of the last file.
    if !failed.is_empty() && planned.len() > 1 && !output.is_json() {
        output.line(format_args!(
            "\n{} of {} files failed: {}",
            failed.len(),
            planned.len(),
            failed.join(", ")
        ))?;
    }
    Ok(if failed.is_empty() { Exit::Done } else { Exit::No })
}

/// Runs what is planned and not yet saved, and writes the reports. With `prints`, prints the results of each file as soon
/// as it is complete.
fn run_planned(
    planned: &[PlannedScenario],
    args: &Simulate,
    prints: bool,
    output: &mut Output<'_>,
) -> Result<Vec<Results>, CliFailure> {
    let mut results = Vec::new();
    for one in planned {
        results.push(Results::open(one, args.out.as_deref(), args.fresh)?);
    }
    let all = planned.iter().enumerate().flat_map(|(number, one)| one.jobs(number));
    let jobs: Vec<RunIndex> = all.filter(|job| !results[job.file].has(&planned[job.file], *job)).collect();
    let reused: usize = planned.iter().map(PlannedScenario::len).sum::<usize>() - jobs.len();
    if reused > 0 {
        output.note(format_args!("{reused} finished runs were found and are not repeated"));
    }
    let mut session = SimulateSession { planned, results, output, reported: 0, prints };
    // Report the files whose runs were all found on disk.
    session.report_finished()?;
    session.run(&jobs, args)?;
    Ok(session.results)
}

/// The state of one call of the command.
struct SimulateSession<'a, 'o> {
    planned: &'a [PlannedScenario],
    results: Vec<Results>,
    output: &'a mut Output<'o>,
    /// Number of files whose results were reported.
    reported: usize,
    prints: bool,
}

impl SimulateSession<'_, '_> {
    fn run(&mut self, jobs: &[RunIndex], args: &Simulate) -> Result<(), CliFailure> {
        let planned = self.planned;
        let shown = match (args.quiet, std::io::stderr().is_terminal()) {
            (true, _) => ProgressDisplay::Nowhere,
            (false, true) => ProgressDisplay::Terminal,
            (false, false) => ProgressDisplay::Lines,
        };
        let mut progress = RunProgress::new(shown, jobs.len());
        let threads = args.jobs.map_or_else(cores, usize::from);
        let with_log = args.out.is_some();
        let work = |number: usize, watch: &mut dyn FnMut(Duration, Duration)| {
            let (job, file) = (jobs[number], &planned[jobs[number].file]);
            let logged = with_log && job == file.first(job.file);
            run::run(file, job, reports::is_whole(file, job), logged, watch)
        };
        workers::run_all(jobs.len(), threads, work, |event| {
            match event {
                WorkerEvent::At(number, at, lasts) => progress.at(number, at, lasts),
                WorkerEvent::Nothing => {}
                WorkerEvent::Done(number, done) => {
                    let job = jobs[number];
                    let file = &planned[job.file];
                    let finished = done.unwrap_or_else(|text| Finished::broken(file, job, &text));
                    progress.done(number, finished.record.lasted(), !finished.record.failures.is_empty());
                    self.results[job.file].add(file, job, finished)?;
                    if self.results[self.reported..].first().is_some_and(Results::is_complete) {
                        if let Some(clear) = progress.end() {
                            self.output.progress(clear);
                        }
                        self.report_finished()?;
                    }
                }
            }
            if let Some(line) = progress.poll() {
                self.output.progress(&line);
            }
            Ok::<(), CliFailure>(())
        })
    }

    /// Reports the files that are complete, in the order of the command line.
    fn report_finished(&mut self) -> Result<(), CliFailure> {
        while let Some(results) = self.results.get(self.reported)
            && results.is_complete()
        {
            let planned = &self.planned[self.reported];
            let warnings = outcome::warnings(results);
            for warning in &warnings {
                self.output.error(format_args!("warning: {}: {warning}", planned.file.name));
            }
            let wanted = results.is_written() || self.output.is_json();
            let outcome = wanted.then(|| outcome::of(planned, results));
            let json = outcome.as_ref().map(|it| outcome::json(planned, it, &warnings)).unwrap_or_default();
            if let Some(outcome) = outcome.filter(|_| results.is_written()) {
                let preface = report::PagePreface::of_scenario(&planned.unchecked).with_warnings(warnings);
                results.write(&json, &report::html_with(&outcome, &preface))?;
            }
            if self.prints && self.output.is_json() {
                self.output.json_line(json.trim_end())?;
            } else if self.prints {
                if self.reported > 0 {
                    self.output.line("")?;
                }
                summary::print(planned, results, self.reported == 0, self.output)?;
            }
            self.output.flush()?;
            self.reported += 1;
        }
        Ok(())
    }
}

/// Returns the number of cores that this process may use.
fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZeroUsize::get)
}
