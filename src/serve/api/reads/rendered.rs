//! Shares rendered answers between requests. Each question is rendered only once per change.
//!
//! The key of an answer is the text of the request's path and query, without the parameters that only say how
//! long to wait. The answer is valid while the index of what was asked for is the same, because this index
//! rises with every visible change, and while no check in it has a new output. Distances change without
//! an index, so each request sorts a list of instances itself.
//!
//! - When a change wakes many requests with the same question, one of them renders the answer. The others wait
//!   for it.
//! - Afterwards the answer stays in a cache, for requests that come later. The cache is limited in number and
//!   bytes. When it is full, it drops the older half.
//! - An outdated list of instances is the start for the next one, which shares its unchanged [pieces](super::pieces).
//! - If the instances of a service are in the cache under the exact text of a request, the request is answered
//!   before it is parsed.

use super::pieces::{JsonPiece, SharedBody};
use super::topics::{IndexScope, Revision};
use crate::serve::api::App;
use crate::serve::api::access::Caller;
use crate::serve::api::call::reply::{Failure, Freshness, HttpReply, with_json};
use crate::serve::api::reads::catalog::last_contact_ms;
use crate::view::{KeptLookup, PreferenceScope, View};
use axum::body::Body;
use http::header::{HeaderMap, HeaderValue};
use http::request::Parts;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::OnceCell;

/// Maximum number of answers in one of the two halves.
const ANSWERS_MAX: usize = 1_024;
/// Maximum number of bytes in a half, besides twice its longest list of instances. Other answers that are longer are not cached.
const BYTES_MAX: usize = 8 << 20;
/// What a kept lookup needs for each instance of its service, even if that is not listed.
const KEPT_BYTES: usize = 16;
/// Longer questions are not cached.
const QUESTION_BYTES_MAX: usize = 1_024;

/// Parameters that have no effect on the answer.
const WAITING: [&str; 2] = ["index", "wait"];

/// A rendered answer with its headers.
#[derive(Debug)]
pub(crate) struct CachedResponse {
    /// The requested service, decoded; `None` if requests have to be parsed to get this answer.
    service: Option<Box<str>>,
    /// Whether it depends on the ranks of the instances.
    pub(crate) is_ranked: bool,
    /// Whether it is a lookup that has no instance for its caller.
    pub(crate) is_empty: bool,
    revision: Revision,
    headers: HeaderMap,
    body: SharedBody,
    /// What the body was made of, if that is worth keeping, and the instances of its service.
    pub(crate) kept: Option<(KeptLookup<JsonPiece>, usize)>,
}

impl CachedResponse {
    /// `headers` are added to those that all reads have.
    pub(crate) fn new(
        service: Option<&str>,
        revision: Revision,
        headers: HeaderMap,
        body: SharedBody,
    ) -> Self {
        let mut reply = with_json(Body::empty());
        Freshness { index: revision.index, last_contact_ms: 0, cached: false }.apply(&mut reply);
        let mut all = std::mem::take(reply.headers_mut());
        all.insert("x-consul-default-acl-policy", HeaderValue::from_static("allow"));
        all.extend(headers);
        Self {
            service: service.map(Box::from),
            is_ranked: false,
            is_empty: false,
            revision,
            headers: all,
            body,
            kept: None,
        }
    }

    fn bytes(&self) -> usize {
        self.body.len() + self.kept.as_ref().map_or(0, |(_, instances)| instances * KEPT_BYTES)
    }

    /// The same list, with the instances nearest to `near` first. It must have kept its lookup.
    pub(crate) fn sorted(&self, view: &View, near: &str, pretty: bool) -> Option<Self> {
        let body = self.body.sorted(&self.kept.as_ref()?.0, view, near, pretty);
        Some(Self { service: None, headers: self.headers.clone(), body, kept: None, ..*self })
    }

    /// The answer to one more request. The body is not copied.
    pub(crate) fn reply(&self, view: &View) -> HttpReply {
        let mut reply = self.body.response();
        *reply.headers_mut() = self.headers.clone();
        let contact = last_contact_ms(view);
        if contact > 0 {
            reply.headers_mut().insert("x-consul-lastcontact", HeaderValue::from(contact));
        }
        reply
    }
}

/// A question, and the state of its answer.
type ResponseKey = (Box<str>, Revision);

#[derive(Default)]
struct ResponseGenerations {
    newer: BTreeMap<Box<str>, Arc<CachedResponse>>,
    older: BTreeMap<Box<str>, Arc<CachedResponse>>,
    newer_bytes: usize,
    /// The longest list of instances that `newer` has had.
    longest_list: usize,
    /// Answers that are being rendered, while requests wait for them.
    next: BTreeMap<ResponseKey, Arc<OnceCell<Arc<CachedResponse>>>>,
}

impl ResponseGenerations {
    fn find(&self, question: &str) -> Option<&Arc<CachedResponse>> {
        self.newer.get(question).or_else(|| self.older.get(question))
    }

