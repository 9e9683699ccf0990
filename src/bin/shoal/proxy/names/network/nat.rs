//! The one nftables rule of the names' namespace. It is sent over netlink, so the host needs no `nft`:
//!
//! ```text
//! table ip shoal { chain names { type nat hook prerouting priority -100; meta l4proto tcp dnat to :15001; }; }
//! ```
//!
//! The numbers of the attributes are those of `linux/netfilter/nf_tables.h`.

use crate::netlink::{encode, frame, open, read_outcome};
use netlink_packet_core::{NLA_F_NESTED, NLM_F_ACK, NLM_F_APPEND, NLM_F_CREATE};
use nix::libc;
use std::io;

const TABLE: &str = "shoal";
const CHAIN: &str = "names";
const REGISTER: i32 = libc::NFT_REG_1;

enum NftValue {
    Number(i32),
    Text(&'static str),
    Bytes(Vec<u8>),
    Nested(Vec<(u16, Self)>),
}

use NftValue::{Bytes, Nested, Number, Text};

/// Applies to the calling thread's network namespace.
pub(super) fn send_all_ports_to(port: u16) -> io::Result<()> {
    let step = |name, fields| (1, Nested(vec![(1, Text(name)), (2, Nested(fields))]));
    let data = |bytes: &[u8]| Nested(vec![(1, Bytes(bytes.into()))]);
    let steps = vec![
        step("meta", vec![(1, Number(REGISTER)), (2, Number(libc::NFT_META_L4PROTO))]),
        step(
            "cmp",
            vec![(1, Number(REGISTER)), (2, Number(libc::NFT_CMP_EQ)), (3, data(&[libc::IPPROTO_TCP as u8]))],
        ),
        step("immediate", vec![(1, Number(REGISTER)), (2, data(&port.to_be_bytes()))]),
        step(
            "nat",
            vec![(1, Number(libc::NFT_NAT_DNAT)), (2, Number(libc::NFPROTO_IPV4)), (5, Number(REGISTER))],
        ),
    ];
    let hook = Nested(vec![(1, Number(libc::NF_INET_PRE_ROUTING)), (2, Number(libc::NF_IP_PRI_NAT_DST))]);
    let batch = [
        batch_mark(libc::NFNL_MSG_BATCH_BEGIN)?,
        change(libc::NFT_MSG_NEWTABLE, 0, vec![(1, Text(TABLE))])?,
        change(
            libc::NFT_MSG_NEWCHAIN,
            0,
            vec![(1, Text(TABLE)), (3, Text(CHAIN)), (4, hook), (7, Text("nat"))],
        )?,
        // An error of an earlier change arrives before this acknowledgement.
        change(
            libc::NFT_MSG_NEWRULE,
            NLM_F_APPEND | NLM_F_ACK,
            vec![(1, Text(TABLE)), (2, Text(CHAIN)), (4, Nested(steps))],
        )?,
        batch_mark(libc::NFNL_MSG_BATCH_END)?,
    ];
    let socket = open(libc::NETLINK_NETFILTER)?;
    socket.send(&batch.concat())?;
    read_outcome(&socket)
}

fn batch_mark(kind: i32) -> io::Result<Vec<u8>> {
    // `struct nfgenmsg`: family, version, and the subsystem.
    frame(kind as u16, 0, vec![0, 0, 0, libc::NFNL_SUBSYS_NFTABLES as u8])
}

fn change(kind: i32, flags: u16, fields: Vec<(u16, NftValue)>) -> io::Result<Vec<u8>> {
    let payload = encode_fields(vec![libc::NFPROTO_IPV4 as u8, 0, 0, 0], fields)?;
    frame((libc::NFNL_SUBSYS_NFTABLES << 8 | kind) as u16, NLM_F_CREATE | flags, payload)
}

fn encode_fields(header: Vec<u8>, fields: Vec<(u16, NftValue)>) -> io::Result<Vec<u8>> {
    let attribute = |(kind, value)| match value {
        Number(number) => Ok((kind, number.to_be_bytes().into())),
        Text(text) => Ok((kind, [text.as_bytes(), b"\0"].concat())),
        Bytes(bytes) => Ok((kind, bytes)),
        Nested(fields) => Ok((kind | NLA_F_NESTED, encode_fields(Vec::new(), fields)?)),
    };
    encode(header, fields.into_iter().map(attribute).collect::<io::Result<Vec<_>>>()?)
}
