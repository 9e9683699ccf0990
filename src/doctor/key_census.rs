//! Which members have which keys. Members that have failed count too, because they return with the keys that they had.

use crate::client::{Client, Error, Key};
use serde::Deserialize;

/// The response of `shoal/keyring`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct KeyCensus {
    alive: usize,
    /// The counts cover only live members.
    pub(crate) keys: Vec<Key>,
    pub(crate) failed: Vec<FailedKeyHolder>,
    /// The agent has not reached its cluster since its start.
    pub(crate) may_miss_members: bool,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct FailedKeyHolder {
    pub(crate) node: String,
    /// The IDs, with the primary key first.
    pub(crate) keys: Vec<String>,
}

impl KeyCensus {
    pub(crate) async fn fetch(client: &Client) -> Result<Self, Error> {
        let (mut census, _): (Self, _) = client.get_with_index("/v1/shoal/keyring").await?;
        census.keys.iter_mut().for_each(|key| key.alive = census.alive);
        Ok(census)
    }

    /// The failed members that have none of the keys for which `is_wanted` holds.
    pub(crate) fn failed_without(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<&str> {
        let lacking = self.failed.iter().filter(|member| !member.keys.iter().any(|id| is_wanted(id)));
        lacking.map(|member| member.node.as_str()).collect()
    }

    pub(crate) fn accepts(&self, id: &str) -> bool {
        self.keys.iter().any(|key| key.id == id)
    }
}
