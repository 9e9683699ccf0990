//! Finds the first peers.
//!
//! The configured names are resolved in parallel, again at each attempt, until a cluster has answered. The
//! search starts again when this node finds itself alone. In a cluster, names with an address at which no live
//! member is are resolved about once a minute: two parts of a cluster whose hosts moved while the parts were cut
//! off from each other have no other way to meet. The protocol core sends the join requests to the resulting
//! addresses. Callers of `shoal join` wait here for the result.

use crate::host::os::DeliveryFailure;
use crate::model::{Instant, JoinFacts};
use crate::node::host::{self, Families, OwnAliases, is_only_this_node};
use crate::node::net::address::{JoinAddress, is_program_line};
use crate::node::net::udp::without_zone;
use crate::node::request::{Reply, RequestError};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

/// The first pause between two resolutions. It is doubled after each one, up to the maximum below.
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_LAST: Duration = Duration::from_secs(30);
/// Mean pause between two resolutions while this node has live members but a join address has none. Each node
/// deviates by up to a fifth, so that those of a cluster do not all ask at once.
const RETRY_JOINED: Duration = Duration::from_secs(60);
/// Time limit for one lookup, so that an unresponsive name server does not delay the others.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a caller waits for an answer from the cluster.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of addresses that the protocol keeps.
const HANDED_MAX: usize = 256;
/// Maximum number of waiting callers.
const CALLERS_MAX: usize = 64;
/// Maximum number of failed join addresses in a diagnostic.
const FACTS_MAX: usize = 32;
/// Maximum number of addresses that are remembered as unreachable.
const UNDELIVERED_MAX: usize = 256;

/// Why a caller of the API cannot join through a program.
const PROGRAM_REFUSED: &str =
    "expected HOST[:PORT]: a join program (exec=) can be set only in the agent's configuration or flags";

/// The result of a name resolution.
#[derive(Debug)]
pub(in crate::node) struct Resolved {
    /// The number of the caller that asked; `None` for the configured names.
    caller: Option<u64>,
    names: Vec<(JoinAddress, ResolvedName)>,
}

impl Resolved {
    pub(in crate::node) fn replace_aliases(&mut self, aliases: &OwnAliases) {
        let found = self.names.iter_mut().filter_map(|(_, found)| found.as_mut().ok());
        found.for_each(|addrs| aliases.replace(addrs));
    }
}

/// The addresses of a name, or the reason why there are none.
pub(in crate::node) type ResolvedName = Result<Vec<SocketAddr>, String>;

/// A name resolution to run in the background.
#[derive(Debug)]
pub(in crate::node) struct ResolveJob {
    caller: Option<u64>,
    names: Vec<JoinAddress>,
}

#[derive(Debug)]
struct JoinCaller {
    number: u64,
    addrs: Vec<SocketAddr>,
    deadline: Instant,
    reply: Reply<usize>,
}

/// A caller and its answer.
pub(in crate::node) type JoinAnswer = (Reply<usize>, Result<usize, RequestError>);

/// Searches for peers and keeps the callers that wait for a join.
#[derive(Debug)]
pub(in crate::node) struct Joiner {
    own: SocketAddr,
    names: Vec<JoinAddress>,
    /// Addresses that were passed to the protocol since this node was last alone.
    handed: BTreeSet<SocketAddr>,
    /// The latest addresses of the configured names.
    found: Vec<(JoinAddress, ResolvedName)>,
    /// Their IP versions, usable or not.
    families: Families,
    /// The network's last report about each address to which it could not deliver.
    undelivered: BTreeMap<SocketAddr, DeliveryFailure>,
    /// Whether a warning about unusable join addresses was logged.
    is_told: bool,
    /// No other live member is known.
    is_alone: bool,
    tries: u32,
    next_try: Option<Instant>,
    callers: Vec<JoinCaller>,
    callers_so_far: u64,
}

