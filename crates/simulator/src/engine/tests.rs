//! Tests of the engine with a minimal process.

use super::*;
use crate::core::Outgoing;
use std::net::Ipv4Addr;
use std::time::Duration;

/// Sends a numbered datagram to its peer every 10 ms and records what it receives.
struct Ticker {
    peer: SocketAddr,
    next: Instant,
    sent: u8,
    out: Vec<Outgoing>,
    received: Vec<(Instant, u8)>,
    woken: Vec<Instant>,
    unreachable: Vec<Instant>,
}

const TICK: Duration = Duration::from_millis(10);

impl Ticker {
    fn new(peer: SocketAddr) -> Self {
        Self {
            peer,
            next: Instant::START + TICK,
            sent: 0,
            out: Vec::new(),
            received: Vec::new(),
            woken: Vec::new(),
            unreachable: Vec::new(),
        }
    }
}

impl SimProcess for Ticker {
    fn handle_datagram(&mut self, _: SocketAddr, bytes: &[u8], now: Instant) {
        self.received.push((now, bytes[0]));
    }
    fn handle_timeout(&mut self, now: Instant) {
        self.woken.push(now);
        while self.next <= now {
            self.next += TICK;
            self.sent = self.sent.wrapping_add(1);
            self.out.push(Outgoing { to: self.peer, bytes: vec![self.sent; 1_000] });
        }
    }
    fn handle_unreachable(&mut self, _: SocketAddr, now: Instant) {
        self.unreachable.push(now);
    }
    fn poll_datagram(&mut self) -> Option<Outgoing> {
        self.out.pop()
    }
    fn poll_event(&mut self) -> Option<Event> {
        None
    }
    fn poll_timeout(&self) -> Option<(Instant, &'static str)> {
        Some((self.next, "tick"))
    }
}

fn addr(n: u8) -> SocketAddr {
    (Ipv4Addr::new(10, 0, 0, n), 7946).into()
}

fn pair(seed: u64, conditions: Conditions) -> (Engine<Ticker>, HostId, HostId) {
    let mut engine = Engine::new(seed, conditions);
    let a = engine.add_host(addr(1), 1_400);
    let b = engine.add_host(addr(2), 1_400);
    engine.start(a, Ticker::new(addr(2)));
    engine.start(b, Ticker::new(addr(1)));
    (engine, a, b)
}

fn run(engine: &mut Engine<Ticker>, millis: u64) {
    let until = engine.now() + Duration::from_millis(millis);
    while engine.step(until).is_some() {}
}

fn process(engine: &Engine<Ticker>, id: HostId) -> &Ticker {
    engine.host(id).process.as_ref().expect("it runs")
}

#[test]
fn datagrams_arrive_after_the_latency_and_each_host_has_one_wake_up() {
    let (mut engine, a, b) = pair(1, Conditions::default());
    run(&mut engine, 105);
    assert_eq!(process(&engine, a).woken.len(), 10);
    assert_eq!(process(&engine, b).received.len(), 10);
    let (first, _) = process(&engine, b).received[0];
    assert!(first > Instant::START + TICK && first <= Instant::START + TICK + Duration::from_millis(2));
    assert_eq!(engine.queue.len(), 2, "one wake-up each and nothing in flight");
    assert_eq!(engine.host(a).traffic.bytes_sent, 10_000);
    assert_eq!(engine.host(b).traffic.bytes_received, 10_000);
}

#[test]
fn process_clock_starts_at_zero() {
    let (mut engine, a, _) = pair(1, Conditions::default());
    run(&mut engine, 500);
    engine.kill(a);
    run(&mut engine, 500);
    engine.start(a, Ticker::new(addr(2)));
    run(&mut engine, 15);
    assert_eq!(process(&engine, a).woken, [Instant::START + TICK]);
}

#[test]
fn resumed_process_handles_buffered_datagrams_before_timers() {
    let (mut engine, a, b) = pair(1, Conditions::default());
    engine.pause(b);
    run(&mut engine, 2_005);
    assert!(process(&engine, b).woken.is_empty() && process(&engine, b).received.is_empty());
    engine.resume(b);
    let now = engine.now();
    run(&mut engine, 0);
    let received = &process(&engine, b).received;
    assert_eq!(received.len(), hindrance::SOCKET_BUFFER_BYTES / (1_000 + hindrance::SOCKET_OVERHEAD_BYTES));
    assert!(received.iter().all(|(at, _)| *at == now) && received.is_sorted_by_key(|(_, n)| *n));
    assert_eq!(process(&engine, b).woken, [now]);
    assert!(engine.host(b).traffic.datagrams_overflowed > 0);
    assert_eq!(process(&engine, a).received.len(), 0, "nothing was sent while paused");
}

