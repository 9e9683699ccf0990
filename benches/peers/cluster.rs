//! A cluster of real agents. Dropping it kills them.

use crate::consul::Servers;
use crate::http::Api;
use crate::lookups::Lookups;
use crate::ports;
use crate::process::{self, Process, TICK};
use crate::streams::Streams;
use crate::system::{Seat, Subject, System};
use crate::views::{Event, Views};
use nix::sys::signal::Signal;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

/// Maximum time until a healthy cluster is complete, on a busy machine.
const START_PATIENCE: Duration = Duration::from_secs(90);
/// Time from then until it is at rest.
const SETTLE: Duration = Duration::from_secs(5);

/// Number of seats that are kept for agents that join later.
pub(crate) const SPARE: usize = 8;

pub(crate) struct Cluster {
    system: System,
    seats: Vec<Seat>,
    /// Number of seats that are taken from the start. The others are spare.
    size: usize,
    /// Number of spare seats that were taken.
    joined: usize,
    /// When the last of the agents that start together was started.
    started: Instant,
    /// By seat; `None` where no agent runs.
    agents: Vec<Option<Process>>,
    servers: Option<Servers>,
    pub(crate) views: Views,
    events: Receiver<Event>,
    sender: Sender<Event>,
    /// Dropped after the agents, because the streams end with them.
    streams: Option<Streams>,
    lookups: Option<Lookups>,
    _directory: tempfile::TempDir,
}

impl Cluster {
    /// Starts `agents` agents, and waits until all see all others and are at rest.
    pub(crate) fn start(system: System, agents: usize) -> Self {
        let mut cluster = Self::spawn(system, agents);
        if cluster.until(START_PATIENCE, Views::all_see_all).is_none() {
            cluster.print_ended_agents();
            panic!("{} does not start: {:?}", system.title(), cluster.views.not_alive());
        }
        cluster.watch_for(SETTLE);
        cluster
    }

