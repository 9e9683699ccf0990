//! Frames: the messages from one agent to another.
//!
//! A frame is a kind byte, a two-byte length and a body. Receivers skip frames of unknown kind and ignore
//! bytes after the known fields of a body. So agents of different versions understand each other.
//!
//! The table in this file lists the frames, each with its number, its label in counters, and its body. A number
//! never changes and is never used again.

use super::callers::{CallerRequest, CallerResponse, ConnectionRow};
use super::codec::{self, Malformed};
use super::exam::Exam;
use super::keyring::SharedKeyring;
use super::packed::Packed;
use super::readiness::CatalogReadiness;
use super::tree::{Branch, BranchReceipt};
use crate::model::{Generation, NodeKey, UserEvent};
use std::net::SocketAddr;

pub use super::accusation::{Accusation, Charge};
pub use super::messages::{
    Answer, Ask, Body, CoordinateMessage, Digest, Epoch, Head, Held, Item, JoinReply, JoinRequest, Liveness,
    MemberUpdate, Nack, NameClaim, Page, Record, Restarting, Row, RowMember, RowTable, SilenceNotice,
    SwimFrame, SwimMessage, Third, Want,
};

/// An age that is unknown or over an hour.
pub const AGE_UNKNOWN: u32 = u32::MAX;

/// Size of a frame without its body, in bytes.
pub(crate) const FRAME_OVERHEAD_BYTES: usize = 3;

/// The number of [`Frame::Padding`], the only frame whose body is not an encoded value.
const PADDING: u8 = 26;

