//! Reads what an agent lists for its own host. The catalog can be older, and in Consul it needs servers.
//!
//! A list can lack entries that exist. Consul leaves out what a token may not read, and it empties its tables for a moment
//! during a reload. So an entry counts as gone only if a second list lacks it too, and an instance only if the agent answers
//! 404 for it.

use super::agent::encode;
use super::alias_targets::PLACEHOLDER;
use super::drains::is_drain;
use crate::registrar::RETRY_PAUSE;
use crate::registrar::registrations::Registry;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;
use shoal::client::{Check, Client, Error};
use shoal_protocol::model::{COPY_MARK, CheckStatus};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::sleep;

/// Time between the two lists.
const CONFIRM_AFTER: Duration = Duration::from_millis(200);
/// Minimum time between two blocking queries. Changes on other nodes can end them too.
const QUERY_PAUSE: Duration = Duration::from_millis(100);

/// An agent of Consul or of Shoal. Both speak the same dialect.
pub(super) trait Directory: Registry {
    /// What copies of its instances are marked with.
    const ORIGIN: &'static str;
    /// The fields of an original that it gets unchanged.
    const FIELDS: &'static [&'static str];

    /// Returns the answer to a GET, and its index.
    async fn read<T: DeserializeOwned>(&self, path: &str) -> Result<(T, u64), Error>;

    async fn put(&self, path: &str, body: &Value) -> Result<(), Error>;

    async fn deregister_check(&self, id: &str) -> Result<(), Error> {
        self.put(&format!("/v1/agent/check/deregister/{}", encode(id)), &Value::Null).await
    }

    /// Puts an instance into maintenance, or ends that.
    async fn maintain(&self, id: &str, enable: bool, reason: &str) -> Result<(), Error>;

    /// Fails if another program answers than the expected one.
    fn accept(&self, _: &AgentNode) -> Result<(), Error> {
        Ok(())
    }

    async fn node(&self) -> Result<AgentNode, Error> {
        let (own, _): (Value, _) = self.read("/v1/agent/self").await?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        // The first key of each pair is Consul's, and the second Shoal's.
        let has_port = |(number, address, port): (&str, &str, u16)| {
            let settings = &own["DebugConfig"];
            settings[number] == port || text(&settings[address]).ends_with(&format!(":{port}"))
        };
        let node = AgentNode {
            has_usual_port: [("HTTPPort", "http", 8500), ("HTTPSPort", "https", 8501)]
                .into_iter()
                .any(has_port),
            name: text(&own["Config"]["NodeName"]),
            address: text(&own["Member"]["Addr"]),
            is_shoal: own["Config"]["Revision"] == "shoal",
            has_acls: own["DebugConfig"]["ACLsEnabled"] == true,
        };
        self.accept(&node).map(|()| node)
    }
}

