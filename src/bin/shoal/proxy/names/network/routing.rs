//! The routes and the routing rules of the names' network, as requests of rtnetlink(7).
//!
//! They name the kernel as their origin, because systemd-networkd deletes all others that it has not made itself.

use super::{HOST_LINK, PRIVATE_LINK};
use crate::netlink::{RouteSocket, attributes_of, encode};
use crate::proxy::names::range::NameRange;
use ipnet::Ipv4Net;
use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL};
use nix::libc;
use nix::net::if_::if_nametoindex;
use std::io;
use std::net::{IpAddr, Ipv4Addr};

const TABLE: u32 = 1244;
/// Both come before the rules with which VPNs take all traffic.
const ALLOW_PRIORITY: u32 = 1244;
const DENY_PRIORITY: u32 = 1245;
/// A waiting listener drops packets by their TTL, so the host's default must not be 255.
const HOP_LIMIT: u32 = 64;

const RTAX_HOPLIMIT: u16 = 10;
const RTNH_F_ONLINK: u32 = 4;
const FRA_DST: u16 = 1;
const FRA_SRC: u16 = 2;
const FRA_IIFNAME: u16 = 3;
const FRA_PRIORITY: u16 = 6;
const FRA_TABLE: u16 = 15;
const FRA_PROTOCOL: u16 = 21;
const FR_ACT_TO_TBL: u8 = 1;
const FR_ACT_UNREACHABLE: u8 = 7;
/// `struct rtmsg`, and `struct fib_rule_hdr`.
const HEADER_BYTES: usize = 12;

type NetlinkAttributes = Vec<(u16, Vec<u8>)>;

#[derive(Clone, Copy)]
enum RouteTarget {
    Local,
    Link,
    /// With the source address. Through a gateway, all names share one entry in the neighbour table.
    Gateway(Ipv4Addr, Ipv4Addr),
}

pub(super) fn add_host_routes(socket: &RouteSocket, range: NameRange) -> io::Result<()> {
    let (source, IpAddr::V4(gateway)) = (range.local_source(), range.name_server().ip()) else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    add_route(socket, libc::RT_TABLE_LOCAL.into(), source.into(), HOST_LINK, RouteTarget::Local)?;
    add_route(socket, TABLE, range.network(), HOST_LINK, RouteTarget::Gateway(gateway, source))
}

pub(super) fn add_private_routes(socket: &RouteSocket, range: NameRange) -> io::Result<()> {
    let (local, main) = (libc::RT_TABLE_LOCAL.into(), libc::RT_TABLE_MAIN.into());
    add_route(socket, local, range.network(), "lo", RouteTarget::Local)?;
    add_route(socket, local, range.local_source().into(), PRIVATE_LINK, RouteTarget::Link)?;
    add_route(socket, main, Ipv4Net::default(), PRIVATE_LINK, RouteTarget::Link)
}

fn add_route(
    socket: &RouteSocket,
    table: u32,
    to: Ipv4Net,
    link: &str,
    target: RouteTarget,
) -> io::Result<()> {
    let mut attributes = vec![
        (libc::RTA_TABLE, table.to_ne_bytes().into()),
        (libc::RTA_DST, to.addr().octets().into()),
        (libc::RTA_OIF, if_nametoindex(link)?.to_ne_bytes().into()),
    ];
    let (scope, kind, flags) = match target {
        RouteTarget::Local => (libc::RT_SCOPE_HOST, libc::RTN_LOCAL, 0),
        RouteTarget::Link => (libc::RT_SCOPE_LINK, libc::RTN_UNICAST, 0),
        RouteTarget::Gateway(gateway, source) => {
            attributes.extend([
                (libc::RTA_GATEWAY, gateway.octets().into()),
                (libc::RTA_PREFSRC, source.octets().into()),
                (libc::RTA_METRICS, encode(Vec::new(), [(RTAX_HOPLIMIT, HOP_LIMIT.to_ne_bytes().into())])?),
            ]);
            (libc::RT_SCOPE_UNIVERSE, libc::RTN_UNICAST, RTNH_F_ONLINK)
        }
    };
    // Family, the lengths of both prefixes, type of service, table, origin, scope and type.
    let header = [libc::AF_INET as u8, to.prefix_len(), 0, 0, 0, libc::RTPROT_KERNEL, scope, kind];
    socket.request(
        libc::RTM_NEWROUTE,
        NLM_F_CREATE,
        encode([&header[..], &flags.to_ne_bytes()].concat(), attributes)?,
    )
}

