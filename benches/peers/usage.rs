//! What agents take from the machine: CPU time, memory and network, as Linux counts it for any program.

use std::fs;

/// The traffic of loopback. What is sent there is also received there, so it counts once.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Traffic {
    pub(crate) packets: u64,
    pub(crate) bytes: u64,
}

/// An IPv4 header and a UDP header. Other packets (Serf's TCP) have longer ones, and count a little more.
const HEADERS: u64 = 28;

impl Traffic {
    /// All traffic of loopback in this network namespace so far. In a namespace of its own (`unshare -n`)
    /// that is the traffic of the agents alone.
    pub(crate) fn now() -> Self {
        let text = fs::read_to_string("/proc/self/net/dev").unwrap_or_default();
        let line = text.lines().find_map(|l| l.trim().strip_prefix("lo:")).unwrap_or_default();
        let fields: Vec<u64> = line.split_whitespace().filter_map(|f| f.parse().ok()).collect();
        let at = |n: usize| fields.get(n).copied().unwrap_or_default();
        // Received bytes, then packets.
        Self { bytes: at(0), packets: at(1) }
    }

    /// Packets and bytes without headers.
    pub(crate) const fn since(self, before: Self) -> Self {
        let packets = self.packets.saturating_sub(before.packets);
        let bytes = self.bytes.saturating_sub(before.bytes).saturating_sub(packets * HEADERS);
        Self { packets, bytes }
    }
}

/// CPU time of a process and all its threads, in seconds. It is precise to the nanosecond, because the
/// ticks in `/proc/PID/stat` are longer than anything an idle agent does.
pub(crate) fn cpu_seconds(pid: u32) -> f64 {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let nanoseconds = threads.filter_map(|thread| {
        let text = fs::read_to_string(thread.path().join("schedstat")).ok()?;
        text.split_whitespace().next()?.parse::<u64>().ok()
    });
    nanoseconds.sum::<u64>() as f64 / 1e9
}

/// Megabytes (of 1,000,000 bytes) of a line of `smaps_rollup`, such as `Rss` or `Pss`.
pub(crate) fn memory_mb(pid: u32, line: &str) -> f64 {
    let text = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).unwrap_or_default();
    let found = text.lines().find_map(|l| l.strip_prefix(line)?.strip_prefix(':'));
    let kb: Option<f64> = found.and_then(|rest| rest.trim().strip_suffix(" kB")?.trim().parse().ok());
    kb.unwrap_or_default() * 1_024.0 / 1e6
}
