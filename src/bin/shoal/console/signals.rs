//! Receives the signals that end a command.

use nix::sys::signal::Signal;
use std::io;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

/// Receives the signals that end a command, and SIGHUP.
pub(crate) fn signals() -> io::Result<mpsc::UnboundedReceiver<Signal>> {
    signals_of(&[Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP])
}

pub(crate) fn signals_of(numbers: &[Signal]) -> io::Result<mpsc::UnboundedReceiver<Signal>> {
    let (sender, receiver) = mpsc::unbounded_channel();
    for &number in numbers {
        let (mut arrivals, sender) = (signal(SignalKind::from_raw(number as i32))?, sender.clone());
        tokio::spawn(async move { while arrivals.recv().await.is_some() && sender.send(number).is_ok() {} });
    }
    Ok(receiver)
}
