//! Finds the instances that the value of `--service` stands for: an instance's ID or a service's name.
//!
//! The command does this itself, because Consul's endpoint for maintenance takes only an ID.
//!
//! One word can be both, as when `shoal run` has given two instances the IDs `web` and `web-8081`. A local change therefore takes it as
//! an ID, unless `--all-instances` is set. Falling back on the name would drain `web-8081` exactly when `web` has crashed, and local
//! maintenance has no guard for a service's last instance.

use crate::cli::register::unless_forbidden;
use serde::Deserialize;
use shoal::client::{Client, Error, ServiceInstance};
use shoal_types::api::DrainReport;
use std::collections::BTreeMap;

/// Prefix of the ID of an instance that `shoal consul` has copied. The agent accepts the ID with and without it.
const COPY_PREFIX: &str = "consul:";

/// What `--service` selects on one host.
#[derive(Debug)]
pub(super) struct MaintenanceScope {
    /// The value of the flag.
    pub(super) word: String,
    /// The service names of the selected instances, by ID.
    selected: BTreeMap<String, String>,
    /// IDs of the instances of the service `word` that are not selected, because `word` counts as an ID.
    pub(super) siblings: Vec<String>,
}

impl MaintenanceScope {
    /// Selects among this host's instances, including those whose maintenance has outlasted their holders.
    pub(super) async fn local(client: &Client, word: &str, all_instances: bool) -> Result<Self, Error> {
        let (registered, held) = (client.local_services().await, client.held_ids().await);
        // A caller without the right to read can still name an instance by its ID.
        let (registered, held) = if all_instances {
            (registered?, held?)
        } else {
            (unless_forbidden(registered)?, unless_forbidden(held)?)
        };
        let mut instances: BTreeMap<_, _> = held.into_iter().map(|held| (held.id, held.name)).collect();
        instances.extend(registered.into_iter().map(|(id, instance)| (id, instance.name)));
        Ok(Self::select(word, instances, all_instances))
    }

    /// Selects what a remote drain of `word` on `node` covers.
    pub(super) async fn on_node(client: &Client, word: &str, node: &str) -> Result<Self, Error> {
        #[derive(Deserialize)]
        struct CatalogNode {
            #[serde(rename = "Services")]
            services: BTreeMap<String, ServiceInstance>,
        }
        let node: String = url::form_urlencoded::byte_serialize(node.as_bytes()).collect();
        let path = format!("/v1/catalog/node/{}", node.replace('+', "%20"));
        let (found, _): (Option<CatalogNode>, _) = client.get_with_index(&path).await?;
        let instances = found.into_iter().flat_map(|node| node.services);
        Ok(Self::select(word, instances.map(|(id, instance)| (id, instance.name)).collect(), true))
    }

    fn select(word: &str, mut instances: BTreeMap<String, String>, all_instances: bool) -> Self {
        let by_id = instances.remove(word).or_else(|| instances.remove(&format!("{COPY_PREFIX}{word}")));
        instances.retain(|_, name| is_same_name(name, word));
        let mut siblings = Vec::new();
        if !all_instances {
            siblings.extend(std::mem::take(&mut instances).into_keys());
        }
        instances.extend(by_id.map(|name| (word.to_owned(), name)));
        Self { word: word.to_owned(), selected: instances, siblings }
    }

    /// The IDs of the selected instances. If there are none, the word counts as an ID, so that the agent has the last say.
    pub(super) fn ids(&self) -> Vec<&str> {
        if self.selected.is_empty() {
            vec![&self.word]
        } else {
            self.selected.keys().map(String::as_str).collect()
        }
    }

    /// Whether the word selects nothing, but would with `--all-instances`.
    pub(super) fn is_only_a_name(&self) -> bool {
        self.selected.is_empty() && !self.siblings.is_empty()
    }

    /// Whether the instance is selected. A copy's maintenance is listed under the ID of its original.
    pub(super) fn contains(&self, id: &str) -> bool {
        self.ids().iter().any(|own| *own == id || own.strip_prefix(COPY_PREFIX) == Some(id))
    }

    /// Whether a remote drain of the target's host covers the selected instance `id`.
    pub(super) fn is_covered_by(&self, id: &str, drain: &DrainReport) -> bool {
        let name = self.selected.get(id).map_or(id, String::as_str);
        drain.service.as_ref().is_none_or(|word| word == id || is_same_name(word, name))
    }
}

fn is_same_name(one: &str, other: &str) -> bool {
    one.to_lowercase() == other.to_lowercase()
}
