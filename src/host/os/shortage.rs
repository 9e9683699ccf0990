//! Tells whether a call failed because this process lacks a descriptor, a local port or a process.
//!
//! ENFILE and ENOMEM do not count, because they hit the host's servers too.

use nix::libc::{EADDRINUSE, EADDRNOTAVAIL, EAGAIN, EMFILE};
use nix::unistd::Pid;
use rustix::process::{Resource, getrlimit};
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;

/// For a call that opens a descriptor, binds to any free port, or starts a process.
pub fn is_shortage(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(EMFILE | EAGAIN | EADDRINUSE))
}

/// For a connection to `peer`.
pub fn prevented_connection(error: &io::Error, peer: SocketAddr) -> bool {
    if error.raw_os_error() != Some(EADDRNOTAVAIL) {
        return is_shortage(error);
    }
    // That also means that the host has no source address, as for `::1` without IPv6. Only then does UDP fail in the same way.
    let routed = Socket::new(Domain::for_address(peer), Type::DGRAM, None)
        .and_then(|socket| socket.connect(&peer.into()));
    routed.err().is_none_or(|error| is_shortage(&error))
}

/// The shortage that the process has now. Resolvers and other libraries hide it behind errors of their own.
pub(crate) fn current() -> Option<io::Error> {
    UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).err().filter(is_shortage)
}

/// Whether Shoal's threads and `processes` take at least half of the lowest limit on tasks. Otherwise others have used up a limit
/// that they share with it, such as a container's. Those may be the servers, and they cannot start a thread either.
pub(crate) fn fills_task_limit(processes: impl Iterator<Item = Pid>) -> bool {
    let cgroups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limits =
        [getrlimit(Resource::Nproc).current, cgroup_task_limit(&cgroups, Path::new("/sys/fs/cgroup"))];
    let Some(limit) = limits.into_iter().flatten().min() else { return false };
    let threads =
        |process: Pid| std::fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
    // An embedded node shares its process with an application.
    let own = threads(Pid::this()).filter(|thread| {
        std::fs::read(thread.path().join("comm")).is_ok_and(|name| name.starts_with(b"shoal"))
    });
    own.chain(processes.flat_map(threads)).zip(1..).any(|(_, count): (_, u64)| count * 2 >= limit)
}

/// The lowest `pids.max` of this process's cgroup and its ancestors, in either version of cgroups.
fn cgroup_task_limit(cgroups: &str, root: &Path) -> Option<u64> {
    let groups = cgroups.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/"));
    groups
        .filter(|(controller, _)| matches!(*controller, "" | "pids"))
        .flat_map(|(controller, path)| {
            Path::new(path).ancestors().map(move |group| root.join(controller).join(group))
        })
        .filter_map(|group| std::fs::read_to_string(group.join("pids.max")).ok()?.trim().parse().ok())
        .min()
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::libc::{ECONNREFUSED, ENFILE, ENOMEM};

    #[test]
    fn lowest_limit_of_a_cgroup_and_its_ancestors_applies() {
        let root = tempfile::tempdir().unwrap();
        for (group, limit) in [("pod", "100\n"), ("pod/a", "max\n"), ("pod/b", "20\n"), ("pids", "7\n")] {
            std::fs::create_dir(root.path().join(group)).unwrap();
            std::fs::write(root.path().join(group).join("pids.max"), limit).unwrap();
        }
        let cgroups = ["0::/pod/a\n", "0::/pod/b\n", "8:pids:/docker/1f\n0::/\n", "0::/\n", ""];

        assert_eq!(
            cgroups.map(|text| cgroup_task_limit(text, root.path())),
            [Some(100), Some(20), Some(7), None, None]
        );
    }

    #[test]
    fn only_the_limits_of_this_process_count() {
        let counts = |number, peer: &str| {
            prevented_connection(&io::Error::from_raw_os_error(number), peer.parse().unwrap())
        };
        let errors = [EMFILE, EAGAIN, EADDRNOTAVAIL, ENFILE, ENOMEM, ECONNREFUSED];

        assert_eq!(
            errors.map(|number| counts(number, "127.0.0.1:80")),
            [true, true, true, false, false, false]
        );
        assert!(!counts(EADDRNOTAVAIL, "[fe80::1]:80"), "no source address fits without an interface");
    }
}
