//! Runs a command in its own process group, and gives it the terminal when it needs it.
//!
//! Ctrl-C sends a signal to the whole foreground group. Because of the separate group, only this process
//! receives it and can drain the service before the command is signalled.
//!
//! The drawback is that the terminal treats the command as a background job. If the command reads from the
//! terminal or sets its modes, the kernel stops it. This module then makes the command's group the foreground
//! group and continues it. From then on, Ctrl-C goes to the command directly. Ctrl-Z stops both processes,
//! and `fg` continues both.
//!
//! The caller decides when the command has to end.

use super::signals::CommandSignal;
use super::steps;
use nix::sys::signal::{SigSet, SigmaskHow, Signal, kill, killpg, raise};
use nix::unistd::{Pid, getpgrp, getpid, getsid, tcgetpgrp, tcsetpgrp};
use rustix::process::{WaitIdOptions, WaitOptions, wait};
use shoal::host::os;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use tokio::process::Child;
use tokio::signal::unix::{Signal as Arrivals, SignalKind, signal};

/// A running command.
pub(super) struct ChildJob {
    child: Child,
    /// The process id, which is also the id of the group.
    group: Pid,
    /// Receives SIGCHLD, which reports stopped children.
    children: Arrivals,
    /// The controlling terminal of this process, if any.
    terminal: Option<File>,
    has_terminal: bool,
}

impl ChildJob {
    /// `variables` replace inherited ones.
    pub(super) fn start(words: &[OsString], variables: Vec<(&str, OsString)>) -> io::Result<Self> {
        // The handler must not miss an early stop, but it would keep the command from inheriting "ignore". In that case the
        // launcher waits for the handler.
        let is_ignored = os::ignored_signals(Pid::this()).contains(&(Signal::SIGCHLD as i32));
        let early = if is_ignored { None } else { Some(signal(SignalKind::child())?) };
        let child = steps::spawn_command(words, variables)?;
        let children = early.map_or_else(|| signal(SignalKind::child()), Ok)?;
        let id = child.id().and_then(|id| i32::try_from(id).ok());
        let group = Pid::from_raw(id.ok_or(io::ErrorKind::NotFound)?);
        Ok(Self { child, group, children, terminal: controlling_terminal(), has_terminal: false })
    }

    pub(super) const fn id(&self) -> Pid {
        self.group
    }

    /// Waits until the command ends. Cancel-safe.
    pub(super) async fn ended(&mut self) -> io::Result<ExitStatus> {
        loop {
            tokio::select! {
                ended = self.child.wait() => return ended,
                Some(()) = self.children.recv() => match self.reap_orphans() {
                    Some(status) => return Ok(status),
                    None => self.handle_stop(),
                },
            }
        }
    }

    /// As a container's first process, this one inherits all orphans. Returns the command's status if it was among the exited.
    fn reap_orphans(&self) -> Option<ExitStatus> {
        while getpid().as_raw() == 1
            && let Ok(Some((child, status))) = wait(WaitOptions::NOHANG)
        {
            if child.as_raw_pid() == self.group.as_raw() {
                return Some(ExitStatus::from_raw(status.as_raw()));
            }
        }
        None
    }

    /// Passes on a signal that this process has received.
    pub(super) fn forward(&mut self, signal: CommandSignal) {
        match signal {
            CommandSignal::Named(signal) => self.signal(signal),
            CommandSignal::RealTime(number) if self.child.id().is_some() => {
                os::send_real_time_signal(self.group, number);
            }
            CommandSignal::RealTime(_) => {}
        }
    }

    /// Sends a signal of this process's own to the command alone.
    pub(super) fn send(&self, signal: Signal) {
        if self.child.id().is_some() {
            kill(self.group, signal).ok();
        }
    }

    /// Forwards a signal. Signals from the terminal's keys go to the whole group, as they would without this
    /// process. Other signals go to the command only, which is responsible for its children. SIGTSTP also
    /// stops this process until it is continued.
    fn signal(&mut self, signal: Signal) {
        if signal == Signal::SIGTSTP && !has_job_control() {
            return;
        }
        // Without an id the process was reaped, and another process may have the number.
        if self.child.id().is_some() {
            // If the command has just ended, `ended` reports that.
            if self.is_for_group(signal) { killpg(self.group, signal) } else { kill(self.group, signal) }
                .ok();
        }
        if signal == Signal::SIGTSTP {
            // This process stops here until `fg` or `bg`.
            raise(Signal::SIGSTOP).ok();
            if self.has_terminal && self.is_in_foreground() {
                self.give_terminal();
            }
            self.signal(Signal::SIGCONT);
        }
    }

    /// Whether the signal came from the terminal, so that the whole group must receive it.
    fn is_for_group(&self, signal: Signal) -> bool {
        match signal {
            Signal::SIGTSTP | Signal::SIGCONT => true,
            Signal::SIGINT | Signal::SIGQUIT | Signal::SIGWINCH => self.is_in_foreground(),
            // A terminal that hung up cannot be queried any more, so an error means that it sent the signal.
            Signal::SIGHUP => self
                .terminal
                .as_ref()
                .is_some_and(|terminal| tcgetpgrp(terminal).map_or(true, |group| group == getpgrp())),
            _ => false,
        }
    }

    /// Continues a command that stopped because it needs the terminal, or stops this process with it.
    fn handle_stop(&mut self) {
        let Ok(Some(status)) = os::child_status(self.group, WaitIdOptions::STOPPED) else { return };
        let Some(Ok(by)) = status.stopping_signal().map(Signal::try_from) else { return };
        let wants_terminal = matches!(by, Signal::SIGTTIN | Signal::SIGTTOU);
        if wants_terminal && self.is_in_foreground() {
            self.give_terminal();
            self.signal(Signal::SIGCONT);
        } else if wants_terminal || by == Signal::SIGTSTP {
            if has_job_control() {
                // For the shell both groups are one job, so stop this group too.
                killpg(getpgrp(), Signal::SIGTSTP).ok();
            } else if !wants_terminal {
                self.signal(Signal::SIGCONT);
            }
        }
    }

    fn is_in_foreground(&self) -> bool {
        self.terminal.as_ref().is_some_and(|terminal| tcgetpgrp(terminal) == Ok(getpgrp()))
    }

    fn give_terminal(&mut self) {
        self.has_terminal = self.set_foreground(self.group);
    }

    /// Makes `group` the foreground group of the terminal. Returns whether this succeeded.
    fn set_foreground(&self, group: Pid) -> bool {
        let Some(terminal) = &self.terminal else { return false };
        // The kernel stops a background process that does this, unless SIGTTOU is blocked.
        let mut stops = SigSet::empty();
        stops.add(Signal::SIGTTOU);
        let before = stops.thread_swap_mask(SigmaskHow::SIG_BLOCK);
        let is_set = tcsetpgrp(terminal, group).is_ok();
        if let Ok(before) = before {
            before.thread_set_mask().ok();
        }
        is_set
    }
}

impl Drop for ChildJob {
    fn drop(&mut self) {
        // Otherwise a script that continues after this command would be in the background.
        if self.has_terminal {
            self.set_foreground(getpgrp());
        }
    }
}

/// Services have none.
pub(super) fn controlling_terminal() -> Option<File> {
    File::options().read(true).write(true).open("/dev/tty").ok()
}

/// Whether a shell can continue this process after it was stopped. That is not the case in the process group
/// of the session leader. The kernel does not stop such a group on Ctrl-Z either.
fn has_job_control() -> bool {
    getsid(None).is_ok_and(|session| session != getpgrp())
}
