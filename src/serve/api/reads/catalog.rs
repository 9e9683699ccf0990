//! One read of the catalog: waits if it is a blocking query, and shares its response with other requests.

use super::pieces::{JsonPiece, SharedBody};
use super::rendered::{CachedResponse, key_for};
use super::topics::{IndexScope, Revision};
use crate::serve::api::call::Call;
use crate::serve::api::call::query::{ReadOptions, WaitLimits};
use crate::serve::api::call::recording::NothingFound;
use crate::serve::api::call::reply::{Failure, Freshness, HandlerResult, HttpReply, done, json, to_json};
use crate::view::{self, FoundInstance, KeptLookup, LookupRequest, View};
use http::{HeaderMap, StatusCode};
use serde::Serialize;
use std::sync::Arc;

/// Number of instances in an answer that are kept as a last resort.
const LAST_RESORT_HEADER: &str = "x-shoal-last-resort";
/// A change of a smaller service leaves no piece of its list as it was.
const KEPT_INSTANCES_MIN: usize = 25;

/// The view to answer from, and the options of the caller.
pub(crate) struct CatalogRead {
    pub(crate) view: Arc<View>,
    pub(crate) options: ReadOptions,
    revision: Revision,
    is_ranked: bool,
    /// About how many entries of the catalog the answer is made from.
    size: usize,
    pub(crate) pretty: bool,
}

impl Call {
    pub(crate) fn wait_limits(&self) -> WaitLimits {
        let limits = &self.app.info.limits;
        WaitLimits { default: limits.wait_default, max: limits.wait_max }
    }

    /// Loads the view for an answer. A blocking query waits first.
    pub(crate) async fn read(&self, question: IndexScope<'_>) -> Result<CatalogRead, Failure> {
        let options = self.read_options()?;
        self.read_with(options, question).await
    }

    pub(crate) fn read_options(&self) -> Result<ReadOptions, Failure> {
        ReadOptions::parse(&self.query, &self.headers, &self.app.info.datacenter, self.wait_limits())
    }

    pub(crate) async fn read_with(
        &self,
        options: ReadOptions,
        question: IndexScope<'_>,
    ) -> Result<CatalogRead, Failure> {
        let mut view = self.app.view_after(self.caller.peer, options.index, options.wait, question).await?;
        // The first entries of an arriving catalog have woken the request.
        if options.index != 0 && view.catalog_state().holds_lookups() {
            self.app.view.settled().await;
            view = self.app.view.load();
        }
        let revision = question.revision(&view);
        let size = match question {
            IndexScope::Service(name) | IndexScope::Ranks(name) => view.size_of(name),
            IndexScope::Node(name) | IndexScope::NodeOrId(name) => {
                find_node(&view, name).map_or(0, |node| node.instances.len())
            }
            IndexScope::Nodes => view.node_count(),
            IndexScope::Services => view.service_count(),
            _ => view.instance_count() + view.node_count(),
        };
        Ok(CatalogRead {
            size,
            view,
            options,
            revision,
            is_ranked: matches!(question, IndexScope::Ranks(_)),
            pretty: self.pretty(),
        })
    }

    /// Returns the id in the path. If it is empty, fails with the error text `missing`.
    pub(crate) fn id_or(&self, missing: &str) -> Result<&str, Failure> {
        if self.id.is_empty() { Err(Failure::bad(missing)) } else { Ok(&self.id) }
    }
}

impl CatalogRead {
    /// Answers this request alone.
    pub(crate) fn answer<T: Serialize>(&self, value: &T) -> HandlerResult {
        let mut reply = json(value, self.pretty)?;
        self.freshness().apply(&mut reply);
        Ok(reply)
    }

    /// Answers requests that a change has woken. Those with the same question share the answer, and only one
    /// of them calls `value`. Other requests rarely come together, and get an answer of their own.
    pub(crate) async fn share<T: Serialize>(&self, call: &Call, value: impl FnOnce() -> T) -> HandlerResult {
        // Distances change without a new index.
        if !self.is_woken() || !self.options.near.is_empty() {
            return Box::pin(call.app.lanes.run(self.size, || self.answer(&value()))).await;
        }
        let render = || {
            let body = SharedBody::whole(to_json(&value(), self.pretty)?);
            Ok(CachedResponse::new(None, self.revision, HeaderMap::new(), body))
        };
        // Boxed, so that a request takes no memory for it while it waits for a change.
        let answer = Box::pin(self.share_rendered(call, call.app.lanes.run(self.size, render))).await?;
        Ok(self.reply(&answer))
    }

