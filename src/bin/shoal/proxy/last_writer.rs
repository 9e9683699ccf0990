//! Finds out whether a single writer was drained after its instance had left the catalog.
//!
//! An operator fences a primary with a remote drain. If the primary's agent was stopped before, lookups have no instance that could
//! show that drain, although the server may still commit writes on its open connections. A linked cluster's drains cannot be seen at
//! all, so its writer counts as drained as soon as it has left.

use super::routes::{PeerAddress, PeerStanding, WriterRole};
use shoal::client::{Client, RankedInstance};
use shoal_types::Usability;
use shoal_types::api::DrainReport;

/// The last instance that was the writer.
#[derive(Debug, Default)]
pub(super) struct LastWriter(Option<RankedInstance>);

impl LastWriter {
    pub(super) fn update(&mut self, role: &WriterRole, all: &[RankedInstance]) {
        match role {
            WriterRole::HeldBy(_) => {
                self.0 = all.iter().find(|ranked| ranked.verdict == Usability::Usable).cloned();
            }
            WriterRole::NotApplicable => self.0 = None,
            WriterRole::Vacant | WriterRole::Conflict => {}
        }
    }

    /// Its address and standing, if `all` has no instance there and it counts as drained. `cluster` is where the service is looked up.
    pub(super) async fn drained_in_absence(
        &self,
        all: &[RankedInstance],
        cluster: Option<&str>,
        client: &Client,
    ) -> Option<(PeerAddress, PeerStanding)> {
        let writer = self.0.as_ref()?;
        let (peer, service) = (PeerAddress::of_instance(writer), &writer.instance.service);
        if all.iter().any(|ranked| PeerAddress::of_instance(ranked) == peer) {
            return None;
        }
        if let Some(cluster) = cluster
            && !client.status().await.ok()?.cluster?.eq_ignore_ascii_case(cluster)
        {
            return Some((peer, PeerStanding::Unlinked));
        }
        let (drains, _) = client.get_with_index::<Vec<DrainReport>>("/v1/shoal/drains").await.ok()?;
        let names_writer = |drain: &DrainReport| {
            let names_instance = |name: &str| name == service.id || name.eq_ignore_ascii_case(&service.name);
            drain.node.eq_ignore_ascii_case(&writer.instance.node.name)
                && drain.service.as_deref().is_none_or(names_instance)
        };
        drains.iter().any(names_writer).then_some((peer, PeerStanding::Drained))
    }
}
