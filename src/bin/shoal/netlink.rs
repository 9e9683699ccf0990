//! Frames netlink(7) messages, and makes the requests of rtnetlink(7) that set up interfaces.

use netlink_packet_core::{
    DefaultMessage, DefaultNla, Emitable as _, NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_REQUEST,
    NetlinkMessage, NetlinkPayload, Nla as _, NlasIterator,
};
use nix::libc;
use nix::net::if_::{InterfaceFlags, if_nametoindex};
use socket2::{Domain, Socket, Type};
use std::fs::File;
use std::io::{self, Read as _};
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd as _;

const VETH_INFO_PEER: u16 = 1;
/// The kernel makes no larger part of a response.
const PART_BYTES_MAX: usize = 32 << 10;

/// One interface of a veth pair. The kernel chooses what is not set.
#[derive(Clone, Copy)]
pub(crate) struct VethEnd<'a> {
    pub(crate) name: &'a str,
    pub(crate) address: Option<[u8; 6]>,
    pub(crate) mtu: Option<u32>,
}

impl VethEnd<'_> {
    fn encode(self, last: (u16, Vec<u8>)) -> io::Result<Vec<u8>> {
        let attributes = [
            Some((libc::IFLA_IFNAME, self.name.into())),
            self.address.map(|address| (libc::IFLA_ADDRESS, address.into())),
            self.mtu.map(|mtu| (libc::IFLA_MTU, mtu.to_ne_bytes().into())),
            Some(last),
        ];
        encode(link_header(InterfaceFlags::empty()), attributes.into_iter().flatten())
    }
}

/// Configures the network namespace of the thread that has opened it.
pub(crate) struct RouteSocket(Socket);

impl RouteSocket {
    pub(crate) fn open() -> io::Result<Self> {
        open(libc::NETLINK_ROUTE).map(Self)
    }

    /// Creates `own` here, and `peer` in `namespace`.
    pub(crate) fn add_veth(&self, own: VethEnd<'_>, peer: VethEnd<'_>, namespace: &File) -> io::Result<()> {
        let peer = peer.encode((libc::IFLA_NET_NS_FD, namespace.as_raw_fd().to_ne_bytes().into()))?;
        let data = encode(Vec::new(), [(VETH_INFO_PEER, peer)])?;
        let kind = encode(Vec::new(), [(libc::IFLA_INFO_KIND, "veth".into()), (libc::IFLA_INFO_DATA, data)])?;
        self.request(libc::RTM_NEWLINK, NLM_F_CREATE, own.encode((libc::IFLA_LINKINFO, kind))?)
    }

    /// Succeeds if there is no such interface.
    pub(crate) fn delete_link(&self, name: &str) -> io::Result<()> {
        let link = encode(link_header(InterfaceFlags::empty()), [(libc::IFLA_IFNAME, name.into())])?;
        match self.request(libc::RTM_DELLINK, 0, link) {
            Err(error) if error.raw_os_error() == Some(libc::ENODEV) => Ok(()),
            result => result,
        }
    }

    /// Leaves the interface's other flags as they are.
    pub(crate) fn set_flags(&self, name: &str, flags: InterfaceFlags) -> io::Result<()> {
        self.request(libc::RTM_SETLINK, 0, encode(link_header(flags), [(libc::IFLA_IFNAME, name.into())])?)
    }

    pub(crate) fn add_address(&self, name: &str, address: Ipv4Addr, prefix_bits: u8) -> io::Result<()> {
        // `struct ifaddrmsg`: family, prefix length, flags, scope and the interface's index.
        let header = [[libc::AF_INET as u8, prefix_bits, 0, 0], if_nametoindex(name)?.to_ne_bytes()].concat();
        let broadcast = address | Ipv4Addr::from_bits(u32::MAX >> prefix_bits);
        let attributes =
            [(libc::IFA_LOCAL, address.octets().into()), (libc::IFA_BROADCAST, broadcast.octets().into())];
        self.request(libc::RTM_NEWADDR, NLM_F_CREATE, encode(header, attributes)?)
    }

    pub(crate) fn request(&self, kind: u16, flags: u16, payload: Vec<u8>) -> io::Result<()> {
        self.0.send(&frame(kind, NLM_F_ACK | flags, payload)?)?;
        read_outcome(&self.0)
    }

    /// Returns the payload of each message of a list.
    pub(crate) fn dump(&self, kind: u16, payload: Vec<u8>) -> io::Result<Vec<Vec<u8>>> {
        self.0.send(&frame(kind, NLM_F_DUMP, payload)?)?;
        let (mut payloads, mut part) = (Vec::new(), vec![0; PART_BYTES_MAX]);
        loop {
            let length = (&self.0).read(&mut part)?;
            let mut rest = &part[..length];
            while !rest.is_empty() {
                let message =
                    NetlinkMessage::<DefaultMessage>::deserialize(rest).map_err(io::Error::other)?;
                rest = rest.get((message.header.length as usize).next_multiple_of(4)..).unwrap_or_default();
                match message.payload {
                    NetlinkPayload::InnerMessage(inner) => payloads.push(inner.payload().to_vec()),
                    NetlinkPayload::Error(outcome) => return Err(outcome.to_io()),
                    _ => return Ok(payloads),
                }
            }
        }
    }
}

pub(crate) fn open(protocol: i32) -> io::Result<Socket> {
    Socket::new(Domain::from(libc::AF_NETLINK), Type::RAW, Some(protocol.into()))
}

/// A request with its header.
pub(crate) fn frame(kind: u16, flags: u16, payload: Vec<u8>) -> io::Result<Vec<u8>> {
    let mut request = NetlinkMessage::from(DefaultMessage::new(kind, payload));
    request.header.flags = NLM_F_REQUEST | flags;
    let mut bytes = Vec::new();
    request.emit(&mut bytes).map_err(io::Error::other)?;
    Ok(bytes)
}

/// Reads an acknowledgement or an error.
pub(crate) fn read_outcome(mut socket: &Socket) -> io::Result<()> {
    let mut response = vec![0; PART_BYTES_MAX];
    let length = socket.read(&mut response)?;
    let response = NetlinkMessage::<DefaultMessage>::deserialize(&response[..length]);
    match response.map_err(io::Error::other)?.payload {
        NetlinkPayload::Error(outcome) if !outcome.is_ack() => Err(outcome.to_io()),
        _ => Ok(()),
    }
}

/// Appends attributes, each with its kind, to a header.
pub(crate) fn encode(
    mut header: Vec<u8>,
    attributes: impl IntoIterator<Item = (u16, Vec<u8>)>,
) -> io::Result<Vec<u8>> {
    for (kind, value) in attributes {
        DefaultNla::new(kind, value).emit(&mut header).map_err(io::Error::other)?;
    }
    Ok(header)
}

/// The reverse of [`encode`].
pub(crate) fn attributes_of(bytes: &[u8]) -> io::Result<Vec<(u16, &[u8])>> {
    let attributes = NlasIterator::new(bytes).map_err(io::Error::other)?;
    Ok(attributes.map(|attribute| (attribute.kind_bare(), attribute.value())).collect())
}

/// `struct ifinfomsg`: family, type and index, which stay zero, then the flags and the mask of the flags to change.
fn link_header(flags: InterfaceFlags) -> Vec<u8> {
    [[0; 4], [0; 4], flags.bits().to_ne_bytes(), flags.bits().to_ne_bytes()].concat()
}