    /// Answers with the instances of the service in the path. All requests with the same question share the
    /// answer until the service changes. For `format` see [`KeptLookup::update`].
    pub(crate) async fn share_service(
        &self,
        call: &Call,
        request: &LookupRequest,
        format: impl Fn(&[FoundInstance<'_>]) -> JsonPiece,
    ) -> HandlerResult {
        let update = |budget| {
            let latest = call.app.rendered.latest(&key_for(&call.question, call.caller.peer, &self.view));
            let earlier = latest.as_ref().and_then(|latest| Some(&latest.kept.as_ref()?.0));
            let kept =
                earlier.unwrap_or(&KeptLookup::default()).update(&self.view, request, budget, &format)?;
            Some(Ok(self.list(call, kept)))
        };
        // Random names would fill the cache with empty lists.
        if self.size == 0 {
            return Ok(self.reply(&self.list(call, KeptLookup::default())));
        }
        let answer = Box::pin(self.share_rendered(call, call.app.lanes.update(self.size, update))).await?;
        if request.near.is_empty() {
            return Ok(self.reply(&answer));
        }
        let sort = || answer.sorted(&self.view, &request.near, self.pretty);
        let sorted = call.app.lanes.run(self.size.min(self.view.node_count()), sort).await;
        Ok(self.reply(sorted.as_ref().unwrap_or(&answer)))
    }

    fn list(&self, call: &Call, kept: KeptLookup<JsonPiece>) -> CachedResponse {
        let is_sorted = !self.options.near.is_empty();
        // A request with `cached` has to be parsed each time, because its headers can be invalid. One for any cluster
        // can get another cluster the next time.
        let service = (!self.options.cached && !call.is_anywhere && !is_sorted).then_some(call.id.as_str());
        let mut headers = HeaderMap::new();
        let held: usize = kept.pieces().map(|piece| piece.held).sum();
        if held > 0 {
            headers.insert(LAST_RESORT_HEADER, held.into());
        }
        let mut answer =
            CachedResponse::new(service, self.revision, headers, SharedBody::list(&kept, self.pretty));
        answer.is_ranked = self.is_ranked;
        answer.is_empty = !kept.pieces().any(|piece| piece.is_used);
        answer.kept = (self.size >= KEPT_INSTANCES_MIN || is_sorted).then_some((kept, self.size));
        answer
    }

    async fn share_rendered(
        &self,
        call: &Call,
        render: impl Future<Output = Result<CachedResponse, Failure>>,
    ) -> Result<Arc<CachedResponse>, Failure> {
        let key = key_for(&call.question, call.caller.peer, &self.view);
        call.app.rendered.share(&key, self.revision, self.is_woken(), render).await
    }

    fn reply(&self, answer: &CachedResponse) -> HttpReply {
        let mut reply = answer.reply(&self.view);
        NothingFound::mark(&mut reply, answer.is_empty);
        if self.options.cached {
            self.freshness().apply(&mut reply);
        }
        reply
    }

    /// Whether the caller has an older answer. It has usually waited for this one.
    fn is_woken(&self) -> bool {
        self.options.index != 0 && self.options.index != self.revision.index
    }

    fn freshness(&self) -> Freshness {
        let cached = self.options.cached;
        Freshness { index: self.revision.index, last_contact_ms: last_contact_ms(&self.view), cached }
    }

    /// 404 without a body. The index allows the caller to wait until the requested item exists.
    pub(crate) fn nothing(&self) -> HttpReply {
        let mut reply = done();
        *reply.status_mut() = StatusCode::NOT_FOUND;
        self.freshness().apply(&mut reply);
        reply
    }

    /// Whether the node has all pairs of metadata that the caller asked for.
    pub(crate) fn matches_node(&self, node: &view::Node) -> bool {
        let wanted = &self.options.node_meta;
        // There are no peers, so no node is imported from one.
        self.options.peer.is_empty()
            && wanted.iter().all(|(key, value)| node.record.tags.get(key).map_or("", String::as_str) == value)
            && wanted.iter().all(|(key, _)| node.record.tags.contains_key(key))
    }

    /// Sorts by distance from the node that the caller named; see [`View::sort_by_distance`].
    pub(crate) fn sort_by_distance<T>(&self, items: &mut [T], node: impl Fn(&T) -> &view::Node) {
        self.view.sort_by_distance(&self.options.near, items, node);
    }
}

/// The age of the view in milliseconds; 0 if there is no peer. For a linked cluster, since its last
/// datagram.
pub(crate) fn last_contact_ms(view: &View) -> u64 {
    if view.member_count() < 2 && view.own_member().is_some() {
        return 0;
    }
    view.age_ms().unwrap_or(0)
}

/// Finds a node by name, or by the first characters of its identifier.
pub(crate) fn find_node<'a>(view: &'a View, name: &str) -> Option<&'a view::Node> {
    view.node(name).or_else(|| view.node_by_id_prefix(name)).map(|node| &**node)
}
