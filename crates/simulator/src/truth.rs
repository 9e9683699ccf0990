//! What is true of the instances in a world, whatever agents say: which program answers where, and what was defined for
//! it.
//!
//! The world tells this module again and again how each instance stands. From the moment at which that changed follows
//! until when agents may still give the instance out, and since when they must.

use super::HostId;
use crate::model::{Instant, NodeKey};
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

/// How long agents keep an instance that nobody can check as a last resort, while nothing else of its service passes.
/// This is what `withdraw_max` promises.
const LAST_RESORT: Duration = Duration::from_secs(5 * 60);

/// How long deputies have to notice that a port has closed or reopened, and that its server hangs.
pub(crate) const UNATTENDED_MAX: Duration = Duration::from_secs(15);
const FROZEN_MAX: Duration = Duration::from_secs(19);
/// How soon agents return an instance that begins to serve, and one whose host was gone. That host may count as flapping.
const KNOWN_AFTER: Duration = Duration::from_secs(2);
const BACK_AFTER: Duration = Duration::from_secs(10);
/// How soon agents know that the reason for a doubt has ended.
const TRUSTED_AFTER: Duration = Duration::from_secs(1);

/// What callers ask for, and where they are sent.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServedAddress {
    /// The cluster that has the instance.
    pub cluster: String,
    /// The name of the service.
    pub service: String,
    /// The instance's address and port.
    pub addr: SocketAddr,
}

/// Why callers must not be sent to an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GoneReason {
    /// It was drained or deregistered, its node has left, or its owner knows that a check is critical.
    Withdrawn,
    /// Its address belongs to another node, or its host to another name or cluster.
    Replaced,
    /// Its host is silent.
    Silent,
    /// Its program has ended, and no check has noticed that. That can take a restart grace and a TTL, but only `UNATTENDED_MAX`
    /// once its agent no longer vouches for it.
    Unnoticed,
    /// Its program hangs, and no check has noticed that. Agents may keep it as a last resort.
    Frozen,
}

impl GoneReason {
    /// How long agents may give the instance out after this.
    const fn within(self) -> Duration {
        Duration::from_secs(match self {
            Self::Withdrawn => 1,
            Self::Replaced => 5,
            Self::Silent => 8,
            Self::Unnoticed | Self::Frozen => 45,
        })
    }
}

/// Why agents may hide a serving instance while others pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DoubtReason {
    /// A check keeps changing. Only its owner knows the real status.
    Flaps,
    /// Its agent is down, and nobody else can check it.
    Unchecked,
}

/// How an instance stands at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TrueStanding {
    /// Its program answers, and all its checks pass.
    Serves {
        /// Why agents may exclude it all the same.
        doubt: Option<DoubtReason>,
    },
    /// Callers must not be sent to it.
    Gone(GoneReason),
}

impl fmt::Display for TrueStanding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Serves { doubt: None } => "serves",
            Self::Serves { doubt: Some(_) } => "serves, but agents may doubt it",
            Self::Gone(GoneReason::Withdrawn) => "is withdrawn",
            Self::Gone(GoneReason::Replaced) => "is replaced",
            Self::Gone(GoneReason::Silent) => "is on a silent host",
            Self::Gone(GoneReason::Unnoticed) => "has ended unnoticed",
            Self::Gone(GoneReason::Frozen) => "is frozen",
        })
    }
}

/// An instance that is defined on a host.
#[derive(Debug, Clone)]
pub struct DefinedInstance {
    /// Its service and address.
    pub place: ServedAddress,
    /// The host that it is defined on.
    pub host: HostId,
    /// The node of that host.
    pub node: NodeKey,
    /// Its instance ID.
    pub id: String,
    /// Its port accepts connections.
    pub listens: bool,
    /// Whether it serves.
    pub standing: TrueStanding,
    /// It has checks besides those of maintenance.
    pub is_checked: bool,
}

/// An instance that is or was defined on a host.
#[derive(Debug, Clone, Copy)]
struct Fact {
    standing: TrueStanding,
    /// It has had checks since it was defined.
    is_checked: bool,
    since: Instant,
    /// Until when agents may return it although it does not serve. One that never served may never be returned.
    tolerated_until: Instant,
    /// From when on agents must return it, if it serves.
    expected_from: Instant,
    /// A doubt that has ended, and until when agents may still have it.
    ended_doubt: Option<(DoubtReason, Instant)>,
}

