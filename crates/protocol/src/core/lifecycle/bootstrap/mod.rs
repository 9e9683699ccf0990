//! Decides whether this agent has its cluster's catalog: the [`CatalogState`], and every deadline on the way there.
//!
//! The usual way is short. An agent that admits a node says how [ready](CatalogReadiness) it is itself, and a node that has pulled
//! from a complete member is complete.
//!
//! Without such a member, as when all hosts boot together, the agent first finishes its own search. One that remembers members
//! waits for those. A new host waits for the hosts that its join names and its join program yield. Then it waits until its
//! contacts have finished their searches too, because they may yet find more. What it has by then is only *presumed* complete,
//! so for a while its word ends nobody else's search.
//!
//! Time alone does not make an agent complete while it has reached nobody and a join address is silent. It does make it partial,
//! when a running agent would have given up its peers' instances too.
//!
//! | agent | waits for | remaining wait once a majority has responded |
//! |---|---|---|
//! | has run before | the members that were live or had open ports when it stopped | `restart_grace` |
//! | is new | the hosts named by its join addresses and join program; it counts itself towards the majority | 2 s |
//!
//! No agent waits for members that have left, or that had neither a data directory nor a fixed gossip port. An agent that had no peers
//! in its last run has no reason to expect other hosts' services, so it becomes partial after only 30 s.

mod sources;

pub(super) use sources::PeerSource;

use crate::core::context::Cx;
use crate::core::members::{MemberList, Peers};
use crate::core::replica::Replica;
use crate::core::saved::RestoredCatalog;
use crate::model::{CatalogEvent, CatalogState, Generation, Instant, NodeKey, RememberedMember};
use crate::wire::readiness::CatalogReadiness;
use sources::PeerSources;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

/// How long a new address has to respond: three join requests, and their answers.
const ADDRESS_WAIT: Duration = Duration::from_secs(2);
/// The first pause before members are asked again how ready they are. It doubles up to [`CatalogState::SEARCH_TIME`].
const POLL_FIRST: Duration = Duration::from_millis(50);
/// Contacts whose searches this agent waits for.
const WAITING_MAX: usize = 3;

/// What the caller of an agent reports about the search for peers, or asks of it.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum SearchInput<'a> {
    /// Begins the search. An agent that never gets this counts as complete.
    Begin {
        /// What the last run has saved.
        members: &'a [RememberedMember],
        /// Whether [`Self::Resolved`] will follow.
        has_names: bool,
    },
    /// The agent has a saved state. It follows [`Self::Begin`] at once.
    Resume {
        /// The run that saved it.
        generation: Generation,
        /// Whether to serve what it knows after [`CatalogState::BOOT_TIME`] already.
        waits_briefly: bool,
    },
    /// Shows what the last run has saved until the cluster has newer data. It follows [`Self::Begin`] at once, and no event
    /// reports its entries.
    Restore(&'a RestoredCatalog),
    /// The join names have been resolved.
    Resolved {
        /// The addresses of all of them.
        addrs: &'a [SocketAddr],
        /// The names without a usable address.
        failures: usize,
    },
    /// The join programs have ended.
    ProgramsEnded {
        /// The addresses that they printed.
        addrs: &'a [SocketAddr],
        /// The programs that failed.
        failures: usize,
    },
    /// Has the join programs run out of turn, unless they are running.
    RerunPrograms,
    /// An operator says that the hosts that have not responded are gone.
    StopWaiting,
}

/// See the [module documentation](self).
#[derive(Debug)]
pub(crate) struct CatalogBootstrap {
    state: CatalogState,
    /// `None` once the agent is complete.
    search: Option<Box<PeerSearch>>,
    presumed_until: Instant,
}

#[derive(Debug)]
struct PeerSearch {
    began: Instant,
    /// When the agent begins to serve what it knows.
    serves_at: Instant,
    /// What happens to its state then.
    end_of_wait: CatalogEvent,
    /// Whether it has addresses from its last run, even if nobody is expected there.
    has_addresses: bool,
    remembered: Vec<RememberedMember>,
    /// The remembered members of which nothing is known in this run.
    missing: BTreeSet<RememberedMember>,
    /// Since when most of them are known.
    most_known_since: Option<Instant>,
    sources: PeerSources,
    is_stopped: bool,
    /// Whether this agent's own search is over, as of the last input.
    is_over: bool,
    /// The last ready member that has admitted this node, and when. While it keeps saying so, only such a catalog will do, for
    /// this agent and for those that ask it.
    ready_contact: Option<(NodeKey, Instant)>,
    /// The best that a member had said before a pull from it succeeded.
    pulled: Option<CatalogReadiness>,
    /// Contacts that last said [`CatalogReadiness::Waiting`].
    waiting: BTreeSet<NodeKey>,
    /// Since when only tables are missing.
    tables_since: Option<Instant>,
    poll_at: Instant,
    poll_pause: Duration,
    wake_at: Option<Instant>,
}

