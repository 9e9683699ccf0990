//! Follows the engine and keeps the agent's registrations equal to its running containers.
//!
//! Events only say which container to look at again. What is registered always follows from the engine's own
//! descriptions, so a lost or late event does no lasting harm. After every gap in the stream of events, the
//! whole list is read again.
//!
//! Podman emits a stop event only after the container has exited, so its list is polled every second to detect stops sooner.
//!
//! Only an answer of the engine deregisters something. While the engine is away, its containers may still run.
//! After the outage, every container that the engine no longer lists is deregistered.

use super::Options;
use super::container::Container;
use super::engine::{Engine, EngineError, Event, EventKind, Events};
use super::instance::{META_NAME, plan};
use crate::console::Exit;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::registrar::{Outage, RETRY_PAUSE, Registrar, RegistrarPlan, ticks, until_signal};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use shoal::client::Client;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Number of containers that the engine describes at once.
const INSPECTED_AT_ONCE: usize = 16;
/// How often to read the whole list, although events report each change.
const LIST_INTERVAL: Duration = Duration::from_secs(60);
/// The same for an engine that does not report stop signals. A container that takes longer to stop is drained.
const LIST_INTERVAL_WITHOUT_SIGNALS: Duration = Duration::from_secs(1);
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
    registrar: Registrar<'_, Client>,
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    let engine = Outage::new("the container engine");
    let mut sync = Sync { options, registrar, containers: Containers::default(), output, engine };
    until_signal(async || {
        loop {
            match sync.follow().await {
                Err(Ended::Output(failure)) => return Err(failure),
                Err(Ended::Engine(error)) => {
                    let text = format!("{error}; the registrations remain, retrying{}", error.hint());
                    sync.engine.begin(text, sync.output);
                    sync.registrar.report(false).await;
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    })
    .await
}

struct Sync<'a, 'b, 'c> {
    options: &'a Options,
    registrar: Registrar<'c, Client>,
    containers: Containers,
    output: &'a mut Output<'b>,
    engine: Outage,
}

impl Sync<'_, '_, '_> {
    /// Reads all containers, and then follows the engine's events.
    async fn follow(&mut self) -> Result<std::convert::Infallible, Ended> {
        let engine = Engine::connect(&self.options.engine).await?;
        // The events begin before the list, so that no change is lost between them.
        let mut events = engine.events().await?;
        self.containers.read_all(&engine).await?;
        self.registrar.registrations.confirm();
        self.engine.end(self.output);
        let every = if engine.reports_stop_signals() { LIST_INTERVAL } else { LIST_INTERVAL_WITHOUT_SIGNALS };
        let mut lists = ticks(every);
        loop {
            self.registrar.report(true).await;
            self.registrar.update(&self.wanted(), self.output).await?;
            if self.registrar.registrations.is_doubted() {
                self.containers.read_all(&engine).await?;
                self.registrar.registrations.confirm();
                continue;
            }
            let event = tokio::select! {
                event = events.next() => Some(event?),
                _ = lists.tick() => {
                    self.containers.read_all(&engine).await?;
                    self.registrar.registrations.retry_refused();
                    None
                }
                () = self.registrar.due() => None,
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

    /// The instances of all containers.
    fn wanted(&self) -> RegistrarPlan {
        let RegistrarPlan { mut wanted, mut left_out, warnings } = RegistrarPlan::default();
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
                if wanted.get(&id).is_some_and(|other| other.run > instance.run) {
                    leave_out(what, format!("a later container has the id {id}"));
                    continue;
                }
                if let Some(earlier) = wanted.insert(id.clone(), instance) {
                    let earlier = earlier.definition.meta.get(META_NAME).map_or("", String::as_str);
                    leave_out(earlier.to_owned(), format!("the later container {name} has the same id {id}"));
                }
            }
        }
        RegistrarPlan { wanted, left_out, warnings }
    }
}
