//! Detects when the host loses an address that the agent uses.
//!
//! If a rule selected the address (an interface, a network or `private`), the agent moves to the address that
//! the rule selects now. A fixed IP address is reported as lost, and used again when it returns. An address
//! that still exists is kept, even if the rule would now select another one, with two exceptions: it is deprecated,
//! or it is a bridge's or a floating one and the agent is alone there. Hosts boot faster than switches, so such an
//! address may have been the only one at the start.
//!
//! For the same reason an agent that is alone changes to the IP version of its peers, once its rules select such an address.
//!
//! A network and `private` can also cover the bridge of a container engine. Therefore the replacement is an
//! address of the same interface, or of the interface with the default route. Any other address is used only
//! after a while, and only until a better one appears. Another bridge's address is never used: every host has
//! the same one, so callers would connect to themselves.
//!
//! A switch takes a few seconds within an interface or to the one with the default route, and about 15 seconds to any other. The
//! peers' IP version is that of the join addresses. If those are absent or mixed, it is that of the previous peers, and else IPv4.

use super::{Family, HostNetwork, NoAddress, has_address};
use crate::host::os;
use crate::model::{Instant, LostAddress};
use crate::node::net::place::Place;
use std::net::{Ipv6Addr, SocketAddr};
use std::time::Duration;

/// Interval between two checks. Each check takes a few system calls per address.
const INTERVAL: Duration = Duration::from_secs(2);
/// Number of consecutive checks without the address after which it counts as lost. Renewing a DHCP lease can
/// remove an address for a moment.
const MISSES_UNTIL_LOST: u32 = 2;
/// Number of checks after which an address of any other interface is used.
const MISSES_UNTIL_ANY_INTERFACE: u32 = 8;

/// The purpose of an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Receives gossip.
    Bind,
    /// Is advertised to other nodes.
    Advertise,
    /// Belongs to a server of the surrounding program, whose setting has this key.
    Server(&'static str),
}

impl Purpose {
    const fn is_gossip(self) -> bool {
        matches!(self, Self::Bind | Self::Advertise)
    }

    pub(crate) const fn key(self) -> &'static str {
        match self {
            Self::Bind => "bind",
            Self::Advertise => "advertise",
            Self::Server(key) => key,
        }
    }
}

/// An address in use.
#[derive(Debug, Clone)]
pub(crate) struct WatchedAddress {
    pub(crate) purpose: Purpose,
    pub(crate) place: Place,
    /// The address with its actual port.
    pub(crate) addr: SocketAddr,
}

#[derive(Debug)]
struct AddressState {
    of: WatchedAddress,
    /// The interface that should have the address, if a rule selects it.
    home: Option<String>,
    /// Whether the last address of that interface was a `/32`. Only then can another one of that kind replace it.
    is_floating: bool,
    /// Number of consecutive checks without the address.
    missing: u32,
    is_logged: bool,
}

/// Observes the addresses in use that the host can lose.
#[derive(Debug, Default)]
pub(crate) struct AddressWatch {
    kept: Vec<AddressState>,
    next: Option<Instant>,
    /// Whether no fixed address ties gossip to an IP version.
    may_change_family: bool,
}

impl AddressWatch {
    pub(crate) fn new(in_use: impl IntoIterator<Item = WatchedAddress>, now: Instant) -> Self {
        let can_go = |w: &WatchedAddress| {
            let is_own = !w.addr.ip().is_loopback() && !w.addr.ip().is_unspecified();
            // The advertised address may belong to a NAT router.
            is_own && (w.purpose != Purpose::Advertise || has_address(w.addr))
        };
        let host = HostNetwork::read();
        let home = |w: &WatchedAddress| w.place.ip().map_or_else(|| host.interface_of(w.addr.ip()), |_| None);
        let in_use: Vec<WatchedAddress> = in_use.into_iter().collect();
        let is_open = |w: &WatchedAddress| w.place.ip().is_none_or(|ip| ip == Ipv6Addr::UNSPECIFIED);
        let may_change_family = in_use.iter().filter(|w| w.purpose.is_gossip()).all(is_open);
        let in_use = in_use.into_iter().filter(can_go);
        let kept: Vec<AddressState> = in_use
            .map(|of| AddressState {
                home: home(&of),
                is_floating: host.floating.contains(&of.addr.ip()),
                of,
                missing: 0,
                is_logged: false,
            })
            .collect();
        let next = (!kept.is_empty()).then(|| now + INTERVAL);
        Self { kept, next, may_change_family }
    }

    /// When to check next.
    pub(crate) const fn next(&self) -> Option<Instant> {
        self.next
    }

