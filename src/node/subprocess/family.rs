//! Finds and kills all processes of one run of a program.
//!
//! A process can leave its process group (`timeout`, an interactive shell), its session (`setsid`) and its
//! parent (a daemon), so no single ID identifies all descendants of a program. Each run therefore puts a
//! unique mark into the environment of its program, which child processes inherit. A process that has changed
//! its environment is found through its parent.
//!
//! The parents of killed processes are dead too. The agent adopts these processes for a moment and reaps them.
//! Otherwise they would remain until process 1 reaps them, which in a container may never happen.
//!
//! Processes of other users can neither be read nor killed.
//!
//! A script check's mark is the variable `_SHOAL_CHECK_RUN`.

use crate::host::os::{self, RunningProcess};
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::{Pid, getpid};
use rustix::process::WaitIdOptions;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

/// The environment variable with the mark. Its name does not look like a setting of Shoal, because the
/// program may itself start an agent.
pub(super) const VARIABLE: &str = "_SHOAL_CHECK_RUN";

/// Maximum number of searches. The search is repeated until it finds no new process, because processes can
/// start others while it runs.
const SEARCHES_MAX: usize = 8;

/// Interval and number of attempts to reap killed processes.
const REAP_EVERY: Duration = Duration::from_millis(2);
const REAPS_MAX: usize = 500;

/// Marks the processes of one run.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ProcessMark(String);

impl ProcessMark {
    /// Creates a mark that is unique on this host.
    pub(super) fn new() -> Self {
        static RUNS: AtomicU64 = AtomicU64::new(0);
        let number = RUNS.fetch_add(1, Ordering::Relaxed);
        Self(format!("{}-{number}-{:x}", getpid(), rand::random::<u64>()))
    }

    /// The value of the environment variable.
    pub(super) fn value(&self) -> &str {
        &self.0
    }
}

/// Kills all processes of these runs. Each run is given by the process group of its program and its mark.
pub(super) fn end(runs: &BTreeMap<Pid, ProcessMark>) {
    let marks: Vec<String> = runs.values().map(|mark| format!("{VARIABLE}={}", mark.0)).collect();
    let adoption = Adoption::begin();
    let mut killed = BTreeSet::new();
    for _ in 0..SEARCHES_MAX {
        // Search before killing, because the children of a killed process get another parent.
        let found = members(&marks, runs, &killed);
        for group in runs.keys() {
            // An error only means that the group is empty.
            let _ = killpg(*group, Signal::SIGKILL);
        }
        if found.is_empty() {
            break;
        }
        for process in found {
            let _ = kill(process, Signal::SIGKILL);
            killed.insert(process);
        }
    }
    // The programs themselves are reaped by the code that started them.
    killed.retain(|process| !runs.contains_key(process));
    if killed.is_empty() {
        return;
    }
    let orphans = KilledOrphans { processes: killed, _adoption: Arc::new(adoption) };
    let same = orphans.clone();
    // A thread outlives the runtime. But zombies matter most at the process limit, where there is no thread.
    if thread::Builder::new().name("shoal-reaper".to_owned()).spawn(move || same.reap_in_thread()).is_err()
        && let Ok(runtime) = tokio::runtime::Handle::try_current()
    {
        runtime.spawn(orphans.reap_in_task());
    }
}

/// Killed processes, to be reaped once they have become children of this process.
#[derive(Clone)]
struct KilledOrphans {
    processes: BTreeSet<Pid>,
    _adoption: Arc<Adoption>,
}

impl KilledOrphans {
    /// Returns whether any is left.
    fn reap(&mut self) -> bool {
        self.processes.retain(|process| {
            let _ = os::child_status(*process, WaitIdOptions::EXITED);
            kill(*process, None).is_ok()
        });
        !self.processes.is_empty()
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "there is no event for the death of another process's parent"
    )]
    fn reap_in_thread(mut self) {
        for _ in (0..REAPS_MAX).take_while(|_| self.reap()) {
            thread::sleep(REAP_EVERY);
        }
    }

    async fn reap_in_task(mut self) {
        for _ in (0..REAPS_MAX).take_while(|_| self.reap()) {
            tokio::time::sleep(REAP_EVERY).await;
        }
    }
}

/// While a value exists, orphaned descendants of this process become its children.
struct Adoption;

static ADOPTIONS: Mutex<usize> = Mutex::new(0);

impl Adoption {
    fn begin() -> Self {
        let mut count = ADOPTIONS.lock().unwrap_or_else(PoisonError::into_inner);
        if *count == 0 {
            os::adopt_orphans(true);
        }
        *count += 1;
        Self
    }
}

impl Drop for Adoption {
    fn drop(&mut self) {
        let mut count = ADOPTIONS.lock().unwrap_or_else(PoisonError::into_inner);
        *count -= 1;
        if *count == 0 {
            os::adopt_orphans(false);
        }
    }
}

/// Returns running processes of the runs that have not been killed yet.
fn members(marks: &[String], runs: &BTreeMap<Pid, ProcessMark>, killed: &BTreeSet<Pid>) -> Vec<Pid> {
    let mut found = BTreeSet::new();
    let mut others: Vec<(Pid, Pid)> = Vec::new();
    let own = getpid();
    for RunningProcess { id: process, parent, group } in os::processes().filter(|other| other.id != own) {
        if killed.contains(&process) || runs.contains_key(&group) || is_marked(process, marks) {
            found.insert(process);
        } else {
            others.push((process, parent));
        }
    }
    // Add descendants at any depth, in any order of process IDs.
    loop {
        let before = others.len();
        others.retain(|(process, parent)| !(found.contains(parent) && found.insert(*process)));
        if others.len() == before {
            break;
        }
    }
    found.into_iter().filter(|process| !killed.contains(process)).collect()
}

/// The processes of all runs, including those that finished runs have left behind.
pub(super) fn all_marked() -> impl Iterator<Item = Pid> {
    let prefix = format!("{VARIABLE}={}-", getpid());
    os::processes().map(|process| process.id).filter(move |process| {
        os::environment(*process).split(|b| *b == 0).any(|pair| pair.starts_with(prefix.as_bytes()))
    })
}

fn is_marked(process: Pid, marks: &[String]) -> bool {
    os::environment(process).split(|b| *b == 0).any(|pair| marks.iter().any(|mark| mark.as_bytes() == pair))
}