impl Joiner {
    /// `own` is the address that this node advertises. A configuration that all hosts share lists it too.
    pub(in crate::node) fn new(own: SocketAddr, names: Vec<JoinAddress>, now: Instant) -> Self {
        let next_try = (!names.is_empty()).then_some(now);
        Self {
            own,
            names,
            handed: BTreeSet::new(),
            found: Vec::new(),
            families: Families::default(),
            undelivered: BTreeMap::new(),
            is_told: false,
            is_alone: true,
            tries: 0,
            next_try,
            callers: Vec::new(),
            callers_so_far: 0,
        }
    }

    /// When [`due`](Self::due) or [`overdue`](Self::overdue) must be called next.
    pub(in crate::node) fn next_wake(&self) -> Option<Instant> {
        self.callers.iter().map(|c| c.deadline).chain(self.next_try).min()
    }

    /// Returns the next resolution of the configured names, if it is due.
    pub(in crate::node) fn due(&mut self, now: Instant) -> Option<ResolveJob> {
        self.next_try.filter(|at| *at <= now)?;
        let wait = if self.is_alone {
            RETRY_FIRST.saturating_mul(1 << self.tries.min(8)).min(RETRY_LAST)
        } else {
            self.pause_joined()
        };
        self.tries = self.tries.saturating_add(1);
        self.next_try = Some(now + wait);
        Some(ResolveJob { caller: None, names: self.names.clone() })
    }

    /// Whether all configured names have addresses, and live members are at all of them.
    fn has_met_all(&self, live: &[SocketAddr]) -> bool {
        let mut missing = BTreeSet::<SocketAddr>::new();
        for (_, found) in &self.found {
            let Ok(found) = found else { return false };
            missing.extend(found);
        }
        for addr in live {
            missing.remove(addr);
        }
        self.found.len() == self.names.len() && missing.is_empty()
    }

    fn pause_joined(&self) -> Duration {
        let share = xxhash_rust::xxh3::xxh3_64(self.own.to_string().as_bytes()) % 401;
        RETRY_JOINED.mul_f64(0.8 + share as f64 / 1_000.0)
    }

    /// Returns the callers whose time limit has passed.
    pub(in crate::node) fn overdue(&mut self, now: Instant) -> Vec<JoinAnswer> {
        let late = self.callers.extract_if(.., |c| c.deadline <= now);
        late.map(|caller| {
            let tried: Vec<String> = caller.addrs.iter().map(ToString::to_string).collect();
            let error = if tried.is_empty() {
                "no address was found in time".to_owned()
            } else {
                format!("no answer yet from {}; the agent keeps trying", tried.join(", "))
            };
            (caller.reply, Err(RequestError::Join(error)))
        })
        .collect()
    }

    /// Starts a join through `texts` for a caller.
    pub(in crate::node) fn ask(
        &mut self,
        texts: &[String],
        reply: Reply<usize>,
        now: Instant,
    ) -> Result<ResolveJob, JoinAnswer> {
        let refuse = |reply, why: String| Err((reply, Err(RequestError::Join(why))));
        if self.callers.len() >= CALLERS_MAX {
            return refuse(reply, format!("{CALLERS_MAX} join requests are already waiting"));
        }
        if texts.is_empty() {
            return refuse(reply, "no address: expected HOST[:PORT]".to_owned());
        }
        let mut names = Vec::new();
        for text in texts {
            match text.parse() {
                Ok(name) => names.push(name),
                // The text may hold secrets.
                Err(()) if is_program_line(text) => return refuse(reply, PROGRAM_REFUSED.to_owned()),
                Err(()) => return refuse(reply, format!("address {text:?}: expected HOST[:PORT]")),
            }
        }
        self.callers_so_far += 1;
        let number = self.callers_so_far;
        self.callers.push(JoinCaller { number, addrs: Vec::new(), deadline: now + ANSWER_TIMEOUT, reply });
        Ok(ResolveJob { caller: Some(number), names })
    }

