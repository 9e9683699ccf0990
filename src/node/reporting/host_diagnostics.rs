//! Collects data about the agent's process, socket and disk for diagnostics. It is read on request, outside
//! the driver loop.

use crate::host::os;
use crate::model::{DiskFacts, Examination, Instant, ProcessFacts, SocketFacts};
use crate::node::clock::ClockReading;
use crate::node::net::udp;
use nix::sys::resource::{Resource, getrlimit};
use nix::unistd::{AccessFlags, access};
use rustix::fs::statvfs;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The wall clock and the monotonic clock drift apart slowly. A larger change at once means that the wall
/// clock was set.
const JUMP: Duration = Duration::from_millis(500);

/// How long the system may take to describe the disk.
const READ_MAX: Duration = Duration::from_secs(5);

/// Detects when the wall clock is set.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::node) struct ClockWatch {
    /// The difference between wall clock and monotonic clock at the last call.
    offset_ms: Option<i64>,
    jumps: u64,
    last: Option<(Instant, i64)>,
}

impl ClockWatch {
    pub(in crate::node) fn observe(&mut self, moment: ClockReading) {
        let ms = |n: u128| i64::try_from(n).unwrap_or(i64::MAX);
        let running = ms(moment.now.since(Instant::START).as_millis());
        let offset = ms(u128::from(moment.unix_ms)).saturating_sub(running);
        if let Some(before) = self.offset_ms.replace(offset) {
            let jump = offset.saturating_sub(before);
            if u128::from(jump.unsigned_abs()) >= JUMP.as_millis() {
                tracing::warn!(jump_ms = jump, "the wall clock was set");
                self.jumps += 1;
                self.last = Some((moment.now, jump));
            }
        }
    }

    fn write_to(&self, now: Instant, process: &mut ProcessFacts) {
        process.clock_jumps = self.jumps;
        process.clock_jump_ms = self.last.map_or(0, |(_, jump)| jump);
        process.clock_jump_ago_ms = self.last.map(|(at, _)| millis(now.since(at)));
    }
}

pub(in crate::node) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// What [`with_system`] needs from the driver loop.
#[derive(Debug)]
pub(in crate::node) struct SystemQuery {
    pub(in crate::node) data_dir: Option<PathBuf>,
    /// The inode of the gossip socket.
    pub(in crate::node) inode: Option<u64>,
}

/// Returns the data about the process that the driver loop knows.
pub(in crate::node) fn process(watch: ClockWatch, moment: ClockReading) -> ProcessFacts {
    let mut process = ProcessFacts {
        pid: std::process::id(),
        uptime_ms: millis(moment.now.since(Instant::START)),
        unix_ms: moment.unix_ms,
        ..ProcessFacts::default()
    };
    watch.write_to(moment.now, &mut process);
    process
}

/// Adds the data that must be read from the system. A network volume may never answer.
pub(in crate::node) async fn with_system(mut wanted: SystemQuery, mut found: Examination) -> Examination {
    wanted.data_dir.take_if(|_| found.disk.as_ref().is_some_and(|disk| disk.hangs_ms.is_some()));
    let mut completed = found.clone();
    let read = tokio::task::spawn_blocking(move || {
        read_system(&wanted, &mut completed);
        completed
    });
    if let Ok(read) = tokio::time::timeout(READ_MAX, read).await {
        return read.unwrap_or(found);
    }
    if let Some(disk) = &mut found.disk {
        disk.hangs_ms.get_or_insert(millis(READ_MAX));
    }
    found
}

/// This may block. Values that cannot be read are omitted.
fn read_system(wanted: &SystemQuery, found: &mut Examination) {
    let process = &mut found.process;
    process.load_milli = os::load_milli();
    process.processors = std::thread::available_parallelism().ok().map(|n| n.get() as u64);
    process.files = os::open_files();
    process.files_max = getrlimit(Resource::RLIMIT_NOFILE).ok().map(|(soft, _)| soft);
    let socket = &mut found.socket;
    socket.buffer_wanted = udp::BUFFER_BYTES as u64;
    socket.receive_buffer_max = os::receive_buffer_max();
    socket.drops = wanted.inode.and_then(os::dropped_datagrams);
    if wanted.inode.is_some() {
        let addresses = found.joins.iter().filter_map(|join| join.address.clone());
        found.network.join_sources = addresses
            .filter_map(|to| Some((to.clone(), source_for(to.parse().ok()?)?.to_string())))
            .collect();
    }
    if let Some(path) = &wanted.data_dir {
        let DiskFacts { writes_failed, keys_unsaved, .. } = found.disk.take().unwrap_or_default();
        found.disk = Some(DiskFacts { writes_failed, keys_unsaved, ..disk(path) });
    }
}

/// Connecting a UDP socket sends nothing, but selects its address.
fn source_for(to: SocketAddr) -> Option<IpAddr> {
    let any = if to.is_ipv4() { IpAddr::from([0_u8; 4]) } else { IpAddr::from([0_u8; 16]) };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(to).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

fn disk(path: &Path) -> DiskFacts {
    let error =
        access(path, AccessFlags::W_OK | AccessFlags::X_OK).err().map(|errno| errno.desc().to_owned());
    let space = statvfs(path).ok();
    DiskFacts {
        path: path.display().to_string(),
        error,
        free: space.as_ref().map(|s| s.f_bavail.saturating_mul(s.f_frsize)),
        free_files: space.filter(|s| s.f_files > 0).map(|s| s.f_favail),
        ..DiskFacts::default()
    }
}

/// Returns the data that the socket provides.
pub(in crate::node) fn socket(
    buffers: (Option<u64>, Option<u64>),
    sends_failed: u64,
    datagram_max: usize,
) -> SocketFacts {
    SocketFacts {
        receive_buffer: buffers.0,
        send_buffer: buffers.1,
        sends_failed,
        datagram_max: datagram_max as u64,
        ..SocketFacts::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_clock_jumps_but_not_drift() {
        let mut watch = ClockWatch::default();
        let moment =
            |s: u64, unix_ms: u64| ClockReading { now: Instant::START + Duration::from_secs(s), unix_ms };
        for (s, unix_ms) in [(0, 10_000), (1, 11_020), (2, 12_040), (3, 43_060), (4, 44_060), (5, 15_060)] {
            watch.observe(moment(s, unix_ms));
        }
        let facts = process(watch, moment(7, 17_060));
        assert_eq!(
            (facts.clock_jumps, facts.clock_jump_ms, facts.clock_jump_ago_ms),
            (2, -30_000, Some(2_000))
        );
    }

    #[test]
    fn missing_directory_is_reported_as_not_writable() {
        let there = tempfile::tempdir().expect("a directory");
        let good = disk(there.path());
        assert!(good.error.is_none() && good.free.is_some_and(|bytes| bytes > 0), "{good:?}");
        let gone = disk(&there.path().join("gone"));
        assert!(gone.error.is_some_and(|error| error.contains("No such file")) && gone.free.is_none());
    }
}
