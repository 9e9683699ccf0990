//! The result of an exploration, as a table and as JSON. `docs/reference/explore.md` lists the fields.

use super::ExploreArgs;
use super::plan::{self, FaultKind};
use super::trial::TrialResult;
use crate::console::table::{TextTable, cut};
use crate::sandbox::system::file::SystemFile;
use crate::sandbox::system::readiness::CalmRun;
use crate::sandbox::system::verdict::{FaultOutcome, TrialVerdict};
use crate::sandbox::timeline::TimelineEntry;
use serde::Serialize;
use shoal::host::os::shell_word;
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;
use tempfile::TempDir;

const ERROR_CHARS_MAX: usize = 80;

#[derive(Serialize)]
pub(super) struct FaultRow {
    fault: String,
    #[serde(flatten)]
    outcome: FaultOutcome,
    pub(super) accepted: bool,
    /// The verdict of a first trial, if only that one was worse than accepted.
    first_verdict: Option<TrialVerdict>,
    timeline: Vec<TimelineEntry>,
    /// The host that was hit, unless only its agent was.
    #[serde(skip)]
    lost_host: Option<usize>,
    #[serde(skip)]
    has_collided: bool,
    #[serde(skip)]
    aftermath: Option<String>,
    #[serde(skip)]
    logs: Option<TempDir>,
}

impl FaultRow {
    pub(super) fn new(accepts: TrialVerdict, first: TrialResult, second: Option<TrialResult>) -> Self {
        let first_verdict = first.outcome.verdict;
        let TrialResult { fault, label, outcome, timeline, logs, has_collided, aftermath, .. } =
            second.unwrap_or(first);
        Self {
            fault: label,
            accepted: outcome.verdict <= accepts,
            first_verdict: (first_verdict > accepts && outcome.verdict <= accepts).then_some(first_verdict),
            outcome,
            timeline,
            lost_host: (fault.kind != FaultKind::KillAgent).then_some(fault.target),
            has_collided,
            aftermath,
            logs,
        }
    }

    pub(super) fn summary(&self) -> String {
        format!("{} {}", self.fault, self.outcome.verdict.as_str())
    }

    fn cells(&self) -> [String; 6] {
        let FaultOutcome { verdict, probes, failed, slow, worst_s, last_failure_s, fault_s, error } =
            &self.outcome;
        let error = error.as_deref().map(|error| cut(error, ERROR_CHARS_MAX));
        let mut note = match (verdict, last_failure_s, error) {
            (TrialVerdict::Recovers, Some(last_s), Some(error)) => format!("{error}, until {last_s:.1} s"),
            (TrialVerdict::Down, Some(last_s), Some(error)) if last_s - fault_s > 5.0 => {
                format!("{error}, until it recovered by itself {:.0} s after the repair", last_s - fault_s)
            }
            (TrialVerdict::Down, _, Some(error)) => format!("{error}, until the repair"),
            (TrialVerdict::Stuck, _, Some(error)) => format!("{error}, even after the repair"),
            _ => String::new(),
        };
        if let Some(first) = self.first_verdict {
            note = format!("(a first trial: {}) {note}", first.as_str());
        }
        [
            self.fault.clone(),
            verdict.as_str().to_owned(),
            format!("{failed}/{probes}"),
            slow.to_string(),
            format!("{worst_s:.1} s"),
            note,
        ]
    }

    fn print_timeline(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out)?;
        self.timeline.iter().try_for_each(|entry| writeln!(out, "{}", entry.line()))
    }
}

#[derive(Serialize)]
pub(super) struct ExploreReport {
    /// Pairs of a caller and the host that it calls, without a fault.
    calls: Vec<[String; 2]>,
    /// The hosts that no fault hit, and that are not like one that was hit.
    untested: Vec<String>,
    notes: Vec<String>,
    pub(super) faults: Vec<FaultRow>,
    /// These two are for the first fault that is not accepted.
    logs: Option<PathBuf>,
    repeat: Option<String>,
}

