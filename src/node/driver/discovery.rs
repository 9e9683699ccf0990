//! Keeps the node and its peers able to find each other: joins the cluster, explains failed attempts, and follows
//! changes of this host's addresses.

use super::jobs::BackgroundJobs;
use super::join_programs::JoinPrograms;
use super::requesters::Requesters;
use crate::core::{Agent, SearchInput};
use crate::host::os::DeliveryFailure;
use crate::model::{Instant, JoinFacts, JoinProgramFacts, LostAddress};
use crate::node::host::{AddressWatch, Families, Family, Purpose, WatchedAddress};
use crate::node::joining::join::{Joiner, Resolved};
use crate::node::joining::join_program::ProgramRun;
use crate::node::net::udp::without_zone;
use crate::node::request::Reply;
use std::net::SocketAddr;

/// The search for peers, and the addresses at which they find this node.
pub(super) struct Discovery {
    joiner: Joiner,
    programs: JoinPrograms,
    host: AddressWatch,
    /// Whether the node advertises another address than the one that it has bound.
    has_own_advertise: bool,
    /// Whether there is news about the IP version of the peers. The first readers do not wait for the next regular check.
    has_family_news: bool,
}

impl Discovery {
    pub(super) fn new(joiner: Joiner, programs: JoinPrograms, has_own_advertise: bool) -> Self {
        Self { joiner, programs, host: AddressWatch::default(), has_own_advertise, has_family_news: true }
    }

    /// When [`Self::handle_timeout`] and [`Self::replacement_addresses`] must be called next.
    pub(super) fn next_wake(&self) -> Option<Instant> {
        self.joiner.next_wake().into_iter().chain(self.host.next()).min()
    }

    pub(super) fn handle_timeout(
        &mut self,
        jobs: &BackgroundJobs,
        requesters: &mut Requesters,
        now: Instant,
    ) {
        if let Some(job) = self.joiner.due(now) {
            jobs.resolve(job);
        }
        requesters.respond_all(self.joiner.overdue(now));
    }

    /// Fails the joins that callers still wait for.
    pub(super) fn close(self, requesters: &mut Requesters) {
        requesters.respond_all(self.joiner.close());
    }

    // ---- joining

    /// Joins through `addrs` for a caller.
    pub(super) fn join(
        &mut self,
        addrs: &[String],
        reply: Reply<usize>,
        jobs: &BackgroundJobs,
        requesters: &mut Requesters,
        now: Instant,
    ) {
        match self.joiner.ask(addrs, reply, now) {
            Ok(job) => jobs.resolve(job),
            Err((reply, refusal)) => requesters.respond(reply, refusal),
        }
    }

    /// Returns the resolved addresses that the protocol should join through.
    pub(super) fn resolved(
        &mut self,
        resolved: Resolved,
        agent: &mut Agent,
        requesters: &mut Requesters,
        now: Instant,
    ) -> Vec<SocketAddr> {
        let (addrs, refusal) = self.joiner.resolved(resolved);
        requesters.respond_all(refusal);
        self.has_family_news = true;
        if let Some((all, failures)) = self.joiner.result() {
            agent.handle_search(SearchInput::Resolved { addrs: &all, failures }, now);
        }
        addrs
    }

    /// A cluster with this many members has responded.
    pub(super) fn joined(&mut self, members: usize, requesters: &mut Requesters) {
        requesters.respond_all(self.joiner.joined(members));
    }

    /// `live` are the addresses of all live members, including this node.
    pub(super) fn members_changed(&mut self, live: &[SocketAddr], requesters: &mut Requesters, now: Instant) {
        requesters.respond_all(self.joiner.members(live, now));
    }

    pub(super) fn note_undelivered(&mut self, addr: SocketAddr, why: DeliveryFailure) {
        self.joiner.note_undelivered(addr, why);
    }

    /// Joins through the configured addresses again, because the protocol has forgotten them.
    pub(super) fn start_over(&mut self, now: Instant) {
        self.joiner.start_over(now);
    }