    fn keep(&mut self, question: &str, answer: &Arc<CachedResponse>) {
        let bytes = answer.bytes();
        if (bytes > BYTES_MAX && answer.kept.is_none()) || question.len() > QUESTION_BYTES_MAX {
            return;
        }
        if let Some(before) = self.newer.remove(question) {
            self.newer_bytes -= before.bytes();
        }
        self.older.remove(question);
        let list = if answer.kept.is_some() { bytes } else { 0 };
        self.longest_list = self.longest_list.max(list);
        if self.newer.len() >= ANSWERS_MAX || self.newer_bytes + bytes > BYTES_MAX + 2 * self.longest_list {
            self.older = std::mem::take(&mut self.newer);
            (self.newer_bytes, self.longest_list) = (0, list);
        }
        self.newer_bytes += bytes;
        self.newer.insert(question.into(), Arc::clone(answer));
    }
}

/// See the [module documentation](self).
#[derive(Default)]
pub(crate) struct Rendered(Mutex<ResponseGenerations>);

/// The part of one request in an answer that is being rendered. It ends when this value is dropped.
struct RenderShare<'a> {
    rendered: &'a Rendered,
    key: ResponseKey,
    cell: Option<Arc<OnceCell<Arc<CachedResponse>>>>,
}

impl Drop for RenderShare<'_> {
    fn drop(&mut self) {
        let mut answers = self.rendered.lock();
        // References are only added and dropped under the lock, so the last request sees that it is the last.
        self.cell = None;
        if answers.next.get(&self.key).is_some_and(|cell| Arc::strong_count(cell) == 1) {
            answers.next.remove(&self.key);
        }
    }
}

impl Rendered {
    fn lock(&self) -> MutexGuard<'_, ResponseGenerations> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The last answer to `question`, which may be outdated.
    pub(crate) fn latest(&self, question: &str) -> Option<Arc<CachedResponse>> {
        self.lock().find(&without_waiting(question)).cloned()
    }

    /// The answer to `question` in this state. Awaits `render` if no other request has done so.
    ///
    /// `woken` says that a change has just woken this request, and probably others with the same question.
    pub(crate) async fn share(
        &self,
        question: &str,
        revision: Revision,
        woken: bool,
        render: impl Future<Output = Result<CachedResponse, Failure>>,
    ) -> Result<Arc<CachedResponse>, Failure> {
        let question = without_waiting(question);
        let part = {
            let mut answers = self.lock();
            if let Some(answer) = answers.find(&question).filter(|answer| answer.revision == revision) {
                return Ok(Arc::clone(answer));
            }
            let key = (Box::from(&*question), revision);
            let cell = Arc::clone(answers.next.entry(key.clone()).or_default());
            RenderShare { rendered: self, key, cell: Some(cell) }
        };
        let rendering = async {
            if woken {
                // Let the other requests run until they wait for this answer. Then they also share one that is
                // too long for the cache.
                tokio::task::yield_now().await;
            }
            let answer = Arc::new(render.await?);
            self.lock().keep(&question, &answer);
            Ok(answer)
        };
        let cell = part.cell.as_ref().expect("is dropped with its part");
        cell.get_or_try_init(|| rendering).await.map(Arc::clone)
    }
}

/// The question without the parameters that only say how long to wait.
fn without_waiting(question: &str) -> Cow<'_, str> {
    let Some((path, query)) = question.split_once('?') else { return Cow::Borrowed(question) };
    let waits = |part: &&str| WAITING.contains(&part.split('=').next().unwrap_or(part));
    if !query.split('&').any(|part| waits(&part)) {
        return Cow::Borrowed(question);
    }
    let rest: Vec<&str> = query.split('&').filter(|part| !waits(part)).collect();
    Cow::Owned(if rest.is_empty() { path.to_owned() } else { format!("{path}?{}", rest.join("&")) })
}

/// The key of a question in the cache. Callers for whom zones do not count get other answers to the same text.
pub(crate) fn key_for<'a>(question: &'a str, caller: Caller, view: &View) -> Cow<'a, str> {
    if view.scope_for(caller.ip()) == PreferenceScope::Zone {
        Cow::Borrowed(question)
    } else {
        Cow::Owned(format!("#{question}"))
    }
}

fn has_tenancy(headers: &HeaderMap) -> bool {
    ["x-consul-namespace", "x-consul-partition"].iter().any(|name| headers.contains_key(*name))
}