impl CatalogBootstrap {
    /// For an agent with nothing to wait for.
    pub(super) const fn complete() -> Self {
        Self { state: CatalogState::Complete, search: None, presumed_until: Instant::START }
    }

    pub(super) fn begin(members: &[RememberedMember], has_names: bool, has_addresses: bool, cx: &Cx) -> Self {
        let is_other = |member: &&RememberedMember| match member.key {
            Some(key) => key != cx.own.key(),
            None => member.addr != cx.own.addr(),
        };
        let missing: BTreeSet<RememberedMember> = members.iter().filter(is_other).copied().collect();
        let search = PeerSearch {
            began: cx.now,
            serves_at: cx.now + longest_wait(cx),
            end_of_wait: CatalogEvent::ClusterStaysSilent,
            has_addresses,
            remembered: missing.iter().copied().collect(),
            missing,
            most_known_since: None,
            sources: PeerSources::new(has_names, cx.config.has_join_program(), cx.own.addr(), cx.now),
            is_stopped: false,
            is_over: false,
            ready_contact: None,
            pulled: None,
            waiting: BTreeSet::new(),
            tables_since: None,
            poll_at: cx.now,
            poll_pause: POLL_FIRST,
            wake_at: None,
        };
        Self { state: CatalogState::Searching, search: Some(Box::new(search)), presumed_until: cx.now }
    }

    // ---- getters

    pub(crate) const fn state(&self) -> CatalogState {
        self.state
    }

    /// The last addresses of the remembered members that the agent still waits for.
    pub(crate) fn missing(&self) -> impl Iterator<Item = SocketAddr> {
        self.search.iter().flat_map(|search| &search.missing).map(|member| member.addr)
    }

    /// What the next run has to wait for. An agent that is not ready knows no better than the last run did.
    pub(crate) fn to_remember(
        &self,
        members: &MemberList,
        replica: &Replica,
        cx: &Cx,
    ) -> Vec<RememberedMember> {
        if let Some(search) = &self.search {
            return search.remembered.clone();
        }
        let is_in_use = |key| {
            members.get(key, cx).is_some_and(|member| {
                member.restarting || member.open_ports.is_some_and(|ports| !ports.is_empty())
            })
        };
        let serving = members.peers().iter().filter(|(key, peer)| peer.state.is_live() || is_in_use(*key));
        let restored = members.serving_restored().map(|member| (member.key, member.addr));
        let all = serving.map(|(key, peer)| (key, peer.addr)).chain(restored);
        let can_return = |key| !replica.catalog().node_record(key).is_some_and(|node| node.is_transient());
        all.filter(|(key, _)| can_return(*key))
            .map(|(key, addr)| RememberedMember { key: Some(key), addr })
            .collect()
    }

    /// What to tell a node that this agent admits.
    pub(super) fn readiness(&self, members: &MemberList, now: Instant) -> CatalogReadiness {
        match &self.search {
            Some(search) if search.is_over && search.ready_contact.is_none() => CatalogReadiness::Willing,
            Some(_) => CatalogReadiness::Waiting,
            None if self.is_presumed(now) => CatalogReadiness::Presumed,
            // Restored members are never gossiped, so a joining node must not treat our member list as complete.
            None if members.serving_restored().next().is_some() => CatalogReadiness::Presumed,
            None => CatalogReadiness::Complete,
        }
    }

    /// Whether the agent has recently become ready without the word of a complete member.
    pub(super) fn is_presumed(&self, now: Instant) -> bool {
        now < self.presumed_until
    }

    /// `readiness`, unless this agent is ready and has no use for it.
    pub(super) fn if_searching(&self, readiness: CatalogReadiness) -> Option<CatalogReadiness> {
        self.search.as_ref().map(|_| readiness)
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.search.as_ref()?.wake_at
    }

    // ---- inputs

    pub(super) fn handle_source(
        &mut self,
        source: PeerSource,
        addrs: &[SocketAddr],
        failures: usize,
        peers: &Peers,
        now: Instant,
    ) {
        if let Some(search) = &mut self.search {
            search.sources.report(source, addrs, failures, peers, now);
        }
    }

