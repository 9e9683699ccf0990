//! The rule of `docs/reference/preference.md`, step by step as the page numbers them. It shares no code with the agent.

use super::catalog::{AddressKind, HostState, ModelCatalog, ModelCluster, ModelInstance, pick};
use rand::RngExt as _;
use rand::rngs::SmallRng;
use shoal_protocol::model::CheckStatus;
use shoal_view::view::ZoneCallers;
use std::collections::BTreeSet;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AskedClusters {
    #[default]
    Own,
    Linked,
    Any,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AskedAddress {
    #[default]
    Any,
    Ipv4,
    Ipv6,
    /// As for xDS.
    NoName,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ModelRequest {
    pub(super) tags: Vec<&'static str>,
    pub(super) without_tag: Option<&'static str>,
    pub(super) named_port: bool,
    pub(super) node: Option<String>,
    pub(super) only_blue: bool,
    pub(super) only_passing: bool,
    pub(super) address: AskedAddress,
    pub(super) clusters: AskedClusters,
    /// As `?passing` without `prefer_in_passing`.
    pub(super) only_silence: bool,
    /// As a client that reads the checks itself.
    pub(super) only_priority: bool,
    pub(super) has_zone_preference: bool,
    pub(super) chooses_one: bool,
}

impl AskedClusters {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Own => "dc1",
            Self::Linked => "far",
            Self::Any => "any",
        }
    }
}

impl ModelRequest {
    /// A request of a local caller that selects instances in any way.
    pub(super) fn draw(catalog: &ModelCatalog, rng: &mut SmallRng) -> Self {
        Self {
            tags: pick(rng, &[vec![], vec![], vec!["x"], vec!["Y"], vec!["x", "y"]]),
            named_port: rng.random_bool(0.2),
            node: rng.random_bool(0.1).then(|| pick(rng, &catalog.own.hosts).name()),
            only_blue: rng.random_bool(0.2),
            only_passing: rng.random_bool(0.3),
            clusters: pick(
                rng,
                &[AskedClusters::Own, AskedClusters::Own, AskedClusters::Any, AskedClusters::Linked],
            ),
            ..Self::of_local_caller(catalog)
        }
    }

    pub(super) fn of_local_caller(catalog: &ModelCatalog) -> Self {
        Self { has_zone_preference: catalog.settings.zone_callers != ZoneCallers::Xds, ..Self::default() }
    }
}

/// Instances with their weights.
pub(super) type Group = Vec<(ModelInstance, u16)>;

type Instances<'a> = Vec<&'a ModelInstance>;

/// The best group. There are several if the caller's zone overflows.
pub(super) fn groups(catalog: &ModelCatalog, request: &ModelRequest) -> Vec<Group> {
    let of = |cluster| in_cluster(catalog, cluster, request);
    let stays = match request.address {
        AskedAddress::NoName => of(&catalog.own).iter().any(|group| !group.is_empty()),
        _ => !usable(&catalog.own, request).is_empty(),
    };
    match request.clusters {
        AskedClusters::Own => of(&catalog.own),
        AskedClusters::Any if stays || writers(&catalog.own).is_some_and(|all| all.len() > 1) => {
            of(&catalog.own)
        }
        AskedClusters::Any | AskedClusters::Linked => of(&catalog.linked),
    }
}

/// The section "A single writer": the instances that pass, if the service has the option.
pub(super) fn writers(cluster: &ModelCluster) -> Option<Instances<'_>> {
    let passing = cluster
        .instances
        .iter()
        .filter(|it| passes_itself(it) && it.host.state != HostState::Failed && !it.host.is_drained);
    cluster.instances.iter().any(|it| it.asks_for_single_writer).then(|| passing.collect())
}

/// Steps 1 and 2: the instances that match, and are usable.
fn usable<'a>(cluster: &'a ModelCluster, request: &ModelRequest) -> Instances<'a> {
    let matches = |it: &&ModelInstance| {
        if it.address == AddressKind::Loopback && it.host.number != 1 {
            return false;
        }
        let has = |tag: &str| it.tags.iter().any(|own| own.eq_ignore_ascii_case(tag));
        request.tags.iter().all(|tag| has(tag))
            && !request.without_tag.is_some_and(has)
            && (it.has_named_port || !request.named_port)
            && (it.is_blue || !request.only_blue)
            && request.node.as_ref().is_none_or(|node| *node == it.host.name())
    };
    if let Some(writers) = writers(cluster) {
        return if writers.len() == 1 { writers.into_iter().filter(matches).collect() } else { Vec::new() };
    }
    let working = cluster.instances.iter().filter(|it| {
        it.status != CheckStatus::Critical && it.host.state != HostState::Failed && !it.host.is_drained
    });
    let (last_resorts, mut others): (Instances<'_>, Instances<'_>) =
        working.filter(matches).partition(|it| it.host.state == HostState::JustBack);
    others.retain(|it| passes(it) || !request.only_passing);
    let has_failed_over = last_resorts
        .iter()
        .any(|held| !others.is_empty() && others.iter().all(|it| it.priority > held.priority));
    if !others.iter().any(|it| passes(it)) && !has_failed_over {
        others.extend(last_resorts);
    }
    others
}

/// The section "Warnings of a host": the cluster without those, if the request overlooks them.
fn without_host_warnings(
    cluster: &ModelCluster,
    request: &ModelRequest,
    has_standbys: bool,
) -> Option<ModelCluster> {
    let mut clean = cluster.clone();
    clean.instances.iter_mut().for_each(|it| it.host.warns = false);
    let best = |found: Instances<'_>| found.iter().map(|it| it.priority).min();
    let passing = usable(&clean, request).into_iter().filter(|it| passes(it)).collect();
    let fails_over =
        has_standbys && best(passing).is_some_and(|primary| best(usable(cluster, request)) > Some(primary));
    (request.only_passing && (fails_over || writers(cluster).is_some())).then_some(clean)
}

