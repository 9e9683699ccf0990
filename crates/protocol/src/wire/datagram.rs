//! The datagram format: a header with the hash of the cluster's name, followed by frames.
//!
//! ```text
//!  0      2     3         7             19               27
//!  +------+-----+---------+-------------+----------------+---------+---------+ - - +-----+
//!  | "Sh" | ver | key id  |    nonce    |  cluster hash  | frame   | frame   |     | tag |
//!  +------+-----+---------+-------------+----------------+---------+---------+ - - +-----+
//!  |<----- authenticated, with the cluster's name ------>|<- sealed when key id is not 0 ->
//! ```
//!
//! There is one kind of datagram, on one port, with a fixed maximum size. All integers are little endian. Key
//! id 0 means that the body is plain. The nonce is zero then, and there is no tag.
//!
//! The cluster hash is readable without a key. Datagrams of another cluster are thus not mistaken for forged
//! ones, and are cheap to drop.
//!
//! Every bound is checked before a byte is interpreted, and no input causes a panic.

use super::codec::Malformed;
use super::frame::{FRAME_OVERHEAD_BYTES, Frame};
use super::seal::NONCE_BYTES;
use crate::model::KeyId;

const MAGIC: [u8; 2] = *b"Sh";
/// Version of the datagram layout.
pub(crate) const PROTOCOL_VERSION: u8 = 1;
/// Size of the header before the first frame, in bytes.
pub const HEADER_BYTES: usize = 27;

/// Identifies a cluster on the wire: XXH3-64 of its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterHash(u64);

impl ClusterHash {
    /// The hash of a cluster's name.
    pub fn of(name: &str) -> Self {
        Self(xxhash_rust::xxh3::xxh3_64(name.as_bytes()))
    }
}

/// Why a datagram was dropped. Each reason has a counter of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Dropped {
    /// Larger than this agent accepts.
    #[error("oversize")]
    Oversize,
    /// Too short, wrong magic, or a frame that does not fit.
    #[error("malformed")]
    Malformed,
    /// Another version of the layout.
    #[error("version")]
    Version,
    /// Sealed with a key that this agent does not have.
    #[error("unknown_key")]
    UnknownKey,
    /// Sent by an agent of another cluster.
    #[error("other_cluster")]
    OtherCluster,
    /// Not sealed, although keys are in use.
    #[error("unsealed")]
    Unsealed,
    /// Names a known key, but was not sealed with it or was changed in transit.
    #[error("forged")]
    Forged,
    /// Received before: the network duplicated it, or somebody recorded it and sent it again.
    #[error("replayed")]
    Replayed,
    /// Plain, and not sent by the user that this agent runs as.
    #[error("other_user")]
    OtherUser,
}

impl Dropped {
    /// The reason's label in the counters.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Oversize => "oversize",
            Self::Malformed => "malformed",
            Self::Version => "version",
            Self::UnknownKey => "unknown_key",
            Self::OtherCluster => "other_cluster",
            Self::Unsealed => "unsealed",
            Self::Forged => "forged",
            Self::Replayed => "replayed",
            Self::OtherUser => "other_user",
        }
    }
}

/// Writes frames into one datagram as long as they fit.
#[derive(Debug)]
pub struct DatagramBuilder {
    bytes: Vec<u8>,
    max: usize,
    frames: usize,
}

impl DatagramBuilder {
    /// Creates an empty datagram of at most `max` bytes.
    pub fn new(cluster: ClusterHash, max: usize) -> Self {
        Self::reusing(Vec::with_capacity(256), cluster, max)
    }

    /// The same, but reuses the memory of `buffer` and discards its content.
    pub fn reusing(buffer: Vec<u8>, cluster: ClusterHash, max: usize) -> Self {
        let mut bytes = buffer;
        bytes.clear();
        bytes.extend(MAGIC);
        bytes.push(PROTOCOL_VERSION);
        bytes.extend([0; 16]);
        bytes.extend(cluster.0.to_le_bytes());
        debug_assert_eq!(bytes.len(), HEADER_BYTES);
        Self { bytes, max, frames: 0 }
    }

    /// Number of bytes that the body of one more frame may take.
    pub fn room(&self) -> usize {
        self.max.saturating_sub(self.bytes.len() + FRAME_OVERHEAD_BYTES)
    }

    /// Adds `frame` if it fits. Returns whether it did.
    pub fn push(&mut self, frame: &Frame) -> bool {
        self.push_with(|out| frame.encode_into(out))
    }

    /// Adds the frames that `encode` appends, if they fit. Returns whether they did.
    pub(crate) fn push_with(&mut self, encode: impl FnOnce(&mut Vec<u8>)) -> bool {
        let before = self.bytes.len();
        encode(&mut self.bytes);
        if self.bytes.len() > self.max {
            self.bytes.truncate(before);
            return false;
        }
        self.frames += 1;
        true
    }

    /// Whether no frame was added.
    pub fn is_empty(&self) -> bool {
        self.frames == 0
    }

    /// The finished datagram.
    pub fn finish(self) -> Vec<u8> {
        self.bytes
    }
}