impl Directory for Client {
    const ORIGIN: &'static str = "shoal";
    const FIELDS: &'static [&'static str] =
        &["Tags", "Port", "Weights", "TaggedAddresses", "Ports", "Locality"];

    async fn read<T: DeserializeOwned>(&self, path: &str) -> Result<(T, u64), Error> {
        self.get_with_index(path).await
    }

    async fn put(&self, path: &str, body: &Value) -> Result<(), Error> {
        self.put_json(path, body).await
    }

    async fn maintain(&self, id: &str, enable: bool, reason: &str) -> Result<(), Error> {
        self.service_maintenance(id, enable, reason).await
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct AgentNode {
    pub(super) name: String,
    pub(super) address: String,
    pub(super) is_shoal: bool,
    pub(super) has_acls: bool,
    /// Whether it listens at the port that Consul's clients use by default.
    pub(super) has_usual_port: bool,
}

/// What an agent has, by id.
#[derive(Debug, Clone, Default)]
pub(super) struct HostListing {
    pub(super) node: AgentNode,
    /// Without the copies.
    pub(super) originals: BTreeMap<String, Value>,
    pub(super) checks: BTreeMap<String, Check>,
    /// The ids of the originals that its copies were made of.
    pub(super) copied: BTreeSet<String>,
    /// The ids of instances that it had and now refuses to show, with its reason.
    pub(super) hidden: BTreeMap<String, String>,
    /// The ids that [`super::alias_targets`] has taken.
    pub(super) placeholders: BTreeSet<String>,
}

impl HostListing {
    /// The checks of an instance and of its node, by id.
    pub(super) fn checks_of(&self, id: &str) -> impl Iterator<Item = (&String, &Check)> {
        self.checks.iter().filter(move |(_, it)| it.service_id.is_empty() || it.service_id == id)
    }

    /// The checks that applications and files have registered for the node, by id.
    pub(super) fn node_checks(&self) -> impl Iterator<Item = (&String, &Check)> {
        self.checks
            .iter()
            .filter(|(id, it)| it.service_id.is_empty() && !it.is_maintenance() && !is_drain(id))
    }

    /// Whether the agent has this instance, or may have it.
    pub(super) fn may_have(&self, id: &str) -> bool {
        self.originals.contains_key(id) || self.hidden.contains_key(id)
    }

    /// Reads the agent. `known` are the ids of the instances that it had, and `before` its last listing.
    pub(super) async fn read(
        agent: &impl Directory,
        known: &BTreeSet<String>,
        before: Option<&Self>,
    ) -> Result<Self, Error> {
        let mut listing = Self::read_once(agent).await?;
        let lacks_check = before.is_some_and(|before| {
            let is_of_original = |check: &Check| {
                check.service_id.is_empty() || before.originals.contains_key(&check.service_id)
            };
            before.checks.iter().any(|(id, check)| is_of_original(check) && !listing.checks.contains_key(id))
        });
        let was_hidden = |id| before.is_some_and(|before| before.hidden.contains_key(id));
        if lacks_check || known.iter().any(|id| !listing.originals.contains_key(id) && !was_hidden(id)) {
            sleep(CONFIRM_AFTER).await;
            listing = Self::read_once(agent).await?;
        }
        // A placeholder would respond in place of the original, and so would a copy in Shoal.
        let is_unconfirmed = |id: &&String| {
            !(listing.originals.contains_key(*id)
                || listing.placeholders.contains(*id)
                || (listing.node.is_shoal && listing.copied.contains(*id)))
        };
        let (mut hidden, mut is_back) = (BTreeMap::new(), false);
        for id in known.iter().filter(is_unconfirmed) {
            match agent.read::<IgnoredAny>(&format!("/v1/agent/service/{}", encode(id))).await {
                Ok(_) => is_back = true,
                Err(error) if error.is_unknown() => {}
                // The agent has responded, so the rest of its list is true.
                Err(error @ Error::Api { .. }) => _ = hidden.insert(id.clone(), error.to_string()),
                Err(error) => return Err(error),
            }
        }
        if is_back {
            listing = Self::read_once(agent).await?;
            hidden.retain(|id, _| !listing.originals.contains_key(id));
        }
        Ok(Self { hidden, ..listing })
    }

    pub(super) async fn read_once(agent: &impl Directory) -> Result<Self, Error> {
        let node = agent.node().await?;
        // In this order a new instance comes with its checks.
        let (services, _): (BTreeMap<String, Value>, _) = agent.read("/v1/agent/services").await?;
        let mut checks = agent.checks().await?;
        // In Shoal, a check of the node neither counts nor is in the catalog before its first result.
        let may_be_new = |it: &Check| {
            it.service_id.is_empty()
                && it.status == CheckStatus::Critical
                && it.output.is_empty()
                && !it.is_maintenance()
        };
        if node.is_shoal && checks.values().any(may_be_new) {
            let (counted, _): (Vec<Check>, _) =
                agent.read(&format!("/v1/health/node/{}", encode(&node.name))).await?;
            checks.retain(|id, check| !may_be_new(check) || counted.iter().any(|it| it.id == *id));
        }
        let (copies, originals): (BTreeMap<_, _>, _) =
            services.into_iter().partition(|(_, it)| it["Meta"][COPY_MARK].is_string());
        let (placeholders, copies): (BTreeMap<_, _>, BTreeMap<_, _>) =
            copies.into_iter().partition(|(_, it)| it["Meta"][COPY_MARK] == PLACEHOLDER);
        let copied = copies.keys().filter_map(|id| Some(id.split_once(':')?.1.to_owned())).collect();
        let placeholders = placeholders.into_keys().collect();
        Ok(Self { node, originals, checks, copied, hidden: BTreeMap::new(), placeholders })
    }
}

/// Notifies whenever the catalog shows a change of the agent's own node.
pub(super) async fn watch(agent: &impl Directory, changed: &Notify) -> Infallible {
    let follow = async |path: &str| -> Infallible {
        loop {
            if let Ok(node) = agent.node().await {
                let mut known = 0;
                let query = |index| format!("{path}{}?stale&wait=10s&index={index}", encode(&node.name));
                while let Ok((IgnoredAny, index)) = agent.read(&query(known)).await {
                    if index != known {
                        changed.notify_one();
                    }
                    known = if index < known { 0 } else { index };
                    sleep(QUERY_PAUSE).await;
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    };
    tokio::join!(follow("/v1/catalog/node/"), follow("/v1/health/node/")).0
}