    pub(super) fn wait_briefly(&mut self) {
        if let Some(search) = &mut self.search {
            search.serves_at = search.serves_at.min(search.began + CatalogState::BOOT_TIME);
            search.end_of_wait = CatalogEvent::WaitIsOver;
        }
    }

    pub(super) fn stop_waiting(&mut self) {
        if let Some(search) = &mut self.search {
            search.is_stopped = true;
        }
    }

    /// A request to `addr` has come back to this agent.
    pub(super) fn handle_own_address(&mut self, addr: SocketAddr) {
        if let Some(search) = &mut self.search {
            search.sources.note_own(addr);
        }
    }

    /// A member has appeared or changed.
    pub(super) fn follow_member(&mut self, key: NodeKey, peers: &Peers) {
        let (Some(search), Some(peer)) = (&mut self.search, peers.get(key)) else { return };
        if peer.state.is_live() {
            search.sources.note_met(peer.addr);
        }
        search.missing.remove(&RememberedMember::at(peer.addr));
        let first = search.remembered.partition_point(|member| member.key < Some(key));
        if let Some(member) = search.remembered.get(first).filter(|member| member.key == Some(key)) {
            search.missing.remove(member);
        }
    }

    /// The member `by` has admitted this node.
    pub(super) fn handle_welcome(&mut self, by: NodeKey, readiness: CatalogReadiness, now: Instant) {
        let Some(search) = &mut self.search else { return };
        if readiness >= CatalogReadiness::Presumed {
            search.ready_contact = Some((by, now));
        } else {
            search.ready_contact.take_if(|(key, _)| *key == by);
        }
        if readiness != CatalogReadiness::Waiting {
            search.waiting.remove(&by);
        } else if search.waiting.len() < WAITING_MAX {
            search.waiting.insert(by);
        }
    }

    /// A pull from `peer` has succeeded, which began after the peer had said `readiness`.
    pub(super) fn handle_pull(&mut self, peer: SocketAddr, readiness: CatalogReadiness) {
        if let Some(search) = &mut self.search {
            search.pulled = search.pulled.max(Some(readiness));
            search.sources.note_met(peer);
        }
    }

    /// Decides the state. Call this at the end of each input. Returns the members to send a join request to, whose answers
    /// will say how ready they are by now.
    pub(super) fn update(&mut self, members: &MemberList, replica: &Replica, cx: &mut Cx) -> Vec<SocketAddr> {
        let Some(search) = &mut self.search else { return Vec::new() };
        let (peers, now, running) = (members.peers(), cx.now, replica.best_pull());
        let is_alone = peers.live().is_empty();
        let over_at = search.over_at(is_alone, cx);
        let is_over = over_at.is_some_and(|at| at <= now);
        if is_over && !search.is_over {
            (search.poll_at, search.poll_pause) = (now, POLL_FIRST);
        }
        search.is_over = is_over;
        if members.restored().is_ready() {
            self.state = self.state.after(CatalogEvent::SavedCatalogIsReady);
        } else if search.serves_at <= now && !members.restored().is_preparing() {
            self.state = self.state.after(search.end_of_wait);
        }

        if search.has_heard_enough(peers, running, now) {
            // A live member without a table is about to be marked failed, or has one that this agent refuses.
            let tables_by = *search.tables_since.get_or_insert(now) + CatalogState::BOOT_TIME;
            if replica.is_fetching() || (now < tables_by && !replica.has_all_tables(peers)) {
                self.state = self.state.after(CatalogEvent::Pulls);
                search.wake_at = [tables_by, search.serves_at].into_iter().filter(|at| *at > now).min();
                return Vec::new();
            }
            if search.pulled != Some(CatalogReadiness::Complete) {
                self.presumed_until = now + CatalogState::BOOT_TIME;
            }
            self.state = self.state.after(match search.pulled {
                Some(_) => CatalogEvent::HasPulledEnough,
                None => CatalogEvent::HasNobodyToAsk,
            });
            self.search = None;
            return Vec::new();
        }

        search.tables_since = None;
        let searching_until = search.searching_until(cx);
        // Further pulls from agents that are starting too bring little, so lookups do not wait for them.
        let is_pulling = running > search.pulled
            && (search.pulled.is_none() || running >= Some(CatalogReadiness::Presumed));
        self.state = self.state.after(if is_pulling {
            CatalogEvent::Pulls
        } else if now < searching_until || members.restored().is_preparing() {
            CatalogEvent::Searches
        } else {
            CatalogEvent::FindsTooFew
        });
        let may_poll = !is_alone && running.is_none() && cx.own.is_running();
        let polled = if may_poll && search.poll_at <= now { search.poll(members, cx) } else { Vec::new() };
        let deadlines =
            [over_at, Some(searching_until), Some(search.serves_at), may_poll.then_some(search.poll_at)];
        search.wake_at = deadlines.into_iter().flatten().filter(|at| *at > now).min();
        polled
    }
}

