//! Requests to the API server: lists, watches, and its present version.

use super::objects::{KubeResource, ObjectKey, ObjectTable, ReceivedObject};
use crate::registrar::read_token;
use bytes::Bytes;
use http::header::{AUTHORIZATION, RETRY_AFTER, USER_AGENT};
use http::{Request, StatusCode};
use hyper::body::Incoming;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use shoal::host::outbound::{BodyLines, ServerUrl, TlsFiles, read_body, read_reason};
use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Objects in one answer of a list, and its maximum size in bytes.
const PAGE_OBJECTS: usize = 250;
const PAGE_BYTES_MAX: usize = 64 << 20;
/// Maximum number of objects of one kind. Kubernetes is tested with 10,000 Services.
pub(super) const OBJECTS_MAX: usize = 100_000;
/// Maximum time for the head of a response, and again for the body of a page.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a request is repeated after `Retry-After`, as in client-go, and the longest wait that is obeyed.
const RETRIES_MAX: u32 = 10;
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);

pub(crate) struct KubernetesApi {
    pub(crate) url: ServerUrl,
    /// The path in front of `/api`, as behind Rancher. Empty, or without a slash at its end.
    pub(crate) prefix: String,
    /// They are read for each request, because the kubelet replaces them.
    pub(crate) tls: TlsFiles,
    pub(crate) token_file: Option<PathBuf>,
}

/// Which objects of a kind to ask for.
#[derive(Debug, Clone)]
pub(super) struct ObjectScope {
    /// `None` for all.
    pub(super) namespace: Option<String>,
    /// Only pods have one.
    pub(super) node: Option<String>,
}

#[derive(Debug)]
pub(super) struct ApiServerError {
    pub(super) text: String,
    /// The server does not have the version that was asked for.
    pub(super) lacks_version: bool,
}

/// An open watch.
pub(super) struct ObjectWatch<'a> {
    server: &'a KubernetesApi,
    lines: BodyLines,
}

/// What a watch says.
pub(super) struct ObjectEvent<T> {
    pub(super) version: String,
    /// `None` for a bookmark. The object is `None` if it was deleted.
    pub(super) change: Option<(ObjectKey, Option<T>)>,
}

#[derive(Deserialize)]
struct ListPage<T> {
    metadata: ListMeta,
    items: Vec<T>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ListMeta {
    resource_version: String,
    #[serde(default)]
    r#continue: String,
}

impl ObjectScope {
    /// Ends with `?` or `&`.
    fn path<T: KubeResource>(&self) -> String {
        let namespace = self.namespace.as_ref().map(|it| format!("/namespaces/{it}")).unwrap_or_default();
        let node =
            self.node.as_ref().map(|it| format!("fieldSelector=spec.nodeName%3D{it}&")).unwrap_or_default();
        format!("/api/v1{namespace}/{}?{node}", T::PLURAL)
    }
}

impl KubernetesApi {
    /// The newest version of the cluster.
    pub(super) async fn version<T: KubeResource>(
        &self,
        scope: &ObjectScope,
    ) -> Result<String, ApiServerError> {
        // Without a selector the first object ends the search.
        let path = ObjectScope { node: None, ..scope.clone() }.path::<T>();
        Ok(self.page::<IgnoredAny>(&format!("{path}limit=1")).await?.metadata.resource_version)
    }

    /// Returns all objects, and the version of the list. It is never older than the call: a stale one, as client-go accepts
    /// at first, could bring back a pod that was deregistered.
    pub(super) async fn list<T: KubeResource>(
        &self,
        scope: &ObjectScope,
    ) -> Result<(ObjectTable<T>, String), ApiServerError> {
        let path = scope.path::<T>();
        if scope.node.is_some() {
            // Before Kubernetes 1.31, a plain list makes etcd read all pods of the cluster. The server's cache has an index.
            // With an old etcd and no changes of pods, as in a small cluster, the cache gives up after three seconds.
            let version = encoded(&self.version::<T>(scope).await?);
            let cached = format!("{path}resourceVersion={version}&resourceVersionMatch=NotOlderThan");
            match self.page::<ReceivedObject<T>>(&cached).await {
                Ok(ListPage { metadata, items }) if metadata.r#continue.is_empty() => {
                    return Ok((
                        items.into_iter().map(ReceivedObject::into_entry).collect(),
                        metadata.resource_version,
                    ));
                }
                Err(error) if !error.lacks_version => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        let (mut objects, mut next) = (ObjectTable::new(), String::new());
        // A server that keeps sending empty pages must not keep this busy.
        for _ in 0..OBJECTS_MAX / 10 {
            let ListPage { metadata, items } = self
                .page::<ReceivedObject<T>>(&format!("{path}limit={PAGE_OBJECTS}&continue={next}"))
                .await?;
            objects.extend(items.into_iter().map(ReceivedObject::into_entry));
            if objects.len() > OBJECTS_MAX {
                break;
            }
            if metadata.r#continue.is_empty() {
                return Ok((objects, metadata.resource_version));
            }
            next = encoded(&metadata.r#continue);
        }
        Err(self.error(format_args!("its list of {} is too long: expected at most {OBJECTS_MAX}", T::PLURAL)))
    }

    /// Watches for changes after `version`. The server ends the watch when it has `lasted`.
    pub(super) async fn watch<T: KubeResource>(
        &self,
        scope: &ObjectScope,
        version: &str,
        lasts: Duration,
    ) -> Result<ObjectWatch<'_>, ApiServerError> {
        let (path, from, seconds) = (scope.path::<T>(), encoded(version), lasts.as_secs());
        let query =
            format!("{path}watch=1&allowWatchBookmarks=true&timeoutSeconds={seconds}&resourceVersion={from}");
        Ok(ObjectWatch { server: self, lines: BodyLines::new(self.get(&query).await?) })
    }

