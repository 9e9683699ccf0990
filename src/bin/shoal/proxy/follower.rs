//! Follows the service at the agent, with blocking queries.

use super::destinations::is_of_this_host;
use super::hangs::HungNodes;
use super::inputs::{ForwarderInput, ForwarderInputs};
use super::last_writer::LastWriter;
use super::log::ProxyLog;
use super::routes::{ServiceRoutes, WriterRole};
use futures_util::future::select_all;
use shoal::client::{Client, Error, Query, RankedInstance};
use shoal_protocol::model::is_loopback;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const WAIT_MAX: Duration = Duration::from_secs(15);
/// Only a response shows that the agent still runs, and a single writer needs that.
const WRITER_WAIT_MAX: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The pause grows to this while the agent rejects the lookup, as for a mistyped cluster.
const REJECTED_PAUSE_MAX: Duration = Duration::from_secs(2);
/// Changes within this time share one request.
const COALESCE: Duration = Duration::from_millis(5);
/// After a change, the pause grows with the list, so that a deployment cannot take a core.
const PAUSE_PER_INSTANCE: Duration = Duration::from_micros(50);
/// The proxy starts without an agent that takes longer to respond.
const FIRST_RESPONSE_WITHIN: Duration = Duration::from_secs(2);

/// What the proxy forwards to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProxiedService {
    pub(crate) name: String,
    pub(crate) tags: Vec<String>,
    /// The name of a port, instead of the default one.
    pub(crate) port: Option<String>,
    /// The value of `--cluster`.
    pub(crate) cluster: Option<String>,
}

pub(crate) struct ServiceFollower {
    client: Client,
    service: ProxiedService,
    /// What a dotted name can mean, in the order of precedence and each with its index. The first one that has an instance becomes the
    /// service for good, and this is then empty.
    readings: Vec<(ProxiedService, u64)>,
    /// The proxy's own. It is 0 until the kernel has chosen one.
    pub(super) listen_port: u16,
    /// The agent's node. It is asked again after each failure.
    own_node: Option<String>,
    /// 0 unless the last request has succeeded.
    index: u64,
    routes: ServiceRoutes,
    hung: HungNodes,
    last_writer: LastWriter,
    /// The instances with and without the wanted tags, each with the wanted port.
    instances: Vec<RankedInstance>,
    /// Why the proxy forwards nothing although the agent responds.
    obstacle: Option<String>,
}

impl ServiceFollower {
    pub(crate) fn new(client: Client, service: ProxiedService, listen_port: u16) -> Self {
        let routes = ServiceRoutes::empty(&service.name);
        Self {
            client,
            service,
            readings: Vec::new(),
            listen_port,
            own_node: None,
            index: 0,
            routes,
            hung: HungNodes::default(),
            last_writer: LastWriter::default(),
            instances: Vec::new(),
            obstacle: None,
        }
    }

    /// For a name. `readings` must not be empty.
    pub(super) fn of_readings(client: &Client, readings: Vec<ProxiedService>) -> Self {
        let client =
            readings[0].cluster.as_ref().map_or_else(|| client.clone(), |name| client.in_cluster(name));
        let follower = Self::new(client, readings[0].clone(), 0);
        if readings.len() == 1 {
            return follower;
        }
        Self { readings: readings.into_iter().map(|reading| (reading, 0)).collect(), ..follower }
    }

    /// Repeats the first lookup until it succeeds.
    pub(super) async fn insist(&mut self) {
        while self.index == 0 && !matches!(self.start().await, Some(Ok(()))) {
            sleep(RETRY_PAUSE).await;
        }
    }

    /// The service's name, if it has an instance with the wanted tags.
    pub(super) fn found_service(&self) -> Option<&str> {
        self.routes.has_peers().then_some(&self.service.name)
    }

    /// Makes the first lookup. `None` if the agent does not respond.
    pub(crate) async fn start(&mut self) -> Option<Result<(), Error>> {
        let updated = tokio::time::timeout(FIRST_RESPONSE_WITHIN, self.update()).await.ok()?;
        Some(updated.map(drop))
    }

    pub(super) const fn client(&self) -> &Client {
        &self.client
    }

    pub(crate) fn instances(&self) -> &[RankedInstance] {
        &self.instances
    }

    pub(crate) fn obstacle(&self) -> Option<&str> {
        self.obstacle.as_deref()
    }

    pub(super) fn routes(&self) -> ServiceRoutes {
        let mut routes = self.routes.clone();
        routes.subject = (self.service.name.clone(), self.service.cluster.clone());
        routes
    }