impl Fact {
    fn becomes(&mut self, standing: TrueStanding, is_unattended: bool, now: Instant) {
        if let TrueStanding::Gone(gone) = standing {
            let until = now + gone.within();
            // The owner learns only now what nobody had noticed, because its agent was down.
            let is_news =
                gone == GoneReason::Withdrawn && self.standing == TrueStanding::Gone(GoneReason::Unnoticed);
            self.tolerated_until = match self.standing {
                TrueStanding::Serves { .. } | TrueStanding::Gone(GoneReason::Frozen) => until,
                // Its drain has ended before a check noticed that its program is gone.
                TrueStanding::Gone(GoneReason::Withdrawn) if gone == GoneReason::Unnoticed => until,
                TrueStanding::Gone(_) if is_news && self.tolerated_until > Instant::START => until,
                TrueStanding::Gone(_) => self.tolerated_until.min(until),
            };
        }
        if let TrueStanding::Gone(was) = self.standing {
            let known_after = match was {
                GoneReason::Unnoticed if is_unattended => UNATTENDED_MAX,
                GoneReason::Silent | GoneReason::Replaced => BACK_AFTER,
                GoneReason::Withdrawn | GoneReason::Unnoticed | GoneReason::Frozen => KNOWN_AFTER,
            };
            self.expected_from = self.expected_from.max(now + known_after);
        }
        self.ended_doubt = match self.standing {
            TrueStanding::Serves { doubt } => doubt.map(|reason| (reason, now + TRUSTED_AFTER)),
            TrueStanding::Gone(_) => None,
        };
        (self.standing, self.since) = (standing, now);
    }

    fn lingering_doubt(&self, now: Instant) -> Option<DoubtReason> {
        self.ended_doubt.filter(|(_, until)| now < *until).map(|(reason, _)| reason)
    }
}

/// Everything that is true, with the past that matters.
#[derive(Debug, Default)]
pub struct TrueInstances {
    /// By the host that defined it.
    facts: BTreeMap<ServedAddress, BTreeMap<HostId, Fact>>,
    /// How often the instances of each service have changed.
    revisions: BTreeMap<String, u64>,
    /// The hosts whose agent is down, and from when on no restart grace covers that.
    pub unattended: BTreeMap<HostId, Instant>,
}

impl TrueInstances {
    /// Takes over how all defined instances stand. `undefined` tells that of one which is not defined any more,
    /// given how it stood. Returns
    /// a line for each change.
    pub fn update(
        &mut self,
        current: Vec<DefinedInstance>,
        undefined: impl Fn(&ServedAddress, HostId, TrueStanding) -> TrueStanding,
        now: Instant,
    ) -> Vec<String> {
        let mut seen: BTreeMap<(ServedAddress, HostId), (TrueStanding, bool)> = BTreeMap::new();
        for it in current {
            // Of several instances at one address, the best one counts.
            let (standing, is_checked) = seen.entry((it.place, it.host)).or_insert((it.standing, true));
            let is_better = match (*standing, it.standing) {
                (TrueStanding::Gone(known), TrueStanding::Gone(other)) => other.within() > known.within(),
                (TrueStanding::Gone(_), _) => true,
                (_, other) => other == TrueStanding::Serves { doubt: None },
            };
            if is_better {
                *standing = it.standing;
            }
            *is_checked &= it.is_checked;
        }
        let mut changes = Vec::new();
        let mut note = |place: &ServedAddress, host: HostId, standing: TrueStanding| {
            *self.revisions.entry(place.service.clone()).or_default() += 1;
            changes.push(format!("{} at {} ({host:?}) {standing}", place.service, place.addr));
        };
        for (place, hosts) in &mut self.facts {
            for (host, fact) in hosts {
                let found = seen.remove(&(place.clone(), *host));
                let (standing, is_checked) =
                    found.unwrap_or_else(|| (undefined(place, *host, fact.standing), fact.is_checked));
                fact.is_checked &= is_checked;
                if standing != fact.standing {
                    fact.becomes(standing, self.unattended.contains_key(host), now);
                    note(place, *host, standing);
                }
            }
        }
        for ((place, host), (standing, is_checked)) in seen {
            note(&place, host, standing);
            let fact = Fact {
                standing,
                is_checked,
                since: now,
                tolerated_until: match standing {
                    // Its host has moved, and still offers it.
                    TrueStanding::Gone(gone @ GoneReason::Unnoticed) => now + gone.within(),
                    _ => Instant::START,
                },
                expected_from: now + KNOWN_AFTER,
                ended_doubt: None,
            };
            self.facts.entry(place).or_default().insert(host, fact);
        }
        changes
    }

