//! Tells whether a call failed because this process lacks a descriptor, a local port or a process.
//!
//! ENFILE and ENOMEM do not count, because they hit the host's servers too.

use nix::libc::{EADDRINUSE, EADDRNOTAVAIL, EAGAIN, EMFILE};
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};

/// For a call that opens a descriptor, binds to any free port, or starts a process.
pub(crate) fn is_shortage(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(EMFILE | EAGAIN | EADDRINUSE))
}

/// For a connection to `peer`.
pub(crate) fn prevented_connection(error: &io::Error, peer: SocketAddr) -> bool {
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

/// Whether the whole host has used up its processes, which also gives EAGAIN but hits the servers too.
pub(crate) fn is_host_out_of_processes() -> bool {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let load = read("/proc/loadavg");
    ["/proc/sys/kernel/pid_max", "/proc/sys/kernel/threads-max"]
        .into_iter()
        .any(|limit| is_near_task_limit(&load, &read(limit)) == Some(true))
}

/// The count stays somewhat below the limit, because the kernel reserves some IDs and tasks keep exiting.
fn is_near_task_limit(loadavg: &str, limit: &str) -> Option<bool> {
    let tasks: u64 = loadavg.split_once('/')?.1.split(' ').next()?.parse().ok()?;
    let limit: u64 = limit.trim().parse().ok()?;
    Some(tasks >= limit - limit / 10)
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::libc::{ECONNREFUSED, ENFILE, ENOMEM};

    #[test]
    fn host_is_out_of_processes_only_near_the_kernels_limit() {
        assert_eq!(is_near_task_limit("9.20 4.18 1.12 3/32511 11206\n", "32768\n"), Some(true));
        assert_eq!(is_near_task_limit("0.20 0.18 0.12 1/480 32700\n", "32768\n"), Some(false));
        assert_eq!(is_near_task_limit("", ""), None);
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
