//! Caches the agent's answers to the questions of templates, and discards them when the catalog changes.
//!
//! The cache holds only the data that templates use, so unrelated services cost no memory and trigger no rendering. If a
//! template calls `services()`, the cache also holds the name and tags of every service, and a change to any service
//! invalidates that list. A change to a node can affect any instance, so it invalidates the whole cache.

use super::seen_names::SeenNames;
use super::service_name::{NameReading, statuses};
use crate::client::{
    Client, Endpoint, Error, Health, LookupPurpose, Member, Query, RankedInstance, WatchEvent,
};
use crate::model::MemberStatus;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The number of services that all templates together can ask about.
const SERVICES_MAX: usize = 10_000;
/// HAProxy's template asks twice about a service. The rest is for lists such as `services()`.
pub(super) const TOPICS_MAX: usize = 2 * SERVICES_MAX + 100;

/// Lets the agent choose the nearest cluster with usable instances.
pub(super) const ANY_CLUSTER: &str = "any";

/// One question to the agent.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum TemplateTopic {
    /// Instances of a service, by its name in lower case.
    Service(String, InstanceSelection),
    /// Instances for a name that has several readings. With `overrides_health`, statuses in the name are ignored.
    Ambiguous { name: String, selection: InstanceSelection, overrides_health: bool },
    /// The names of all services.
    Services,
    /// The nodes of the cluster.
    Members,
}

impl TemplateTopic {
    pub(super) fn names_cluster(&self, seen: &SeenNames) -> bool {
        match self {
            Self::Service(_, selection) => selection.cluster.is_some(),
            Self::Ambiguous { name, .. } => {
                seen.meaning(name).cluster.or(seen.awaited_cluster(name)).is_some()
            }
            Self::Services | Self::Members => false,
        }
    }

    /// The agent never fails the lookup of a monitor, and leaves it to the client to drop the instances of other nodes.
    const fn is_empty_if_unknown(&self) -> bool {
        matches!(self, Self::Service(_, selection) | Self::Ambiguous { selection, .. } if selection.is_monitor || selection.node.is_some())
    }

    pub(super) fn ambiguous_name(&self) -> Option<&str> {
        if let Self::Ambiguous { name, .. } = self { Some(name) } else { None }
    }
}

impl std::fmt::Display for TemplateTopic {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Service(name, _) | Self::Ambiguous { name, .. } => write!(f, "service({name:?})"),
            Self::Services => f.write_str("services()"),
            Self::Members => f.write_str("nodes()"),
        }
    }
}

/// The instances of a service that a template asks for. The agent selects them, and ranks them among themselves.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct InstanceSelection {
    pub(super) tags: Vec<String>,
    pub(super) node: Option<String>,
    pub(super) passing: bool,
    /// In place of the one that the command reads.
    pub(super) cluster: Option<String>,
    /// The template does not count as a caller of the service.
    pub(super) is_monitor: bool,
}

impl InstanceSelection {
    /// Adds the tag and the cluster of `reading`.
    fn narrowed(mut self, reading: &NameReading<'_>) -> Self {
        self.tags.extend(reading.tag.map(str::to_owned));
        self.cluster = reading.cluster.map(str::to_owned);
        self
    }
}

/// An instance with the fields that templates see.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct TemplateInstance {
    pub(super) service: String,
    pub(super) id: String,
    pub(super) node: String,
    pub(super) address: String,
    pub(super) port: u16,
    pub(super) endpoint: String,
    pub(super) tags: Vec<String>,
    pub(super) meta: BTreeMap<String, String>,
    pub(super) node_meta: BTreeMap<String, String>,
    pub(super) weight: u32,
    pub(super) health: String,
    pub(super) rank: u32,
    /// Why the rank is above 0, and otherwise empty.
    #[serde(default)]
    pub(super) left_out: String,
}

impl TemplateInstance {
    pub(super) fn is_usable(&self) -> bool {
        matches!(self.health.as_str(), "passing" | "warning")
    }
}

/// A service by name.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct TemplateService {
    pub(super) name: String,
    pub(super) tags: Vec<String>,
}

