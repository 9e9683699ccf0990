//! The proxies that an agent knows, for `shoal status` and the doctor.

use shoal::client::{Client, Error};
use shoal_types::api::ProxyListing;

/// `None` if the agent is too old to know any.
pub(in crate::cli) async fn fetch(client: &Client) -> Result<Option<ProxyListing>, Error> {
    match client.get_with_index("/v1/shoal/proxies").await {
        Ok((listing, _)) => Ok(Some(listing)),
        Err(Error::Api { status: 404, .. }) => Ok(None),
        Err(error) => Err(error),
    }
}
