//! The API of this host's Consul agent, from version 1.7.

use super::original::{AgentNode, Directory};
use crate::registrar::instance::ReportedState;
use crate::registrar::read_token;
use crate::registrar::registrations::Registry;
use bytes::Bytes;
use http::response::Parts;
use http::{Method, Request};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::body::Incoming;
use percent_encoding::{NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use shoal::client::{Check, Error, ServiceInstance};
use shoal::host::outbound::{ServerUrl, TlsSettings, read_body, read_reason};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Maximum time for an answer. It is longer than the wait of the blocking queries.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
const ANSWER_BYTES_MAX: usize = 256 << 20;

pub(in crate::registrar) fn encode(text: &str) -> PercentEncode<'_> {
    utf8_percent_encode(text, NON_ALPHANUMERIC)
}

pub(crate) struct ConsulAgent {
    pub(crate) url: ServerUrl,
    pub(crate) tls: TlsSettings,
    /// It has precedence over `token`.
    pub(crate) token_file: Option<PathBuf>,
    pub(crate) token: Option<String>,
    /// Whether a response has said that ACLs hide a part of it, as Consul does from version 1.11.
    pub(crate) was_filtered: AtomicBool,
}

/// The result of [`ConsulAgent::read_list`].
pub(super) struct BoundedList {
    /// `None` if the response is too long.
    pub(super) entries: Option<Vec<Value>>,
    /// Whether Consul says that ACLs hide some entries.
    pub(super) is_filtered: bool,
}

fn is_filtered(head: &Parts) -> bool {
    head.headers.get("x-consul-results-filtered-by-acls").is_some_and(|value| value == "true")
}

impl ConsulAgent {
    pub(super) async fn token(&self) -> Result<Option<String>, String> {
        match &self.token_file {
            Some(file) => read_token(file).await.map(Some),
            None => Ok(self.token.clone()),
        }
    }

    /// Returns the body of the answer, and its index.
    async fn call(&self, method: Method, path: &str, body: Bytes) -> Result<(Bytes, u64), Error> {
        self.with_timeout(path, async {
            let (head, body) = self.send(method, path, body).await?;
            self.was_filtered.fetch_or(is_filtered(&head), Ordering::Relaxed);
            let index = head.headers.get("x-consul-index").and_then(|it| it.to_str().ok()?.parse().ok());
            let body = read_body(body, ANSWER_BYTES_MAX).await.map_err(|e| self.failure(path, e))?;
            Ok((body, index.unwrap_or(0)))
        })
        .await
    }

    /// Reads a JSON array, but stops the download after `bytes_max`.
    pub(super) async fn read_list(&self, path: &str, bytes_max: usize) -> Result<BoundedList, Error> {
        self.with_timeout(path, async {
            let (head, body) = self.send(Method::GET, path, Bytes::new()).await?;
            let entries = match Limited::new(body, bytes_max).collect().await {
                Ok(body) => {
                    let entries: Option<Vec<Value>> =
                        serde_json::from_slice(&body.to_bytes()).map_err(|e| self.failure(path, e))?;
                    Some(entries.unwrap_or_default())
                }
                Err(error) if error.is::<LengthLimitError>() => None,
                Err(error) => return Err(self.failure(path, error)),
            };
            Ok(BoundedList { entries, is_filtered: is_filtered(&head) })
        })
        .await
    }

    /// Returns a successful response, whose body is still unread.
    async fn send(&self, method: Method, path: &str, body: Bytes) -> Result<(Parts, Incoming), Error> {
        let mut request = Request::builder().method(method).uri(path);
        if let Some(token) = self.token().await.map_err(|e| self.failure(path, e))? {
            request = request.header("x-consul-token", token);
        }
        let request = request.body(body).map_err(|e| self.failure(path, e))?;
        let response = self.url.send(&self.tls, request).await.map_err(|e| self.failure(path, e))?;
        let (head, body) = response.into_parts();
        if !head.status.is_success() {
            let message = format!("{}: {}: {}", self.describe(path), head.status, read_reason(body).await);
            return Err(Error::Api { status: head.status.as_u16(), message });
        }
        Ok((head, body))
    }

    async fn with_timeout<T>(
        &self,
        path: &str,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let late = |_| self.failure(path, format_args!("no answer within {} s", CALL_TIMEOUT.as_secs()));
        tokio::time::timeout(CALL_TIMEOUT, call).await.map_err(late)?
    }

    fn failure(&self, path: &str, problem: impl Display) -> Error {
        Error::Io { request: self.describe(path), source: std::io::Error::other(problem.to_string()) }
    }

    fn describe(&self, path: &str) -> String {
        format!("Consul at {}: {}", self.url, path.split('?').next().unwrap_or_default())
    }
}

impl Directory for ConsulAgent {
    const ORIGIN: &'static str = "consul";
    /// Consul refuses fields that its version does not know.
    const FIELDS: &'static [&'static str] = &["Tags", "Port", "Weights", "TaggedAddresses"];

    async fn read<T: DeserializeOwned>(&self, path: &str) -> Result<(T, u64), Error> {
        let (body, index) = self.call(Method::GET, path, Bytes::new()).await?;
        let invalid = |e: serde_json::Error| Error::Io { request: self.describe(path), source: e.into() };
        Ok((serde_json::from_slice(&body).map_err(invalid)?, index))
    }

    async fn put(&self, path: &str, body: &Value) -> Result<(), Error> {
        self.call(Method::PUT, path, body.to_string().into()).await.map(drop)
    }

    async fn maintain(&self, id: &str, enable: bool, reason: &str) -> Result<(), Error> {
        let (id, reason) = (encode(id), encode(reason));
        self.put(&format!("/v1/agent/service/maintenance/{id}?enable={enable}&reason={reason}"), &Value::Null)
            .await
    }

    fn accept(&self, node: &AgentNode) -> Result<(), Error> {
        if node.is_shoal {
            let want = "Consul's agent, but Shoal answers there. Name Consul's new port with --consul";
            return Err(Error::Invalid { what: "--consul", value: self.url.to_string(), want });
        }
        Ok(())
    }
}

impl Registry for ConsulAgent {
    const NAME: &'static str = "Consul's agent";

    async fn run(&self) -> Result<Option<u64>, Error> {
        self.node().await.map(|_| None)
    }

    async fn services(&self) -> Result<BTreeMap<String, ServiceInstance>, Error> {
        Ok(self.read("/v1/agent/services").await?.0)
    }

    async fn checks(&self) -> Result<BTreeMap<String, Check>, Error> {
        Ok(self.read("/v1/agent/checks").await?.0)
    }

    async fn register(&self, definition: &Value) -> Result<(), Error> {
        self.put("/v1/agent/service/register?replace-existing-checks=true", definition).await
    }

    async fn deregister(&self, id: &str) -> Result<(), Error> {
        match self.put(&format!("/v1/agent/service/deregister/{}", encode(id)), &Value::Null).await {
            // Before version 1.11 an unknown id is a 500.
            Err(Error::Api { status: 500, message }) if message.contains("Unknown service") => Ok(()),
            result => result,
        }
    }

    async fn report(&self, check: &str, state: &ReportedState) -> Result<(), Error> {
        let body = json!({"Status": state.status.as_str(), "Output": state.output});
        self.put(&format!("/v1/agent/check/update/{}", encode(check)), &body).await
    }
}
