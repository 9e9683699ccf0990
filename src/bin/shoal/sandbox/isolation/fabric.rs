//! The thread that carries frames between the hosts' uplinks and the [`FrameSwitch`].
//!
//! It does not use tokio, whose timers would add up to a millisecond to each direction of a delay.

use super::switch::FrameSwitch;
use crate::sandbox::faults::NetworkFaults;
use nix::poll::{PollFd, PollFlags, ppoll};
use socket2::Socket;
use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixDatagram;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::time::Instant;

/// With segmentation offload, a frame holds an IP packet of up to 64 KiB.
const FRAME_BYTES_MAX: usize = 1 << 17;
/// Frames that are read from one host before the next has its turn.
const BATCH: usize = 64;

pub(super) struct NetworkFabric {
    state: Arc<Mutex<FabricState>>,
    /// A datagram makes the thread read the state again.
    wake: UnixDatagram,
}

struct FabricState {
    switch: FrameSwitch,
    /// The packet socket of each host that is on.
    uplinks: BTreeMap<usize, Arc<Socket>>,
}

impl NetworkFabric {
    /// The thread runs until the process exits.
    pub(super) fn start() -> io::Result<Self> {
        let (wake, woken) = UnixDatagram::pair()?;
        wake.set_nonblocking(true)?;
        woken.set_nonblocking(true)?;
        let state = FabricState { switch: FrameSwitch::new(rand::random()), uplinks: BTreeMap::new() };
        let state = Arc::new(Mutex::new(state));
        let shared = Arc::clone(&state);
        std::thread::Builder::new()
            .name("network".to_owned())
            .spawn(move || carry_frames(&shared, &woken))?;
        Ok(Self { state, wake })
    }

    pub(super) fn plug_in(&self, host: usize, uplink: Socket) {
        self.change(|state| drop(state.uplinks.insert(host, Arc::new(uplink))));
    }

    pub(super) fn unplug(&self, host: usize) {
        self.change(|state| drop(state.uplinks.remove(&host)));
    }

    /// No frame crosses a new cut after this returns.
    pub(super) fn set_faults(&self, faults: NetworkFaults) {
        self.change(|state| state.switch.set_faults(faults));
    }

    pub(super) fn traffic(&self) -> BTreeMap<(usize, super::traffic::ServerPort), u64> {
        lock(&self.state).switch.meter.frames.clone()
    }

    fn change(&self, change: impl FnOnce(&mut FabricState)) {
        change(&mut lock(&self.state));
        // If the socket is full, the thread is about to wake anyway.
        self.wake.send(&[]).ok();
    }
}

fn lock(state: &Mutex<FabricState>) -> MutexGuard<'_, FabricState> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

fn carry_frames(state: &Mutex<FabricState>, woken: &UnixDatagram) {
    let mut buffer = vec![0; FRAME_BYTES_MAX];
    loop {
        let readable = wait(state, woken);
        let FabricState { switch, uplinks } = &mut *lock(state);
        for (host, uplink) in uplinks.iter().filter(|(host, _)| readable.contains(host)) {
            for _ in 0..BATCH {
                let Ok(length) = uplink.as_ref().read(&mut buffer) else { break };
                switch.handle_frame(Instant::now(), *host, &buffer[..length]);
            }
        }
        while let Some((host, frame)) = switch.poll_frame(Instant::now()) {
            if let Some(uplink) = uplinks.get(&host) {
                // A busy receiver loses the frame, as on a real network.
                uplink.send(&frame).ok();
            }
        }
    }
}

/// Waits for a frame, a deadline or a change of the state, and returns the hosts that have sent something.
fn wait(state: &Mutex<FabricState>, woken: &UnixDatagram) -> Vec<usize> {
    let (uplinks, due) = {
        let state = lock(state);
        (state.uplinks.clone(), state.switch.poll_timeout())
    };
    let sockets = uplinks.values().map(|uplink| uplink.as_fd()).chain([woken.as_fd()]);
    let mut polled: Vec<PollFd> = sockets.map(|socket| PollFd::new(socket, PollFlags::POLLIN)).collect();
    let timeout = due.map(|due| due.saturating_duration_since(Instant::now()).into());
    // A signal can interrupt this.
    ppoll(&mut polled, timeout, None).ok();
    if polled[uplinks.len()].any() == Some(true) {
        woken.recv(&mut []).ok();
    }
    uplinks
        .keys()
        .zip(&polled)
        .filter(|(_, socket)| socket.any() == Some(true))
        .map(|(host, _)| *host)
        .collect()
}