impl App {
    /// The cached answer to a GET, if it is still valid. Without a namespace or partition in the headers, path and query
    /// determine the answer.
    pub(crate) fn rendered(&self, request: &Parts) -> Option<HttpReply> {
        let question = request.uri.path_and_query()?.as_str();
        let view: Arc<View> = self.view.load();
        let caller = Caller::of(&request.extensions);
        let key = key_for(question, caller, &view);
        let answer = Arc::clone(self.rendered.lock().find(&key)?);
        if has_tenancy(&request.headers) || !view.catalog_state().is_confirmed() {
            return None;
        }
        let scope = if answer.is_ranked { IndexScope::Ranks } else { IndexScope::Service };
        let service = answer.service.as_deref()?;
        if scope(service).revision(&view) != answer.revision {
            return None;
        }
        if let Some(recorded) = self.recorded(caller, &request.headers) {
            recorded.record_cached(&view, service, !answer.is_empty);
        }
        Some(answer.reply(&view))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use futures_util::future::join_all;
    use std::sync::atomic::{AtomicUsize, Ordering};

    const WEB: &str = "/v1/health/service/web";
    const REVISION: Revision = Revision { index: 7, outputs: 1 };

    fn answer(bytes: usize) -> CachedResponse {
        CachedResponse::new(Some("web"), REVISION, HeaderMap::new(), SharedBody::whole(vec![b' '; bytes]))
    }

    fn keep(rendered: &Rendered, question: &str, bytes: usize) {
        rendered.lock().keep(question, &Arc::new(answer(bytes)));
    }

    /// Shares an answer of this length, and counts how often it is rendered.
    async fn share(
        rendered: &Rendered,
        question: &str,
        bytes: usize,
        count: &AtomicUsize,
    ) -> Arc<CachedResponse> {
        let render = async {
            count.fetch_add(1, Ordering::SeqCst);
            Ok(answer(bytes))
        };
        rendered.share(question, REVISION, true, render).await.expect("is rendered")
    }

    #[test]
    fn cached_answers_are_limited_in_number_and_bytes() {
        let rendered = Rendered::default();
        for n in 0..5 * ANSWERS_MAX {
            keep(&rendered, &format!("/v1/health/service/{n}"), 1);
        }
        let answers = rendered.lock();
        assert!(answers.newer.len() <= ANSWERS_MAX && answers.older.len() <= ANSWERS_MAX);
        assert!(answers.newer.len() + answers.older.len() > ANSWERS_MAX, "the newer half stays");
        drop(answers);
        let rendered = Rendered::default();
        keep(&rendered, "too long an answer", BYTES_MAX + 1);
        keep(&rendered, &"q".repeat(QUESTION_BYTES_MAX + 1), 1);
        assert!(rendered.lock().newer.is_empty());
        for n in 0..200 {
            keep(&rendered, &(n % 70).to_string(), (n % 5) << 20);
            let answers = rendered.lock();
            let bytes =
                |half: &BTreeMap<_, Arc<CachedResponse>>| half.values().map(|a| a.body.len()).sum::<usize>();
            assert_eq!(answers.newer_bytes, bytes(&answers.newer));
            assert!(bytes(&answers.newer) <= BYTES_MAX && bytes(&answers.older) <= BYTES_MAX, "after {n}");
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn requests_on_two_threads_share_one_rendering() {
        let (rendered, count) = (Arc::new(Rendered::default()), Arc::new(AtomicUsize::new(0)));
        for round in 1..=200 {
            let tasks = (0..20).map(|n| {
                let (rendered, count) = (Arc::clone(&rendered), Arc::clone(&count));
                tokio::spawn(async move {
                    let question = format!("{WEB}{round}?index={n}&passing&wait={n}s");
                    share(&rendered, &question, 10, &count).await;
                })
            });
            join_all(tasks).await.into_iter().for_each(|task| task.expect("no panic"));
            assert_eq!(count.load(Ordering::SeqCst), round);
        }
        assert!(rendered.lock().next.is_empty());
    }

    #[tokio::test]
    async fn requests_woken_together_share_an_answer_that_is_too_long_for_the_cache() {
        let (rendered, count) = (Rendered::default(), AtomicUsize::new(0));
        let all = join_all((0..20).map(|_| share(&rendered, WEB, BYTES_MAX + 1, &count))).await;
        assert!(all.iter().all(|answer| Arc::ptr_eq(answer, &all[0])));
        assert_eq!(count.load(Ordering::SeqCst), 1);
        assert!(rendered.lock().next.is_empty() && rendered.lock().newer.is_empty());
    }

    #[tokio::test]
    async fn another_request_renders_when_the_first_one_is_dropped() {
        let (rendered, count) = (Rendered::default(), AtomicUsize::new(0));
        let mut first = Box::pin(share(&rendered, WEB, 10, &count));
        let mut second = Box::pin(share(&rendered, WEB, 10, &count));
        assert!(first.as_mut().now_or_never().is_none() && second.as_mut().now_or_never().is_none());
        drop(first);
        assert_eq!(second.await.body.len(), 10);
        assert_eq!(count.load(Ordering::SeqCst), 1);
        let mut last = Box::pin(share(&rendered, "/v1/health/service/db", 10, &count));
        assert!(last.as_mut().now_or_never().is_none());
        drop(last);
        assert!(rendered.lock().next.is_empty(), "nobody waits");
    }

    #[test]
    fn parameters_for_waiting_do_not_belong_to_the_question() {
        for (text, question) in [
            ("/v1/catalog/nodes", "/v1/catalog/nodes"),
            ("/v1/catalog/nodes?index=7&wait=1m", "/v1/catalog/nodes"),
            ("/v1/catalog/nodes?stale&index=7&filter=index&wait", "/v1/catalog/nodes?stale&filter=index"),
            ("/v1/catalog/nodes?indexes=7", "/v1/catalog/nodes?indexes=7"),
        ] {
            assert_eq!(without_waiting(text), question);
        }
    }
}