/// A node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct NodeRow {
    /// Whether it is alive or suspect.
    pub(super) is_live: bool,
    pub(super) name: String,
    pub(super) ip: String,
    /// Gossip address with port.
    pub(super) address: String,
    pub(super) status: String,
    pub(super) tags: BTreeMap<String, String>,
    pub(super) rtt_ms: Option<f64>,
}

/// The agent's answer to one question.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum TemplateData {
    /// With the list of health statuses at the end of the name, if there is one.
    Instances(Vec<TemplateInstance>, Option<String>),
    Services(Vec<TemplateService>),
    Nodes(Vec<NodeRow>),
}

#[derive(Debug)]
struct FetchedData {
    data: TemplateData,
    /// The agent is cut off, so `data` has only the rows that it happens to know.
    is_partial: bool,
}

/// The known answers, and the questions that templates ask.
#[derive(Debug, Default)]
pub(super) struct TemplateTable {
    known: BTreeMap<TemplateTopic, FetchedData>,
    used: BTreeSet<TemplateTopic>,
    seen: SeenNames,
}

impl TemplateTable {
    pub(super) fn new(seen: SeenNames) -> Self {
        Self { seen, ..Self::default() }
    }

    pub(super) const fn seen(&self) -> &SeenNames {
        &self.seen
    }

