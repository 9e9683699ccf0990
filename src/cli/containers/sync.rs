//! Follows the engine and keeps the agent's registrations equal to its running containers.
//!
//! Events only say which container to look at again. What is registered always follows from the engine's own
//! descriptions, so a lost or late event does no lasting harm. After every gap in the stream of events, the
//! whole list is read again.
//!
//! Only an answer of the engine deregisters something. While the engine is away, its containers may still run.

use super::Options;
use super::container::Container;
use super::engine::{Engine, EngineError, Event, EventKind, Events};
use super::instance::{META_NAME, plan};
use super::registrations::{Notice, Registrations, Wanted};
use crate::cli::Exit;
use crate::cli::failure::CliFailure;
use crate::cli::output::Output;
use crate::client::{Client, Error};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use nix::sys::signal::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep, sleep_until};

/// Number of containers that the engine describes at once.
const INSPECTED_AT_ONCE: usize = 16;
/// Pause before asking an engine or an agent again that did not answer.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How often to read the whole list, although events report each change.
const LIST_INTERVAL: Duration = Duration::from_secs(60);
/// The same for an engine that does not report stop signals. A container that takes longer to stop is drained.
const LIST_INTERVAL_WITHOUT_SIGNALS: Duration = Duration::from_secs(1);
/// How often to check that the agent still has the registrations.
const VERIFY_INTERVAL: Duration = Duration::from_secs(5);
/// A container that still runs this long after its stop signal has ignored it.
const STOP_MAX: Duration = Duration::from_secs(600);

/// The containers that are up, by id.
#[derive(Debug, Default)]
pub(super) struct Containers {
    up: BTreeMap<String, Container>,
    /// When a container got its stop signal, and the start of the run that got it.
    stopping: BTreeMap<String, (Instant, String)>,
    /// The exposed ports of images that containers in shared networks use, by id.
    images: BTreeMap<String, BTreeSet<String>>,
}

impl Containers {
    /// Reads all containers again.
    pub(super) async fn read_all(&mut self, engine: &Engine) -> Result<(), EngineError> {
        let ids: BTreeSet<String> = engine.list().await?.into_iter().collect();
        // Podman does not list a container that is being stopped, but still describes it.
        let with_known = ids.iter().chain(self.up.keys()).cloned().collect();
        self.up.retain(|id, _| ids.contains(id));
        self.read(engine, with_known).await
    }

    /// Reads these containers again.
    async fn read(&mut self, engine: &Engine, ids: BTreeSet<String>) -> Result<(), EngineError> {
        let inspect = async |id: String| (engine.inspect(&id).await, id);
        let mut answers = stream::iter(ids).map(inspect).buffer_unordered(INSPECTED_AT_ONCE);
        while let Some((answer, id)) = answers.next().await {
            match answer {
                Ok(Some(container)) if container.is_up() => drop(self.up.insert(id, container)),
                // What is known of it stays.
                Ok(None) => {}
                Err(e) if !e.is_unknown() => return Err(e),
                Ok(Some(_)) | Err(_) => drop(self.up.remove(&id)),
            }
        }
        drop(answers);
        self.forget_ended_stops();
        self.read_images(engine).await
    }

    /// Reads the images of containers that share a network. They tell which port belongs to which container.
    async fn read_images(&mut self, engine: &Engine) -> Result<(), EngineError> {
        let sharing = self.up.values().filter(|container| !container.has_own_network());
        let shared: BTreeSet<String> =
            sharing.map(|container| container.network_owner().to_owned()).collect();
        let mut used = BTreeSet::new();
        for container in self.up.values_mut().filter(|container| shared.contains(container.network_owner())) {
            let id = &container.image_id;
            if !self.images.contains_key(id) {
                self.images.insert(id.clone(), engine.image_ports(id).await?);
            }
            container.image_ports.clone_from(&self.images[id]);
            used.insert(id);
        }
        self.images.retain(|id, _| used.contains(id));
        Ok(())
    }