fn in_cluster(catalog: &ModelCatalog, cluster: &ModelCluster, request: &ModelRequest) -> Vec<Group> {
    let applies = !catalog.settings.is_off && !cluster.instances.iter().any(|it| it.asks_for_all);
    let is_whole = applies && !request.only_silence;
    let clean = without_host_warnings(cluster, request, applies);
    let mut found = usable(clean.as_ref().unwrap_or(cluster), request);
    // Step 3.
    let lowest = found.iter().map(|it| it.priority).min();
    found.retain(|it| !applies || Some(it.priority) == lowest);
    if request.only_priority {
        return vec![weighted(found, request)];
    }
    // Step 4.
    found.retain(|it| match request.address {
        AskedAddress::Any => true,
        AskedAddress::Ipv4 => it.ipv4().is_some() || it.address == AddressKind::Name,
        AskedAddress::Ipv6 => it.ipv6().is_some() || it.address == AddressKind::Name,
        AskedAddress::NoName => it.address != AddressKind::Name,
    });
    // Step 5.
    let live: Vec<_> = cluster
        .hosts
        .iter()
        .filter(|it| !matches!(it.state, HostState::Failed | HostState::JustBack))
        .collect();
    let responding = live.iter().filter(|it| it.state != HostState::Silent).count();
    let eighths = if responding == live.len() { 8 } else { (8 * responding).div_ceil(live.len()) };
    let total = |all: &Instances<'_>| all.iter().map(|it| usize::from(weight(it).max(1))).sum::<usize>();
    let not_silent: Instances<'_> = found.iter().copied().filter(|it| !is_silent(it)).collect();
    let steady = not_silent
        .iter()
        .copied()
        .filter(|it| it.host.state != HostState::AgentSilent && (!is_whole || !flaps(it)))
        .collect();
    if applies
        && let Some(enough) =
            [steady, not_silent].into_iter().find(|rest| 2 * 8 * total(rest) >= eighths * total(&found))
    {
        found = enough;
    }
    // Step 6.
    let is_mixed = found.iter().any(|it| is_silent(it)) && found.iter().any(|it| !is_silent(it));
    let own_zone = catalog.own.hosts[0].location.0;
    let is_local = std::ptr::eq(cluster, &raw const catalog.own);
    if !is_whole
        || !is_local
        || !request.has_zone_preference
        || own_zone.is_empty()
        || is_mixed
        || found.is_empty()
    {
        return vec![weighted(found, request)];
    }
    let zone = |it: &ModelInstance| it.location.unwrap_or(it.host.location).0;
    let mut counted = found.clone();
    for is_fit in [|instance: &ModelInstance| weight(instance) > 0, passes] {
        if counted.iter().any(|instance| is_fit(instance)) {
            counted.retain(|instance| is_fit(instance));
        }
    }
    let capacity = |is_wanted: &dyn Fn(&str) -> bool| -> usize {
        counted.iter().filter(|it| is_wanted(zone(it))).map(|it| usize::from(it.weights.passing)).sum()
    };
    let hosts = |is_wanted: &dyn Fn(&str) -> bool| live.iter().filter(|it| is_wanted(it.location.0)).count();
    let has_enough = 10 * hosts(&|it| it == own_zone) * capacity(&|_| true)
        <= 12 * capacity(&|it| it == own_zone) * hosts(&|it| !it.is_empty());
    let zones: Vec<&str> = counted.iter().map(|it| zone(it)).collect::<BTreeSet<_>>().into_iter().collect();
    let subsets = (1..1_u32 << zones.len())
        .map(|bits| (0..).zip(&zones).filter(|(at, _)| bits >> at & 1 == 1).map(|(_, it)| *it).collect());
    let choices: Vec<Vec<&str>> = if has_enough { vec![vec![own_zone]] } else { subsets.collect() };
    let in_zones = |zones: &Vec<&str>| found.iter().copied().filter(|it| zones.contains(&zone(it))).collect();
    choices.iter().map(|zones| weighted(in_zones(zones), request)).collect()
}

/// The section "Warnings and weights".
fn weighted(group: Instances<'_>, request: &ModelRequest) -> Group {
    let responding: Instances<'_> = group.iter().copied().filter(|it| !is_silent(it)).collect();
    let reliable = if responding.is_empty() { group.clone() } else { responding };
    let has_no_weight = reliable.iter().all(|it| weight(it) == 0);
    let skips_warnings = request.chooses_one && reliable.iter().any(|it| passes(it));
    let weight = |it: &ModelInstance| {
        if has_no_weight && reliable.iter().any(|other| other.number == it.number) { 1 } else { weight(it) }
    };
    group.into_iter().filter(|it| passes(it) || !skips_warnings).map(|it| (it.clone(), weight(it))).collect()
}

fn passes(instance: &ModelInstance) -> bool {
    passes_itself(instance) && !instance.host.warns
}

/// A last resort always has a warning.
fn passes_itself(instance: &ModelInstance) -> bool {
    instance.status == CheckStatus::Passing && instance.host.state != HostState::JustBack
}

fn weight(instance: &ModelInstance) -> u16 {
    if passes(instance) { instance.weights.passing } else { instance.weights.warning }
}

fn flaps(instance: &ModelInstance) -> bool {
    matches!(instance.host.state, HostState::Flapping | HostState::JustBack)
}

/// Other members can check only ports at the host's own address.
pub(super) fn is_silent(instance: &ModelInstance) -> bool {
    match instance.host.state {
        HostState::Silent => true,
        HostState::AgentSilent => instance.address != AddressKind::OfHost,
        _ => false,
    }
}
