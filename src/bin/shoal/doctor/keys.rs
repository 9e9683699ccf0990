//! Asks an agent about its cluster's keys.

use shoal::client::{Client, Error};
use shoal_types::api::{KeyCensus, KeyReport};

pub(crate) async fn key_census(client: &Client) -> Result<KeyCensus, Error> {
    Ok(client.get_with_index::<KeyCensus>("/v1/shoal/keyring").await?.0.with_totals())
}

pub(crate) async fn key_report(client: &Client) -> Result<KeyReport, Error> {
    Ok(client.get_with_index("/v1/shoal/migration").await?.0)
}
