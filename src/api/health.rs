//! `health/*`: instances with their checks, and checks by themselves.

use super::catalog::CatalogRead;
use super::filter::{self, Filter};
use super::query::{QueryString, parse_passing};
use super::reply::HandlerResult;
use super::route::Call;
use super::shapes::{HealthCheck, ServiceEntry};
use super::topics::IndexScope;
use crate::model::CheckStatus;
use crate::view::{self, Candidate, PreferenceScope};
use http::{HeaderMap, Uri};

/// Number of instances in an answer that are kept as a last resort.
const LAST_RESORT_HEADER: &str = "x-shoal-last-resort";

/// What a request below `/preferred` stands for. That base path is for clients such as Traefik, which cannot be told to send a
/// parameter.
pub(super) fn below_preferred(uri: &Uri) -> Option<Uri> {
    let rest =
        uri.path_and_query()?.as_str().strip_prefix("/preferred").filter(|rest| rest.starts_with("/v1/"))?;
    if !rest.starts_with("/v1/health/service/") {
        return rest.parse().ok();
    }
    format!("{rest}{}preferred", if uri.query().is_some() { '&' } else { '?' }).parse().ok()
}

/// What the index of `health/service` covers for a request with these parameters.
pub(super) fn index_scope<'a>(name: &'a str, query: &QueryString) -> IndexScope<'a> {
    let is_ranked = query.has("ranked") || query.has("preferred") || parse_passing(query).unwrap_or(false);
    if is_ranked { IndexScope::Ranks(name) } else { IndexScope::Service(name) }
}

pub(super) async fn service(call: &Call) -> HandlerResult {
    let options = call.read_options()?;
    let name = call.id_or("Missing service name")?;
    let passing = parse_passing(&call.query)?;
    let filter = Filter::of_read(&options, filter::SERVICE_ENTRY)?;
    let read = call.read_with(options, index_scope(name, &call.query)).await?;
    let view = &*read.view;
    let last_resort = view.is_last_resort(name);
    let shapes = || {
        let mut found: Vec<(Candidate<'_>, ServiceEntry<'_>)> = read
            .instances(name)
            .into_iter()
            .filter(|(node, instance)| !passing || node.is_usable(instance, last_resort))
            .map(|(node, it)| (node, it, ServiceEntry::new(node, it, last_resort, view.datacenter())))
            .filter(|(.., shape)| filter.keeps(shape))
            .map(|(node, it, shape)| ((node, it, node.health_of(it, last_resort)), shape))
            .collect();
        let scope = view.scope_for(call.caller.ip());
        if call.query.has("ranked") {
            let fitting = found.iter_mut().filter(|(candidate, _)| competes(*candidate, &call.query));
            let (candidates, shapes): (Vec<_>, Vec<_>) =
                fitting.map(|(candidate, shape)| (*candidate, shape)).unzip();
            shapes
                .into_iter()
                .zip(view.rank(&candidates, scope))
                .for_each(|(shape, rank)| shape.set_rank(rank));
        } else if call.query.has("preferred") {
            found.retain(|((.., health), _)| health.is_usable());
            view.keep_preferred(&mut found, scope, |(candidate, _)| *candidate);
        } else if passing {
            let scope = if view.preference().in_passing { scope } else { PreferenceScope::Silence };
            view.keep_preferred(&mut found, scope, |(candidate, _)| *candidate);
        }
        let held = found.iter().filter(|((node, it, _), _)| last_resort && node.is_held(it)).count();
        let mut headers = HeaderMap::new();
        if held > 0 {
            headers.insert(LAST_RESORT_HEADER, held.into());
        }
        (found.into_iter().map(|(_, shape)| shape).collect::<Vec<_>>(), headers)
    };
    read.share_service(call, shapes).await
}

/// Whether an instance gets a rank: it is usable, and has the node and the named port that the caller asks for.
fn competes((node, instance, health): Candidate<'_>, query: &QueryString) -> bool {
    let (on, port) = (query.get("node"), query.get("port"));
    health.is_usable()
        && (on.is_empty() || node.record.name.as_str().eq_ignore_ascii_case(on))
        && (port.is_empty() || instance.record.read().named_port(port).is_some())
}

pub(super) async fn checks(call: &Call) -> HandlerResult {
    let options = call.read_options()?;
    let name = call.id_or("Missing service name")?;
    let filter = Filter::of_read(&options, filter::HEALTH_CHECK)?;
    let read = call.read_with(options, IndexScope::Service(name)).await?;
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
    read.share(call, shapes).await
}

pub(super) async fn node(call: &Call) -> HandlerResult {
    let options = call.read_options()?;
    let name = call.id_or("Missing node name")?;
    let filter = Filter::of_read(&options, filter::HEALTH_CHECK)?;
    let read = call.read_with(options, IndexScope::Node(name)).await?;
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

pub(super) async fn state(call: &Call) -> HandlerResult {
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
    let own = node.node_checks().map(move |c| HealthCheck::new(node, None, c));
    let of_instances = node
        .instances
        .values()
        .flat_map(move |i| i.checks.values().map(move |c| HealthCheck::new(node, Some(i), c)));
    own.chain(of_instances)
}