    /// The names of all services that ever had an instance.
    pub(crate) fn services(&self) -> impl Iterator<Item = &str> {
        self.revisions.keys().map(String::as_str)
    }

    /// A number that rises with each change of the service's instances.
    pub(crate) fn revision(&self, service: &str) -> u64 {
        self.revisions.get(service).copied().unwrap_or(0)
    }

    /// The addresses at which a service is served at this moment, in ascending order.
    pub(crate) fn addresses(&self, cluster: &str, service: &str) -> impl Iterator<Item = SocketAddr> {
        let serves = |fact: &Fact| matches!(fact.standing, TrueStanding::Serves { .. });
        let places =
            self.facts.iter().filter(move |(place, _)| place.service == service && place.cluster == cluster);
        places.filter(move |(_, hosts)| hosts.values().any(serves)).map(|(place, _)| place.addr)
    }

    /// Whether each agent that knows the instance at this address also knows a check of it.
    pub(crate) fn is_checked(&self, place: &ServedAddress) -> bool {
        self.facts.get(place).is_some_and(|hosts| hosts.values().all(|fact| fact.is_checked))
    }

    /// Whether an agent may return this address now, if news of a host takes `delay` longer than usual. The error says
    /// how it stands.
    pub fn may_give_out(
        &self,
        place: &ServedAddress,
        delay: impl Fn(HostId) -> Duration,
        now: Instant,
    ) -> Result<(), String> {
        let Some(hosts) = self.facts.get(place) else { return Err("which never existed".to_owned()) };
        let deadline = |host, fact: &Fact| match self.unattended.get(&host) {
            Some(from) if fact.standing == TrueStanding::Gone(GoneReason::Frozen) => {
                fact.since.max(*from) + FROZEN_MAX
            }
            Some(from) => fact.tolerated_until.min(fact.since.max(*from) + UNATTENDED_MAX),
            None => fact.tolerated_until,
        };
        let tolerated = |(host, fact): (&HostId, &Fact)| match fact.standing {
            TrueStanding::Serves { .. } => true,
            TrueStanding::Gone(_)
                if fact.tolerated_until > Instant::START && deadline(*host, fact) + delay(*host) >= now =>
            {
                true
            }
            TrueStanding::Gone(GoneReason::Silent | GoneReason::Unnoticed) => {
                place.addr.port() == 0 && now <= fact.since + LAST_RESORT && !self.has_other(place, now)
            }
            TrueStanding::Gone(GoneReason::Frozen) => !self.has_other(place, now),
            TrueStanding::Gone(GoneReason::Withdrawn | GoneReason::Replaced) => false,
        };
        if hosts.iter().any(tolerated) {
            return Ok(());
        }
        let (host, last) = hosts.iter().max_by_key(|(_, fact)| fact.since).expect("a place has a host");
        let (since, until) = (last.since.since_start(), deadline(*host, last).since_start());
        Err(if last.tolerated_until == Instant::START {
            format!("which {} and has never served", last.standing)
        } else {
            format!("which {} since {since:?}: expected until {until:?} at most", last.standing)
        })
    }

    /// Whether agents know another instance of the service that passes.
    fn has_other(&self, place: &ServedAddress, now: Instant) -> bool {
        let is_known = |fact: &Fact| {
            fact.standing == TrueStanding::Serves { doubt: None }
                && now > fact.since + GoneReason::Withdrawn.within()
        };
        let others = self.facts.iter().filter(|(other, _)| {
            (&other.cluster, &other.service) == (&place.cluster, &place.service) && *other != place
        });
        others.flat_map(|(_, hosts)| hosts.values()).any(is_known)
    }

