//! Ends the membership in the cluster that this host belonged to before.
//!
//! A host that moves is silent in the former cluster, but its programs go on. Members there find its ports open and keep
//! its services in use, as for any host whose agent has crashed. What it sends in its new cluster must not end that:
//! anybody can send datagrams of another cluster. So the agent joins the former cluster once more, without
//! registrations, and leaves at once. This runs alongside its new membership, on the same socket.
//!
//! A host also changes its name or keys when it catches up with a migration, or goes back from one. Both clusters are the
//! same then, and it must not leave. So the farewell waits a moment for signs of that.

use crate::core::{Agent, Config, Event, Identity, Keyring, Outgoing};
use crate::host::edge;
use crate::model::{Instant, KeyMaterial, LocalState};
use crate::wire::{ClusterHash, datagram};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

/// How long the agent looks for signs that the former cluster is its present one.
const AFTER: Duration = Duration::from_secs(2);
/// It waits longer while it is still learning the present members: this long, up to so many times.
const CATCH_UP_STEP: Duration = Duration::from_millis(250);
const CATCH_UP_STEPS: u8 = 40;
/// How long it then tries to reach a member of the former cluster.
const WITHIN: Duration = Duration::from_secs(30);

pub(in crate::node) struct Farewell {
    agent: Agent,
    hash: ClusterHash,
    /// The former members, until the farewell begins. Empty if it is called off.
    waiting: Option<Vec<SocketAddr>>,
    begins: Instant,
    /// How often the beginning can still be postponed.
    patience: u8,
}

impl Farewell {
    /// `identity` is that of this host in its former cluster, and `book` has addresses of members there.
    pub(in crate::node) fn new(
        identity: Identity,
        config: Config,
        book: Vec<SocketAddr>,
        keyring: Option<Keyring>,
        now: Instant,
    ) -> Self {
        let (hash, seed) = (ClusterHash::of(&identity.cluster), edge::random());
        let local = LocalState::default();
        let mut agent = match keyring {
            Some(ring) => {
                Agent::sealed(identity, config, local, Vec::new(), (ring, edge::random()), seed, now)
            }
            None => Agent::new(identity, config, local, Vec::new(), seed, now),
        };
        agent.leave_once_joined();
        Self { agent, hash, waiting: Some(book), begins: now + AFTER, patience: CATCH_UP_STEPS }
    }

    pub(in crate::node) fn next_wake(&self) -> Option<Instant> {
        let end = if self.waiting.is_some() { self.begins } else { self.begins + WITHIN };
        self.agent.poll_timeout().map(|(at, _)| at).into_iter().chain([end]).min()
    }

    /// Handles a datagram if it belongs to the former cluster, which may differ from the `present` one in its keys alone.
    pub(in crate::node) fn handle_datagram(
        &mut self,
        from: SocketAddr,
        bytes: &[u8],
        present: &Agent,
        now: Instant,
    ) -> bool {
        let Ok((header, _)) = datagram::read(bytes, self.hash, bytes.len()) else { return false };
        let has_key = |agent: &Agent| {
            agent.keyring().zip(header.key).is_some_and(|(ring, id)| ring.ids().contains(&id))
        };
        let is_former = !self.has_name_of(present) || (has_key(&self.agent) && !has_key(present));
        // A host that has made the same move is leaving too, and would not pass this one's farewell on.
        let has_moved = || present.members().any(|member| member.addr == from && member.status.is_live());
        if is_former && self.waiting.is_none() && !has_moved() {
            self.agent.handle_datagram(from, bytes, now);
        }
        is_former
    }

    fn has_name_of(&self, present: &Agent) -> bool {
        self.agent.identity().cluster == present.identity().cluster
    }

    pub(in crate::node) fn handle_timeout(&mut self, present: &Agent, now: Instant) {
        if now >= self.begins
            && let Some(book) = self.waiting.take()
        {
            if present.is_pulling() && !self.has_name_of(present) && self.patience > 0 {
                (self.waiting, self.begins, self.patience) =
                    (Some(book), now + CATCH_UP_STEP, self.patience - 1);
                return;
            }
            let book = self.members_left_behind(book, present);
            if book.is_empty() {
                return self.waiting = Some(book);
            }
            let cluster = &self.agent.identity().cluster;
            tracing::info!(cluster, "this host belongs to another cluster now; leaving the former one");
            self.agent.join(&book, now);
        }
        self.agent.handle_timeout(now);
    }

    /// The addresses in `book` that may still belong to another cluster than the `present` one.
    fn members_left_behind(&self, mut book: Vec<SocketAddr>, present: &Agent) -> Vec<SocketAddr> {
        if self.has_name_of(present) {
            let former: Vec<KeyMaterial> =
                self.agent.keyring().into_iter().flat_map(|it| it.accepted().into_values()).collect();
            let is_same = present.keyring().is_some_and(|ring| ring.is_related_to(&former));
            return if is_same { Vec::new() } else { book };
        }
        let own = present.identity().addr;
        let others = || present.members().filter(|member| member.addr != own);
        if others().any(|member| member.status.is_live() && book.contains(&member.addr)) {
            // Either the cluster was renamed, or other hosts have made the same move. After a rename it knows all former
            // members, which shows once this agent has caught up.
            let known: BTreeSet<SocketAddr> = present.members().map(|member| member.addr).collect();
            book.retain(|addr| !present.is_pulling() && !known.contains(addr));
        }
        book
    }

    pub(in crate::node) fn poll_datagram(&mut self) -> Option<Outgoing> {
        self.agent.poll_datagram()
    }

    /// Whether this host has left, had nothing to leave, or no member has answered in time.
    pub(in crate::node) fn is_over(&mut self, now: Instant) -> bool {
        let mut is_over = now >= self.begins + WITHIN || self.waiting.as_ref().is_some_and(Vec::is_empty);
        while let Some(event) = self.agent.poll_event() {
            if let Event::Left { acknowledged_by } = event {
                tracing::info!(
                    cluster = self.agent.identity().cluster,
                    acknowledged_by,
                    "left the former cluster"
                );
                is_over = true;
            }
        }
        is_over
    }
}