    /// Handles resolved names. Returns the addresses to pass to the protocol, and the answer to a caller if
    /// none of its addresses is usable.
    pub(in crate::node) fn resolved(&mut self, resolved: Resolved) -> (Vec<SocketAddr>, Option<JoinAnswer>) {
        let Resolved { caller, names } = resolved;
        let families = Families::of(names.iter().flat_map(|(_, found)| found.iter().flatten().copied()));
        if caller.is_none() && !families.is_empty() {
            self.families = families;
        }
        let usable = |(name, found): (JoinAddress, ResolvedName)| {
            let found = found.and_then(|found| self.usable(&name, &found));
            (name, found)
        };
        let names: Vec<(JoinAddress, ResolvedName)> = names.into_iter().map(usable).collect();
        let mut addrs: Vec<SocketAddr> =
            names.iter().filter_map(|(_, found)| found.as_ref().ok()).flatten().copied().collect();
        addrs.sort_unstable();
        addrs.dedup();
        let errors: Vec<String> = names
            .iter()
            .filter_map(|(name, found)| Some(format!("{name}: {}", found.as_ref().err()?)))
            .collect();
        let Some(number) = caller else {
            let was_told = std::mem::replace(&mut self.is_told, !errors.is_empty());
            if !errors.is_empty() && !was_told {
                let errors = errors.join("; ");
                tracing::warn!(%errors, "cannot use some join addresses; the agent keeps trying");
            }
            self.found = names;
            addrs.truncate(HANDED_MAX);
            if self.handed.len() + addrs.iter().filter(|addr| !self.handed.contains(addr)).count()
                > HANDED_MAX
            {
                // The names stand for other hosts by now. The protocol keeps the addresses that it got last.
                self.handed.clear();
            }
            addrs.retain(|a| self.handed.insert(*a));
            return (addrs, None);
        };
        let Some(at) = self.callers.iter().position(|c| c.number == number) else { return (addrs, None) };
        if addrs.is_empty() && !errors.is_empty() {
            let caller = self.callers.swap_remove(at);
            return (addrs, Some((caller.reply, Err(RequestError::Join(errors.join("; "))))));
        }
        // Provisioning runs the same join on every host, also on the one that it names. That one is a live member.
        self.callers[at].addrs = if addrs.is_empty() { vec![self.own] } else { addrs.clone() };
        (addrs, None)
    }

    /// Returns the addresses of other nodes that have the IP version of this one.
    fn usable(&self, name: &JoinAddress, found: &[SocketAddr]) -> ResolvedName {
        let others = found.iter().map(|addr| without_zone(*addr)).filter(|addr| *addr != self.own);
        let (usable, rest): (Vec<SocketAddr>, Vec<SocketAddr>) =
            others.partition(|addr| addr.is_ipv4() == self.own.is_ipv4());
        let is_far = |addr: &SocketAddr| !addr.ip().is_loopback() && !host::is_own(addr.ip());
        if self.own.ip().is_loopback()
            && let Some(first) = usable.first()
            && usable.iter().all(is_far)
        {
            let bind = host::address_towards(first.ip()).map_or("ADDRESS".to_owned(), |ip| ip.to_string());
            return Err(format!(
                "{} is on another host, and this agent receives at {} only: start it with --bind {bind} --join {first} \
                 --key-file FILE",
                first.ip(),
                self.own
            ));
        }
        match rest.first().filter(|_| usable.is_empty() && !is_only_this_node(found, self.own)) {
            None => Ok(usable),
            Some(other) => {
                let version = |addr: &SocketAddr| if addr.is_ipv4() { "IPv4" } else { "IPv6" };
                tracing::debug!(%name, %other, "a join address has the other IP version");
                Err(format!(
                    "{} is an {} address, but this agent advertises an {} one ({}): expected members of one IP version",
                    other.ip(),
                    version(other),
                    version(&self.own),
                    self.own
                ))
            }
        }
    }

    pub(in crate::node) const fn families(&self) -> Families {
        self.families
    }

    /// The addresses of the configured names and the number of names without any, once they have been resolved.
    pub(in crate::node) fn result(&self) -> Option<(Vec<SocketAddr>, usize)> {
        let addrs =
            self.found.iter().filter_map(|(_, found)| found.as_ref().ok()).flatten().copied().collect();
        let failures = self.found.iter().filter(|(_, found)| found.is_err()).count();
        (self.found.len() == self.names.len()).then_some((addrs, failures))
    }