    /// Warnings about the names that templates ask for.
    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        self.known.keys().filter_map(|topic| self.seen.warning(topic.ambiguous_name()?))
    }

    /// Records that a template asked about `topics`.
    pub(super) fn note_used(&mut self, topics: &BTreeSet<TemplateTopic>) -> Result<(), String> {
        self.used.extend(topics.iter().cloned());
        if self.used.len() > TOPICS_MAX {
            return Err(too_many());
        }
        Ok(())
    }

    /// The question `topic` with its answer.
    pub(super) fn get_entry(&self, topic: &TemplateTopic) -> Option<(&TemplateTopic, &TemplateData)> {
        self.known.get_key_value(topic).map(|(topic, fetched)| (topic, &fetched.data))
    }

    /// The rows of `topic`, if the agent knows only a part of them.
    pub(super) fn partial(&self, topic: &TemplateTopic) -> Option<&TemplateData> {
        self.known.get(topic).filter(|fetched| fetched.is_partial).map(|fetched| &fetched.data)
    }

    /// All complete answers.
    pub(super) fn known(&self) -> impl Iterator<Item = (&TemplateTopic, &TemplateData)> {
        self.known
            .iter()
            .filter(|(_, fetched)| !fetched.is_partial)
            .map(|(topic, fetched)| (topic, &fetched.data))
    }

    pub(super) fn forget_all(&mut self) {
        self.known.clear();
    }

    /// Whether a template names a cluster, whose changes are not in the stream.
    pub(super) fn names_clusters(&self) -> bool {
        self.used.iter().any(|topic| topic.names_cluster(&self.seen))
    }

    /// Whether a template uses a name such as `web@eu` whose link has not been seen.
    pub(super) fn awaits_link(&self) -> bool {
        self.used
            .iter()
            .filter_map(TemplateTopic::ambiguous_name)
            .any(|name| self.seen.awaited_cluster(name).is_some())
    }

    pub(super) fn forget_named_clusters(&mut self) {
        self.known.retain(|topic, _| !topic.names_cluster(&self.seen));
    }

    /// The services that templates ask about, in order.
    pub(super) fn used_services(&self) -> Vec<String> {
        let name = |topic: &TemplateTopic| match topic {
            // Lookups in a named cluster are repeated anyway.
            TemplateTopic::Service(name, InstanceSelection { cluster: None, is_monitor: false, .. }) => {
                Some(name.clone())
            }
            TemplateTopic::Ambiguous { name, selection, .. } if !selection.is_monitor => {
                let meaning = self.seen.meaning(name);
                meaning.cluster.is_none().then(|| meaning.service.to_owned())
            }
            _ => None,
        };
        let names: BTreeSet<String> = self.used.iter().filter_map(name).collect();
        names.into_iter().collect()
    }

    /// Starts a new record of the questions; returns the old one.
    pub(super) fn take_used(&mut self) -> BTreeSet<TemplateTopic> {
        std::mem::take(&mut self.used)
    }

    /// Adds the questions of an earlier pass, and forgets all answers that are not in use. A template that
    /// failed may not have asked all of its questions.
    pub(super) fn keep_used(&mut self, before: BTreeSet<TemplateTopic>) {
        self.used.extend(before);
        let used = &self.used;
        self.known.retain(|topic, _| used.contains(topic));
        self.seen.trim(used.iter().filter_map(TemplateTopic::ambiguous_name));
    }

    /// Forgets the answers that `event` outdates. Returns whether any of them is in use.
    pub(super) fn take_event(&mut self, event: &WatchEvent) -> bool {
        let service = match event {
            WatchEvent::Interrupted(_) | WatchEvent::Resumed => return false,
            WatchEvent::Change(change) => change.raw["service"].as_str().map(str::to_lowercase),
            _ => None,
        };
        let Some(service) = service else {
            // A node changed, which can affect any instance, or there was more than one change.
            self.forget_all();
            return !self.used.is_empty();
        };
        let first = TemplateTopic::Service(service.clone(), InstanceSelection::default());
        let is_of_service =
            |topic: &&TemplateTopic| matches!(topic, TemplateTopic::Service(name, _) if *name == service);
        let may_mean_service = |topic: &&TemplateTopic| match topic.ambiguous_name() {
            Some(name) if name.contains(&service) => {
                let mut readings = self.seen.rivals(name).into_iter().chain([self.seen.meaning(name)]);
                readings.any(|reading| reading.service == service)
            }
            // The list of services changes with any of them.
            _ => **topic == TemplateTopic::Services,
        };
        let literal = self.used.range(&first..).take_while(is_of_service);
        let others = self.used.iter().rev().take_while(|topic| !matches!(topic, TemplateTopic::Service(..)));
        let outdated: Vec<_> = literal.chain(others.filter(may_mean_service)).collect();
        for topic in &outdated {
            self.known.remove(topic);
        }
        !outdated.is_empty()
    }

    /// Asks the agent, and keeps the answer. With `fails_over`, instances come from the nearest cluster that has usable
    /// ones. An agent that `is_cut_off` fails the requests that it cannot answer, which gives a [partial](Self::partial) answer.
    pub(super) async fn fetch(
        &mut self,
        client: &Client,
        topic: &TemplateTopic,
        fails_over: bool,
        is_cut_off: bool,
    ) -> Result<(), Error> {
        if self.known.contains_key(topic) {
            return Ok(());
        }
        let fetched = match self.ask(client, topic, fails_over).await {
            Err(Error::Api { status: 500.., .. }) if is_cut_off => {
                let data = match topic {
                    TemplateTopic::Service(..) | TemplateTopic::Ambiguous { .. } => {
                        TemplateData::Instances(Vec::new(), None)
                    }
                    TemplateTopic::Services | TemplateTopic::Members => {
                        self.ask(&client.with_purpose(LookupPurpose::Monitor), topic, fails_over).await?
                    }
                };
                FetchedData { data, is_partial: true }
            }
            response => {
                let data = response?;
                let is_empty = matches!(&data, TemplateData::Instances(rows, _) if rows.is_empty());
                FetchedData { data, is_partial: is_cut_off && is_empty && topic.is_empty_if_unknown() }
            }
        };
        self.known.insert(topic.clone(), fetched);
        Ok(())
    }

    async fn ask(
        &mut self,
        client: &Client,
        topic: &TemplateTopic,
        fails_over: bool,
    ) -> Result<TemplateData, Error> {
        Ok(match topic {
            TemplateTopic::Service(name, selection) => {
                TemplateData::Instances(instances(client, name, selection.clone(), fails_over).await?, None)
            }
            TemplateTopic::Ambiguous { name, selection, overrides_health } => {
                self.observe(client, name, fails_over).await?;
                let meaning = self.seen.meaning(name);
                let mut selection = selection.clone().narrowed(&meaning);
                selection.passing |= !overrides_health && statuses(meaning.health) == ["passing"];
                let rows = instances(client, meaning.service, selection, fails_over).await?;
                TemplateData::Instances(rows, meaning.health.map(str::to_owned))
            }
            TemplateTopic::Services => {
                let services = client.services().await?;
                let row = |(name, mut tags): (String, Vec<String>)| {
                    tags.sort();
                    TemplateService { name, tags }
                };
                TemplateData::Services(services.into_iter().map(row).collect())
            }
            TemplateTopic::Members => {
                let mut members = client.members().await?;
                members.sort_by(|a, b| a.name.cmp(&b.name));
                TemplateData::Nodes(members.into_iter().map(node_row).collect())
            }
        })
    }

    /// Looks for a link or a service that changes what `name` means.
    async fn observe(&mut self, client: &Client, name: &str, fails_over: bool) -> Result<(), Error> {
        if let Some(cluster) = self.seen.awaited_cluster(name)
            && client
                .with_purpose(LookupPurpose::Monitor)
                .clusters()
                .await?
                .iter()
                .any(|linked| linked.eq_ignore_ascii_case(cluster))
        {
            self.seen.add_cluster(cluster);
        }
        for rival in self.seen.rivals(name) {
            let selection =
                InstanceSelection { is_monitor: true, ..InstanceSelection::default() }.narrowed(&rival);
            if !instances(client, rival.service, selection, fails_over).await?.is_empty() {
                self.seen.add_service(&rival);
                break;
            }
        }
        Ok(())
    }
}

