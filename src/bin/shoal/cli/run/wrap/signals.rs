//! Receives the signals that are meant for the command.
//!
//! A child inherits "ignore", as `nohup` sets it, but not a handler. So the signals that this process was started to ignore get
//! their handlers only once the command runs. They are then forwarded like the others, because the command may have a handler too.

use nix::sys::signal::Signal;
use nix::unistd::Pid;
use shoal::host::os;
use std::io;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

/// What terminals, supervisors and log rotation send to a server. systemd's watchdog sends SIGABRT.
const HANDLED: [Signal; 10] = [
    Signal::SIGINT,
    Signal::SIGTERM,
    Signal::SIGHUP,
    Signal::SIGQUIT,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
    Signal::SIGWINCH,
    Signal::SIGALRM,
    Signal::SIGABRT,
    Signal::SIGTSTP,
];
/// With a terminal, these belong to its job control. Without one, somebody has sent them on purpose, as to resize gunicorn's pool.
const HANDLED_WITHOUT_TERMINAL: [Signal; 3] = [Signal::SIGTTIN, Signal::SIGTTOU, Signal::SIGCONT];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CommandSignal {
    Named(Signal),
    /// With its number.
    RealTime(i32),
}

impl CommandSignal {
    pub(super) const fn number(self) -> i32 {
        match self {
            Self::Named(signal) => signal as i32,
            Self::RealTime(number) => number,
        }
    }
}

pub(in crate::cli) struct SignalInbox {
    sender: mpsc::UnboundedSender<CommandSignal>,
    receiver: mpsc::UnboundedReceiver<CommandSignal>,
    /// The signals to handle that were ignored at the start.
    ignored: Vec<CommandSignal>,
}

impl SignalInbox {
    /// Handles the signals that are not ignored. Call [`Self::handle_ignored`] once the command has started.
    pub(in crate::cli) fn install() -> io::Result<Self> {
        let mut named = HANDLED.to_vec();
        if super::job::controlling_terminal().is_none() {
            named.extend(HANDLED_WITHOUT_TERMINAL);
        }
        let real_time = os::real_time_signals().into_iter().map(CommandSignal::RealTime);
        let all = named.into_iter().map(CommandSignal::Named).chain(real_time);
        let ignored_numbers = os::ignored_signals(Pid::this());
        let (ignored, others): (Vec<_>, Vec<_>) = all.partition(|it| ignored_numbers.contains(&it.number()));
        let inbox = Self { ignored, ..Self::without_handlers() };
        for signal in others {
            match (inbox.handle(signal), signal) {
                // Emulators and debuggers reserve some of these.
                (Ok(()), _) | (Err(_), CommandSignal::RealTime(_)) => {}
                (Err(error), CommandSignal::Named(_)) => return Err(error),
            }
        }
        Ok(inbox)
    }

    pub(super) fn without_handlers() -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        Self { sender, receiver, ignored: Vec::new() }
    }

    pub(super) fn handle_ignored(&self) {
        for signal in &self.ignored {
            // Without a handler, it stays ignored.
            self.handle(*signal).ok();
        }
    }

    fn handle(&self, wanted: CommandSignal) -> io::Result<()> {
        let (mut arrivals, sender) = (signal(SignalKind::from_raw(wanted.number()))?, self.sender.clone());
        tokio::spawn(async move { while arrivals.recv().await.is_some() && sender.send(wanted).is_ok() {} });
        Ok(())
    }

    pub(super) fn was_ignored(&self, signal: Signal) -> bool {
        self.ignored.contains(&CommandSignal::Named(signal))
    }

    /// Cancel-safe.
    pub(super) async fn next(&mut self) -> CommandSignal {
        self.receiver.recv().await.expect("the inbox has a sender")
    }

    pub(super) fn try_next(&mut self) -> Option<CommandSignal> {
        self.receiver.try_recv().ok()
    }

    /// Stands in for the kernel.
    #[cfg(test)]
    pub(super) fn sender(&self) -> mpsc::UnboundedSender<CommandSignal> {
        self.sender.clone()
    }
}

/// Parses the value of `--stop-signal`, in the spellings of `kill`, systemd and Docker.
pub(in crate::cli) fn stop_signal(text: &str) -> Result<Signal, String> {
    use Signal::{SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, SIGWINCH};
    let name = text.to_ascii_uppercase();
    let is_meant = |signal: &Signal| {
        [signal.as_str(), &signal.as_str()[3..]].contains(&name.as_str())
            || text.parse() == Ok(*signal as i32)
    };
    let allowed = [SIGTERM, SIGINT, SIGQUIT, SIGHUP, SIGUSR1, SIGUSR2, SIGWINCH, SIGKILL];
    allowed
        .into_iter()
        .find(is_meant)
        .ok_or("expected TERM, INT, QUIT, HUP, USR1, USR2, WINCH or KILL".to_owned())
}