    /// Starts `agents` agents: first one, and all others at once as soon as it accepts joins.
    pub(crate) fn spawn(system: System, agents: usize) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let seat = |number| Seat {
            number,
            port: ports::free(),
            rpc_port: ports::free(),
            directory: directory.path().to_owned(),
        };
        let seats: Vec<Seat> = (0..agents + SPARE).map(seat).collect();
        system.prepare(directory.path());
        let (sender, events) = mpsc::channel();
        let mut cluster = Self {
            system,
            size: agents,
            joined: 0,
            started: Instant::now(),
            agents: seats.iter().map(|_| None).collect(),
            servers: (system == System::Consul).then(|| Servers::start(directory.path())),
            seats,
            views: Views::new(agents + SPARE),
            events,
            sender,
            streams: None,
            lookups: None,
            _directory: directory,
        };
        cluster.start_all();
        cluster
    }

    fn start_all(&mut self) {
        self.start_agent(0);
        let deadline = Instant::now() + START_PATIENCE;
        while !self.system.is_up(&self.seats[0]) {
            assert!(Instant::now() < deadline, "the first agent accepts joins");
            process::sleep(Duration::from_millis(10));
        }
        for number in 1..self.size {
            self.start_agent(number);
        }
        self.started = Instant::now();
    }

    /// When the last agent was started.
    pub(crate) const fn started(&self) -> Instant {
        self.started
    }

    pub(crate) const fn system(&self) -> System {
        self.system
    }

    /// The processes of the running agents.
    pub(crate) fn processes(&self) -> Vec<u32> {
        self.agents.iter().flatten().map(Process::id).collect()
    }

    /// The processes of the servers, which only Consul has.
    pub(crate) fn server_processes(&self) -> Vec<u32> {
        self.servers.as_ref().map(Servers::processes).unwrap_or_default()
    }

    /// Consul's HTTP API at an agent.
    pub(crate) fn api(&self, number: usize) -> Api {
        self.system.api(&self.seats[number]).expect("the scenario applies only to systems with a catalog")
    }

    /// The blocking queries of all hosts. The first call opens them.
    pub(crate) fn lookups(&mut self) -> &mut Lookups {
        let agents = (0..self.size).map(|number| self.api(number)).collect();
        self.lookups.get_or_insert_with(|| Lookups::open(agents))
    }

    /// Starts an agent on an unused seat. Returns its number, and when its start began.
    pub(crate) fn join_one(&mut self) -> (usize, Instant) {
        assert!(self.joined < SPARE, "a cluster has {SPARE} spare seats");
        let number = self.size + self.joined;
        self.joined += 1;
        let start = Instant::now();
        self.start_agent(number);
        (number, start)
    }

    fn print_ended_agents(&mut self) {
        for (number, agent) in self.agents.iter_mut().enumerate() {
            if let Some(status) = agent.as_mut().and_then(Process::has_ended) {
                eprintln!("agent {number} ended: {status}");
            }
        }
    }

    pub(crate) const fn size(&self) -> usize {
        self.size
    }

    /// Starts the agent of a seat, which joins another one.
    pub(crate) fn start_agent(&mut self, number: usize) {
        let others_run = self.agents.iter().any(Option::is_some);
        let other = others_run.then(|| &self.seats[usize::from(number == 0)]);
        let other = self.servers.as_ref().map(Servers::first).or(other);
        let command = self.system.command(&self.seats[number], other);
        let system = self.system;
        let ports: Vec<u16> = self.seats.iter().map(|s| s.port).collect();
        let sender = self.sender.clone();
        let report = move |line: &str| {
            let at = Instant::now();
            let event = system.read_line(line).and_then(|(subject, status)| {
                let subject = match subject {
                    Subject::Number(number) => number,
                    Subject::Port(port) => ports.iter().position(|p| *p == port)?,
                };
                Some(Event { at, observer: number, subject, status })
            });
            if let Some(event) = event {
                // This fails while the cluster is being dropped.
                sender.send(event).ok();
            }
        };
        self.agents[number] = Some(Process::start(&command, report));
        self.views.set_present(number, true);
    }

    /// Makes an agent leave and exit. It no longer counts as one of *all*. Returns the time of the signal.
    pub(crate) fn leave(&mut self, number: usize, signal: Signal) -> Instant {
        self.views.set_present(number, false);
        self.signal(&[number], signal)
    }

    /// Kills an agent like `kill -9`, and returns the time. It observes nothing from then on.
    pub(crate) fn kill(&mut self, number: usize) -> Instant {
        let at = Instant::now();
        self.agents[number] = None;
        at
    }

    /// Handles the remaining events of a killed agent, and clears its view.
    pub(crate) fn remove_killed(&mut self, number: usize) {
        while let Ok(event) = self.events.try_recv() {
            self.views.record(event);
        }
        self.views.forget_view(number);
    }

    /// Sends a signal to some agents, and returns the time.
    pub(crate) fn signal(&self, numbers: &[usize], signal: Signal) -> Instant {
        let at = Instant::now();
        for &number in numbers {
            self.agents[number].as_ref().expect("it runs").signal(signal);
        }
        at
    }

    /// From now on changes are reported as well. The logs of others contain them anyway. Those of Shoal's
    /// agents do not, and streaming them is additional work for the agents.
    pub(crate) fn report_changes(&mut self) {
        if self.system == System::Shoal && self.streams.is_none() {
            self.streams = Some(Streams::open(&self.seats[..self.size], &self.sender));
        }
    }

    /// Changes something on an agent. Returns when that began and when it was done.
    pub(crate) fn change(&self, number: usize, change: usize) -> (Instant, Instant) {
        let start = Instant::now();
        self.system.change(&self.seats[number], change);
        (start, Instant::now())
    }

    /// Handles events until `done` holds, and returns the time of the event that made it hold.
    pub(crate) fn until(&mut self, patience: Duration, done: impl Fn(&Views) -> bool) -> Option<Instant> {
        let deadline = Instant::now() + patience;
        while Instant::now() < deadline {
            if let Some(event) = self.next_event(TICK) {
                self.views.record(event);
                if done(&self.views) {
                    return Some(event.at);
                }
            } else if done(&self.views) {
                return Some(Instant::now());
            }
        }
        None
    }

    /// Handles events for a fixed time.
    pub(crate) fn watch_for(&mut self, time: Duration) {
        let end = Instant::now() + time;
        loop {
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return;
            }
            if let Some(event) = self.next_event(left.min(TICK)) {
                self.views.record(event);
            }
        }
    }

    fn next_event(&self, patience: Duration) -> Option<Event> {
        process::check_interrupt();
        match self.events.recv_timeout(patience) {
            Ok(event) => Some(event),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => unreachable!("we hold a sender"),
        }
    }
}