    /// Describes the join addresses that do not work. For the arguments see [`Self::why_no_answer`].
    pub(super) fn join_facts(
        &self,
        agent: &Agent,
        bound: Option<SocketAddr>,
        is_embedded: bool,
    ) -> Vec<JoinFacts> {
        let why = |addr| self.why_no_answer(addr, agent, bound, is_embedded);
        self.joiner.facts(agent.unanswered_joins().collect(), why)
    }

    /// Explains why a join address gave no answer. `bound` is the address of the gossip socket. Advice for an
    /// embedded node names methods instead of flags.
    pub(super) fn why_no_answer(
        &self,
        addr: SocketAddr,
        agent: &Agent,
        bound: Option<SocketAddr>,
        is_embedded: bool,
    ) -> String {
        let setting = if is_embedded { "Builder::" } else { "--" };
        if let Some((_, seen)) = agent.unreached_by().filter(|(asked, _)| *asked == addr) {
            let advertised = agent.identity().addr;
            return format!(
                "it gets requests of this agent from {seen}, and does not reach it at {advertised}, which it advertises; \
                 set {setting}advertise to an address at which other hosts reach this one"
            );
        }
        let is_out_of_reach = !addr.ip().is_loopback() && bound.is_some_and(|own| own.ip().is_loopback());
        let dropped = agent.unknown_senders().find(|sender| sender.addr == addr);
        let undelivered = self.joiner.undelivered(addr);
        match dropped.map(|sender| sender.why) {
            Some("unknown_key" | "forged") => "it encrypts its datagrams with another key".to_owned(),
            Some("unsealed") => "it does not encrypt its datagrams, but this agent does".to_owned(),
            Some("other_user") => "it belongs to another user, and an agent without a key gossips only with its own user".to_owned(),
            Some("other_cluster") => "it belongs to another cluster".to_owned(),
            Some("name_taken") | None if undelivered == Some(DeliveryFailure::PortClosed) => {
                "the network reports that no process listens there".to_owned()
            }
            Some("name_taken") | None if undelivered == Some(DeliveryFailure::HostUnreachable) => {
                "the network reports that the host is unreachable: it is down, or a router or a firewall rejects the datagrams".to_owned()
            }
            Some("name_taken") | None if is_out_of_reach => {
                format!(
                    "this agent is bound to a loopback address, which other hosts cannot reach: expected {setting}bind"
                )
            }
            Some("name_taken") | None => "nothing came back".to_owned(),
            Some(why) => format!("its datagrams are dropped ({why})"),
        }
    }

    // ---- join programs

    pub(super) fn start_due_programs(&mut self, agent: &mut Agent, jobs: &BackgroundJobs) {
        self.programs.start_due(agent, jobs);
    }

    pub(super) fn programs_ended(&mut self, runs: Vec<ProgramRun>, agent: &mut Agent, now: Instant) {
        self.programs.ended(runs, agent, now);
        self.has_family_news = true;
    }

    pub(super) fn retry_programs(&self, agent: &mut Agent, now: Instant) {
        self.programs.retry(agent, now);
    }

    pub(super) fn program_facts(&self, now: Instant) -> Vec<JoinProgramFacts> {
        self.programs.facts(now)
    }

    // ---- this host's addresses

    /// Starts to watch the addresses that the host can lose.
    pub(super) fn watch(&mut self, in_use: impl IntoIterator<Item = WatchedAddress>, now: Instant) {
        self.host = AddressWatch::new(in_use, now);
    }

    /// Returns replacements for lost addresses, if a check is due. Report each attempt to use one to
    /// [`Self::note_move`].
    pub(super) fn replacement_addresses(
        &mut self,
        agent: &Agent,
        now: Instant,
    ) -> Vec<(Purpose, SocketAddr)> {
        let is_alone = || agent.members().filter(|member| member.status.is_live()).nth(1).is_none();
        // An address of the version in use may be about to respond.
        let has_nobody_to_ask =
            || agent.address_book().iter().all(|addr| addr.is_ipv4() != agent.identity().addr.is_ipv4());
        let is_due = self.host.next().is_some_and(|at| at <= now)
            || (std::mem::take(&mut self.has_family_news) && has_nobody_to_ask());
        let replacements = self.host.check(now, &is_alone);
        if is_due && replacements.is_empty() && is_alone() {
            return self.host.addresses_of(self.family_of_peers(agent));
        }
        replacements
    }

