//! Passes the command's notifications on to systemd (sd_notify(3)), except its claim to be the unit's main process.
//!
//! HAProxy and php-fpm send `MAINPID=`. systemd would then stop them directly, without the drain.

use nix::unistd::{Pid, geteuid};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, SocketAddrUnix, UCred, recvmsg, sendmsg_addr,
};
use shoal::host::os;
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// systemd's own limits for one message.
const BYTES_MAX: usize = 4_096;
const DESCRIPTORS_MAX: usize = 253;
/// Generations between this process and a sender.
const ANCESTORS_MAX: usize = 64;

/// Starts the relay for the `manager`'s socket, and returns the value of `NOTIFY_SOCKET` for the command.
pub(super) fn start_relay(manager: &str) -> io::Result<String> {
    let manager = match manager.strip_prefix('@') {
        Some(name) => SocketAddrUnix::new_abstract_name(name.as_bytes())?,
        None if manager.starts_with('/') => SocketAddrUnix::new(manager)?,
        None => return Err(io::ErrorKind::Unsupported.into()),
    };
    // An abstract socket stays reachable for a server that changes its user or its root directory.
    let name = format!("shoal/notify/{:016x}", rand::random::<u64>());
    let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name)?)?;
    rustix::net::sockopt::set_socket_passcred(&socket, true)?;
    // A message that is lost is no reason to lose the next one.
    std::thread::Builder::new().name("shoal-notify".to_owned()).spawn(move || {
        loop {
            relay(&socket, &manager).ok();
        }
    })?;
    Ok(format!("@{name}"))
}

/// Waits for one message, and passes it on with its descriptors.
fn relay(socket: &UnixDatagram, manager: &SocketAddrUnix) -> io::Result<()> {
    let mut text = [0; BYTES_MAX];
    let mut space =
        [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS_MAX), ScmCredentials(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let length =
        recvmsg(socket, &mut [IoSliceMut::new(&mut text)], &mut control, RecvFlags::CMSG_CLOEXEC)?.bytes;
    let (mut descriptors, mut is_trusted) = (Vec::<OwnedFd>::new(), false);
    for message in control.drain() {
        match message {
            RecvAncillaryMessage::ScmRights(received) => descriptors.extend(received),
            RecvAncillaryMessage::ScmCredentials(sender) => is_trusted = belongs_to_command(sender),
            _ => {}
        }
    }
    drop(control);
    let lines = || text[..length].split(|byte| *byte == b'\n');
    if lines().any(|line| line == b"MAINPIDFD=1") {
        descriptors.clear();
    }
    let kept = lines().filter(|line| !line.starts_with(b"MAINPID")).collect::<Vec<_>>().join(&b'\n');
    if !is_trusted || kept.is_empty() {
        return Ok(());
    }
    let borrowed: Vec<_> = descriptors.iter().map(OwnedFd::as_fd).collect();
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !borrowed.is_empty() {
        control.push(SendAncillaryMessage::ScmRights(&borrowed));
    }
    sendmsg_addr(socket, manager, &[IoSlice::new(&kept)], &mut control, SendFlags::empty())?;
    Ok(())
}

/// Every local process can reach an abstract socket. A sender that has exited meanwhile can be judged only by its user.
fn belongs_to_command(sender: UCred) -> bool {
    let parent_of = |process: &i32| Some(os::process_origin(*process)?.parent);
    let mut ancestors = std::iter::successors(Some(sender.pid.as_raw_pid()), parent_of).take(ANCESTORS_MAX);
    sender.uid.is_root()
        || sender.uid.as_raw() == geteuid().as_raw()
        || ancestors.any(|process| process == Pid::this().as_raw())
}
