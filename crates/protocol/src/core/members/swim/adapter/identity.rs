//! The identity and the codec that foca uses inside this process.
//!
//! Foca compares identities of all members for every datagram, so an identity takes only 16 bytes, and its
//! address 8. The codec moves values between foca and its adapter. It is not the wire format, which is in
//! [`crate::wire::frame`].

use crate::model::{Incarnation, NodeKey};
use crate::wire::frame::Epoch;
use bytes::{Buf, BufMut};
use foca::{Header, Member, Message};
use std::sync::mpsc::Sender;

/// A node in one epoch, as foca compares it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in super::super) struct FocaId {
    pub(in super::super) key: NodeKey,
    pub(in super::super) epoch: Epoch,
}

impl foca::Identity for FocaId {
    type Addr = u64;

    fn renew(&self) -> Option<Self> {
        let next = self.epoch.next();
        (next.is_plausible() && next != self.epoch).then_some(Self { epoch: next, ..*self })
    }

    fn addr(&self) -> u64 {
        self.key.0
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self.epoch > adversary.epoch
    }
}

/// Moves foca's values through byte buffers.
///
/// Foca calls `encode_member` to put an update into its own broadcast queue. This adapter sends the update to
/// Shoal's queue instead and writes no bytes. Foca's queue is unbounded, and each datagram costs a pass over
/// all of it, so it must stay small.
pub(in super::super) struct Adapter {
    pub(in super::super) updates: Sender<Member<FocaId>>,
}

/// Never returned: encoding into memory cannot fail, and only values that were encoded here are decoded.
#[derive(Debug, thiserror::Error)]
#[error("internal SWIM message does not decode")]
pub(in super::super) struct FocaCodecError;

const ID_BYTES: usize = 16;

fn put_id(id: FocaId, buf: &mut impl BufMut) {
    buf.put_u64_le(id.key.0);
    buf.put_u64_le(id.epoch.0);
}

fn get_id(buf: &mut impl Buf) -> Result<FocaId, FocaCodecError> {
    if buf.remaining() < ID_BYTES {
        return Err(FocaCodecError);
    }
    Ok(FocaId { key: NodeKey(buf.get_u64_le()), epoch: Epoch(buf.get_u64_le()) })
}

fn get_u8(buf: &mut impl Buf) -> Result<u8, FocaCodecError> {
    if buf.has_remaining() { Ok(buf.get_u8()) } else { Err(FocaCodecError) }
}

impl foca::Codec<FocaId> for Adapter {
    type Error = FocaCodecError;

    fn encode_header(&mut self, header: &Header<FocaId>, mut buf: impl BufMut) -> Result<(), FocaCodecError> {
        put_header(header, &mut buf);
        Ok(())
    }

    fn decode_header(&mut self, mut buf: impl Buf) -> Result<Header<FocaId>, FocaCodecError> {
        get_header(&mut buf)
    }

    fn encode_member(&mut self, member: &Member<FocaId>, _buf: impl BufMut) -> Result<(), FocaCodecError> {
        // The receiver lives as long as this sender, so sending cannot fail.
        let _ = self.updates.send(member.clone());
        Ok(())
    }

    /// Never called: foca gets updates one by one, not inside messages.
    fn decode_member(&mut self, _buf: impl Buf) -> Result<Member<FocaId>, FocaCodecError> {
        Err(FocaCodecError)
    }
}

pub(in super::super) fn put_header(header: &Header<FocaId>, buf: &mut impl BufMut) {
    put_id(header.src, buf);
    buf.put_u16_le(header.src_incarnation);
    put_id(header.dst, buf);
    let (tag, number, third) = match &header.message {
        Message::Ping(n) => (0, *n, None),
        Message::Ack(n) => (1, *n, None),
        Message::PingReq { target, probe_number } => (2, *probe_number, Some(*target)),
        Message::IndirectPing { origin, probe_number } => (3, *probe_number, Some(*origin)),
        Message::IndirectAck { target, probe_number } => (4, *probe_number, Some(*target)),
        Message::ForwardedAck { origin, probe_number } => (5, *probe_number, Some(*origin)),
        Message::Announce => (6, 0, None),
        Message::Feed => (7, 0, None),
        Message::Gossip => (8, 0, None),
        Message::Broadcast => (9, 0, None),
        Message::TurnUndead => (10, 0, None),
    };
    buf.put_u8(tag);
    buf.put_u8(number);
    if let Some(id) = third {
        put_id(id, buf);
    }
}

pub(in super::super) fn get_header(buf: &mut impl Buf) -> Result<Header<FocaId>, FocaCodecError> {
    let src = get_id(buf)?;
    if buf.remaining() < 2 {
        return Err(FocaCodecError);
    }
    let src_incarnation: Incarnation = buf.get_u16_le();
    let dst = get_id(buf)?;
    let tag = get_u8(buf)?;
    let n = get_u8(buf)?;
    let message = match tag {
        0 => Message::Ping(n),
        1 => Message::Ack(n),
        2 => Message::PingReq { target: get_id(buf)?, probe_number: n },
        3 => Message::IndirectPing { origin: get_id(buf)?, probe_number: n },
        4 => Message::IndirectAck { target: get_id(buf)?, probe_number: n },
        5 => Message::ForwardedAck { origin: get_id(buf)?, probe_number: n },
        6 => Message::Announce,
        7 => Message::Feed,
        8 => Message::Gossip,
        9 => Message::Broadcast,
        10 => Message::TurnUndead,
        _ => return Err(FocaCodecError),
    };
    Ok(Header { src, src_incarnation, dst, message })
}
