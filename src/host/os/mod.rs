//! What only the operating system can do or tell, as the same functions for each system.
//!
//! Agents run on Linux. `other` is for people who develop on another system, such as macOS: it uses the nearest thing
//! that POSIX has, or says that something is unknown.

#[cfg(feature = "agent")]
pub(crate) mod batch;
pub mod connect;
pub mod listeners;
mod shell;
pub mod shortage;
pub mod sock_diag;

pub use shell::shell_word;

#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "linux")]
pub use linux::*;

// Tests compile and run it on Linux too.
#[cfg(any(not(target_os = "linux"), test))]
#[cfg_attr(target_os = "linux", allow(dead_code, unreachable_pub, reason = "only its tests use it"))]
mod other;
#[cfg(not(target_os = "linux"))]
pub use other::*;

use nix::unistd::Pid;
use rustix::process::{WaitId, WaitIdOptions, WaitIdStatus, waitid};
use std::io;

/// Why the network could not deliver a datagram, according to an ICMP error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "only Linux reports these errors"))]
pub(crate) enum DeliveryFailure {
    /// The host runs, and no process listens at the port.
    PortClosed,
    /// The host is down, or a router or a firewall rejects datagrams for it.
    HostUnreachable,
}

/// A process that has not ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunningProcess {
    pub id: Pid,
    pub(crate) parent: Pid,
    pub(crate) group: Pid,
}

/// What tells a process from others.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "only Linux reports it"))]
pub struct ProcessOrigin {
    /// The name of its program, which the kernel cuts to 15 bytes.
    pub(crate) name: String,
    pub parent: i32,
    /// When it started, in clock ticks since the boot. A later process with the same ID has another value.
    pub(crate) started: u64,
}

/// A process and its descendants. Empty if it has exited.
pub fn family_of(root: Pid) -> Vec<Pid> {
    let mut others: Vec<RunningProcess> = processes().collect();
    let mut family: Vec<Pid> = others.extract_if(.., |it| it.id == root).map(|it| it.id).collect();
    let mut next = 0;
    while let Some(parent) = family.get(next).copied() {
        family.extend(others.extract_if(.., |it| it.parent == parent).map(|it| it.id));
        next += 1;
    }
    family
}

/// Returns whether a child process has changed its state as `changes` say, without waiting for it.
pub fn child_status(child: Pid, changes: WaitIdOptions) -> io::Result<Option<WaitIdStatus>> {
    // nix has `waitid` on Linux only.
    let child = rustix::process::Pid::from_raw(child.as_raw()).ok_or(io::ErrorKind::InvalidInput)?;
    Ok(waitid(WaitId::Pid(child), changes | WaitIdOptions::NOHANG)?)
}
