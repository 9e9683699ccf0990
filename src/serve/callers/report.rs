//! Turns the result of a survey into the responses of the API, which the command and the dashboard show.

use super::ANY_SERVICE;
use super::breadth::mark_broad;
pub use super::coverage::{SurveyScope, listed};

use super::coverage::{self, MemberNames, UnlistedMembers};
use super::queries::{is_defined, is_query};
use crate::core::callers::{ANY_CLUSTER, CallerRow, LookupInterface, MemberCallers, SurveyOutcome};
use crate::model::{ALL_INSTANCES_KEY, ServiceLocality};
use crate::view::{LookupRequest, PreferenceScope, View};
use shoal_types::api::{
    BroadlyUsedService, CallerGap, CallerReport, CoverageGapReason, DependencyEdge, DependencyGraph,
    ListedCaller, MissingName, MissingNames, ServiceCallers, UnusedService, UnusedServices,
    ZoneConcentration,
};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// A zone counts as overloaded if it has most of the calling hosts, and its instances get this many times the mean load.
const OVERLOAD_MIN: f64 = 1.5;

/// A finished survey, and the view that it is read with.
pub(crate) struct FinishedSurvey<'a> {
    pub(crate) members: &'a [MemberCallers],
    pub(crate) view: &'a View,
    pub(crate) unlisted: UnlistedMembers,
    pub(crate) scope: SurveyScope,
}

