//! Keeps the connections to a database on one instance.
//!
//! Postgres and MySQL cancel a query over a second connection, and their parallel dumps share a snapshot. At another server, the
//! second connection fails, or names somebody else's session. The proxy cannot tell which connections belong together, so all of
//! them go to the instance that the first one has chosen. Other services would lose their balance for nothing.

use super::routes::{PeerAddress, PeerStanding, ServiceRoutes};
use shoal::client::Endpoint;

/// MySQL, Postgres and PgBouncer.
const DATABASE_PORTS: [u16; 3] = [3306, 5432, 6432];

/// How connections that are open at the same time are placed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectionPlacement {
    /// Each chooses its own instance.
    Spread,
    /// All go to one instance, for as long as lookups return it and it accepts them.
    Together,
}

#[derive(Debug)]
pub(super) struct ConnectionPlacer {
    /// `None` lets the instance's port decide.
    placement: Option<ConnectionPlacement>,
    kept: Option<Endpoint>,
}

impl ConnectionPlacer {
    pub(super) const fn new(placement: Option<ConnectionPlacement>) -> Self {
        Self { placement, kept: None }
    }

    /// The instance of the other connections, unless this one has tried it.
    pub(super) fn kept_instance(&self, tried: &[Endpoint]) -> Option<Endpoint> {
        let kept = self.kept.as_ref()?;
        let is_tried = tried.iter().any(|other| PeerAddress::of(other) == PeerAddress::of(kept));
        if is_tried { None } else { Some(kept.clone()) }
    }

    pub(super) fn note_attempt(&mut self, endpoint: &Endpoint) {
        let is_together = match self.placement {
            Some(placement) => placement == ConnectionPlacement::Together,
            None => DATABASE_PORTS.contains(&endpoint.port),
        };
        self.kept = if is_together { Some(endpoint.clone()) } else { None };
    }

    /// Lets go of an instance that is to get no more traffic.
    pub(super) fn note_routes(&mut self, routes: &ServiceRoutes) {
        self.kept.take_if(|kept| {
            let (address, returned) = (PeerAddress::of(kept), routes.balancer.endpoints());
            let has_share = |other: &Endpoint| other.weight > 0 || returned.iter().all(|any| any.weight == 0);
            routes.standing_of(&address) != PeerStanding::Returned
                || !returned.iter().any(|other| PeerAddress::of(other) == address && has_share(other))
        });
    }

    /// Lets go of an instance that has stopped answering.
    pub(super) fn release(&mut self, peer: &PeerAddress) {
        self.kept.take_if(|kept| PeerAddress::of(kept) == *peer);
    }

    /// No connection is open, so the next one chooses again.
    pub(super) fn note_idle(&mut self) {
        self.kept = None;
    }
}