    /// Checks the addresses if it is time. Returns replacements for lost addresses. They are returned again
    /// until [`Self::moved_to`] is called. `is_alone` tells whether the agent has no other live member.
    pub(crate) fn check(&mut self, now: Instant, is_alone: &dyn Fn() -> bool) -> Vec<(Purpose, SocketAddr)> {
        if self.next.is_none_or(|at| at > now) {
            return Vec::new();
        }
        self.next = Some(now + INTERVAL);
        let mut host = None;
        self.kept.iter_mut().filter_map(|kept| kept.check(&mut host, is_alone)).collect()
    }

    /// Returns the addresses with which gossip can change to `family`: all that have to change, or none.
    pub(crate) fn addresses_of(&self, family: Family) -> Vec<(Purpose, SocketAddr)> {
        let has_to_change =
            |kept: &&AddressState| kept.of.purpose.is_gossip() && !family.admits(kept.of.addr.ip());
        let mut host = None;
        let replacements =
            self.kept.iter().filter(|_| self.may_change_family).filter(has_to_change).map(|kept| {
                let host = host.get_or_insert_with(|| HostNetwork::read().lasting(true));
                let addr = host.replacement_in(family, &kept.of, kept.home.as_deref(), false).ok()?;
                has_address(addr).then_some((kept.of.purpose, addr))
            });
        replacements.collect::<Option<_>>().unwrap_or_default()
    }

    /// Records that the agent now uses this address.
    pub(crate) fn moved_to(&mut self, purpose: Purpose, addr: SocketAddr) {
        for kept in self.kept.iter_mut().filter(|kept| kept.of.purpose == purpose) {
            let host = HostNetwork::read();
            let interface = host.interface_of(addr.ip());
            if interface.as_ref().is_some_and(|name| host.routed.contains(name)) {
                kept.home = interface;
            }
            if kept.home == host.interface_of(addr.ip()) {
                kept.is_floating = host.floating.contains(&addr.ip());
            }
            kept.of.addr = addr;
            (kept.missing, kept.is_logged) = (0, false);
        }
    }

    /// Returns the addresses in use that this host does not have.
    pub(crate) fn lost(&self) -> Vec<LostAddress> {
        let lost = self.kept.iter().filter(|kept| kept.missing >= MISSES_UNTIL_LOST);
        lost.map(|kept| LostAddress {
            key: kept.of.purpose.key().to_owned(),
            configured: kept.of.place.to_string(),
            address: kept.of.addr.to_string(),
        })
        .collect()
    }
}

impl HostNetwork {
    /// The same host without its deprecated addresses, and without floating ones unless `with_floating`.
    fn lasting(&self, with_floating: bool) -> Self {
        let mut host = self.clone();
        host.owned.retain(|a| {
            !self.deprecated.contains(&a.ip) && (with_floating || !self.floating.contains(&a.ip))
        });
        host
    }

    /// The same host without the bridges that lead nowhere: all but `home` and those with a default route.
    fn without_bridges(mut self, home: Option<&str>, is_bridge: fn(&str) -> bool) -> Self {
        self.owned.retain(|a| {
            home == Some(&a.interface) || self.routed.contains(&a.interface) || !is_bridge(&a.interface)
        });
        self
    }

    /// Returns what the rule selects now, if the address in use is one that the agent should leave.
    fn better_than(
        &self,
        used: &WatchedAddress,
        is_on_bridge: bool,
        is_alone: &dyn Fn() -> bool,
    ) -> Option<SocketAddr> {
        let ip = used.addr.ip();
        let better = self.lasting(true).replacement_for(used, None, false).ok()?;
        let is_beside = self.interface_of(better.ip()) == self.interface_of(ip);
        let is_makeshift = if is_beside {
            self.floating.contains(&ip) && !self.floating.contains(&better.ip())
        } else {
            is_on_bridge
        };
        let is_routed = self.interface_of(better.ip()).is_some_and(|name| self.routed.contains(&name));
        ((self.deprecated.contains(&ip) && (is_beside || is_routed)) || (is_makeshift && is_alone()))
            .then_some(better)
    }

    /// Returns the replacement for a lost address of interface `home`, as described at the top of this
    /// module.
    fn replacement_for(
        &self,
        lost: &WatchedAddress,
        home: Option<&str>,
        anywhere: bool,
    ) -> Result<SocketAddr, NoAddress> {
        self.replacement_in(Family::of(lost.addr.ip()), lost, home, anywhere)
    }