/// The error of templates that ask about more than [`TOPICS_MAX`] services.
pub(super) fn too_many() -> String {
    format!("templates ask about more than {SERVICES_MAX} services")
}

async fn instances(
    client: &Client,
    name: &str,
    selection: InstanceSelection,
    fails_over: bool,
) -> Result<Vec<TemplateInstance>, Error> {
    let InstanceSelection { tags, node, passing, cluster, is_monitor } = selection;
    let client = if is_monitor { &client.with_purpose(LookupPurpose::Monitor) } else { client };
    let cluster = cluster.as_deref().or(fails_over.then_some(ANY_CLUSTER));
    let client = cluster.map_or_else(|| client.clone(), |name| client.in_cluster(name));
    let query = &Query { tags, node, passing, near: None };
    let mut rows: Vec<_> = client.ranked(name, query, None).await?.into_iter().map(instance_row).collect();
    // Sort the rows, so that the same catalog always gives the same text.
    rows.sort_by(|a, b| (&a.node, &a.id).cmp(&(&b.node, &b.id)));
    Ok(rows)
}

fn instance_row(ranked: RankedInstance) -> TemplateInstance {
    // Templates select by this word, so the verdict decides it.
    let health = match ranked.instance.health() {
        health if ranked.is_usable() => health.min(Health::Warning),
        health => health.max(Health::Critical),
    };
    let RankedInstance { instance, rank, weight, left_out, .. } = ranked;
    let address = instance.address().to_owned();
    let (service, node) = (instance.service, instance.node);
    let weights = service.weights;
    TemplateInstance {
        endpoint: Endpoint::join(&address, service.port),
        address,
        service: service.name,
        id: service.id,
        node: node.name,
        port: service.port,
        tags: service.tags,
        meta: service.meta,
        node_meta: node.meta,
        weight: weight.unwrap_or(if health == Health::Warning { weights.warning } else { weights.passing }),
        health: health.as_str().to_owned(),
        rank,
        left_out: left_out.map(|cause| cause.to_string()).unwrap_or_default(),
    }
}

fn node_row(member: Member) -> NodeRow {
    // The port of `IP:PORT` is the gossip port, which is of no use to other programs.
    let ip = member.address.rsplit_once(':').map_or(member.address.as_str(), |(ip, _)| ip);
    NodeRow {
        is_live: matches!(member.status, MemberStatus::Alive | MemberStatus::Suspect),
        ip: ip.trim_matches(['[', ']']).to_owned(),
        name: member.name,
        address: member.address,
        status: member.status.as_str().to_owned(),
        tags: member.tags,
        rtt_ms: member.rtt.map(|rtt| rtt.as_micros() as f64 / 1_000.0),
    }
}
