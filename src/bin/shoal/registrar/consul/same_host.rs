//! Detects that `--consul` names the agent of another host. Its copies have no originals here, so they would all be removed.
//!
//! Two agents of one host need share neither name nor address, and a local port can lead anywhere. So this module looks for
//! evidence of another host: a member of Shoal's cluster that matches Consul's node better, or that keeps copies there.

use super::copies::{canonical_address, keeper_of};
use super::original::{AgentNode, HostListing};
use shoal::client::{Client, Error, Member};
use shoal_protocol::model::MemberStatus;

#[derive(Debug, Default)]
pub(super) struct HostMatcher {
    /// The nodes of Consul and Shoal that no member contradicted. The list of members is too long to read every time.
    accepted: Option<(AgentNode, AgentNode)>,
}

impl HostMatcher {
    /// Returns the error message if Consul's agent belongs to another host than Shoal's node `own`.
    pub(super) async fn mismatch(
        &mut self,
        consul: &HostListing,
        shoal: &Client,
        own: &AgentNode,
    ) -> Result<Option<String>, Error> {
        if consul.node.name.eq_ignore_ascii_case(&own.name) {
            return Ok(None);
        }
        let mut other =
            consul.checks.values().filter_map(keeper_of).find(|it| *it != own.name).map(str::to_owned);
        let nodes = Some((consul.node.clone(), own.clone()));
        if other.is_none() && self.accepted != nodes {
            other = better_match(&consul.node, own, &shoal.members().await?).map(|it| it.name.clone());
            self.accepted = nodes.filter(|_| other.is_none());
        }
        Ok(other.map(|other| {
            format!(
                "--consul names the agent of another host: Consul's node {} at {} belongs to Shoal's node {other}, and this \
                 is {}. Expected the address of this host's Consul agent",
                consul.node.name, consul.node.address, own.name
            )
        }))
    }
}

/// Another live member with the name of Consul's node, or with its address if `own` has a different one.
fn better_match<'a>(consul: &AgentNode, own: &AgentNode, members: &'a [Member]) -> Option<&'a Member> {
    let address = canonical_address(&consul.address);
    let has_address = |it: &Member| {
        address != canonical_address(&own.address)
            && it.address.rsplit_once(':').is_some_and(|(host, _)| canonical_address(host) == address)
    };
    let mut others = members.iter().filter(|it| it.name != own.name && it.status == MemberStatus::Alive);
    others.find(|it| it.name.eq_ignore_ascii_case(&consul.name) || has_address(it))
}
