//! Lists objects at the API server, and follows their changes.
//!
//! A watch continues at the version of its last event, so its end loses nothing. Only if the server no longer has the events
//! since then are the objects listed again. See "Efficient detection of changes" in the API concepts of Kubernetes.

use super::objects::{KubeObject, ObjectTable};
use crate::outbound::{BodyLines, ServerUrl, TlsSettings, read_body, read_reason};
use crate::registrar::read_token;
use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{Request, StatusCode};
use hyper::body::Incoming;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::convert::Infallible;
use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// Objects in one answer of a list, and its maximum size in bytes.
const PAGE_OBJECTS: usize = 250;
const PAGE_BYTES_MAX: usize = 64 << 20;
/// Maximum number of objects of one kind. Kubernetes is tested with 10,000 Services.
const OBJECTS_MAX: usize = 100_000;
/// Maximum time for a whole list.
const LIST_TIMEOUT: Duration = Duration::from_secs(60);
/// The server ends a watch after this time. One that lasts [`WATCH_OVERDUE`] longer has lost its connection.
const WATCH_LASTS: Duration = Duration::from_secs(50);
const WATCH_OVERDUE: Duration = Duration::from_secs(10);
/// The pause after a request that ended soon doubles between these. Up to as much again is added at random, because all
/// nodes lose the server at the same moment.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(3);

pub(crate) struct KubernetesApi {
    pub(crate) url: ServerUrl,
    pub(crate) tls: TlsSettings,
    pub(crate) token_file: Option<PathBuf>,
}

#[derive(Debug)]
pub(super) struct ApiServerError {
    pub(super) text: String,
    /// The watch cannot continue at its version.
    needs_list: bool,
}

/// What is known of the objects of one kind.
#[derive(Debug, Default)]
pub(super) struct Followed<T> {
    /// `None` before the first list.
    pub(super) objects: Option<ObjectTable<T>>,
    /// Why they may be outdated.
    pub(super) problem: Option<String>,
}

impl KubernetesApi {
    /// Keeps `known` up to date. `path` ends with `?` or `&`.
    pub(super) async fn follow<T: DeserializeOwned>(
        &self,
        path: &str,
        known: &watch::Sender<Followed<T>>,
    ) -> Infallible {
        let (mut version, mut pause) = (None, PAUSE_MIN);
        loop {
            let began = Instant::now();
            let result = async {
                let version = match &mut version {
                    Some(version) => version,
                    None => {
                        let (objects, listed) = self.list(path).await?;
                        known.send_modify(|known| known.objects = Some(objects));
                        version.insert(listed)
                    }
                };
                let watched = timeout(WATCH_LASTS + WATCH_OVERDUE, self.watch(path, version, known)).await;
                watched.unwrap_or_else(|_| Err(self.error("it does not answer")))
            };
            match result.await {
                Err(error) if error.needs_list => version = None,
                Err(error) => known.send_modify(|known| known.problem = Some(error.text)),
                Ok(()) => {}
            }
            if began.elapsed() > PAUSE_MAX * 2 {
                pause = PAUSE_MIN;
            } else {
                sleep(pause.mul_f64(rand::random_range(1.0..2.0))).await;
                pause = PAUSE_MAX.min(pause * 2);
            }
        }
    }