    /// Remembers why the network could not deliver to this address.
    pub(in crate::node) fn note_undelivered(&mut self, addr: SocketAddr, why: DeliveryFailure) {
        if self.undelivered.len() < UNDELIVERED_MAX || self.undelivered.contains_key(&addr) {
            self.undelivered.insert(addr, why);
        }
    }

    /// What the network has last reported about this address since this node was last alone.
    pub(in crate::node) fn undelivered(&self, addr: SocketAddr) -> Option<DeliveryFailure> {
        self.undelivered.get(&addr).copied()
    }

    /// Describes join addresses that do not work: names without a usable address, and the `silent` addresses,
    /// which do not answer. `why` returns what was received instead of an answer.
    pub(in crate::node) fn facts(
        &self,
        mut silent: BTreeSet<SocketAddr>,
        why: impl Fn(SocketAddr) -> String,
    ) -> Vec<JoinFacts> {
        let fact = |name: String, addr: SocketAddr| JoinFacts {
            name,
            address: Some(addr.to_string()),
            seen: why(addr),
        };
        let mut facts = Vec::new();
        for (name, found) in &self.found {
            match found {
                Err(error) => {
                    facts.push(JoinFacts { name: name.to_string(), address: None, seen: error.clone() });
                }
                Ok(found) => {
                    let silent_here = found.iter().filter(|addr| silent.remove(addr));
                    facts.extend(silent_here.map(|addr| fact(name.to_string(), *addr)));
                }
            }
        }
        if self.found.is_empty() {
            for name in self.names.iter().map(ToString::to_string) {
                // An IP address needs no lookup, so it must not be reported as unresolved.
                match name.parse::<SocketAddr>() {
                    Ok(addr) if addr == self.own || silent.contains(&addr) => {}
                    Ok(addr) => facts.push(fact(name, addr)),
                    Err(_) => {
                        let seen = "its addresses are being looked up".to_owned();
                        facts.push(JoinFacts { name, address: None, seen });
                    }
                }
            }
        }
        facts.extend(silent.into_iter().map(|addr| fact(addr.to_string(), addr)));
        facts.truncate(FACTS_MAX);
        facts
    }

    /// Sets another advertised address of this node. If its host has moved, others may have moved too, so the
    /// configured names are resolved again.
    pub(in crate::node) fn moved(&mut self, own: SocketAddr) -> Option<ResolveJob> {
        self.own = own;
        self.handed.clear();
        (!self.names.is_empty()).then(|| ResolveJob { caller: None, names: self.names.clone() })
    }

    /// Handles the first answer from a cluster.
    pub(in crate::node) fn joined(&mut self, members: usize) -> Vec<JoinAnswer> {
        self.undelivered.clear();
        self.callers.drain(..).map(|c| (c.reply, Ok(members))).collect()
    }

    /// Handles a change of the live members, or of the addresses of the configured names. Callers that asked for
    /// a live member are answered. A node that is now alone starts searching again.
    pub(in crate::node) fn members(&mut self, live: &[SocketAddr], now: Instant) -> Vec<JoinAnswer> {
        let was_alone = std::mem::replace(&mut self.is_alone, live.iter().all(|a| *a == self.own));
        if self.is_alone && !was_alone && !self.names.is_empty() {
            self.handed.clear();
            self.tries = 0;
            self.next_try = Some(now + RETRY_FIRST);
        } else if !self.is_alone {
            let next = self.next_try.filter(|_| !was_alone).unwrap_or(now + self.pause_joined());
            self.next_try = (!self.has_met_all(live)).then_some(next);
        }
        let known = self.callers.extract_if(.., |c| c.addrs.iter().any(|a| live.contains(a)));
        known.map(|c| (c.reply, Ok(live.len()))).collect()
    }

    /// Hands the configured addresses to the protocol again, because it has forgotten them.
    pub(in crate::node) fn start_over(&mut self, now: Instant) {
        self.handed.clear();
        (self.tries, self.next_try) = (0, (!self.names.is_empty()).then_some(now));
    }