    async fn page<T: DeserializeOwned>(&self, path: &str) -> Result<ListPage<T>, ApiServerError> {
        let body = self.within_timeout(read_body(self.get(path).await?, PAGE_BYTES_MAX)).await?;
        self.parse(&body.map_err(|e| self.error(e))?)
    }

    async fn get(&self, path: &str) -> Result<Incoming, ApiServerError> {
        let mut retries = 0;
        loop {
            let (head, body) = self.send(path).await?.into_parts();
            if head.status.is_success() {
                return Ok(body);
            }
            let reason = self.within_timeout(read_reason(body)).await?;
            let lacks_version =
                head.status == StatusCode::GONE || reason.contains("Too large resource version");
            let is_busy = head.status == StatusCode::TOO_MANY_REQUESTS || head.status.is_server_error();
            let seconds = head.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
            match seconds.filter(|_| is_busy && !lacks_version && retries < RETRIES_MAX) {
                Some(seconds) => sleep(Duration::from_secs(seconds).min(RETRY_AFTER_MAX)).await,
                None => {
                    return Err(ApiServerError {
                        lacks_version,
                        ..self.error(format_args!("{}: {reason}", head.status))
                    });
                }
            }
            retries += 1;
        }
    }

    async fn send(&self, path: &str) -> Result<http::Response<Incoming>, ApiServerError> {
        let of_file = |text| ApiServerError { text, lacks_version: false };
        let mut request = Request::get(format!("{}{path}", self.prefix))
            .header(USER_AGENT, format!("shoal/{}", env!("CARGO_PKG_VERSION")));
        if let Some(file) = &self.token_file {
            request =
                request.header(AUTHORIZATION, format!("Bearer {}", read_token(file).await.map_err(of_file)?));
        }
        let (request, tls) =
            (request.body(Bytes::new()).map_err(|e| self.error(e))?, self.tls.load().map_err(of_file)?);
        self.within_timeout(self.url.send(&tls, request)).await?.map_err(|e| {
            let advice =
                if e.is_unknown_issuer() { "; pass the cluster's CA certificate in --ca-file" } else { "" };
            self.error(format_args!("{e}{advice}"))
        })
    }

    async fn within_timeout<T>(&self, work: impl Future<Output = T>) -> Result<T, ApiServerError> {
        let late = |_| self.error(format_args!("no response within {} s", RESPONSE_TIMEOUT.as_secs()));
        timeout(RESPONSE_TIMEOUT, work).await.map_err(late)
    }

    fn parse<T: DeserializeOwned>(&self, json: &[u8]) -> Result<T, ApiServerError> {
        serde_json::from_slice(json)
            .map_err(|e| self.error(format_args!("its response is not as expected: {e}")))
    }

    pub(super) fn error(&self, problem: impl Display) -> ApiServerError {
        let text = format!("the API server at {}{}: {problem}", self.url, self.prefix);
        ApiServerError { text, lacks_version: false }
    }
}

impl ObjectWatch<'_> {
    /// Returns `None` when the server has ended the watch. Cancel-safe.
    pub(super) async fn next<T: KubeResource>(&mut self) -> Result<Option<ObjectEvent<T>>, ApiServerError> {
        #[derive(Deserialize)]
        struct WatchLine<O> {
            r#type: String,
            object: O,
        }
        let server = self.server;
        let Some(line) = self.lines.next().await.map_err(|e| server.error(e))? else { return Ok(None) };
        let kind = server.parse::<WatchLine<IgnoredAny>>(&line)?.r#type;
        if kind == "ERROR" {
            let status = server.parse::<WatchLine<serde_json::Value>>(&line)?.object;
            // 410: the version is too old. 504: it is too new.
            let lacks_version = matches!(status["code"].as_u64(), Some(410 | 504));
            return Err(ApiServerError { lacks_version, ..server.error(&status["message"]) });
        }
        if kind == "BOOKMARK" {
            #[derive(Deserialize)]
            struct Bookmark {
                metadata: ListMeta,
            }
            let version = server.parse::<WatchLine<Bookmark>>(&line)?.object.metadata.resource_version;
            return Ok(Some(ObjectEvent { version, change: None }));
        }
        let mut object = server.parse::<WatchLine<ReceivedObject<T>>>(&line)?.object;
        let version = std::mem::take(&mut object.metadata.resource_version);
        let (key, object) = object.into_entry();
        Ok(Some(ObjectEvent { version, change: Some((key, (kind != "DELETED").then_some(object))) }))
    }
}

fn encoded(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}
