//! `shoal/resolve`: the addresses that `shoal resolve` prints, for programs without a client library.

use crate::serve::api::call::Call;
use crate::serve::api::call::reply::HandlerResult;
use crate::serve::api::reads::lookups;
use crate::serve::api::reads::pieces::JsonPiece;
use crate::serve::api::reads::topics::IndexScope;
use crate::view::{FoundInstance, Health};
use serde::Serialize;
use std::collections::BTreeMap;

#[derive(Serialize)]
struct ResolvedInstance<'a> {
    endpoint: String,
    address: String,
    port: u16,
    node: &'a str,
    id: &'a str,
    tags: Vec<&'a str>,
    meta: BTreeMap<&'a str, &'a str>,
    weight: u16,
    status: Health,
    /// Its server is known not to use TCP.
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