    fn replacement_in(
        &self,
        family: Family,
        lost: &WatchedAddress,
        home: Option<&str>,
        anywhere: bool,
    ) -> Result<SocketAddr, NoAddress> {
        let key = lost.purpose.key();
        let at_home = home.and_then(|home| self.only(home).find(key, &lost.place, family).ok());
        let mut found = match at_home {
            Some(found) => found,
            None => self.find(key, &lost.place, family)?,
        };
        let has_default_route = self.interface_of(found.ip()).is_some_and(|name| self.routed.contains(&name));
        if let Some(home) = home.filter(|_| at_home.is_none() && !has_default_route && !anywhere) {
            return Err(NoAddress {
                key,
                value: lost.place.to_string(),
                want: format!("an address on interface {home} again, or later on another one"),
                has: self.to_string(),
            });
        }
        if found.port() == 0 {
            found.set_port(lost.addr.port());
        }
        Ok(found)
    }
}

impl AddressState {
    /// Checks one address. `host` caches the state of the system for all addresses of this round.
    fn check(
        &mut self,
        host: &mut Option<HostNetwork>,
        is_alone: &dyn Fn() -> bool,
    ) -> Option<(Purpose, SocketAddr)> {
        let WatchedAddress { purpose, place, addr } = &self.of;
        let key = purpose.key();
        let is_fixed = place.ip().is_some();
        if has_address(*addr) {
            if std::mem::take(&mut self.is_logged) {
                tracing::info!(key, %addr, "this address is on this host again");
            }
            self.missing = 0;
            if is_fixed || self.home.is_none() {
                return None;
            }
            let host = host.get_or_insert_with(HostNetwork::read);
            let better = if host.interface_of(addr.ip()) == self.home {
                host.better_than(&self.of, self.home.as_deref().is_some_and(os::is_bridge), is_alone)?
            } else {
                host.lasting(self.is_floating).replacement_for(&self.of, self.home.as_deref(), false).ok()?
            };
            return (better.ip() != addr.ip() && has_address(better)).then_some((*purpose, better));
        }
        self.missing = self.missing.saturating_add(1);
        if self.missing < MISSES_UNTIL_LOST {
            return None;
        }
        let host = host.get_or_insert_with(HostNetwork::read);
        let found = if is_fixed {
            Err(format!("expected another {key}, or the address back; this host has {host}"))
        } else {
            let anywhere = self.missing >= MISSES_UNTIL_ANY_INTERFACE;
            host.lasting(self.is_floating)
                .without_bridges(self.home.as_deref(), os::is_bridge)
                .replacement_for(&self.of, self.home.as_deref(), anywhere)
                .map_err(|error| error.to_string())
        };
        match found {
            // A new IPv6 address cannot be used until duplicate address detection has finished.
            Ok(new) => has_address(new).then_some((*purpose, new)),
            Err(advice) => {
                if !std::mem::replace(&mut self.is_logged, true) {
                    tracing::warn!(key, %addr, %advice, "this address is no longer on this host");
                }
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::host;
    use super::*;

    const NOW: Instant = Instant::START;

    /// 192.0.2.0/24 is reserved for documentation, so no host has such an address.
    fn watched(purpose: Purpose, place: &str, addr: &str) -> WatchedAddress {
        let place = Place::parse(place, Some(7946)).expect("valid");
        WatchedAddress { purpose, place, addr: addr.parse().expect("valid") }
    }

    #[test]
    fn lost_address_is_replaced_according_to_its_rule() {
        let mut watch = AddressWatch::new([watched(Purpose::Bind, "127.0.0.0/8:0", "192.0.2.1:7946")], NOW);
        assert_eq!(watch.check(NOW, &|| false), [], "it is not time yet");
        assert_eq!(watch.check(NOW + INTERVAL, &|| false), [], "it may be back in a moment");
        let new: SocketAddr = "127.0.0.1:7946".parse().expect("valid");
        for round in 2..4 {
            assert_eq!(watch.check(NOW + INTERVAL * round, &|| false), [(Purpose::Bind, new)]);
        }
        watch.moved_to(Purpose::Bind, new);
        assert_eq!((watch.check(NOW + INTERVAL * 9, &|| false), watch.lost()), (Vec::new(), Vec::new()));
    }

    #[test]
    fn bridge_replaces_only_its_own_address_unless_it_has_the_default_route() {
        let lost = watched(Purpose::Bind, "private:0", "10.0.0.5:7946");
        let is_used = |home, routed| {
            let host = host(&[("br0", "172.17.0.1")], routed).without_bridges(Some(home), |_| true);
            host.replacement_for(&lost, Some(home), true).is_ok()
        };
        assert_eq!(
            [is_used("eth0", &[]), is_used("br0", &[]), is_used("eth0", &["br0"])],
            [false, true, true]
        );
    }

    #[test]
    fn another_interface_is_used_only_until_a_better_one_appears() {
        let lost = watched(Purpose::Bind, "private:0", "10.0.0.5:7946");
        let instead = |host: &HostNetwork, home: &str, anywhere| {
            host.replacement_for(&lost, Some(home), anywhere)
                .map(|addr| addr.to_string())
                .map_err(|e| e.to_string())
        };
        let tunnel = ("tun0", "172.17.0.1");
        let alone = host(&[tunnel], &[]);
        let error = instead(&alone, "eth0", false).expect_err("it leads nowhere");
        assert!(error.contains("expected an address on interface eth0 again"), "{error}");
        assert_eq!(instead(&alone, "eth0", true).as_deref(), Ok("172.17.0.1:7946"));
        let back = host(&[tunnel, ("eth0", "10.0.0.6")], &[]);
        assert_eq!(instead(&back, "eth0", false).as_deref(), Ok("10.0.0.6:7946"));
        let elsewhere = host(&[tunnel, ("wlan0", "192.168.1.2")], &["wlan0"]);
        assert_eq!(instead(&elsewhere, "eth0", false).as_deref(), Ok("192.168.1.2:7946"));
    }

    #[test]
    fn lost_fixed_address_is_reported() {
        let mut watch =
            AddressWatch::new([watched(Purpose::Server("dns"), "192.0.2.1:53", "192.0.2.1:53")], NOW);
        for round in 1..4 {
            assert_eq!(watch.check(NOW + INTERVAL * round, &|| false), []);
        }
        let lost = watch.lost();
        assert_eq!((lost[0].key.as_str(), lost[0].address.as_str()), ("dns", "192.0.2.1:53"));
        assert!(watch.kept[0].is_logged);
    }

    #[test]
    fn permanent_addresses_are_not_checked() {
        let all = [
            watched(Purpose::Bind, "0.0.0.0", "0.0.0.0:7946"),
            watched(Purpose::Server("http"), "127.0.0.1:8500", "127.0.0.1:8500"),
            watched(Purpose::Advertise, "192.0.2.1", "192.0.2.1:7946"),
        ];
        assert_eq!(AddressWatch::new(all, NOW).next(), None);
    }

    #[test]
    fn existing_address_is_left_only_if_it_is_deprecated_or_a_makeshift() {
        let eth0 = ["10.0.0.100", "10.0.0.5", "10.0.0.6", "fd00::dead", "fd00::5"].map(|ip| ("eth0", ip));
        let host =
            host(&[&eth0[..], &[("docker0", "172.17.0.1"), ("eth1", "192.168.0.1")]].concat(), &["eth0"]);
        for (used, is_on_bridge, is_alone, expected) in [
            ("172.17.0.1:1", true, true, Some("10.0.0.5:1")),
            ("172.17.0.1:1", true, false, None),
            ("10.0.0.100:1", false, true, Some("10.0.0.5:1")),
            ("10.0.0.6:1", true, true, None),
            ("192.168.0.1:1", false, true, None),
            ("[fd00::dead]:1", false, false, Some("[fd00::5]:1")),
        ] {
            let better =
                host.better_than(&watched(Purpose::Bind, "private:0", used), is_on_bridge, &|| is_alone);
            assert_eq!(better.map(|addr| addr.to_string()).as_deref(), expected, "{used}");
        }
    }

    #[test]
    fn other_ip_version_is_not_taken_from_a_bridge() {
        let used = watched(Purpose::Bind, "private", "[fd00::5]:7946");
        let early = [("docker0", "172.17.0.1"), ("eth0", "fd00::5")];
        let found =
            |owned: &[_]| host(owned, &[]).replacement_in(Family::V4, &used, Some("eth0"), false).ok();
        assert_eq!(found(&early), None);
        assert_eq!(found(&[&early[..], &[("eth0", "10.0.0.5")]].concat()), "10.0.0.5:7946".parse().ok());
    }

    #[test]
    fn floating_address_does_not_replace_a_lost_lease() {
        let (host, lost) =
            (host(&[("eth0", "10.0.0.100")], &["eth0"]), watched(Purpose::Bind, "eth0", "10.0.0.5:7946"));
        assert!(host.lasting(false).replacement_for(&lost, Some("eth0"), true).is_err());
        assert!(host.lasting(true).replacement_for(&lost, Some("eth0"), true).is_ok());
    }
}
