//! The three requests of rtnetlink(7) that set up a host's interfaces.

use netlink_packet_core::{
    DefaultMessage, DefaultNla, Emitable as _, NLM_F_ACK, NLM_F_CREATE, NLM_F_REQUEST, NetlinkMessage,
    NetlinkPayload,
};
use nix::libc;
use nix::net::if_::{InterfaceFlags, if_nametoindex};
use socket2::{Domain, Socket, Type};
use std::fs::File;
use std::io::{self, Read as _};
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd as _;

const VETH_INFO_PEER: u16 = 1;

/// Configures the network namespace of the thread that has opened it.
pub(crate) struct RouteSocket(Socket);

impl RouteSocket {
    pub(crate) fn open() -> io::Result<Self> {
        Socket::new(Domain::from(libc::AF_NETLINK), Type::RAW, Some(libc::NETLINK_ROUTE.into())).map(Self)
    }

    /// Creates `name` here, and `peer` with this hardware address in `namespace`.
    pub(crate) fn add_veth(
        &self,
        name: &str,
        peer: &str,
        address: [u8; 6],
        namespace: &File,
    ) -> io::Result<()> {
        let peer = encode(
            link_header(InterfaceFlags::empty()),
            [
                (libc::IFLA_IFNAME, peer.into()),
                (libc::IFLA_ADDRESS, address.into()),
                (libc::IFLA_NET_NS_FD, namespace.as_raw_fd().to_ne_bytes().into()),
            ],
        )?;
        let data = encode(Vec::new(), [(VETH_INFO_PEER, peer)])?;
        let kind = encode(Vec::new(), [(libc::IFLA_INFO_KIND, "veth".into()), (libc::IFLA_INFO_DATA, data)])?;
        let attributes = [(libc::IFLA_IFNAME, name.into()), (libc::IFLA_LINKINFO, kind)];
        self.request(libc::RTM_NEWLINK, encode(link_header(InterfaceFlags::empty()), attributes)?)
    }

    /// Leaves the interface's other flags as they are.
    pub(crate) fn set_flags(&self, name: &str, flags: InterfaceFlags) -> io::Result<()> {
        self.request(libc::RTM_SETLINK, encode(link_header(flags), [(libc::IFLA_IFNAME, name.into())])?)
    }

    pub(crate) fn add_address(&self, name: &str, address: Ipv4Addr, prefix_bits: u8) -> io::Result<()> {
        // `struct ifaddrmsg`: family, prefix length, flags, scope and the interface's index.
        let header = [[libc::AF_INET as u8, prefix_bits, 0, 0], if_nametoindex(name)?.to_ne_bytes()].concat();
        let broadcast = address | Ipv4Addr::from_bits(u32::MAX >> prefix_bits);
        let attributes =
            [(libc::IFA_LOCAL, address.octets().into()), (libc::IFA_BROADCAST, broadcast.octets().into())];
        self.request(libc::RTM_NEWADDR, encode(header, attributes)?)
    }

    fn request(&self, kind: u16, payload: Vec<u8>) -> io::Result<()> {
        let mut request = NetlinkMessage::from(DefaultMessage::new(kind, payload));
        request.header.flags = NLM_F_REQUEST | NLM_F_ACK | NLM_F_CREATE;
        let mut bytes = Vec::new();
        request.emit(&mut bytes).map_err(io::Error::other)?;
        self.0.send(&bytes)?;
        let mut response = [0; 1_024];
        let length = (&self.0).read(&mut response)?;
        let response = NetlinkMessage::<DefaultMessage>::deserialize(&response[..length]);
        match response.map_err(io::Error::other)?.payload {
            NetlinkPayload::Error(outcome) if !outcome.is_ack() => Err(outcome.to_io()),
            _ => Ok(()),
        }
    }
}

/// `struct ifinfomsg`: family, type and index, which stay zero, then the flags and the mask of the flags to change.
fn link_header(flags: InterfaceFlags) -> Vec<u8> {
    [[0; 4], [0; 4], flags.bits().to_ne_bytes(), flags.bits().to_ne_bytes()].concat()
}

fn encode<const N: usize>(mut header: Vec<u8>, attributes: [(u16, Vec<u8>); N]) -> io::Result<Vec<u8>> {
    attributes
        .map(|(kind, value)| DefaultNla::new(kind, value))
        .emit(&mut header)
        .map_err(io::Error::other)?;
    Ok(header)
}
