//! Decides which instance a new connection tries.
//!
//! Postgres and MySQL cancel a query over a second connection, and their parallel dumps share a snapshot. At another server, the
//! second connection fails, or names somebody else's session. The proxy cannot tell which connections belong together, so all of
//! them go to the instance that the first one has chosen. Other services would lose their balance for nothing.
//!
//! `least-busy` is no default, because an instance that fails quickly looks idle.

use super::routes::{PeerAddress, PeerStanding, ServiceRoutes};
use shoal::client::Endpoint;
use shoal_types::ConnectionPlacement;
use std::collections::BTreeMap;
use std::rc::Rc;

/// MySQL, Postgres and PgBouncer.
const DATABASE_PORTS: [u16; 3] = [3306, 5432, 6432];

/// Counts as one connection to an instance for as long as it exists. Attempts count too, or a burst would go to one instance.
pub(super) type LoadShare = Option<Rc<()>>;

#[derive(Debug)]
pub(super) struct ConnectionPlacer {
    /// The caller's flag.
    chosen: Option<ConnectionPlacement>,
    /// The flag, or else the owner's option. `None` lets the instance's port decide.
    placement: Option<ConnectionPlacement>,
    kept: Option<Endpoint>,
    /// An earlier process has connections to the kept instance, so having none here does not release it.
    is_inherited: bool,
    loads: BTreeMap<PeerAddress, Rc<()>>,
}

impl ConnectionPlacer {
    /// `inherited` is the instance that the previous process has kept.
    pub(super) fn new(
        chosen: Option<ConnectionPlacement>,
        inherited: Option<&PeerAddress>,
        routes: &ServiceRoutes,
    ) -> Self {
        let kept = routes.candidates.iter().find(|endpoint| Some(&PeerAddress::of(endpoint)) == inherited);
        let (kept, is_inherited) = (kept.cloned(), kept.is_some());
        let mut placer = Self { chosen, placement: chosen, kept, is_inherited, loads: BTreeMap::new() };
        placer.note_routes(routes);
        placer
    }

    /// The instance for a connection that has already tried these.
    pub(super) fn choose(&self, tried: &[Endpoint], routes: &ServiceRoutes) -> Option<Endpoint> {
        if let Some(kept) = &self.kept
            && !tried.iter().any(|other| PeerAddress::of(other) == PeerAddress::of(kept))
        {
            return Some(kept.clone());
        }
        if self.placement != Some(ConnectionPlacement::LeastBusy) {
            return routes.balancer.choose_for_call(tried, false);
        }
        routes.balancer.choose_least_busy(tried, |endpoint| {
            self.loads.get(&PeerAddress::of(endpoint)).map_or(0, |load| Rc::strong_count(load) - 1)
        })
    }

    /// `port` is the one of the instance that the attempt goes to.
    pub(super) fn note_attempt(&mut self, endpoint: &Endpoint, port: u16) -> LoadShare {
        let by_port = [endpoint.port, port].iter().any(|port| DATABASE_PORTS.contains(port));
        match self.placement {
            Some(ConnectionPlacement::LeastBusy) => {
                return Some(Rc::clone(self.loads.entry(PeerAddress::of(endpoint)).or_default()));
            }
            Some(ConnectionPlacement::Spread) => {}
            None if !by_port => self.kept = None,
            Some(ConnectionPlacement::Together) | None => {
                self.is_inherited &= self.kept_address() == Some(PeerAddress::of(endpoint));
                self.kept = Some(endpoint.clone());
            }
        }
        None
    }

    /// Takes the owner's placement, and lets go of an instance that is to get no more traffic.
    pub(super) fn note_routes(&mut self, routes: &ServiceRoutes) {
        self.placement = self.chosen.or(routes.placement);
        self.loads.retain(|_, load| Rc::strong_count(load) > 1);
        let may_keep = matches!(self.placement, Some(ConnectionPlacement::Together) | None);
        self.kept.take_if(|kept| {
            let (address, returned) = (PeerAddress::of(kept), routes.balancer.endpoints());
            let has_share = |other: &Endpoint| other.weight > 0 || returned.iter().all(|any| any.weight == 0);
            !may_keep
                || routes.standing_of(&address) != PeerStanding::Returned
                || !returned.iter().any(|other| PeerAddress::of(other) == address && has_share(other))
        });
    }

    pub(super) fn kept_address(&self) -> Option<PeerAddress> {
        self.kept.as_ref().map(PeerAddress::of)
    }

    pub(super) const fn is_inherited(&self) -> bool {
        self.is_inherited
    }

    pub(super) const fn end_inheritance(&mut self) {
        self.is_inherited = false;
    }

    /// Lets go of an instance that has stopped answering.
    pub(super) fn release(&mut self, peer: &PeerAddress) {
        self.kept.take_if(|kept| PeerAddress::of(kept) == *peer);
    }

    /// No connection is open, so the next one chooses again.
    pub(super) fn note_idle(&mut self) {
        if !self.is_inherited {
            self.kept = None;
        }
    }
}