/// Defines [`Frame`], and everything that must agree with it, from one table.
macro_rules! frames {
    ($( $(#[$doc:meta])* $number:literal $label:literal $frame:ident($($field:ident: $body:ty),+); )+) => {
        /// One message in a datagram.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum Frame {
            $( $(#[$doc])* $frame($($body),+), )+
            /// This number of zero bytes, to fill a datagram.
            Padding(u16),
        }

        /// The number of every kind of frame, with its label in counters.
        pub const KINDS: [(u8, &str); [$($number),+].len() + 1] = [$( ($number, $label), )+ (PADDING, "padding")];

        impl Frame {
            /// Label of the frame's kind, for counters and logs.
            pub const fn kind(&self) -> &'static str {
                match self {
                    $( Self::$frame(..) => $label, )+
                    Self::Padding(_) => "padding",
                }
            }

            /// Appends the body to `out`. Returns the number of the kind.
            fn encode_body(&self, out: &mut Vec<u8>) -> u8 {
                match self {
                    $( Self::$frame($($field),+) => {
                        codec::encode_into(&($($field,)+), out);
                        $number
                    } )+
                    Self::Padding(bytes) => {
                        out.resize(out.len() + usize::from(*bytes), 0);
                        PADDING
                    }
                }
            }

            /// Decodes the body of a frame of `kind`; `None` if this version does not know the kind.
            pub fn decode(kind: u8, body: &[u8]) -> Result<Option<Self>, Malformed> {
                Ok(Some(match kind {
                    $( $number => {
                        let ($($field,)+) = codec::decode(body)?;
                        Self::$frame($($field),+)
                    } )+
                    PADDING => Self::Padding(u16::try_from(body.len()).map_err(|_| Malformed)?),
                    _ => return Ok(None),
                }))
            }
        }
    };
}

frames! {
    /// A probe or its answer.
    1 "swim" Swim(body: SwimFrame);
    /// Rumours about members.
    2 "members" Members(body: Vec<MemberUpdate>);
    /// Rumours about catalog entries.
    3 "records" Records(body: Vec<Record>);
    /// Rumours that owners' tables have changed, without the changed entries.
    4 "heads" Heads(body: Vec<Head>);
    /// Digest of everything the sender knows.
    5 "root" Root(body: Digest);
    /// See [`JoinRequest`].
    6 "join" Join(body: JoinRequest);
    /// See [`JoinReply`].
    7 "join_reply" JoinReply(body: JoinReply);
    /// The sender has marked this epoch of the receiver failed.
    8 "down_notice" DownNotice(member: NodeKey, epoch: Epoch);
    /// See [`NameClaim`].
    9 "name_claim" NameClaim(body: NameClaim);
    /// A question of a repair session, with its number.
    10 "ask" Ask(number: u32, ask: Ask);
    /// The answer to the question of that number.
    11 "answer" Answer(number: u32, answer: Answer);
    /// The sender's `left` record. The receiver confirms that it has it.
    12 "leave" Leave(body: Record);
    /// This node has the receiver's `left` record of that generation.
    13 "leave_ack" LeaveAck(member: NodeKey, generation: Generation);
    /// Rumours about suspicions, with their accusers.
    14 "accusations" Accusations(body: Vec<Charge>);
    /// See [`Nack`].
    15 "nack" Nack(body: Nack);
    /// See [`CoordinateMessage`].
    17 "coordinate" Coordinate(body: CoordinateMessage);
    /// The age of each record in the frame before: microseconds since its owner wrote it. See
    /// [`AGE_UNKNOWN`]. After an [`Answer::Rows`]: for each row of a member that failed or left, the seconds since then.
    18 "ages" Ages(body: Vec<u32>);
    /// The cluster's keyring, as far as the sender knows it. Only sent in sealed datagrams.
    19 "keyring" Keyring(body: SharedKeyring);
    /// Digest of the sender's keyring.
    20 "keyring_digest" KeyringDigest(body: Digest);
    /// Asks the receiver to prove that it receives datagrams at its address. It returns this cookie and then
    /// repeats its question.
    21 "challenge" Challenge(body: Digest);
    /// Returns the cookie of a challenge, with the sender's own address. The cookie may have been sent to
    /// that address or to the one from which this datagram comes.
    22 "echo" Echo(cookie: Digest, address: SocketAddr);
    /// The datagram is meant for this node. Any other receiver treats it as misdirected.
    23 "for" For(body: NodeKey);
    /// A user event, and its age as in [`Frame::Ages`].
    24 "user_event" UserEvent(event: UserEvent, age: u32);
    /// See [`Exam`].
    25 "exam" Exam(body: Exam);
    /// Sent alongside a join request. The answer repeats it. This proves that the answering agent received the
    /// request, whatever address it answers from.
    27 "join_token" JoinToken(body: Digest);
    /// The sender cannot answer a join request, but these members can.
    28 "join_elsewhere" JoinElsewhere(body: Vec<SocketAddr>);
    /// For a while, datagrams to the sender may have at most this many bytes. Larger ones do not arrive.
    29 "size_limit" SizeLimit(body: u16);
    /// A join request came from this address but names another one. It is not yet proved that the joining
    /// node receives datagrams at the other address.
    30 "join_unreached" JoinUnreached(body: SocketAddr);
    /// See [`Restarting`].
    31 "restarting" Restarting(body: Restarting);
    /// Compressed frames: `records`, `ages`, `heads`, `restarting` and `answer`. See [`Packed`].
    32 "packed" Packed(body: Packed);
    /// Sent alongside an [`Ask::Records`]: one [`Held`] for each want. After an [`Answer::Rows`]: for each row of a member that
    /// failed or left, one run with the versions after `complete_to` that are settled.
    33 "held" Held(body: Vec<Held>);
    /// A rumour that a member, in this epoch and incarnation, answers neither a probe nor its helpers. It is no accusation.
    34 "silent" Silent(body: SilenceNotice);
    /// Members that did not answer the sender's headcount, by the first four bytes of their keys. An empty list accompanies
    /// the pings of a headcount.
    35 "absent" Absent(body: Vec<[u8; 4]>);
    /// See [`Branch`].
    36 "branch" Branch(body: Branch);
    /// The sender has the records of a [`Branch`], and has taken its range over.
    37 "branch_ack" BranchAck(body: BranchReceipt);
    /// See [`CallerRequest`].
    38 "callers_request" CallersRequest(body: CallerRequest);
    /// See [`CallerResponse`].
    39 "callers_response" CallersResponse(body: Box<CallerResponse>);
    /// Sent alongside a [`JoinReply`], unless the sender's catalog is complete.
    40 "readiness" Readiness(body: CatalogReadiness);
    /// Further rows of the [`CallerResponse`] in the same datagram.
    41 "connections" Connections(body: Vec<ConnectionRow>);
}

impl Frame {
    /// Appends kind, length and body to `out`.
    ///
    /// # Panics
    ///
    /// If the body is over 65,535 bytes. Callers limit its size.
    pub fn encode_into(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend([0; FRAME_OVERHEAD_BYTES]);
        let kind = self.encode_body(out);
        let length = out.len() - start - FRAME_OVERHEAD_BYTES;
        let length = u16::try_from(length).expect("a frame's body is bounded by the datagram");
        out[start] = kind;
        out[start + 1..start + 3].copy_from_slice(&length.to_le_bytes());
    }
}