#[test]
fn closed_port_is_reported_only_by_a_running_host_with_reports_enabled() {
    for (reports, powered, want) in [(true, true, 10), (false, true, 0), (true, false, 0)] {
        let conditions = Conditions { unreachable_reports: reports, ..Conditions::default() };
        let (mut engine, a, b) = pair(1, conditions);
        engine.kill(b);
        engine.set_powered(b, powered);
        run(&mut engine, 105);
        let seen = &process(&engine, a).unreachable;
        assert_eq!(seen.len(), want);
        assert!(seen.iter().all(|at| *at > Instant::START + TICK + Duration::from_millis(1)));
    }
}

#[test]
fn old_address_does_not_answer_after_a_move() {
    let (mut engine, a, b) = pair(1, Conditions { unreachable_reports: true, ..Conditions::default() });
    engine.set_addr(b, addr(3));
    run(&mut engine, 105);
    assert!(process(&engine, b).received.is_empty());
    assert!(process(&engine, a).unreachable.is_empty());
    assert_eq!(process(&engine, a).received.len(), 10);
}

#[test]
fn too_long_datagrams_are_violations() {
    let mut engine = Engine::new(1, Conditions::default());
    let a = engine.add_host(addr(1), 999);
    engine.start(a, Ticker::new(addr(2)));
    run(&mut engine, 15);
    let (host, what) = engine.violation.expect("1,000 bytes are over 999");
    assert_eq!(host, a);
    assert!(what.contains("1000 bytes"), "{what}");
}

#[test]
fn trace_depends_only_on_the_seed() {
    let digest = |seed| {
        let conditions = Conditions { loss: 0.1, duplicate: 0.1, reorder: 0.1, ..Conditions::default() };
        let (mut engine, _, _) = pair(seed, conditions);
        run(&mut engine, 1_000);
        engine.trace.digest()
    };
    assert_eq!(digest(1), digest(1));
    assert_ne!(digest(1), digest(2));
}

#[test]
fn blocked_process_stops_at_its_next_send() {
    let (mut engine, a, b) = pair(1, Conditions::default());
    engine.block(b);
    run(&mut engine, 505);
    assert_eq!(process(&engine, b).woken.len(), 1, "it stops at its first send");
    assert!(process(&engine, b).received.is_empty() && process(&engine, a).received.is_empty());
    engine.unblock(b);
    run(&mut engine, 3);
    assert_eq!(process(&engine, b).received.len(), 50, "it handles all waiting datagrams");
    assert_eq!(process(&engine, b).woken.len(), 2);
    assert!(!engine.host(b).is_hindered());
}

#[test]
fn clogged_process_runs_while_its_datagrams_wait_in_order() {
    let (mut engine, a, b) = pair(1, Conditions::default());
    engine.clog(b);
    run(&mut engine, 505);
    assert_eq!(process(&engine, b).woken.len(), 50, "its timers fire");
    assert!(process(&engine, b).received.is_empty() && process(&engine, a).received.is_empty());
    assert_eq!(engine.host(b).traffic.datagrams_sent, 0, "nothing has passed the socket");
    engine.unclog(b);
    run(&mut engine, 3);
    let (received, answered) = (&process(&engine, b).received, &process(&engine, a).received);
    assert_eq!(received.iter().map(|(_, n)| *n).collect::<Vec<u8>>(), (1..=50).collect::<Vec<u8>>());
    assert_eq!(answered.len(), 50);
    assert!(!engine.host(b).is_hindered());
}

#[test]
fn clogged_process_has_bounded_socket_buffers() {
    let (mut engine, _, b) = pair(1, Conditions::default());
    engine.clog(b);
    run(&mut engine, 2_005);
    let room = hindrance::SOCKET_BUFFER_BYTES / (1_000 + hindrance::SOCKET_OVERHEAD_BYTES);
    let overflowed = engine.host(b).traffic.datagrams_overflowed;
    assert!((2 * (200 - room) as u64 - 2..=2 * (200 - room) as u64).contains(&overflowed), "{overflowed}");
    engine.unclog(b);
    assert_eq!(engine.host(b).traffic.datagrams_sent, room as u64);
    run(&mut engine, 0);
    assert_eq!(process(&engine, b).received.len(), room);
}