    /// The IP version in which a node that is alone can expect its peers. Without evidence it is IPv4, as at a start.
    fn family_of_peers(&self, agent: &Agent) -> Family {
        let configured = self.joiner.families().and(self.programs.families());
        let own = agent.identity().name.key();
        let members = Families::of(agent.members().filter(|it| it.key != own).map(|it| it.addr));
        // The address book also has the configured addresses, but only for the IP version in use.
        let book = Families::of(agent.address_book().into_iter().filter(|_| configured.is_empty()));
        [configured, members, book].into_iter().find_map(Families::only).unwrap_or(Family::V4)
    }

    /// Returns the address to advertise once `addr` serves `purpose`, if that changes it.
    pub(super) fn advertised_after(&self, purpose: Purpose, addr: SocketAddr) -> Option<SocketAddr> {
        match purpose {
            Purpose::Advertise => Some(addr),
            Purpose::Bind if !self.has_own_advertise => Some(without_zone(addr)),
            Purpose::Bind | Purpose::Server(_) => None,
        }
    }

    /// Announces another address of this node to the cluster.
    pub(super) fn advertise(
        &mut self,
        addr: SocketAddr,
        agent: &mut Agent,
        jobs: &BackgroundJobs,
        now: Instant,
    ) {
        agent.move_to(addr, now);
        self.programs.retry(agent, now);
        if let Some(job) = self.joiner.moved(addr) {
            jobs.resolve(job);
        }
    }

    /// Records an attempt to use a replacement address. After a failure the next check returns the address again.
    pub(super) fn note_move(&mut self, purpose: Purpose, addr: SocketAddr, result: Result<(), String>) {
        match result {
            Ok(()) => {
                tracing::warn!(key = purpose.key(), %addr, "this host's address has changed; the agent uses the new one");
                self.host.moved_to(purpose, addr);
            }
            Err(error) => {
                tracing::debug!(key = purpose.key(), %addr, %error, "the new address cannot be used yet")
            }
        }
    }

    /// The addresses in use that this host does not have.
    pub(super) fn lost_addresses(&self) -> Vec<LostAddress> {
        self.host.lost()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::driver::testing::{NOW, addr, lone_agent};

    fn discovery(has_own_advertise: bool) -> Discovery {
        let programs = JoinPrograms::new(Vec::new(), tokio::runtime::Handle::current());
        Discovery::new(Joiner::new(addr(1), Vec::new(), NOW), programs, has_own_advertise)
    }

    #[tokio::test]
    async fn new_bound_address_is_advertised_unless_another_is_configured() {
        assert_eq!(discovery(false).advertised_after(Purpose::Bind, addr(2)), Some(addr(2)));
        assert_eq!(discovery(true).advertised_after(Purpose::Bind, addr(2)), None);
        assert_eq!(discovery(true).advertised_after(Purpose::Advertise, addr(2)), Some(addr(2)));
        assert_eq!(discovery(false).advertised_after(Purpose::Server("http"), addr(2)), None);
    }

    #[tokio::test]
    async fn explains_a_silent_join_address() {
        let (mut discovery, agent) = (discovery(false), lone_agent());
        let loopback = Some(SocketAddr::from(([127, 0, 0, 1], 7946)));
        assert_eq!(discovery.why_no_answer(addr(2), &agent, Some(addr(1)), false), "nothing came back");
        assert!(discovery.why_no_answer(addr(2), &agent, loopback, false).ends_with("expected --bind"));
        assert!(discovery.why_no_answer(addr(2), &agent, loopback, true).ends_with("expected Builder::bind"));
        discovery.note_undelivered(addr(2), DeliveryFailure::HostUnreachable);
        assert!(discovery.why_no_answer(addr(2), &agent, loopback, false).contains("host is unreachable"));
        discovery.note_undelivered(addr(2), DeliveryFailure::PortClosed);
        assert!(discovery.why_no_answer(addr(2), &agent, loopback, false).contains("no process listens"));
    }
}