    /// Never returns. `on_change` is called after each change of the service.
    pub(super) async fn follow(
        mut self,
        forwarder: &ForwarderInputs,
        log: ProxyLog,
        on_change: impl Fn(&Self),
    ) {
        let name = self.service.name.clone();
        // With `--listen`, the command has said so if the first lookup failed. A restart of the agent is not worth a line.
        let (mut is_reported, mut failing_since) = (self.index == 0 && self.listen_port != 0, None);
        loop {
            let obstacle = self.obstacle.clone();
            match self.update().await {
                Ok(has_changed) => {
                    forwarder
                        .send(ForwarderInput::AgentResponded(has_changed.then(|| Box::new(self.routes()))));
                    failing_since = None;
                    if std::mem::take(&mut is_reported) {
                        log.line(format!(
                            "the agent responds, and knows {} instances of {name}",
                            self.instances.len()
                        ));
                    }
                    if let Some(new) = self.obstacle.clone().filter(|new| Some(new) != obstacle.as_ref()) {
                        log.line(new);
                    }
                    if has_changed {
                        on_change(&self);
                        sleep(COALESCE + PAUSE_PER_INSTANCE * self.instances.len() as u32).await;
                    }
                }
                Err(error) => {
                    (self.index, self.own_node) = (0, None);
                    forwarder.send(ForwarderInput::AgentFailed);
                    let failing_for = failing_since.get_or_insert_with(Instant::now).elapsed();
                    if !is_reported && failing_for > FIRST_RESPONSE_WITHIN {
                        is_reported = true;
                        let effect = if self.routes.writer == WriterRole::NotApplicable {
                            "new connections go to the last known instances"
                        } else {
                            "new connections are refused, because the writer may change"
                        };
                        log.line(format!("cannot follow {name}, so {effect}: {error}"));
                    }
                    let pause_max =
                        if matches!(error, Error::Api { .. }) { REJECTED_PAUSE_MAX } else { RETRY_PAUSE };
                    sleep((failing_for / 30).clamp(RETRY_PAUSE, pause_max)).await;
                }
            }
        }
    }

    /// Waits for a change, but not for long. Returns whether there was one.
    async fn update(&mut self) -> Result<bool, Error> {
        if !self.settle_reading().await? {
            return Ok(false);
        }
        if self.own_node.is_none() && self.listen_port != 0 {
            self.own_node = self.own_node().await;
        }
        let wait = if self.routes.writer == WriterRole::NotApplicable { WAIT_MAX } else { WRITER_WAIT_MAX };
        let (selected, index) =
            ask(&self.client, &self.service, (self.index, wait), &self.service.tags).await?;
        if index == self.index {
            // The drain of an absent instance changes no index, but a writer's queries return every second.
            let drained = self
                .last_writer
                .drained_in_absence(&self.instances, self.service.cluster.as_deref(), &self.client)
                .await;
            return Ok(drained.is_some_and(|(peer, standing)| self.routes.note_absent(peer, standing)));
        }
        let all = if self.service.tags.is_empty() {
            selected.clone()
        } else {
            ask(&self.client, &self.service, (0, wait), &[]).await?.0
        };
        self.hung.update(&selected, &self.client).await;
        let mut routes = self.routes.next(&selected, &all, &self.hung);
        self.last_writer.update(&routes.writer, &all);
        if self.service.port.is_some() {
            routes.ignore_dialled_ports();
        }
        self.obstacle = self.find_obstacle(&all);
        self.routes = if let Some(obstacle) = &self.obstacle { routes.closed(obstacle) } else { routes };
        (self.index, self.instances) = (index, all);
        Ok(true)
    }

    /// A caller may have the right to look a service up, but not to see the agent's status.
    async fn own_node(&self) -> Option<String> {
        match self.client.status().await {
            Ok(status) => status.node,
            Err(Error::Api { .. }) => Some(String::new()),
            Err(_) => None,
        }
    }

    /// Returns whether the name has one meaning. Otherwise, the next call waits for a change of any of its readings.
    async fn settle_reading(&mut self) -> Result<bool, Error> {
        if self.readings.first().is_some_and(|(_, index)| *index != 0) {
            let changes = self.readings.iter().map(|(reading, index)| {
                Box::pin(ask(&self.client, reading, (*index, WAIT_MAX), &reading.tags))
            });
            // A failure shows again below.
            select_all(changes).await.0.ok();
            sleep(COALESCE).await;
        }
        for (reading, known) in &mut self.readings {
            let (found, index) = ask(&self.client, reading, (0, WAIT_MAX), &reading.tags).await?;
            if found.iter().any(|ranked| reading.port.is_none() || ranked.weight.is_some()) {
                self.service = reading.clone();
                self.readings.clear();
                break;
            }
            *known = index;
        }
        Ok(self.readings.is_empty())
    }

    fn find_obstacle(&self, all: &[RankedInstance]) -> Option<String> {
        let (name, port) = (&self.service.name, self.listen_port);
        let shares_port = |ranked: &&RankedInstance| {
            let (instance, own_node) = (&ranked.instance, self.own_node.as_deref().unwrap_or_default());
            let mut ports =
                instance.service.ports.iter().map(|named| named.port).chain([instance.service.port]);
            port != 0
                && ports.any(|other| other == port)
                && (own_node.is_empty() || instance.node.name == own_node)
                && instance
                    .address()
                    .parse()
                    .map_or_else(|_| is_loopback(instance.address()), is_of_this_host)
        };
        let id = &all.iter().find(shares_port)?.instance.service.id;
        Some(format!(
            "cannot forward port {port} to {name}, because the instance {id:?} on this host has that port, and its health check \
             could reach another instance through the proxy: choose another port with --listen"
        ))
    }
}

/// The service's instances with these tags, each with the wanted port as its default one.
async fn ask(
    client: &Client,
    wanted: &ProxiedService,
    after: (u64, Duration),
    tags: &[String],
) -> Result<(Vec<RankedInstance>, u64), Error> {
    let (query, port) = (Query { tags: tags.to_vec(), ..Query::default() }, wanted.port.as_deref());
    let (mut found, index) = client.ranked_for_calls(after, &wanted.name, &query, port).await?;
    for service in found.iter_mut().map(|ranked| &mut ranked.instance.service) {
        let named =
            service.ports.iter().find(|named| port.is_some_and(|port| named.name.eq_ignore_ascii_case(port)));
        service.port = named.map_or(service.port, |named| named.port);
    }
    Ok((found, index))
}
