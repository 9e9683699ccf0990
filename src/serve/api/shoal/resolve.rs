//! `shoal/resolve`: the addresses that `shoal resolve` prints, for programs without a client library.

use crate::serve::api::call::Call;
use crate::serve::api::call::reply::HandlerResult;
use crate::serve::api::reads::lookups;
use crate::serve::api::reads::pieces::JsonPiece;
use crate::serve::api::reads::topics::IndexScope;
use crate::view::{FoundInstance, Health};
use serde::Serialize;
use std::collections::BTreeMap;

/// An instance that a lookup returns.
#[derive(Serialize)]
struct ResolvedInstance<'a> {
    /// `address` and `port` as they stand in a URL.
    endpoint: String,
    /// The instance's address, or else its node's address.
    address: String,
    /// The port, or 0 if there is none.
    port: u16,
    /// The name of the instance's node.
    node: &'a str,
    /// The instance's ID.
    id: &'a str,
    /// The instance's tags.
    tags: Vec<&'a str>,
    /// The instance's metadata.
    meta: BTreeMap<&'a str, &'a str>,
    /// The instance's [share of the traffic](reference/lookups.md#warnings-and-weights).
    weight: u16,
    /// The instance's health.
    ///
    /// Schema: `"passing" | "warning"`
    status: Health,
    /// Present and true if the server is known not to use TCP.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    udp: bool,
}

impl<'a> From<&FoundInstance<'a>> for ResolvedInstance<'a> {
    fn from(FoundInstance { node, instance, record, health, weight, .. }: &FoundInstance<'a>) -> Self {
        let address = if record.address.is_empty() {
            node.record.addr.ip().to_string()
        } else {
            record.address.to_owned()
        };
        Self {
            endpoint: match record.port {
                0 => address.clone(),
                port if address.contains(':') => format!("[{address}]:{port}"),
                port => format!("{address}:{port}"),
            },
            address,
            port: record.port,
            node: node.record.name.as_str(),
            id: record.id,
            tags: record.tags.clone(),
            meta: record.meta.iter().copied().collect(),
            weight: *weight,
            status: *health,
            udp: instance.record.excludes_tcp(),
        }
    }
}

pub(crate) async fn addresses(call: &Call) -> HandlerResult {
    let mut options = call.read_options()?;
    if options.near.is_empty() {
        "_agent".clone_into(&mut options.near);
    }
    let name = call.id_or("Missing service name")?;
    let mut request = lookups::of_health(name, &call.query.clone().with("preferred", ""), &options)?;
    let read = call.read_with(options, IndexScope::Ranks(name)).await?;
    let view = &*read.view;
    request.scope = Some(view.scope_for(call.caller.peer.ip()));
    call.expect_answer(view, || view.read_kind(&request, |found| found.is_preferred()))?;
    let format = |found: &[FoundInstance<'_>]| {
        let preferred = found.iter().filter(|found| found.is_preferred());
        JsonPiece::with_rear(
            preferred,
            |found| found.health != Health::Passing,
            ResolvedInstance::from,
            read.pretty,
        )
    };
    read.share_service(call, &request, format).await
}