    /// Returns all objects, and the version of the list.
    pub(super) async fn list<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<(ObjectTable<T>, String), ApiServerError> {
        #[derive(Deserialize)]
        struct ListPage<T> {
            metadata: ListMeta,
            items: Vec<KubeObject<T>>,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct ListMeta {
            resource_version: String,
            #[serde(default)]
            r#continue: String,
        }
        let list = async {
            let (mut objects, mut next) = (ObjectTable::new(), String::new());
            loop {
                // Without a version the answer is the newest state. That of a cache could be older than what is registered.
                let page = format!(
                    "{path}limit={PAGE_OBJECTS}&continue={}",
                    utf8_percent_encode(&next, NON_ALPHANUMERIC)
                );
                let body =
                    read_body(self.get(&page).await?, PAGE_BYTES_MAX).await.map_err(|e| self.error(e))?;
                let page: ListPage<T> = serde_json::from_slice(&body).map_err(|e| self.invalid(path, e))?;
                objects.extend(page.items.into_iter().map(|object| (object.key(), object)));
                if objects.len() > OBJECTS_MAX {
                    return Err(self.invalid(path, format_args!("more than {OBJECTS_MAX} objects")));
                }
                if page.metadata.r#continue.is_empty() {
                    return Ok((objects, page.metadata.resource_version));
                }
                next = page.metadata.r#continue;
            }
        };
        let late = || self.error(format_args!("no list within {} s", LIST_TIMEOUT.as_secs()));
        timeout(LIST_TIMEOUT, list).await.map_err(|_| late())?
    }

    /// Applies the events after `version`, and advances it, until the server ends the watch.
    async fn watch<T: DeserializeOwned>(
        &self,
        path: &str,
        version: &mut String,
        known: &watch::Sender<Followed<T>>,
    ) -> Result<(), ApiServerError> {
        #[derive(Deserialize)]
        struct WatchLine {
            r#type: String,
            object: Value,
        }
        let (from, seconds) = (utf8_percent_encode(version, NON_ALPHANUMERIC), WATCH_LASTS.as_secs());
        let query =
            format!("{path}watch=1&allowWatchBookmarks=true&timeoutSeconds={seconds}&resourceVersion={from}");
        let mut lines = BodyLines::new(self.get(&query).await?);
        known.send_if_modified(|known| known.problem.take().is_some());
        while let Some(line) = lines.next().await.map_err(|e| self.error(e))? {
            let WatchLine { r#type, object } =
                serde_json::from_slice(&line).map_err(|e| self.invalid(path, e))?;
            // 410: the version is too old. 504: it is too new, since the cluster was restored from a backup.
            if r#type == "ERROR" {
                let needs_list = matches!(object["code"].as_u64(), Some(410 | 504));
                return Err(ApiServerError { needs_list, ..self.error(&object["message"]) });
            }
            let reached = object["metadata"]["resourceVersion"].as_str().unwrap_or_default().to_owned();
            if r#type != "BOOKMARK" {
                let object = KubeObject::<T>::deserialize(object).map_err(|e| self.invalid(path, e))?;
                let mut count = 0;
                known.send_modify(|known| {
                    let objects = known.objects.get_or_insert_default();
                    if r#type == "DELETED" {
                        objects.remove(&object.key());
                    } else {
                        objects.insert(object.key(), object);
                    }
                    count = objects.len();
                });
                if count > OBJECTS_MAX {
                    return Err(ApiServerError { needs_list: true, ..self.error("too many objects") });
                }
            }
            *version = reached;
        }
        Ok(())
    }

    async fn get(&self, path: &str) -> Result<Incoming, ApiServerError> {
        let mut request = Request::get(path);
        if let Some(file) = &self.token_file {
            let token = read_token(file).await.map_err(|text| ApiServerError { text, needs_list: false })?;
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        let request = request.body(Bytes::new()).map_err(|e| self.error(e))?;
        let (head, body) = self.url.send(&self.tls, request).await.map_err(|e| self.error(e))?.into_parts();
        if head.status.is_success() {
            return Ok(body);
        }
        let reason = read_reason(body).await;
        let needs_list = head.status == StatusCode::GONE || reason.contains("Too large resource version");
        Err(ApiServerError { needs_list, ..self.error(format_args!("{}: {reason}", head.status)) })
    }

    fn invalid(&self, path: &str, problem: impl Display) -> ApiServerError {
        self.error(format_args!(
            "its answer to {} is not as expected: {problem}",
            path.trim_end_matches(['?', '&'])
        ))
    }

    fn error(&self, problem: impl Display) -> ApiServerError {
        ApiServerError { text: format!("the API server at {}: {problem}", self.url), needs_list: false }
    }
}