/// The networks that the host reaches, apart from default routes and the two halves with which VPNs replace them.
pub(super) fn networks_in_use(socket: &RouteSocket) -> io::Result<Vec<Ipv4Net>> {
    let mut header = vec![0; HEADER_BYTES];
    header[0] = libc::AF_INET as u8;
    let mut networks = Vec::new();
    for route in socket.dump(libc::RTM_GETROUTE, header)? {
        let Some((&[_, prefix_bits, _, _, _, _, _, kind, ..], rest)) =
            route.split_first_chunk::<HEADER_BYTES>()
        else {
            continue;
        };
        let address = attributes_of(rest)?.into_iter().find(|(attribute, _)| *attribute == libc::RTA_DST);
        if let Some(Ok(octets)) = address.map(|(_, value)| <[u8; 4]>::try_from(value))
            && prefix_bits > 1
            && [libc::RTN_UNICAST, libc::RTN_LOCAL].contains(&kind)
        {
            networks.extend(Ipv4Net::new(octets.into(), prefix_bits));
        }
    }
    Ok(networks)
}

/// Returns whether the range already had its rules. In that case, no call can leave the host meanwhile.
pub(super) fn replace_rules(socket: &RouteSocket, range: NameRange, callers: &[Ipv4Net]) -> io::Result<bool> {
    let add = |action, from: Option<Ipv4Net>, mut attributes: NetlinkAttributes| {
        attributes.push((FRA_DST, range.network().addr().octets().into()));
        attributes.extend(from.map(|from| (FRA_SRC, from.network().octets().into())));
        let prefixes = [range.network().prefix_len(), from.map_or(0, |from| from.prefix_len())];
        match socket.request(
            libc::RTM_NEWRULE,
            NLM_F_CREATE | NLM_F_EXCL,
            rule(action, prefixes, attributes)?,
        ) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
            result => result.map(|()| true),
        }
    };
    let is_new = add(FR_ACT_UNREACHABLE, None, Vec::new())?;
    if is_new {
        // There may be a rule for another range.
        delete_rules(socket, FR_ACT_UNREACHABLE)?;
        add(FR_ACT_UNREACHABLE, None, Vec::new())?;
    }
    delete_rules(socket, FR_ACT_TO_TBL)?;
    add(FR_ACT_TO_TBL, None, vec![(FRA_IIFNAME, b"lo\0".into())])?;
    for from in callers {
        add(FR_ACT_TO_TBL, Some(*from), Vec::new())?;
    }
    Ok(!is_new)
}

pub(super) fn remove_rules(socket: &RouteSocket) -> io::Result<()> {
    delete_rules(socket, FR_ACT_TO_TBL)?;
    delete_rules(socket, FR_ACT_UNREACHABLE)
}

fn delete_rules(socket: &RouteSocket, action: u8) -> io::Result<()> {
    loop {
        match socket.request(libc::RTM_DELRULE, 0, rule(action, [0, 0], Vec::new())?) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            result => result?,
        }
    }
}

fn rule(action: u8, [to_bits, from_bits]: [u8; 2], mut attributes: NetlinkAttributes) -> io::Result<Vec<u8>> {
    let priority = if action == FR_ACT_TO_TBL { ALLOW_PRIORITY } else { DENY_PRIORITY };
    attributes
        .extend([(FRA_PRIORITY, priority.to_ne_bytes().into()), (FRA_PROTOCOL, vec![libc::RTPROT_KERNEL])]);
    if action == FR_ACT_TO_TBL {
        attributes.push((FRA_TABLE, TABLE.to_ne_bytes().into()));
    }
    encode(vec![libc::AF_INET as u8, to_bits, from_bits, 0, 0, 0, 0, action, 0, 0, 0, 0], attributes)
}
