//! Lets several processes hold one instance, for example while a program is being replaced.
//!
//! Each process sends a *holder*, a random number of its own, with its calls. The agent deregisters the
//! instance only when the last holder releases it. Earlier agents ignore holders: there the first process
//! that ends deregisters the instance.

use super::calls::encode;
use super::{Client, Error, Service, ServiceInstance, format_duration};
use crate::model::CheckStatus;
use serde_json::{Value, json};
use std::fmt;
use std::time::Duration;

/// The HTTP status for "other holders remain".
const HELD_BY_OTHERS: u16 = 409;

/// One of the processes that hold an instance. Displays as parameters of a query.
#[derive(Debug, Clone, Copy)]
pub(super) struct HolderId {
    number: u64,
    port: Option<u16>,
}

impl HolderId {
    /// With a `port`, it holds the instance only while that has this port.
    pub(super) fn new(port: Option<u16>) -> Self {
        Self { number: super::random::bits(), port }
    }
}

impl fmt::Display for HolderId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "holder={}", self.number)?;
        self.port.map_or(Ok(()), |port| write!(f, "&holder-port={port}"))
    }
}

impl Client {
    /// Registers an instance for one holder, who sends the first heartbeat next. `start` is the definition of a
    /// [`StartCheck`](super::start_check).
    pub(super) async fn register_held(
        &self,
        service: &Service,
        start: Option<Value>,
        holder: HolderId,
        takes_over: bool,
    ) -> Result<(), Error> {
        let take_over = if takes_over { "&take-over=true" } else { "" };
        let path = format!("/v1/agent/service/register?replace-existing-checks=true&{holder}{take_over}");
        let mut body = service.to_json()?;
        if let (Some(start), Some(Value::Array(checks))) = (start, body.get_mut("Checks")) {
            // The agent expects the holder's next heartbeat within the TTL of the last check.
            checks.insert(0, start);
        }
        self.put(&path, Some(&body)).await
    }

    /// Like [`Client::heartbeat_check`], for one holder.
    pub(super) async fn heartbeat_held(
        &self,
        check_id: &str,
        status: CheckStatus,
        note: &str,
        holder: HolderId,
    ) -> Result<(), Error> {
        let body = json!({"Status": status.as_str(), "Output": note});
        self.put(&format!("/v1/agent/check/update/{}?{holder}", encode(check_id)), Some(&body)).await
    }

    /// The instance of this host with this id, if there is one.
    pub(super) async fn local_service(&self, id: &str) -> Result<Option<ServiceInstance>, Error> {
        match self
            .with_purpose(crate::purpose::LookupPurpose::Monitor)
            .get(&format!("/v1/agent/service/{}", encode(id)))
            .await
        {
            Ok(service) => Ok(Some(service)),
            Err(e) if e.is_unknown() => Ok(None),
            Err(e) => Err(e),
        }
    }

    /// Puts the instance into maintenance unless other holders remain.
    pub(super) async fn drain_held(&self, id: &str, reason: &str, holder: HolderId) -> Result<(), Error> {
        let (id, reason) = (encode(id), encode(reason));
        let path = format!("/v1/agent/service/maintenance/{id}?enable=true&reason={reason}&{holder}");
        match self.put(&path, None).await {
            Err(Error::Api { status: HELD_BY_OTHERS, .. }) => Ok(()),
            answer => answer,
        }
    }

    /// Releases the instance. The agent deregisters it unless other holders remain.
    pub(super) async fn release_held(&self, id: &str, holder: HolderId) -> Result<(), Error> {
        match self.put(&format!("/v1/agent/service/deregister/{}?{holder}", encode(id)), None).await {
            Err(Error::Api { status: HELD_BY_OTHERS, .. }) => Ok(()),
            answer => answer,
        }
    }

    /// Registers an instance by its definition in the API's format. Existing checks keep their status.
    #[doc(hidden)]
    pub async fn register_definition(&self, definition: &serde_json::Value) -> Result<(), Error> {
        self.put("/v1/agent/service/register?replace-existing-checks=true", Some(definition)).await
    }

    /// Adds a TTL check to an instance of this host, or changes the TTL of this check.
    pub(super) async fn register_ttl_check(
        &self,
        id: &str,
        instance: &str,
        ttl: Duration,
    ) -> Result<(), Error> {
        let check = json!({
            "ID": id, "Name": "heartbeat", "ServiceID": instance, "TTL": format_duration(ttl), "Status": "passing",
        });
        self.put("/v1/agent/check/register", Some(&check)).await
    }

    /// Number of connections to the agent so far. While it stays the same, the agent has not restarted.
    pub(super) fn connections(&self) -> u64 {
        self.transport.connections()
    }

    /// Reports that the registrar `kind` runs for the node or engine `origin`. Returns how many of its instances the agent
    /// wants confirmed.
    #[doc(hidden)]
    pub async fn report_registrar(&self, kind: &str, origin: &str, is_following: bool) -> Result<u64, Error> {
        let path = format!("/v1/shoal/registrars/{kind}?following={is_following}&origin={}", encode(origin));
        let answer = self.exchange(http::Method::PUT, &path, bytes::Bytes::new()).await?;
        Ok(serde_json::from_slice::<Value>(&answer)
            .ok()
            .and_then(|it| it["unconfirmed"].as_u64())
            .unwrap_or(0))
    }

    /// Sends any PUT.
    #[doc(hidden)]
    pub async fn put_json(&self, path: &str, body: &Value) -> Result<(), Error> {
        self.put(path, Some(body)).await
    }

    /// Reports that `shoal consul` runs, with the results of relayed requests. The response has the next requests.
    #[doc(hidden)]
    pub async fn report_relayed(&self, results: &Value) -> Result<Value, Error> {
        let path = "/v1/shoal/registrars/consul?following=true";
        let answer = self.exchange(http::Method::PUT, path, results.to_string().into()).await?;
        Ok(serde_json::from_slice(&answer).unwrap_or_default())
    }

    /// The start time of the agent's process in milliseconds since 1970, which identifies this run. `None` if
    /// the agent does not report it.
    #[doc(hidden)]
    pub async fn agent_run(&self) -> Result<Option<u64>, Error> {
        let answer = self.agent_self().await?;
        Ok(answer["Stats"]["shoal"]["started_unix_ms"].as_str().and_then(|ms| ms.parse().ok()))
    }
}