impl PeerSearch {
    /// When this agent stops waiting for the hosts that it knows of, if nothing else happens.
    fn over_at(&mut self, is_alone: bool, cx: &Cx) -> Option<Instant> {
        let grace = cx.config.restart_grace.max(ADDRESS_WAIT);
        let longest = self.began + longest_wait(cx);
        if self.is_stopped {
            return Some(self.began);
        }
        if is_alone && !self.sources.name_nobody() {
            return None;
        }
        if self.remembered.is_empty() {
            let (met, unmet) = self.sources.counts()?;
            return Some(if unmet == 0 && self.has_addresses && self.pulled.is_none() {
                // The host that stopped last expects nobody, but the others may be running again.
                self.began + CatalogState::SEARCH_TIME
            } else if unmet == 0 {
                self.began
            } else if is_most(met, unmet) || self.pulled >= Some(CatalogReadiness::Presumed) {
                self.sources.extended_at() + ADDRESS_WAIT
            } else {
                longest
            });
        }
        let missing = self.missing.len();
        Some(if self.pulled.is_none() || !is_most(self.remembered.len() - missing, missing) {
            longest
        } else if missing > 0 {
            longest.min(*self.most_known_since.get_or_insert(cx.now) + grace)
        } else {
            self.began
        })
    }

    /// Whether the live members are all that there are to find. `running` is the best pull under way.
    fn has_heard_enough(&mut self, peers: &Peers, running: Option<CatalogReadiness>, now: Instant) -> bool {
        if self.pulled == Some(CatalogReadiness::Complete) {
            return true;
        }
        // A contact is known as a member only after the pull from it.
        if running.is_some() {
            return false;
        }
        self.waiting.retain(|key| peers.get(*key).is_some_and(|peer| peer.state.is_live()));
        self.ready_contact.take_if(|(_, at)| now.since(*at) >= CatalogState::BOOT_TIME);
        let is_first = self.remembered.is_empty() && self.sources.name_nobody();
        let has_nobody_to_ask = self.is_stopped || is_first || peers.live().is_empty();
        let do_contacts_agree = match self.pulled {
            Some(CatalogReadiness::Presumed | CatalogReadiness::Complete) => true,
            Some(CatalogReadiness::Willing) => self.waiting.is_empty() && self.ready_contact.is_none(),
            Some(CatalogReadiness::Waiting) | None => false,
        };
        self.is_over && (has_nobody_to_ask || do_contacts_agree)
    }

    /// A host that remembers nobody cannot send a request before its join program has ended.
    fn searching_until(&self, cx: &Cx) -> Instant {
        if !cx.config.has_join_program() || !self.remembered.is_empty() {
            return self.began + CatalogState::SEARCH_TIME;
        }
        let longest = self.began + CatalogState::LOOKUP_WAIT_MAX;
        match self.sources.counts() {
            Some(_) => longest.min(self.sources.extended_at() + ADDRESS_WAIT),
            None => longest,
        }
    }

    /// The contacts that this agent waits for, and a random member in case that one is complete.
    fn poll(&mut self, members: &MemberList, cx: &mut Cx) -> Vec<SocketAddr> {
        self.poll_at = cx.now + self.poll_pause;
        self.poll_pause = (self.poll_pause * 2).min(CatalogState::SEARCH_TIME);
        let waiting = self
            .waiting
            .iter()
            .chain(self.ready_contact.as_ref().map(|(key, _)| key))
            .filter_map(|key| members.peers().get(*key))
            .map(|peer| peer.addr);
        let mut addrs: BTreeSet<SocketAddr> = waiting.collect();
        addrs.extend(members.random_addrs(1, &mut cx.rng));
        addrs.into_iter().collect()
    }
}

fn longest_wait(cx: &Cx) -> Duration {
    cx.config.verify_max.max(cx.config.restart_grace).max(ADDRESS_WAIT)
}

/// Whether this host and `present` others are more than the `absent` ones.
const fn is_most(present: usize, absent: usize) -> bool {
    present + 1 > absent
}