    /// Forgets the stop signals of containers that have ended, started again, or ignored it.
    fn forget_ended_stops(&mut self) {
        let up = &self.up;
        self.stopping.retain(|id, (since, run)| {
            since.elapsed() < STOP_MAX
                && up.get(id).is_some_and(|container| container.state.started_at == *run)
        });
    }

    /// Notes a signal. Returns whether it asks the container to stop.
    fn handle_signal(&mut self, id: &str, signal: i32) -> bool {
        let Some(container) = self.up.get(id).filter(|container| container.stop_signal() == signal) else {
            return false;
        };
        self.stopping.insert(id.to_owned(), (Instant::now(), container.state.started_at.clone()));
        true
    }

    /// Each container with what becomes of its ports.
    pub(super) fn plan(&self, options: &Options) -> Vec<(&Container, Vec<super::instance::Planned>)> {
        let mut networks = BTreeMap::<&str, Vec<&Container>>::new();
        for container in self.up.values() {
            networks.entry(container.network_owner()).or_default().push(container);
        }
        let planned = self.up.iter().map(|(id, container)| {
            let is_stopping = self.stopping.contains_key(id);
            (container, plan(container, is_stopping, options, &networks[container.network_owner()]))
        });
        planned.collect()
    }
}

/// Why following the engine ended.
enum Ended {
    Engine(EngineError),
    Output(CliFailure),
}

impl From<EngineError> for Ended {
    fn from(error: EngineError) -> Self {
        Self::Engine(error)
    }
}

impl From<CliFailure> for Ended {
    fn from(failure: CliFailure) -> Self {
        Self::Output(failure)
    }
}

/// Keeps the registrations up to date until a signal ends it. SIGHUP reads everything again.
pub(super) async fn keep(
    options: &Options,
    client: &Client,
    mut signals: UnboundedReceiver<Signal>,
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    let mut sync = Sync {
        options,
        registrations: Registrations::new(client, options),
        containers: Containers::default(),
        output,
        left_out: BTreeMap::new(),
        is_engine_away: false,
        is_agent_away: false,
    };
    loop {
        let round = async {
            let Err(ended) = sync.follow().await;
            if let Ended::Engine(error) = &ended {
                sync.report_engine(error);
                sleep(RETRY_PAUSE).await;
            }
            ended
        };
        tokio::select! {
            ended = round => if let Ended::Output(failure) = ended { return Err(failure) },
            signal = signals.recv() => if signal != Some(Signal::SIGHUP) { return Ok(Exit::Done) },
        }
    }
}

struct Sync<'a, 'b> {
    options: &'a Options,
    registrations: Registrations<'a>,
    containers: Containers,
    output: &'a mut Output<'b>,
    /// The ports that are not registered, with the reason, to say each once.
    left_out: BTreeMap<String, String>,
    is_engine_away: bool,
    is_agent_away: bool,
}

impl Sync<'_, '_> {
    /// Reads all containers, and then follows the engine's events.
    async fn follow(&mut self) -> Result<std::convert::Infallible, Ended> {
        let engine = Engine::connect(&self.options.engine).await?;
        // The events begin before the list, so that no change is lost between them.
        let mut events = engine.events().await?;
        self.containers.read_all(&engine).await?;
        if std::mem::take(&mut self.is_engine_away) {
            self.output.note("the container engine is back");
        }
        let every = if engine.reports_stop_signals() { LIST_INTERVAL } else { LIST_INTERVAL_WITHOUT_SIGNALS };
        let (mut lists, mut verifications) = (ticks(every), ticks(VERIFY_INTERVAL));
        loop {
            let retry_at = self.update().await?;
            let event = tokio::select! {
                event = events.next() => Some(event?),
                _ = lists.tick() => {
                    self.containers.read_all(&engine).await?;
                    self.registrations.retry_refused();
                    None
                }
                _ = verifications.tick() => {
                    self.registrations.distrust();
                    None
                }
                () = until(retry_at) => None,
            };
            if let Some(event) = event {
                self.handle_events(&engine, event, &mut events).await?;
            }
        }
    }

