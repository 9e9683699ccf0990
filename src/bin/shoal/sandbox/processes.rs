//! Finds, suspends and kills a set of processes that may be starting further ones.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs;
use std::time::Duration;

const SEARCHES_MAX: usize = 500;

/// Reads only these processes' entries in `/proc`, so that a fault costs time in proportion to the applications.
pub(super) fn children(parent: Pid) -> Vec<Pid> {
    let threads = fs::read_dir(format!("/proc/{parent}/task")).into_iter().flatten().flatten();
    let lists = threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok());
    let ids = |list: String| Vec::from_iter(list.split_whitespace().filter_map(|id| id.parse().ok()));
    lists.flat_map(ids).map(Pid::from_raw).collect()
}

/// `None` if the process has exited.
pub(super) fn name_of(process: Pid) -> Option<String> {
    let stat = fs::read(format!("/proc/{process}/stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    let (name, rest) = stat.split_once('(')?.1.rsplit_once(") ")?;
    (!rest.starts_with(['Z', 'X'])).then(|| name.to_owned())
}

/// Whether the process has a handler for the signal.
pub(super) fn catches(process: Pid, signal: Signal) -> bool {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    mask & (1 << (signal as u32 - 1)) != 0
}

/// The running descendants, with parents before their children. The `spared` children and their families are omitted.
pub(super) fn descendants(root: Pid, spared: &[Pid]) -> Vec<Pid> {
    let (mut found, mut next) = (children(root), 0);
    found.retain(|child| !spared.contains(child));
    while let Some(parent) = found.get(next).copied() {
        found.extend(children(parent));
        next += 1;
    }
    found.retain(|process| name_of(*process).is_some());
    found
}

/// `find` lists parents before their children, so that no parent sees its child stop.
pub(super) fn suspend(find: impl Fn() -> Vec<Pid>) {
    let mut stopped = Vec::new();
    for _ in 0..SEARCHES_MAX {
        let found = find();
        if found == stopped {
            return;
        }
        signal(&found, Signal::SIGSTOP);
        stopped = found;
    }
}

pub(super) fn resume(mut processes: Vec<Pid>) {
    processes.reverse();
    signal(&processes, Signal::SIGCONT);
}

/// Returns once they are dead. All are suspended first, so that none reacts to the death of another.
pub(super) async fn kill_all(find: impl Fn() -> Vec<Pid>) {
    suspend(&find);
    for _ in 0..SEARCHES_MAX {
        // Children first: the kernel continues a stopped process group whose parent dies.
        let found: Vec<Pid> = find().into_iter().rev().collect();
        if found.is_empty() {
            return;
        }
        signal(&found, Signal::SIGKILL);
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

pub(super) fn signal(processes: &[Pid], signal: Signal) {
    for process in processes {
        // It may have exited since the search.
        kill(*process, signal).ok();
    }
}
