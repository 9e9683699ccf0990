//! Calls for operators: the keys of the cluster, and the diagnostic of an agent. The hidden ones serve the registrars,
//! such as `shoal consul`.

use super::calls::encode;
use super::{Client, Error};
use crate::model::{ClusterLink, Examination, KeyId, KeyMaterial};
use serde_json::{Value, json};

impl Client {
    /// Makes all agents of the cluster accept `key`; returns its id.
    pub async fn install_key(&self, key: &KeyMaterial) -> Result<KeyId, Error> {
        self.put("/v1/shoal/keyring/install", Some(&json!({"Key": key.to_base64()}))).await?;
        Ok(key.id())
    }

    /// Makes all agents encrypt with this key.
    pub async fn use_key(&self, id: KeyId, force: bool) -> Result<(), Error> {
        let force = if force { "?force" } else { "" };
        self.put(&format!("/v1/shoal/keyring/use/{id}{force}"), None).await
    }

    /// Makes all agents stop accepting this key.
    pub async fn remove_key(&self, id: KeyId, force: bool) -> Result<(), Error> {
        let force = if force { "?force" } else { "" };
        self.put(&format!("/v1/shoal/keyring/remove/{id}{force}"), None).await
    }

    /// The links of the agent's cluster with others.
    pub async fn links(&self) -> Result<Vec<ClusterLink>, Error> {
        self.get("/v1/shoal/links").await
    }

    /// Runs the agent's diagnostic: the agent inspects itself, its host, and the network path to `node`, or
    /// to some members if `node` is `None`. This takes two seconds. `shoal doctor` interprets the result.
    pub async fn examine(&self, node: Option<&str>) -> Result<Examination, Error> {
        let of = node.map(|node| format!("?node={}", encode(node))).unwrap_or_default();
        self.get(&format!("/v1/shoal/doctor{of}")).await
    }

    /// Registers an instance by its definition in the API's format. Existing checks keep their status.
    #[doc(hidden)]
    pub async fn register_definition(&self, definition: &Value) -> Result<(), Error> {
        self.put("/v1/agent/service/register?replace-existing-checks=true", Some(definition)).await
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
