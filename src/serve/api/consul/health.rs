//! `health/*`: instances with their checks, and checks by themselves.

use crate::model::{CheckStatus, InstanceCause};
use crate::serve::api::call::Call;
use crate::serve::api::call::recording::NothingFound;
use crate::serve::api::call::reply::{HandlerResult, with_warning};
use crate::serve::api::reads::catalog::CatalogRead;
use crate::serve::api::reads::filter::{self, Filter};
use crate::serve::api::reads::lookups::{self, HealthListing};
use crate::serve::api::reads::pieces::JsonPiece;
use crate::serve::api::reads::shapes::{HealthCheck, ServiceEntry};
use crate::serve::api::reads::topics::IndexScope;
use crate::view::{self, FoundInstance, InstanceRank, ReadKind};
use http::Uri;

/// What a request below `/preferred` stands for. That base path is for clients such as Traefik, which cannot be told to send a
/// parameter.
pub(crate) fn below_preferred(uri: &Uri) -> Option<Uri> {
    let rest =
        uri.path_and_query()?.as_str().strip_prefix("/preferred").filter(|rest| rest.starts_with("/v1/"))?;
    if !rest.starts_with("/v1/health/service/") {
        return rest.parse().ok();
    }
    format!("{rest}{}preferred", if uri.query().is_some() { '&' } else { '?' }).parse().ok()
}

pub(crate) async fn service(call: &Call) -> HandlerResult {
    let options = call.read_options()?;
    let name = call.id_or("Missing service name")?;
    let mut request = lookups::of_health(name, &call.query, &options)?;
    let listing = HealthListing::of(&call.query);
    let read = call.read_with(options, listing.index_scope(name)).await?;
    let view = &*read.view;
    request.scope = Some(listing.scope(view, call.caller.peer.ip()));
    let is_listed = |found: &&FoundInstance<'_>| match listing {
        HealthListing::All | HealthListing::Ranked => found.is_usable || !request.only_passing,
        HealthListing::Passing | HealthListing::Preferred => found.is_preferred(),
    };
    // Clients drop the instances without a rank.
    let is_used = |found: &&FoundInstance<'_>| {
        is_listed(found) && (listing != HealthListing::Ranked || found.rank.is_some())
    };
    call.expect_answer(view, || {
        if call.is_for_template() {
            view.template_read_kind(&request)
        } else {
            view.read_kind(&request, is_used)
        }
    })?;
    let single_writer = view.has_single_writer(name);
    let format = |found: &[FoundInstance<'_>]| {
        let mut piece = JsonPiece::new(
            found.iter().filter(is_listed),
            |found| {
                let mut entry = ServiceEntry::found(found, view.datacenter());
                if listing == HealthListing::Ranked {
                    entry = entry.ranked(found, single_writer);
                } else if found.rank.is_some_and(InstanceRank::is_standby) {
                    entry = entry.excluded(InstanceCause::Standby);
                }
                found.verdict.barred_by.into_iter().fold(entry, ServiceEntry::excluded)
            },
            read.pretty,
        );
        piece.is_used = found.iter().any(|found| is_used(&found));
        piece.held = found.iter().filter(is_listed).filter(|found| found.is_last_resort()).count();
        piece
    };
    let prefer = call.query.get("prefer");
    let is_ignored = !["", "passing"].contains(&prefer);
    let warning = is_ignored.then(|| format!("prefer={prefer:.40} is ignored: expected passing"));
    Ok(with_warning(read.share_service(call, &request, format).await?, warning))
}

pub(crate) async fn checks(call: &Call) -> HandlerResult {
    let options = call.read_options()?;
    let name = call.id_or("Missing service name")?;
    let filter = Filter::of_read(&options, filter::HEALTH_CHECK)?;
    let read = call.read_with(options, IndexScope::Ranks(name)).await?;
    let shapes = || -> Vec<HealthCheck<'_>> {
        let mut found: Vec<(&view::Node, &view::Instance)> = read
            .view
            .instances_of(name)
            .filter(|(node, _)| read.matches_node(node))
            .map(|(node, instance)| (&**node, &**instance))
            .collect();
        read.sort_by_distance(&mut found, |(node, _)| node);
        found
            .into_iter()
            .flat_map(|(node, i)| i.checks.values().map(move |c| HealthCheck::new(node, Some(i), c)))
            .filter(|shape| filter.keeps(shape))
            .collect()
    };
    call.expect_answer(&read.view, || {
        if read.view.knows_service(name) {
            ReadKind::Lookup { has_primary: !shapes().is_empty() }
        } else {
            ReadKind::Unknown
        }
    })?;
    let mut reply = read.share(call, shapes).await?;
    NothingFound::mark(&mut reply, read.view.service(name).is_none());
    Ok(reply)
}

pub(crate) async fn node(call: &Call) -> HandlerResult {
    let options = call.read_options()?;
    let name = call.id_or("Missing node name")?;
    let filter = Filter::of_read(&options, filter::HEALTH_CHECK)?;
    let read = call.read_with(options, IndexScope::Node(name)).await?;
    call.expect_answer(&read.view, || ReadKind::finding(read.view.node(name).is_some()))?;
    let shapes = || -> Vec<HealthCheck<'_>> {
        read.view
            .node(name)
            .filter(|_| read.options.peer.is_empty())
            .into_iter()
            .flat_map(|node| checks_of(node))
            .filter(|shape| filter.keeps(shape))
            .collect()
    };
    read.share(call, shapes).await
}

pub(crate) async fn state(call: &Call) -> HandlerResult {
    let options = call.read_options()?;
    let word = call.id_or("Missing check state")?;
    let filter = Filter::of_read(&options, filter::HEALTH_CHECK)?;
    let read = call.read_with(options, IndexScope::Checks).await?;
    let shapes = || -> Vec<HealthCheck<'_>> {
        let found = match word {
            "any" => in_state(&read, None),
            word => match CheckStatus::from_word(word) {
                Some(status) => in_state(&read, Some(status)),
                None => Vec::new(),
            },
        };
        found.into_iter().filter(|shape| filter.keeps(shape)).collect()
    };
    read.share(call, shapes).await
}

fn in_state(read: &CatalogRead, status: Option<CheckStatus>) -> Vec<HealthCheck<'_>> {
    let mut nodes: Vec<&view::Node> =
        read.view.nodes().map(|n| &**n).filter(|n| read.matches_node(n)).collect();
    read.sort_by_distance(&mut nodes, |node| node);
    nodes
        .into_iter()
        .flat_map(checks_of)
        .filter(|check| status.is_none_or(|status| check.status() == status.as_str()))
        .collect()
}

/// All checks on a node, starting with those of the node itself.
fn checks_of(node: &view::Node) -> impl Iterator<Item = HealthCheck<'_>> {
    let own = node.checks.values().map(move |c| HealthCheck::new(node, None, c));
    let of_instances = node
        .instances
        .values()
        .flat_map(move |i| i.checks.values().map(move |c| HealthCheck::new(node, Some(i), c)));
    std::iter::once(HealthCheck::of_agent(node)).chain(own).chain(of_instances)
}