/// The header of a datagram of this cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The key that the datagram names as its seal; `None` if it is plain.
    pub key: Option<KeyId>,
    /// The nonce; twelve zeros if the datagram is plain.
    pub nonce: [u8; NONCE_BYTES],
}

/// Checks size, magic, version and cluster of `bytes`, in this order. Returns the rest of the header, and the
/// bytes after the header.
pub fn read(bytes: &[u8], cluster: ClusterHash, max: usize) -> Result<(Header, &[u8]), Dropped> {
    if bytes.len() > max {
        return Err(Dropped::Oversize);
    }
    let Some((header, rest)) = bytes.split_first_chunk::<HEADER_BYTES>() else {
        return Err(Dropped::Malformed);
    };
    let [m0, m1, version, k0, k1, k2, k3, rest_of_header @ ..] = header;
    if [*m0, *m1] != MAGIC {
        return Err(Dropped::Malformed);
    }
    if *version != PROTOCOL_VERSION {
        return Err(Dropped::Version);
    }
    let (nonce, hash) = rest_of_header.split_at(NONCE_BYTES);
    if *hash != cluster.0.to_le_bytes() {
        return Err(Dropped::OtherCluster);
    }
    let key = u32::from_le_bytes([*k0, *k1, *k2, *k3]);
    let nonce = nonce.try_into().map_err(|_| Dropped::Malformed)?;
    Ok((Header { key: (key != 0).then_some(KeyId(key)), nonce }, rest))
}

/// The cluster that a datagram belongs to. `None` if it is no datagram of this layout.
pub fn cluster_of(bytes: &[u8]) -> Option<ClusterHash> {
    let header = bytes.first_chunk::<HEADER_BYTES>()?;
    let hash = header.last_chunk::<8>()?;
    (header.starts_with(&MAGIC) && header[2] == PROTOCOL_VERSION)
        .then(|| ClusterHash(u64::from_le_bytes(*hash)))
}

/// Whether the bytes are a datagram of this layout that is not sealed.
pub fn is_plain(bytes: &[u8]) -> bool {
    cluster_of(bytes).is_some_and(|cluster| {
        read(bytes, cluster, bytes.len()).is_ok_and(|(header, _)| header.key.is_none())
    })
}

/// Replaces the cluster of a datagram that this agent has built and not sealed yet.
pub(crate) fn set_cluster(bytes: &mut [u8], cluster: ClusterHash) {
    bytes[HEADER_BYTES - 8..HEADER_BYTES].copy_from_slice(&cluster.0.to_le_bytes());
}

/// The frames of a datagram that passed all checks of the header.
#[derive(Debug)]
pub struct Frames<'a> {
    rest: &'a [u8],
}

/// Checks the header of a plain datagram and returns its frames.
pub fn open(bytes: &[u8], cluster: ClusterHash, max: usize) -> Result<Frames<'_>, Dropped> {
    match read(bytes, cluster, max)? {
        (Header { key: None, .. }, body) => Ok(Frames::new(body)),
        (Header { key: Some(_), .. }, _) => Err(Dropped::UnknownKey),
    }
}

/// The frames of a datagram that this agent has built and not sealed yet.
pub fn frames_of_plain(bytes: &[u8]) -> Frames<'_> {
    Frames::new(bytes.get(HEADER_BYTES..).unwrap_or_default())
}

impl Iterator for Frames<'_> {
    type Item = Result<Frame, Malformed>;

    /// The next frame of a known kind; others are skipped. The iteration ends after an error.
    fn next(&mut self) -> Option<Self::Item> {
        loop {
            match self.next_encoded()?.and_then(|(kind, body)| Frame::decode(kind, body)) {
                Ok(Some(frame)) => return Some(Ok(frame)),
                Ok(None) => {}
                Err(Malformed) => return self.fail(),
            }
        }
    }
}

impl<'a> Frames<'a> {
    /// The frames in `body`, the bytes after the header.
    pub const fn new(body: &'a [u8]) -> Self {
        Self { rest: body }
    }

    /// Kind and size of each frame, without decoding it. Ends at a frame that does not fit.
    pub fn sizes(&self) -> impl Iterator<Item = (u8, usize)> + use<'a> {
        let mut rest = self.rest;
        std::iter::from_fn(move || {
            let (&[kind, low, high], body) = rest.split_first_chunk::<FRAME_OVERHEAD_BYTES>()?;
            let length = usize::from(u16::from_le_bytes([low, high]));
            rest = body.get(length..)?;
            Some((kind, FRAME_OVERHEAD_BYTES + length))
        })
    }

    /// The kind and the body of the next frame.
    fn next_encoded(&mut self) -> Option<Result<(u8, &'a [u8]), Malformed>> {
        if self.rest.is_empty() {
            return None;
        }
        let Some((&[kind, low, high], rest)) = self.rest.split_first_chunk::<FRAME_OVERHEAD_BYTES>() else {
            return self.fail();
        };
        let Some((body, rest)) = rest.split_at_checked(usize::from(u16::from_le_bytes([low, high]))) else {
            return self.fail();
        };
        self.rest = rest;
        Some(Ok((kind, body)))
    }

    fn fail<T>(&mut self) -> Option<Result<T, Malformed>> {
        self.rest = &[];
        Some(Err(Malformed))
    }
}
