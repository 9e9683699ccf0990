//! Passes the command's notifications on to systemd (sd_notify(3)), except its claim to be the unit's main process.
//!
//! By default systemd accepts notifications only from the main process, which is this one. HAProxy and php-fpm also send
//! `MAINPID=`, and systemd would then stop them directly, without the drain.
//!
//! A descendant of the command may run as another user. Its `READY=1`, `WATCHDOG=1`, `STATUS=`, `ERRNO=` and `EXTEND_TIMEOUT_USEC=`
//! count as the main process's. `NotifyAccess=` applies to its other messages, if this process has `CAP_SYS_ADMIN`.

use super::notify_socket::{NotifySocket, SocketLocation};
use crate::console::output::Output;
use nix::poll::{PollFd, PollFlags, poll};
use nix::unistd::{Pid, geteuid};
use rustix::io::Errno;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketAddrUnix, UCred, recvmsg, sendmsg_addr,
};
use shoal::host::os;
use std::ffi::{OsStr, OsString};
use std::io::{self, IoSlice, IoSliceMut, Read as _, Write as _};
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::path::Path;
use std::time::Duration;

/// systemd's own limits for one message.
const BYTES_MAX: usize = 4_096;
const DESCRIPTORS_MAX: usize = 253;
const CONTROL_BYTES: usize = rustix::cmsg_space!(ScmRights(DESCRIPTORS_MAX), ScmCredentials(1));
/// Generations between this process and a sender.
const ANCESTORS_MAX: usize = 64;
/// Messages to read from a socket at a time. It exceeds the socket's queue, which holds 512 under systemd.
const BATCH_MAX: usize = 1_024;
const MAINTAIN_EVERY_MS: u16 = 1_000;
/// How long a manager that has stopped reading can delay this process's exit.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// A thread that relays notifications.
///
/// Start it before the command, give the command [`Self::variable`], and then call [`Self::relay_for`]. Dropping it passes on
/// the command's last messages and removes the socket.
pub(super) struct NotifyRelay {
    location: SocketLocation,
    /// Carries the command's process ID to the thread. EOF asks the thread to finish, and its own EOF confirms that.
    control: UnixStream,
}

impl NotifyRelay {
    /// Returns `None` if there is no manager or no way to relay. The command then inherits `NOTIFY_SOCKET` unchanged.
    pub(super) fn start(output: &mut Output<'_>) -> Option<Self> {
        let variable = std::env::var_os("NOTIFY_SOCKET")?;
        let (manager, path) = match variable.as_bytes() {
            [b'@', name @ ..] => (SocketAddrUnix::new_abstract_name(name).ok()?, None),
            path @ [b'/', ..] => (SocketAddrUnix::new(path).ok()?, Some(Path::new(OsStr::from_bytes(path)))),
            _ => return None,
        };
        match NotifySocket::bind_like(path).and_then(|socket| Self::spawn(socket, manager)) {
            Ok(relay) => Some(relay),
            Err(error) => {
                output.note(format_args!(
                    "cannot relay notifications: {error}; the command notifies systemd directly, which needs NotifyAccess=all"
                ));
                None
            }
        }
    }

    fn spawn(socket: NotifySocket, manager: SocketAddrUnix) -> io::Result<Self> {
        let (control, mut thread_end) = UnixStream::pair()?;
        control.set_read_timeout(Some(FLUSH_TIMEOUT))?;
        let relay = Self { location: socket.location().clone(), control };
        std::thread::Builder::new().name("shoal-notify".to_owned()).spawn(move || {
            let mut command = [0; 4];
            if thread_end.read_exact(&mut command).is_ok() {
                relay_until_eof(socket, &manager, Pid::from_raw(i32::from_ne_bytes(command)), &thread_end);
            }
        })?;
        Ok(relay)
    }

    /// The value of `NOTIFY_SOCKET` for the command.
    pub(super) fn variable(&self) -> OsString {
        self.location.to_variable()
    }

    /// Begins to relay. Earlier messages have waited in the socket.
    pub(super) fn relay_for(&self, command: Pid) {
        (&self.control).write_all(&command.as_raw().to_ne_bytes()).ok();
    }
}

impl Drop for NotifyRelay {
    fn drop(&mut self) {
        self.control.shutdown(Shutdown::Write).ok();
        self.control.read_to_end(&mut Vec::new()).ok();
        if let SocketLocation::File(path) = &self.location {
            std::fs::remove_file(path).ok();
        }
    }
}