fn known(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

impl FinishedSurvey<'_> {
    pub(crate) fn of_service(&self, service: &str) -> CallerReport<ServiceCallers> {
        let mut callers = self.callers(|row| row.service != ANY_SERVICE);
        callers.sort_by_key(|it| Reverse((it.watching, it.last_unix_ms)));
        let concentration = self.concentration(service, &callers);
        let registered = is_defined(self.view, service);
        let caveat = callers.is_empty().then(|| self.caveat());
        let connections =
            super::connections::by_instance(self.members, service, self.view, self.scope.now_unix_ms);
        let result =
            ServiceCallers { service: service.to_owned(), registered, callers, concentration, connections };
        // It would be a mistake to conclude that nobody uses the query.
        let namesake = self.view.query(service).filter(|query| !query.service.eq_ignore_ascii_case(service));
        let gap = |name: &str| CallerGap {
            reason: CoverageGapReason::PreparedQuery,
            name: name.to_owned(),
            until_unix_ms: None,
        };
        CallerReport { caveat, ..self.report(result, namesake.map(|query| gap(&query.name))) }
    }

    pub(crate) fn unused(&self) -> CallerReport<UnusedServices> {
        let mut callers = self.callers(|_| true);
        mark_broad(&mut callers, self.view);
        let mut by_service: BTreeMap<&str, Vec<&ListedCaller>> = BTreeMap::new();
        for caller in callers.iter().filter(|caller| caller.asks_own_cluster()) {
            by_service.entry(&caller.service).or_default().push(caller);
        }
        let mut result = UnusedServices { unused: Vec::new(), used_only_by: Vec::new() };
        for name in self.view.services().map(|service| service.name.as_str()) {
            let callers = by_service.remove(name.to_lowercase().as_str()).unwrap_or_default();
            if callers.iter().any(|caller| !caller.is_broad) {
                continue;
            }
            let mut nodes: Vec<String> =
                self.view.instances_of(name).map(|(node, _)| node.record.name.to_string()).collect();
            let instances = nodes.len();
            nodes.dedup();
            let service = UnusedService { service: name.to_owned(), instances, nodes };
            if callers.is_empty() {
                result.unused.push(service);
            } else {
                let callers = callers.into_iter().map(ListedCaller::who_and_where).collect();
                result.used_only_by.push(BroadlyUsedService { service, callers });
            }
        }
        let caveat = (!result.unused.is_empty()).then(|| self.caveat());
        CallerReport { caveat, ..self.report(result, None) }
    }

    /// Who may use a service although nobody has looked it up.
    fn caveat(&self) -> String {
        let readers =
            self.callers(|row| row.service == ANY_SERVICE && row.interface != LookupInterface::Consul);
        let readers: BTreeSet<String> = readers
            .iter()
            .filter(|reader| reader.asks_own_cluster())
            .map(ListedCaller::who_and_where)
            .collect();
        let unseen = "programs with a fixed address or an older connection are not seen";
        if readers.is_empty() {
            return unseen.to_owned();
        }
        format!(
            "{unseen}, and readers of whole lists may use any service: {}",
            listed(readers.iter().map(String::as_str))
        )
    }

    pub(crate) fn missing(&self) -> CallerReport<MissingNames> {
        let mut callers =
            self.callers(|row| row.service != ANY_SERVICE && !self.leads_to_service(&row.service));
        callers.sort_by_key(|it| Reverse((it.count, it.last_unix_ms)));
        let missing = callers.into_iter().map(|caller| {
            let registered = caller.asks_own_cluster().then(|| self.view.service(&caller.service).is_some());
            MissingName { caller, registered, did_you_mean: None }
        });
        self.report(MissingNames { missing: missing.collect() }, None)
    }

    /// Names that have never existed are left to [`Self::missing`].
    pub(crate) fn graph(&self) -> CallerReport<DependencyGraph> {
        let mut edges: BTreeMap<_, (DependencyEdge, BTreeSet<String>)> = BTreeMap::new();
        let is_service = |row: &CallerRow| {
            self.view.service(&row.service).is_some()
                || (row.has_returned && row.service != ANY_SERVICE && !is_query(self.view, &row.service))
        };
        let mut callers = self.callers(is_service);
        mark_broad(&mut callers, self.view);
        for it in callers {
            let (from_host, from) =
                (it.caller_service.is_none(), it.caller_service.unwrap_or_else(|| it.node.clone()));
            let cluster = it.cluster.filter(|cluster| cluster != ANY_CLUSTER);
            let (edge, hosts) = edges.entry((from_host, from, it.service, cluster, it.is_broad)).or_default();
            hosts.insert(it.node);
            edge.interfaces.insert(it.interface);
            edge.count = edge.count.saturating_add(it.count);
            edge.last_unix_ms = edge.last_unix_ms.max(it.last_unix_ms);
            edge.returned |= it.returned;
        }
        let edges = edges.into_iter().map(|((from_host, from, service, cluster, broad), (edge, hosts))| {
            DependencyEdge { from, from_host, service, cluster, broad, hosts: hosts.len(), ..edge }
        });
        self.report(DependencyGraph { edges: edges.collect() }, None)
    }

    /// Whether a name is a defined query, or a tag with its service. Then its lookups are recorded for that service.
    fn leads_to_service(&self, name: &str) -> bool {
        let request = LookupRequest::dotted(name, PreferenceScope::Zone);
        let is_tagged = || self.view.services_meant(&request).all(|service| service != name);
        if is_query(self.view, name) { is_defined(self.view, name) } else { is_tagged() }
    }

    fn report<T>(&self, result: T, further_gap: Option<CallerGap>) -> CallerReport<T> {
        let mut gaps = coverage::gaps(self.members, self.view, &self.unlisted, self.scope);
        gaps.extend(further_gap);
        CallerReport {
            result,
            since_unix_ms: self.scope.since_unix_ms,
            at_unix_ms: self.scope.now_unix_ms,
            members_asked: self.members.len(),
            members_answered: self.members.iter().filter(|it| it.outcome == SurveyOutcome::Complete).count(),
            complete: gaps.is_empty(),
            notes: coverage::notes(&gaps, self.scope.now_unix_ms),
            gaps,
            caveat: None,
        }
    }

    /// The selected rows of all members, by node.
    fn callers(&self, is_selected: impl Fn(&CallerRow) -> bool) -> Vec<ListedCaller> {
        let (names, mut callers) = (MemberNames::new(self.view), Vec::new());
        for member in self.members {
            let node = names.of(member.node);
            let zone = self.view.member(&node).and_then(|it| zone_name(ServiceLocality::of_node(&it.record)));
            callers.extend(member.rows.iter().filter(|row| is_selected(row)).map(|row| ListedCaller {
                service: row.service.clone(),
                cluster: known(&row.cluster),
                node: node.clone(),
                zone: zone.clone(),
                interface: row.interface.as_str().to_owned(),
                address: row.caller.address,
                uid: row.caller.uid,
                user: known(&row.user),
                program: known(&row.caller.program),
                parent: known(&row.caller.parent),
                caller_service: known(&row.caller.service),
                count: row.count,
                last_unix_ms: self.scope.now_unix_ms.saturating_sub(row.age_ms),
                watching: row.is_open,
                returned: row.has_returned,
                is_broad: false,
            }));
        }
        callers.sort_by(|a, b| a.node.cmp(&b.node));
        callers
    }

    /// Zone preference assumes that callers are spread like hosts. Hosts count here too, and not lookups, because one lookup
    /// of a watch may stand for any number of calls.
    fn concentration(&self, service: &str, callers: &[ListedCaller]) -> Option<ZoneConcentration> {
        let local = callers.iter().filter(|caller| caller.asks_own_cluster() && caller.interface != "alias");
        let hosts: BTreeMap<&str, Option<&str>> =
            local.map(|it| (it.node.as_str(), it.zone.as_deref())).collect();
        let mut by_zone: BTreeMap<&str, usize> = BTreeMap::new();
        hosts.values().flatten().for_each(|zone| *by_zone.entry(zone).or_default() += 1);
        let (zone, in_zone) = by_zone.into_iter().find(|(_, count)| 2 * count > hosts.len())?;

        let usable =
            self.view.instances_of(service).filter(|(node, it)| self.view.verdict(node, it).is_usable());
        let mut instances: Vec<_> = usable.collect();
        // Standbys take no load.
        let best = instances.iter().map(|(_, it)| it.record.priority()).min()?;
        instances.retain(|(_, it)| it.record.priority() == best);
        let zones = instances
            .iter()
            .map(|(node, it)| zone_name(ServiceLocality::of_instance(&it.record, &node.record)));
        let near = zones.filter(|it| it.as_deref() == Some(zone)).count();
        let load = (in_zone * instances.len()) as f64 / (hosts.len() * near.max(1)) as f64;
        if near == 0 || load < OVERLOAD_MIN {
            return None;
        }
        let mut text = format!(
            "{in_zone} of {} calling hosts are in zone {zone}, which has {near} of {} usable instances",
            hosts.len(),
            instances.len()
        );
        let asks_for_all = instances.iter().any(|(_, it)| it.record.meta(ALL_INSTANCES_KEY) == Some("true"));
        text.push_str(&if asks_for_all || self.view.preference().is_off {
            "; zone preference is off for this service, so the load is spread anyway".to_owned()
        } else {
            format!(
                ": zone preference overloads them, with up to {load:.1} times the mean load. Add instances there, or \
                 register the service with --meta {ALL_INSTANCES_KEY}=true"
            )
        });
        Some(ZoneConcentration {
            zone: zone.to_owned(),
            calling_hosts: hosts.len(),
            calling_hosts_in_zone: in_zone,
            instances: instances.len(),
            instances_in_zone: near,
            text,
        })
    }
}

/// The zone, or the region of a host that has none.
fn zone_name(place: ServiceLocality) -> Option<String> {
    known(&place.zone).or_else(|| known(&place.region))
}
