//! Caches the agent's answers to the questions of templates, and discards them when the catalog changes.

use crate::client::{
    Client, Endpoint, Error, Health, LookupPurpose, Member, Query, RankedInstance, WatchEvent,
};
use crate::model::MemberStatus;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of services that all templates together may ask about.
pub(super) const TOPICS_MAX: usize = 10_000;

/// Lets the agent choose the nearest cluster with usable instances.
pub(super) const ANY_CLUSTER: &str = "any";

/// One question to the agent.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum TemplateTopic {
    /// Instances of a service, by its name in lower case.
    Service(String, InstanceSelection),
    /// The names of all services.
    Services,
    /// The nodes of the cluster.
    Members,
}

impl TemplateTopic {
    const fn names_cluster(&self) -> bool {
        matches!(self, Self::Service(_, InstanceSelection { cluster: Some(_), .. }))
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
    /// The template only asks whether there is any instance.
    pub(super) is_trial: bool,
    /// The template does not count as a caller of the service.
    pub(super) is_monitor: bool,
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
    Instances(Vec<TemplateInstance>),
    Services(Vec<TemplateService>),
    Nodes(Vec<NodeRow>),
}

/// The known answers, and the questions that templates ask.
#[derive(Debug, Default)]
pub(super) struct TemplateTable {
    known: BTreeMap<TemplateTopic, TemplateData>,
    used: BTreeSet<TemplateTopic>,
}

impl TemplateTable {
    /// Records that a template asked about `topics`.
    pub(super) fn note_used(&mut self, topics: BTreeSet<TemplateTopic>) -> Result<(), String> {
        self.used.extend(topics);
        if self.used.len() > TOPICS_MAX {
            return Err(too_many());
        }
        Ok(())
    }

    /// The question `topic` with its answer.
    pub(super) fn get_entry(&self, topic: &TemplateTopic) -> Option<(&TemplateTopic, &TemplateData)> {
        self.known.get_key_value(topic)
    }

    /// All known answers.
    pub(super) fn known(&self) -> impl Iterator<Item = (&TemplateTopic, &TemplateData)> {
        self.known.iter()
    }

    pub(super) fn put(&mut self, topic: TemplateTopic, answer: TemplateData) {
        self.known.insert(topic, answer);
    }

    pub(super) fn forget_all(&mut self) {
        self.known.clear();
    }

    /// Whether a template names a cluster, whose changes are not in the stream.
    pub(super) fn names_clusters(&self) -> bool {
        self.used.iter().any(TemplateTopic::names_cluster)
    }

    pub(super) fn forget_named_clusters(&mut self) {
        self.known.retain(|topic, _| !topic.names_cluster());
    }

    /// The services that templates ask about, in order.
    pub(super) fn used_services(&self) -> Vec<String> {
        let name = |topic: &TemplateTopic| match topic {
            // Lookups in a named cluster are repeated anyway.
            TemplateTopic::Service(name, InstanceSelection { cluster: None, is_monitor: false, .. }) => {
                Some(name.clone())
            }
            _ => None,
        };
        let mut names: Vec<String> = self.used.iter().filter_map(name).collect();
        names.dedup();
        names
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
        let outdated: Vec<_> =
            self.known.range(&first..).map(|(topic, _)| topic).take_while(is_of_service).cloned().collect();
        for topic in outdated.iter().chain([&TemplateTopic::Services]) {
            self.known.remove(topic);
        }
        self.used.contains(&TemplateTopic::Services)
            || self.used.range(&first..).next().filter(is_of_service).is_some()
    }
}

/// The error of templates that ask about more than [`TOPICS_MAX`] services.
pub(super) fn too_many() -> String {
    format!("templates ask about more than {TOPICS_MAX} services")
}

/// Asks the agent. With `fails_over`, instances come from the nearest cluster that has usable ones.
pub(super) async fn fetch(
    client: &Client,
    topic: &TemplateTopic,
    fails_over: bool,
) -> Result<TemplateData, Error> {
    Ok(match topic {
        TemplateTopic::Service(name, selection) => {
            let InstanceSelection { tags, node, passing, cluster, is_trial, is_monitor } = selection.clone();
            let client = if is_monitor { &client.with_purpose(LookupPurpose::Monitor) } else { client };
            let cluster = cluster.as_deref().or(fails_over.then_some(ANY_CLUSTER));
            let client = cluster.map_or_else(|| client.clone(), |name| client.in_cluster(name));
            let mut rows = instances(&client, name, &Query { tags, node, passing, near: None }).await?;
            if is_trial {
                rows.truncate(1);
            }
            TemplateData::Instances(rows)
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

async fn instances(client: &Client, name: &str, query: &Query) -> Result<Vec<TemplateInstance>, Error> {
    let mut rows: Vec<_> = client.ranked(name, query, None).await?.into_iter().map(instance_row).collect();
    // Sort the rows, so that the same catalog always gives the same text.
    rows.sort_by(|a, b| (&a.node, &a.id).cmp(&(&b.node, &b.id)));
    Ok(rows)
}

fn instance_row(RankedInstance { instance, rank, weight, .. }: RankedInstance) -> TemplateInstance {
    let (health, address) = (instance.health(), instance.address().to_owned());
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