fn relay_until_eof(mut socket: NotifySocket, manager: &SocketAddrUnix, command: Pid, control: &UnixStream) {
    loop {
        let mut watched = vec![PollFd::new(control.as_fd(), PollFlags::POLLIN)];
        watched.extend(socket.receivers().map(|receiver| PollFd::new(receiver.as_fd(), PollFlags::POLLIN)));
        poll(&mut watched, MAINTAIN_EVERY_MS).ok();
        let is_finished = watched[0].any() == Some(true);
        for receiver in socket.receivers() {
            for notification in
                std::iter::from_fn(|| Notification::receive(receiver, command)).take(BATCH_MAX)
            {
                // A message that is lost is no reason to lose the next one.
                notification.forward(receiver, manager).ok();
            }
        }
        if is_finished {
            return;
        }
        socket.maintain();
    }
}

/// One message, without the lines that must not reach the manager.
struct Notification {
    text: Vec<u8>,
    descriptors: Vec<OwnedFd>,
    sender: Option<UCred>,
    is_from_command: bool,
}

impl Notification {
    /// Returns `None` if no message is waiting.
    fn receive(socket: &UnixDatagram, command: Pid) -> Option<Self> {
        let mut text = [0; BYTES_MAX];
        let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let flags = RecvFlags::CMSG_CLOEXEC | RecvFlags::DONTWAIT;
        let received = recvmsg(socket, &mut [IoSliceMut::new(&mut text)], &mut control, flags).ok()?;
        let (mut descriptors, mut sender) = (Vec::new(), None);
        for message in control.drain() {
            match message {
                RecvAncillaryMessage::ScmRights(rights) => descriptors.extend(rights),
                RecvAncillaryMessage::ScmCredentials(credentials) => sender = Some(credentials),
                _ => {}
            }
        }
        // systemd ignores a message that is too long.
        let length = if received.flags.contains(ReturnFlags::TRUNC) { 0 } else { received.bytes };
        let lines = || text[..length].split(|byte| *byte == b'\n');
        if lines().any(|line| line == b"MAINPIDFD=1") {
            descriptors.clear();
        }
        let is_from_command = sender.is_some_and(|sender| sender.pid.as_raw_pid() == command.as_raw());
        // Children inherit the socket. When Patroni restarts its PostgreSQL, systemd must not conclude that the unit is stopping.
        let is_allowed =
            |line: &&[u8]| !line.starts_with(b"MAINPID") && (is_from_command || *line != b"STOPPING=1");
        let text = lines().filter(is_allowed).collect::<Vec<_>>().join(&b'\n');
        Some(Self { text, descriptors, sender, is_from_command })
    }

    /// Every local process can reach the socket, and the manager trusts this process, so the sender decides what happens.
    fn forward(&self, socket: &UnixDatagram, manager: &SocketAddrUnix) -> Result<(), Errno> {
        let Some(sender) = self.sender else { return Ok(()) };
        if self.text.is_empty() {
            return Ok(());
        }
        // A helper such as systemd-notify may have exited already, so it can be judged only by its user.
        if self.is_from_command || sender.uid.is_root() || sender.uid.as_raw() == geteuid().as_raw() {
            return self.send(socket, manager, None);
        }
        if !is_descendant(sender) {
            return Ok(());
        }
        // This may be the server behind `runuser`, or somebody's login session. Both may say that all is well.
        if self.text.split(|byte| *byte == b'\n').all(is_good_news) {
            return self.send(socket, manager, None);
        }
        // For anything else, `NotifyAccess=` tells them apart, so the manager must see the real sender. Naming another sender needs
        // CAP_SYS_ADMIN.
        match self.send(socket, manager, Some(sender)) {
            Err(Errno::PERM) => self.send(socket, manager, None),
            result => result,
        }
    }

    /// Sends the message as `sender`, or else as this process.
    fn send(
        &self,
        socket: &UnixDatagram,
        manager: &SocketAddrUnix,
        sender: Option<UCred>,
    ) -> Result<(), Errno> {
        let descriptors: Vec<_> = self.descriptors.iter().map(OwnedFd::as_fd).collect();
        let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if !descriptors.is_empty() {
            control.push(SendAncillaryMessage::ScmRights(&descriptors));
        }
        if let Some(sender) = sender {
            control.push(SendAncillaryMessage::ScmCredentials(sender));
        }
        let text = [IoSlice::new(&self.text)];
        rustix::io::retry_on_intr(|| sendmsg_addr(socket, manager, &text, &mut control, SendFlags::empty()))?;
        Ok(())
    }
}

fn is_good_news(line: &[u8]) -> bool {
    let keys: [&[u8]; 3] = [b"STATUS=", b"ERRNO=", b"EXTEND_TIMEOUT_USEC="];
    matches!(line, b"" | b"READY=1" | b"WATCHDOG=1") || keys.iter().any(|key| line.starts_with(key))
}

fn is_descendant(sender: UCred) -> bool {
    let parent_of = |process: &i32| Some(os::process_origin(*process)?.parent);
    std::iter::successors(Some(sender.pid.as_raw_pid()), parent_of)
        .take(ANCESTORS_MAX)
        .any(|process| process == Pid::this().as_raw())
}
