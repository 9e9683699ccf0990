//! Tries some addresses of the services that this host looks up, for the plain doctor.
//!
//! Only a caller's host can tell that an address is unreachable, because checks run next to the server. Monitors run the plain doctor
//! regularly, so no server sees these connections, and the findings are notes.

use super::connections::{ConnectOutcome, failure_finding, udp_instances};
use super::finding::{DoctorFinding, Severity};
use futures_util::future::join_all;
use serde::Deserialize;
use shoal::client::{Client, Endpoint, Query};
use std::collections::BTreeSet;

const ADDRESSES_MAX: usize = 32;

/// A row of `/v1/shoal/resolve`.
#[derive(Debug, Deserialize)]
pub(super) struct ReturnedAddress {
    address: String,
    port: u16,
    pub(super) node: String,
    pub(super) id: String,
    #[serde(default)]
    pub(super) udp: bool,
}

pub(super) async fn returned_addresses(client: &Client, service: &str) -> Vec<ReturnedAddress> {
    let name: String = url::form_urlencoded::byte_serialize(service.as_bytes()).collect();
    let found = client.get_with_index(&format!("/v1/shoal/resolve/{}", name.replace('+', "%20"))).await;
    found.map(|(rows, _)| rows).unwrap_or_default()
}

/// Returns a note for each address that lookups return and that accepts no connection.
pub(crate) async fn unreachable_addresses(client: &Client, services: &[String]) -> Vec<DoctorFinding> {
    let mut lists = Vec::new();
    for service in services {
        let mut rows = returned_addresses(client, service).await;
        rows.retain(|row| row.port != 0 && !row.udp);
        lists.push((service, rows));
    }
    let tests = in_turns(lists).into_iter().map(async |(service, row)| {
        let outcome = ConnectOutcome::of_handshake(&row.address, row.port).await;
        let finding = failure_finding(format!("{} on {}", row.id, row.node), &outcome, Severity::Note)?;
        let instances = client.health(service, &Query::default()).await.ok()?;
        let seen = format!(
            "lookups of {service} return {}, which {}",
            Endpoint::join(&row.address, row.port),
            outcome.describe()
        );
        if udp_instances(&instances).contains(&(&row.node, &row.id)) {
            None
        } else {
            Some(finding.seen(seen))
        }
    });
    join_all(tests).await.into_iter().flatten().collect()
}

/// Takes one address of each service after another, so that a large service cannot crowd the others out.
fn in_turns<Name: Copy>(mut lists: Vec<(Name, Vec<ReturnedAddress>)>) -> Vec<(Name, ReturnedAddress)> {
    let (mut chosen, mut seen) = (Vec::new(), BTreeSet::new());
    while chosen.len() < ADDRESSES_MAX && !lists.is_empty() {
        lists.retain_mut(|(service, rows)| {
            let Some(row) = rows.pop() else { return false };
            if seen.insert((row.address.clone(), row.port)) {
                chosen.push((*service, row));
            }
            true
        });
    }
    chosen.truncate(ADDRESSES_MAX);
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_service_gets_its_turn_within_the_limit() {
        let row = |port| ReturnedAddress {
            address: "a".into(),
            port,
            node: String::new(),
            id: String::new(),
            udp: false,
        };
        let lists = [("large", 100..900), ("small", 1..3), ("same", 1..3), ("empty", 0..0)];

        let chosen = in_turns(lists.map(|(name, ports)| (name, ports.map(row).collect())).into());

        let count = |name| chosen.iter().filter(|(service, _)| *service == name).count();
        assert_eq!(["large", "small", "same"].map(count), [30, 2, 0]);
    }
}