    /// Reads the containers again that `first` and all further events that have arrived are about.
    async fn handle_events(
        &mut self,
        engine: &Engine,
        first: Event,
        events: &mut Events,
    ) -> Result<(), EngineError> {
        let mut changed = BTreeSet::new();
        let mut next = Some(first);
        while let Some(Event { container, kind }) = next {
            let is_stopping = match kind {
                EventKind::Signal(signal) => self.containers.handle_signal(&container, signal),
                EventKind::Start => {
                    // The list may have shown this run already when an earlier event told of the stop signal.
                    self.containers.stopping.remove(&container);
                    false
                }
                EventKind::Other => false,
            };
            // The stop signal changes nothing else, and callers should know it at once.
            if !is_stopping {
                changed.insert(container);
            }
            next = events.next().now_or_never().transpose()?;
        }
        self.containers.read(engine, changed).await
    }

    /// Brings the agent up to date. If it does not answer, returns when to try again.
    async fn update(&mut self) -> Result<Option<Instant>, CliFailure> {
        let wanted = self.wanted();
        let result = self.registrations.apply(&wanted).await;
        for notice in self.registrations.take_notices() {
            match notice {
                Notice::Registered(id) => self.output.done(format_args!("registered {id}"))?,
                Notice::Deregistered(id) => self.output.done(format_args!("deregistered {id}"))?,
                Notice::Problem(text) => self.output.error(text),
            }
        }
        self.output.flush()?;
        match result {
            Ok(()) => {
                if std::mem::take(&mut self.is_agent_away) {
                    self.output.note("the agent is back");
                }
                Ok(None)
            }
            Err(error) => {
                self.registrations.distrust();
                self.report_agent(&error);
                Ok(Some(Instant::now() + RETRY_PAUSE))
            }
        }
    }

    /// The instances of all containers, by id.
    fn wanted(&mut self) -> BTreeMap<String, Wanted> {
        let mut wanted = BTreeMap::<String, Wanted>::new();
        let mut left_out = BTreeMap::new();
        let mut leave_out = |what: String, why: String| left_out.insert(what, why);
        for (container, ports) in self.containers.plan(self.options) {
            let name = container.name();
            for planned in ports {
                let what =
                    planned.port.map_or_else(|| name.to_owned(), |port| format!("port {port} of {name}"));
                let instance = match planned.result {
                    Ok(instance) => instance,
                    Err(why) => {
                        leave_out(what, why);
                        continue;
                    }
                };
                let id = instance.id.clone();
                // Of two containers that want one id, the later one gets it, as after a replacement.
                let run = format!("{} {}", container.state.started_at, container.id);
                if wanted.get(&id).is_some_and(|other| other.run > run) {
                    leave_out(what, format!("a later container has the id {id}"));
                    continue;
                }
                if let Some(earlier) = wanted.insert(id.clone(), Wanted { instance, run }) {
                    let earlier = earlier.instance.definition["Meta"][META_NAME].as_str().unwrap_or_default();
                    leave_out(earlier.to_owned(), format!("the later container {name} has the same id {id}"));
                }
            }
        }
        for (what, why) in &left_out {
            if self.left_out.get(what) != Some(why) {
                self.output.note(format_args!("left out {what}: {why}"));
            }
        }
        self.left_out = left_out;
        wanted
    }

    fn report_engine(&mut self, error: &EngineError) {
        if !std::mem::replace(&mut self.is_engine_away, true) {
            self.output.error(format_args!("{error}; the registrations remain, retrying{}", error.hint()));
        }
    }

    fn report_agent(&mut self, error: &Error) {
        if !std::mem::replace(&mut self.is_agent_away, true) {
            self.output.error(format_args!("{error}; retrying"));
        }
    }
}

fn ticks(every: Duration) -> Interval {
    let mut ticks = interval_at(Instant::now() + every, every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

async fn until(moment: Option<Instant>) {
    match moment {
        Some(moment) => sleep_until(moment).await,
        None => pending().await,
    }
}