    /// The addresses of a service that agents must return by now, each with its host and why agents may doubt it.
    pub fn serving<'a>(
        &'a self,
        cluster: &'a str,
        service: &'a str,
        now: Instant,
    ) -> impl Iterator<Item = (SocketAddr, HostId, Option<DoubtReason>)> {
        self.facts
            .iter()
            .filter(move |(place, _)| place.service == service && place.cluster == cluster)
            .filter_map(move |(place, hosts)| {
                // The instance that another host had at this address may still be returned as well.
                let is_contested = |own: &HostId| {
                    hosts.iter().any(|(host, fact)| host != own && fact.tolerated_until >= now)
                };
                hosts.iter().find_map(|(host, fact)| match fact.standing {
                    TrueStanding::Serves { doubt } if now >= fact.expected_from && !is_contested(host) => {
                        Some((place.addr, *host, doubt.or_else(|| fact.lingering_doubt(now))))
                    }
                    _ => None,
                })
            })
    }
}

impl fmt::Display for TrueInstances {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, hosts) in &self.facts {
            for (host, Fact { standing, since, .. }) in hosts {
                let (ServedAddress { service, addr, .. }, since) = (place, since.since_start());
                writeln!(f, "  {service} at {addr} ({host:?}) {standing} since {since:?}")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::START + Duration::from_millis(ms)
    }

    fn place() -> ServedAddress {
        let addr = "10.0.0.1:80".parse().expect("valid");
        ServedAddress { cluster: "sim".to_owned(), service: "web".to_owned(), addr }
    }

    struct Told(TrueInstances);

    impl Told {
        /// Updates the truth, and tells whether agents may give the instance out 1, 5 and 8 seconds later.
        fn becomes(&mut self, standing: Option<TrueStanding>, ms: u64) -> [bool; 3] {
            let defined = |standing| DefinedInstance {
                place: place(),
                host: HostId(0),
                node: NodeKey(0),
                id: "web".to_owned(),
                listens: true,
                standing,
                is_checked: true,
            };
            let current = standing.map(defined);
            let undefined = |_: &ServedAddress, _, _| TrueStanding::Gone(GoneReason::Withdrawn);
            self.0.update(current.into_iter().collect(), undefined, at(ms));
            [1_000, 5_000, 8_000]
                .map(|after| self.0.may_give_out(&place(), |_| Duration::ZERO, at(ms + after)).is_ok())
        }
    }

    const SERVES: Option<TrueStanding> = Some(TrueStanding::Serves { doubt: None });

    #[test]
    fn each_end_of_an_instance_has_its_own_limit() {
        let mut told = Told(TrueInstances::default());
        assert_eq!(told.becomes(SERVES, 0), [true; 3]);
        assert_eq!(told.becomes(Some(TrueStanding::Gone(GoneReason::Silent)), 0), [true; 3]);
        assert_eq!(told.becomes(Some(TrueStanding::Gone(GoneReason::Replaced)), 0), [true, true, false]);
        assert_eq!(told.becomes(None, 0), [true, false, false]);
        assert_eq!(
            told.becomes(Some(TrueStanding::Gone(GoneReason::Silent)), 900),
            [false; 3],
            "nothing gives more time"
        );
    }

    #[test]
    fn doubt_lasts_one_second_longer_than_its_reason() {
        let mut told = Told(TrueInstances::default());
        told.becomes(Some(TrueStanding::Serves { doubt: Some(DoubtReason::Unchecked) }), 0);
        told.becomes(SERVES, 5_000);
        let doubts = |ms| told.0.serving("sim", "web", at(ms)).map(|(_, _, doubt)| doubt).collect::<Vec<_>>();
        assert_eq!((doubts(5_999), doubts(6_000)), (vec![Some(DoubtReason::Unchecked)], vec![None]));
    }

    #[test]
    fn instance_that_never_served_may_never_be_given_out() {
        let mut told = Told(TrueInstances::default());
        assert!(told.0.may_give_out(&place(), |_| Duration::ZERO, at(0)).is_err(), "it does not exist");
        assert_eq!(told.becomes(Some(TrueStanding::Gone(GoneReason::Withdrawn)), 1), [false; 3]);
        assert!(told.0.may_give_out(&place(), |_| Duration::ZERO, at(1)).is_err());
    }
}
