//! Applies the table in `view::startup` to requests: which of them wait for the catalog, and which fail without it.
//!
//! The handlers of lookups decide for themselves with [`Call::expect_answer`], because that depends on what they find.

use crate::node::request::RequestError;
use crate::serve::api::App;
use crate::serve::api::access::Caller;
use crate::serve::api::call::Call;
use crate::serve::api::call::exchange::refused;
use crate::serve::api::call::query::wanted_cluster;
use crate::serve::api::call::query::{QueryString, ReadOptions, WaitLimits, parse_index};
use crate::serve::api::call::recording::PURPOSE_HEADER;
use crate::serve::api::call::reply::{Failure, HttpReply, set_header};
use crate::serve::api::reads::catalog::last_contact_ms;
use crate::serve::clusters::ANY;
use crate::view::{ReadKind, View};
use http::HeaderMap;

/// What an endpoint needs of a catalog that has not arrived yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CatalogUse {
    /// It reads only this host's state.
    Nothing,
    /// It counts as having a primary until its handler knows better.
    Lookup,
    Listing,
    Overview,
    /// It holds its events back instead of failing, whatever the purpose of its sender.
    Stream,
}

fn has_purpose(headers: &HeaderMap, purpose: &str) -> bool {
    headers
        .get(&PURPOSE_HEADER)
        .is_some_and(|stated| stated.as_bytes().eq_ignore_ascii_case(purpose.as_bytes()))
}

/// What the sender says about its purpose outranks the `usual` kind of the read.
fn stated_kind(headers: &HeaderMap, usual: ReadKind) -> ReadKind {
    if has_purpose(headers, "monitor") {
        ReadKind::Overview
    } else if !has_purpose(headers, "template") {
        usual
    } else if matches!(usual, ReadKind::Lookup { .. } | ReadKind::Update) {
        ReadKind::Update
    } else {
        ReadKind::Listing
    }
}

/// 500, which Consul returns without a leader, and its clients retry.
fn incomplete(view: &View) -> Failure {
    Failure::internal(format!(
        "No complete catalog: the agent {}; see `shoal doctor`",
        view.catalog_state().describe()
    ))
}

impl App {
    /// Holds a read of the catalog while that is expected, and fails if the read cannot be answered then.
    pub(crate) async fn await_catalog(
        &self,
        caller: Caller,
        needs: CatalogUse,
        query: &QueryString,
        headers: &HeaderMap,
    ) -> Result<(), Failure> {
        let mut kind = match needs {
            CatalogUse::Nothing => return Ok(()),
            CatalogUse::Lookup => stated_kind(headers, ReadKind::Lookup { has_primary: true }),
            CatalogUse::Listing => stated_kind(headers, ReadKind::Listing),
            CatalogUse::Overview => stated_kind(headers, ReadKind::Overview),
            CatalogUse::Stream => ReadKind::Overview,
        };
        let view = self.view.load();
        let cluster = wanted_cluster(query, &self.info.datacenter);
        let has_earlier_answer =
            parse_index(query.get("index")).is_some_and(|index| index != 0 && view.is_behind_index(index));
        drop(view);
        if kind == ReadKind::Overview {
            self.view.settled_after_start().await;
        } else if has_earlier_answer && cluster.is_none_or(|name| name == ANY) {
            if kind != ReadKind::Listing {
                kind = ReadKind::Update;
            }
            let limits =
                WaitLimits { default: self.info.limits.wait_default, max: self.info.limits.wait_max };
            let options =
                ReadOptions::parse(query, headers, cluster.unwrap_or(&self.info.datacenter), limits)?;
            let permit = self.waiter_permit(caller)?;
            // If the time is over, the check below fails.
            let ready = std::pin::pin!(tokio::time::timeout(self.shorten(options.wait), self.view.ready()));
            drop(self.wait_with(&permit, ready).await?);
        } else {
            self.view.settled().await;
        }
        if self.view.has_ended_early() {
            return Err(refused(RequestError::ShuttingDown));
        }
        let view = self.view.load();
        // A linked cluster has a state of its own.
        let is_linked = cluster.is_some_and(|name| view.cluster(name).is_some());
        if is_linked || view.can_answer(|| kind) { Ok(()) } else { Err(incomplete(&view)) }
    }
}

impl Call {
    pub(crate) fn is_for_template(&self) -> bool {
        has_purpose(&self.headers, "template")
    }

    /// Fails unless `view` can answer a read of this `kind`.
    pub(crate) fn expect_answer(&self, view: &View, kind: impl FnOnce() -> ReadKind) -> Result<(), Failure> {
        if view.can_answer(|| stated_kind(&self.headers, kind())) { Ok(()) } else { Err(incomplete(view)) }
    }
}

/// Marks a response as coming from a view that may be incomplete, as Consul marks a stale one without a leader.
pub(crate) fn mark_incomplete(app: &App, reply: &mut HttpReply) {
    let view = app.view.load();
    if view.catalog_state().is_confirmed() {
        return;
    }
    set_header(reply, "x-shoal-catalog", view.catalog_state().as_str());
    if view.saved_age_ms().is_none() && reply.headers().contains_key("x-consul-knownleader") {
        let runs_for_ms = u64::try_from(app.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        set_header(reply, "x-consul-knownleader", "false");
        set_header(
            reply,
            "x-consul-lastcontact",
            &runs_for_ms.max(last_contact_ms(&view)).max(1).to_string(),
        );
    }
}