    /// Returns the answers to all waiting callers when the agent ends.
    pub(in crate::node) fn close(self) -> Vec<JoinAnswer> {
        self.callers.into_iter().map(|c| (c.reply, Err(RequestError::ShuttingDown))).collect()
    }
}

impl ResolveJob {
    /// Resolves all names in parallel with the system's resolver.
    pub(in crate::node) async fn run(self) -> Resolved {
        let each = self.names.into_iter().map(async |name| {
            let found = lookup(&name).await;
            (name, found)
        });
        Resolved { caller: self.caller, names: futures_util::future::join_all(each).await }
    }
}

/// Resolves a name with the system's resolver.
pub(in crate::node) async fn lookup(name: &JoinAddress) -> ResolvedName {
    let lookup = crate::host::edge::resolve(name.host(), name.port());
    match tokio::time::timeout(RESOLVE_TIMEOUT, lookup).await {
        Ok(Ok(addrs)) => Ok(addrs),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("the resolver did not answer within {RESOLVE_TIMEOUT:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot;

    const NOW: Instant = Instant::START;

    fn addr(text: &str) -> SocketAddr {
        text.parse().expect("valid")
    }

    fn joiner(names: &[&str]) -> Joiner {
        let names = names.iter().map(|n| n.parse().expect("valid")).collect();
        Joiner::new(addr("10.0.0.1:7946"), names, NOW)
    }

    fn found(caller: Option<u64>, addrs: &[&str]) -> Resolved {
        let found = addrs.iter().map(|a| addr(a)).collect();
        Resolved { caller, names: vec![("seed".parse().expect("valid"), Ok(found))] }
    }

    #[test]
    fn resolves_names_with_increasing_pauses_until_a_cluster_answers() {
        let mut j = joiner(&["seed"]);
        let mut now = NOW;
        let mut waits = Vec::new();
        for _ in 0..7 {
            assert!(j.due(now).is_some());
            assert!(j.due(now).is_none());
            let next = j.next_wake().expect("goes on");
            waits.push(next.since(now).as_secs());
            now = next;
        }
        assert_eq!(waits, [1, 2, 4, 8, 16, 30, 30]);
        j.resolved(found(None, &["10.0.0.2:7946"]));
        j.members(&[addr("10.0.0.1:7946"), addr("10.0.0.2:7946")], now);
        assert_eq!(j.next_wake(), None);
    }

    #[test]
    fn joined_node_resolves_names_again_while_a_join_address_has_no_live_member() {
        let mut j = joiner(&["seed"]);
        let (own, other) = (addr("10.0.0.1:7946"), addr("10.0.0.9:7946"));
        assert!(j.due(NOW).is_some());
        j.resolved(found(None, &["10.0.0.2:7946"]));
        j.members(&[own, other], NOW);
        let next = j.next_wake().expect("goes on");
        assert!((48..=72).contains(&next.since(NOW).as_secs()), "{next:?}");
        j.members(&[own, other, addr("10.0.0.8:7946")], NOW + Duration::from_secs(5));
        assert_eq!(j.next_wake(), Some(next), "other members do not put it off");
        // The host of that name has moved.
        assert!(j.due(next).is_some());
        let (moved, _) = j.resolved(found(None, &["10.0.0.3:7946"]));
        assert_eq!(moved, [addr("10.0.0.3:7946")]);
        j.members(&[own, other, moved[0]], next);
        assert_eq!(j.next_wake(), None);
    }

    #[test]
    fn passes_only_new_addresses_of_other_nodes_to_the_protocol() {
        let mut j = joiner(&["seed"]);
        let (first, _) = j.resolved(found(None, &["10.0.0.2:7946", "10.0.0.1:7946", "[fd00::1]:7946"]));
        assert_eq!(first, [addr("10.0.0.2:7946")]);
        let (second, _) = j.resolved(found(None, &["10.0.0.2:7946", "10.0.0.3:7946"]));
        assert_eq!(second, [addr("10.0.0.3:7946")]);
    }

    #[test]
    fn join_addresses_of_this_node_alone_lead_to_nobody_else() {
        let found_nobody = |j: &Joiner| j.result() == Some((Vec::new(), 0));
        let mut j = joiner(&["seed"]);
        assert!(!found_nobody(&j), "nothing is resolved yet");
        j.resolved(found(None, &["10.0.0.1:7946"]));
        assert!(found_nobody(&j));
        j.resolved(found(None, &["10.0.0.1:7946", "10.0.0.2:7946"]));
        assert!(!found_nobody(&j));
        j.resolved(found(None, &["10.0.0.1:7946", "[::1]:7946"]));
        assert!(found_nobody(&j), "this host's name has both IP versions");
        j.resolved(found(None, &["[::1]:7946"]));
        assert!(!found_nobody(&j), "another agent may be there");
        j.resolved(found(None, &["10.0.0.1:7946", "[2001:db8::2]:7946"]));
        assert!(!found_nobody(&j), "the cluster may use the other IP version");
    }

    #[test]
    fn ip_addresses_are_not_unresolved_before_the_first_lookup() {
        let facts = joiner(&["10.0.0.1", "10.0.0.2", "seed"]).facts(BTreeSet::new(), |_| String::new());
        let addresses: Vec<Option<&str>> = facts.iter().map(|it| it.address.as_deref()).collect();
        assert_eq!(addresses, [Some("10.0.0.2:7946"), None]);
    }

    #[test]
    fn isolated_node_searches_for_peers_again() {
        let mut j = joiner(&["seed"]);
        j.resolved(found(None, &["10.0.0.2:7946"]));
        j.joined(2);
        j.members(&[addr("10.0.0.1:7946"), addr("10.0.0.2:7946")], NOW);
        assert_eq!(j.next_wake(), None);
        j.members(&[addr("10.0.0.1:7946")], NOW);
        assert!(j.next_wake().is_some());
        let (again, _) = j.resolved(found(None, &["10.0.0.2:7946"]));
        assert_eq!(again.len(), 1);
    }

    #[test]
    fn new_own_address_resolves_names_again() {
        let mut j = joiner(&["seed"]);
        j.resolved(found(None, &["10.0.0.2:7946"]));
        j.members(&[addr("10.0.0.1:7946"), addr("10.0.0.2:7946")], NOW);
        let again = j.moved(addr("10.0.0.2:7946")).expect("there is a name");
        assert_eq!((again.caller, j.next_wake()), (None, None));
        let (others, _) = j.resolved(found(None, &["10.0.0.2:7946", "10.0.0.3:7946"]));
        assert_eq!(others, [addr("10.0.0.3:7946")], "the other one is its own now");
        assert!(joiner(&[]).moved(addr("10.0.0.2:7946")).is_none());
    }

    #[test]
    fn join_callers_are_answered_by_a_live_member_or_a_timeout() {
        let mut j = joiner(&[]);
        let (reply, mut answer) = oneshot::channel();
        let asked = j.ask(&["10.0.0.2".to_owned()], reply, NOW).expect("is tried");
        let (addrs, none) = j.resolved(found(asked.caller, &["10.0.0.2:7946"]));
        assert!(addrs.len() == 1 && none.is_none());
        let answers = j.members(&[addr("10.0.0.1:7946"), addr("10.0.0.2:7946")], NOW);
        for (reply, result) in answers {
            reply.send(result).expect("is awaited");
        }
        assert_eq!(answer.try_recv(), Ok(Ok(2)));

        let (reply, _answer) = oneshot::channel();
        let asked = j.ask(&["10.0.0.3".to_owned()], reply, NOW).expect("is tried");
        j.resolved(found(asked.caller, &["10.0.0.3:7946"]));
        assert!(j.overdue(NOW).is_empty());
        let answers = j.overdue(NOW + ANSWER_TIMEOUT);
        let (_, result) = &answers[0];
        let error = result.as_ref().expect_err("late").to_string();
        assert_eq!(error, "no answer yet from 10.0.0.3:7946; the agent keeps trying");
        assert!(j.callers.is_empty());
    }

    #[test]
    fn invalid_join_address_is_rejected_at_once() {
        let mut j = joiner(&[]);
        let (reply, _answer) = oneshot::channel();
        let (_, result) = j.ask(&["a b".to_owned()], reply, NOW).expect_err("is refused");
        assert!(result.expect_err("is refused").to_string().contains("expected HOST[:PORT]"));
    }

    #[test]
    fn join_through_the_own_address_succeeds() {
        let mut j = joiner(&[]);
        let (reply, _answer) = oneshot::channel();
        let asked = j.ask(&["10.0.0.1".to_owned()], reply, NOW).expect("is tried");
        let (_, answer) = j.resolved(found(asked.caller, &["10.0.0.1:7946"]));
        assert!(answer.is_none());
        assert_eq!(j.members(&[j.own], NOW).remove(0).1, Ok(1));
    }

    #[test]
    fn rejects_a_join_address_of_the_other_ip_version() {
        let mut j = joiner(&[]);
        let (reply, _answer) = oneshot::channel();
        let asked = j.ask(&["seed".to_owned()], reply, NOW).expect("is tried");
        let (none, answer) = j.resolved(found(asked.caller, &["[fd00::1]:7946"]));
        let (_, result) = answer.expect("is answered");
        let error = result.expect_err("is refused").to_string();
        assert!(
            none.is_empty()
                && error.contains("fd00::1 is an IPv6 address, but this agent advertises an IPv4")
        );
    }

    #[test]
    fn facts_explain_why_join_addresses_do_not_answer() {
        let mut j = joiner(&["seed", "gone"]);
        let why = |addr: SocketAddr| format!("nothing from {addr}");
        assert_eq!(j.facts(BTreeSet::new(), why).len(), 2, "both are being looked up");
        let mut resolved = found(None, &["10.0.0.2:7946", "10.0.0.3:7946"]);
        resolved.names.push(("gone".parse().expect("valid"), Err("no such name".to_owned())));
        j.resolved(resolved);
        let facts = j.facts(BTreeSet::from([addr("10.0.0.2:7946"), addr("10.0.0.9:7946")]), why);
        let facts: Vec<_> =
            facts.iter().map(|f| (f.name.as_str(), f.address.as_deref(), f.seen.as_str())).collect();
        let want = [
            ("seed:7946", Some("10.0.0.2:7946"), "nothing from 10.0.0.2:7946"),
            ("gone:7946", None, "no such name"),
            ("10.0.0.9:7946", Some("10.0.0.9:7946"), "nothing from 10.0.0.9:7946"),
        ];
        assert_eq!(facts, want);
    }

    #[tokio::test]
    async fn resolves_ip_addresses_and_reports_unknown_names() {
        let names =
            vec!["127.0.0.1:9".parse().expect("valid"), "no-such-host.invalid".parse().expect("valid")];
        let resolved = ResolveJob { caller: None, names }.run().await;
        assert_eq!(resolved.names[0].1, Ok(vec![addr("127.0.0.1:9")]));
        assert!(resolved.names[1].1.is_err(), "{resolved:?}");
    }

    #[test]
    fn limits_waiting_callers_and_resolved_addresses() {
        let mut j = joiner(&["seed"]);
        let mut refused = 0;
        for _ in 0..100 {
            let (reply, _answer) = oneshot::channel();
            refused += usize::from(j.ask(&["10.0.0.2".to_owned()], reply, NOW).is_err());
        }
        assert_eq!((j.callers.len(), refused), (CALLERS_MAX, 100 - CALLERS_MAX));
        // A name server that returns a new address at each lookup.
        let handed: usize = (0..1_000)
            .map(|n| j.resolved(found(None, &[&format!("10.0.{}.{}:1", n / 250, 2 + n % 250)])).0.len())
            .sum();
        assert!(handed == 1_000 && j.handed.len() <= HANDED_MAX, "{handed}, {}", j.handed.len());
    }
}
