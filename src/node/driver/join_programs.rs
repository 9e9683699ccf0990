//! Runs the join programs when the protocol asks for it, and reports their trouble.

use super::jobs::{BackgroundJobs, JobResult};
use crate::core::Agent;
use crate::model::{Instant, JoinProgramFacts};
use crate::node::host::{Families, Family, is_only_this_node};
use crate::node::host_diagnostics::millis;
use crate::node::join_program::{JoinProgram, ProgramRun};
use crate::node::subprocess::Subprocesses;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;

/// The same trouble is logged again after this time.
const LOG_AGAIN_AFTER: Duration = Duration::from_secs(600);

/// How long the first readers wait after the first run: for three rounds of join requests, and the catalog.
const JOIN_AFTER_SEARCH: Duration = Duration::from_secs(2);
/// The addresses that those rounds cover. With more, readers wait for as long as the view lets them.
const ADDRESSES_IN_ROUNDS: usize = 9;
const JOIN_AFTER_LONG_LIST: Duration = Duration::from_secs(8);

#[derive(Debug, Default)]
struct ProgramRecord {
    addresses: usize,
    trouble: Option<String>,
    logged_at: Option<Instant>,
}

/// The join programs of this node. They run together, and count as one for the protocol.
pub(super) struct JoinPrograms {
    programs: Arc<[JoinProgram]>,
    /// The last run of each.
    records: Vec<ProgramRecord>,
    ended_at: Option<Instant>,
    is_running: bool,
    /// The IP versions of the addresses that were printed last.
    families: Families,
    /// Whether the last runs showed that there is no other host.
    found_nobody: bool,
    /// The first readers wait while this exists.
    search: Option<watch::Sender<()>>,
    processes: Subprocesses,
    /// Starting a program blocks until the kernel has loaded it, so the loop's own runtime must not do it.
    runtime: Handle,
}

impl JoinPrograms {
    pub(super) fn new(
        programs: Vec<JoinProgram>,
        search: Option<watch::Sender<()>>,
        runtime: Handle,
    ) -> Self {
        Self {
            records: programs.iter().map(|_| ProgramRecord::default()).collect(),
            found_nobody: programs.is_empty(),
            programs: programs.into(),
            ended_at: None,
            is_running: false,
            families: Families::default(),
            search,
            processes: Subprocesses::default(),
            runtime,
        }
    }

    pub(super) const fn families(&self) -> Families {
        self.families
    }

    /// True also without programs.
    pub(super) const fn found_nobody(&self) -> bool {
        self.found_nobody
    }

    /// Starts the programs if they are due. Their results belong in [`Self::ended`].
    pub(super) fn start_due(&mut self, agent: &mut Agent, jobs: &BackgroundJobs) {
        if self.is_running || !agent.poll_join_program() {
            return;
        }
        self.is_running = true;
        let (programs, processes) = (Arc::clone(&self.programs), self.processes.clone());
        jobs.spawn_on(&self.runtime, async move {
            let runs = programs.iter().map(|program| program.run(&processes));
            JobResult::ProgramsEnded(futures_util::future::join_all(runs).await)
        });
    }

    pub(super) fn ended(&mut self, runs: Vec<ProgramRun>, agent: &mut Agent, now: Instant) {
        let own = agent.identity().addr;
        (self.is_running, self.ended_at) = (false, Some(now));
        let is_only_own =
            |run: &ProgramRun| run.is_empty || (run.trouble.is_none() && is_only_this_node(&run.addrs, own));
        self.found_nobody = runs.iter().all(is_only_own);
        let printed: Vec<SocketAddr> = runs.iter().flat_map(|run| &run.addrs).copied().collect();
        let search = self.search.take();
        if !printed.is_empty() {
            self.families = Families::of(printed.iter().copied());
            let wait =
                if printed.len() > ADDRESSES_IN_ROUNDS { JOIN_AFTER_LONG_LIST } else { JOIN_AFTER_SEARCH };
            self.runtime.spawn(async move {
                tokio::time::sleep(wait).await;
                drop(search);
            });
        }
        for ((program, record), run) in self.programs.iter().zip(&mut self.records).zip(runs) {
            record.addresses = if is_only_this_node(&run.addrs, own) { 1 } else { run.addrs.len() };
            let other_family = Families::of(run.addrs).only().filter(|it| *it != Family::of(own.ip()));
            let mismatch = other_family
                .map(|_| format!("it printed no address of the IP version that this agent uses ({own})"));
            if mismatch.is_some() {
                record.addresses = 0;
            }
            record.note(&program.name, run.trouble.or(mismatch), now);
        }
        agent.handle_join_program(&printed, now);
    }

    /// Has the programs run out of turn if one had trouble. A reload or a new address may have ended it.
    pub(super) fn retry(&self, agent: &mut Agent, now: Instant) {
        if self.records.iter().any(|record| record.trouble.is_some()) {
            agent.rerun_join_program(now);
        }
    }

    /// False without programs.
    pub(super) fn is_first_run_pending(&self) -> bool {
        !self.programs.is_empty() && self.ended_at.is_none()
    }

    /// The number of addresses of the last run, while join requests to them are under way. Afterwards 0.
    pub(super) fn just_printed(&self, now: Instant) -> usize {
        let is_recent = self.ended_at.is_some_and(|at| now.since(at) < JOIN_AFTER_SEARCH);
        self.records.iter().filter(|_| is_recent).map(|record| record.addresses).sum()
    }

    pub(super) fn facts(&self, now: Instant) -> Vec<JoinProgramFacts> {
        let facts = |(program, record): (&JoinProgram, &ProgramRecord)| JoinProgramFacts {
            program: program.name.clone(),
            ago_ms: self.ended_at.map(|at| millis(now.since(at))),
            addresses: record.addresses,
            trouble: record.trouble.clone(),
        };
        self.programs.iter().zip(&self.records).map(facts).collect()
    }
}

impl Drop for JoinPrograms {
    fn drop(&mut self) {
        self.processes.end();
    }
}

impl ProgramRecord {
    fn note(&mut self, program: &str, trouble: Option<String>, now: Instant) {
        let addresses = self.addresses;
        let is_logged =
            self.trouble == trouble && self.logged_at.is_some_and(|at| now.since(at) < LOG_AGAIN_AFTER);
        match &trouble {
            Some(_) if is_logged => {}
            Some(trouble) => {
                tracing::warn!(program, %trouble, addresses, "the join program failed; the agent keeps trying");
                self.logged_at = Some(now);
            }
            None if self.trouble.is_some() => {
                tracing::info!(program, addresses, "the join program works again")
            }
            None => tracing::debug!(program, addresses, "the join program has ended"),
        }
        self.trouble = trouble;
    }
}