impl ExploreReport {
    /// Also saves the logs.
    pub(super) fn new(
        application: &SystemFile,
        args: &ExploreArgs,
        calm: CalmRun,
        faults: Vec<FaultRow>,
    ) -> Self {
        let links = plan::probed_links(application, &calm.traffic);
        let is_tested = |host: &usize| {
            application.is_entrance(*host)
                || links.iter().any(|(from, to)| {
                    [from, to].iter().any(|end| application.kind(**end) == application.kind(*host))
                })
        };
        let untested = (0..application.hosts.len()).filter(|host| !is_tested(host));
        let mut notes = calm.notes;
        let lost: BTreeSet<&str> = faults
            .iter()
            .filter(|row| !row.accepted)
            .filter_map(|row| row.lost_host)
            .map(|host| application.name(host))
            .collect();
        for (service, host) in calm.instances.iter().filter(|(_, host)| lost.contains(host.as_str())) {
            if calm.instances.iter().filter(|(other, _)| other == service).count() == 1 {
                notes.push(format!("{service} has no other instance than on {host}; if that is intended, give that host accept = \"down\""));
            }
        }
        if faults.iter().any(|row| row.has_collided) {
            notes.push(
                "some trials started only alone: either this machine is too busy (pass a lower --jobs), or a server keeps files outside $SANDBOX_DISK"
                    .to_owned(),
            );
        }
        for row in &faults {
            if let Some(aftermath) = &row.aftermath {
                notes.push(format!("the repair of {} was not complete: {aftermath}", row.fault));
            }
        }
        if links.is_empty() {
            notes.push(
                "the probe causes no traffic between hosts, so there is almost nothing to try".to_owned(),
            );
        } else if links
            .iter()
            .all(|(from, to)| application.is_entrance(*from) && application.is_entrance(*to))
        {
            notes.push(
                "the probe names both hosts that have traffic, so only their agents were killed; probe a host that looks up the service"
                    .to_owned(),
            );
        }
        let first_bad = faults.iter().find(|row| !row.accepted);
        let mut logs = None;
        if let Some(row) = first_bad {
            match save_logs(row, args) {
                Ok(()) => logs = Some(args.logs.clone()),
                Err(error) => {
                    notes.push(format!("cannot write the logs to {}: {error}", args.logs.display()))
                }
            }
        }
        Self {
            calls: links
                .iter()
                .map(|(from, to)| [*from, *to].map(|host| application.name(host).to_owned()))
                .collect(),
            untested: untested.map(|host| application.name(host).to_owned()).collect(),
            notes,
            logs,
            repeat: first_bad.map(|row| repeating_command(args, &row.fault)),
            faults,
        }
    }

    pub(super) fn print(&self, with_timelines: bool, out: &mut dyn Write) -> io::Result<()> {
        write!(out, "Without a fault, every probe succeeds.")?;
        for calls in self.calls.chunk_by(|one, other| one[0] == other[0]) {
            let called = Vec::from_iter(calls.iter().map(|[_, to]| to.as_str()));
            write!(out, " {} calls {}.", calls[0][0], called.join(", "))?;
        }
        if !self.untested.is_empty() {
            write!(out, " Not tested, for lack of traffic: {}.", self.untested.join(", "))?;
        }
        let mut table = TextTable::new(&["FAULT", "RESULT", "FAILED", "SLOW", "WORST", "ERROR"]);
        self.faults.iter().for_each(|row| table.row(&row.cells()));
        writeln!(out, "\n\n{}", table.to_string().trim_end())?;
        self.notes.iter().try_for_each(|note| writeln!(out, "\nNote: {note}."))?;
        let bad: Vec<&FaultRow> = self.faults.iter().filter(|row| !row.accepted).collect();
        if with_timelines {
            self.faults.iter().try_for_each(|row| row.print_timeline(out))?;
        } else if let Some(first) = bad.first() {
            writeln!(
                out,
                "\nFaults that are worse than accepted: {} of {}. The first:",
                bad.len(),
                self.faults.len()
            )?;
            first.print_timeline(out)?;
        }
        if let Some(repeat) = &self.repeat {
            let logs = self.logs.as_ref().map(|logs| format!("The logs are in {}. ", logs.display()));
            writeln!(out, "\n{}To repeat it:\n  {repeat}", logs.unwrap_or_default())?;
        }
        Ok(())
    }
}

fn save_logs(row: &FaultRow, args: &ExploreArgs) -> io::Result<()> {
    fs::create_dir_all(&args.logs)?;
    let Some(logs) = &row.logs else { return Ok(()) };
    for log in fs::read_dir(logs.path())? {
        let log = log?;
        fs::copy(log.path(), args.logs.join(log.file_name()))?;
    }
    Ok(())
}

fn repeating_command(args: &ExploreArgs, fault: &str) -> String {
    let mut command = format!(
        "shoal sandbox explore {} --only {}",
        shell_word(&args.file.to_string_lossy()),
        shell_word(fault)
    );
    if args.aims_at_busiest() {
        command += " --busiest";
    }
    if args.profile != "lan" {
        command += &format!(" --profile {}", args.profile);
    }
    if args.hold.as_millis() != 5_000 {
        command += &format!(" --hold {}ms", args.hold.as_millis());
    }
    if args.deadline.as_millis() != 4_000 {
        command += &format!(" --deadline {}ms", args.deadline.as_millis());
    }
    if args.start_timeout.as_millis() != 60_000 {
        command += &format!(" --start-timeout {}ms", args.start_timeout.as_millis());
    }
    command
}