#[test]
fn paused_and_clogged_process_receives_only_after_both_end() {
    let (mut engine, _, b) = pair(1, Conditions::default());
    engine.clog(b);
    engine.pause(b);
    run(&mut engine, 105);
    engine.resume(b);
    run(&mut engine, 100);
    assert!(process(&engine, b).received.is_empty() && process(&engine, b).woken.len() > 8);
    engine.pause(b);
    engine.unclog(b);
    run(&mut engine, 100);
    assert!(process(&engine, b).received.is_empty());
    engine.resume(b);
    run(&mut engine, 0);
    assert!(process(&engine, b).received.len() >= 29);
}

#[test]
fn starved_process_runs_in_slices_and_loses_no_datagrams() {
    let (mut engine, a, b) = pair(1, Conditions::default());
    let rng = crate::seed::stream(1, "starve", 0);
    engine.starve(b, 0.2, Duration::from_millis(2), rng);
    run(&mut engine, 10_000);
    let late = process(&engine, b).received.len();
    assert!((900..=1_000).contains(&late), "{late}");
    let (woken, a_woken) = (process(&engine, b).woken.len(), process(&engine, a).woken.len());
    assert!(woken < a_woken, "{woken}: the process misses several ticks between two slices");
    assert!(process(&engine, b).received.is_sorted_by_key(|(at, _)| *at));
    engine.feed(b);
    run(&mut engine, 5);
    assert!(!engine.host(b).is_hindered());
    let received = process(&engine, b).received.len();
    run(&mut engine, 100);
    assert_eq!(process(&engine, b).received.len(), received + 10);
}

#[test]
fn slow_process_handles_datagrams_one_by_one_and_delays_its_timers() {
    let (mut engine, a, b) = pair(1, Conditions::default());
    engine.slow(b, Duration::from_millis(4));
    run(&mut engine, 1_005);
    assert_eq!(process(&engine, b).received.len(), 100, "4 ms are enough to handle every datagram");
    engine.slow(b, Duration::from_millis(40));
    run(&mut engine, 4_000);
    let received = &process(&engine, b).received;
    assert!((197..=202).contains(&received.len()), "{}", received.len());
    let gap = received[199].0.since(received[198].0);
    assert_eq!(gap, Duration::from_millis(40));
    let ticks = process(&engine, b).woken.len();
    assert!((101..=103).contains(&ticks), "timers run after every 64 datagrams: {ticks}");
    assert!(engine.host(b).traffic.datagrams_overflowed > 0);
    engine.slow(b, Duration::ZERO);
    run(&mut engine, 50);
    assert!(!engine.host(b).is_hindered());
    assert!(process(&engine, a).received.len() > 490, "overdue datagrams are sent at the end");
}

#[test]
fn slow_processing_survives_a_restart_but_clogging_does_not() {
    let (mut engine, _, b) = pair(1, Conditions::default());
    engine.slow(b, Duration::from_millis(30));
    engine.clog(b);
    run(&mut engine, 100);
    engine.kill(b);
    run(&mut engine, 100);
    engine.start(b, Ticker::new(addr(1)));
    run(&mut engine, 300);
    assert!(!engine.host(b).is_clogged());
    let received = &process(&engine, b).received;
    assert!((9..=11).contains(&received.len()), "{}", received.len());
}

#[test]
fn limited_bandwidth_delays_datagrams_and_drops_the_excess() {
    let conditions = Conditions { bandwidth: Some(50_000), ..Conditions::default() };
    let (mut engine, a, b) = pair(1, conditions);
    run(&mut engine, 10_000);
    // The processes send 100,000 bytes per second; 50,000 can pass.
    let received = process(&engine, b).received.len();
    assert!((490..=500).contains(&received), "{received}");
    assert!(engine.host(a).traffic.datagrams_shed > 200);
    assert_eq!(process(&engine, b).received[0].1, 1);
    let (first, _) = process(&engine, b).received[0];
    assert!(first > Instant::START + TICK + Duration::from_millis(20), "{first:?}");
}

#[test]
fn recent_datagrams_are_recorded_only_on_request() {
    let (mut engine, _, _) = pair(1, Conditions::default());
    run(&mut engine, 100);
    assert!(engine.recent.is_none());
    engine.recent = Some(Recent::new());
    assert!(engine.recent.as_ref().is_some_and(|r| r.pick(7).is_none()));
    run(&mut engine, 2_000);
    let recent = engine.recent.as_ref().expect("just set");
    let (from, out) = recent.pick(255).expect("more than 256 were sent");
    assert!([addr(1), addr(2)].contains(&from) && out.to != from && out.bytes[0] > 70);
}
