//! Properties that must hold for any bytes of a datagram. The module `fuzzing` of the package `shoal` runs them.

use super::datagram::{ClusterHash, DatagramBuilder, open};
use super::frame::{Answer, Body, FRAME_OVERHEAD_BYTES, Frame, Item};
use super::port_report::PortReport;
use super::signature::InstanceSignature;
use super::{codec, crash_list, record, remote_drain};
use crate::model::NodeKey;
use crate::model::protection::ServicePublicKey;
use bytes::Bytes;

const DATAGRAM_BYTES_MAX: usize = 1_400;
/// Maximum length that a frame can state, in bytes.
const BODY_BYTES_MAX: usize = u16::MAX as usize;

/// Opens `data` as a datagram, and also as the frames of a datagram of `cluster`.
pub fn datagram(data: &[u8], cluster: &str) {
    let cluster = ClusterHash::of(cluster);
    let mut whole = DatagramBuilder::new(cluster, DATAGRAM_BYTES_MAX).finish();
    whole.extend(data);
    for bytes in [data, &whole] {
        let Ok(frames) = open(bytes, cluster, DATAGRAM_BYTES_MAX) else { continue };
        frames.flatten().for_each(|frame| check(&frame));
    }
}

/// Decodes one frame, and also tries its body as a remote drain, a port report and a list of crashes.
pub fn frame(kind: u8, body: &[u8]) {
    if let Some(state) = remote_drain::decode(body) {
        assert_eq!(remote_drain::decode(&codec::encode(&state)), Some(state));
    }
    if let Ok(report) = codec::decode::<PortReport>(body) {
        assert_eq!(codec::decode(&codec::encode(&report)), Ok(report));
    }
    assert_eq!(crash_list::cause_of(body, "web").is_some(), crash_list::causes(body)("web").is_some());
    if body.len() <= BODY_BYTES_MAX
        && let Ok(Some(frame)) = Frame::decode(kind, body)
    {
        check(&frame);
    }
}

/// Checks a frame, and the frames inside it if it is a packed one.
fn check(frame: &Frame) {
    assert_round_trip(frame);
    items(frame).for_each(assert_bytes_unchanged);
    if let Frame::Packed(packed) = frame
        && let Ok(inner) = packed.unpack(&mut Vec::new())
    {
        for frame in inner.flatten() {
            assert_round_trip(&frame);
            items(&frame).for_each(assert_bytes_unchanged);
        }
    }
}

fn assert_round_trip(frame: &Frame) {
    let mut bytes = Vec::new();
    frame.encode_into(&mut bytes);
    let again = Frame::decode(bytes[0], &bytes[FRAME_OVERHEAD_BYTES..]);
    assert_eq!(
        again.as_ref(),
        Ok(&Some(frame.clone())),
        "a {} frame changed by encoding and decoding it",
        frame.kind()
    );
}

fn items(frame: &Frame) -> impl Iterator<Item = &Item> {
    let (records, pages) = match frame {
        Frame::Records(records) => (records.as_slice(), [].as_slice()),
        Frame::Leave(record) => (std::slice::from_ref(record), [].as_slice()),
        Frame::Answer(_, Answer::Records(pages)) => ([].as_slice(), pages.as_slice()),
        _ => ([].as_slice(), [].as_slice()),
    };
    records.iter().map(|r| &r.item).chain(pages.iter().flat_map(|p| &p.items))
}

/// A relay either forwards exactly the bytes that the owner wrote, or rejects the entry.
fn assert_bytes_unchanged(item: &Item) {
    let (Ok(key), Body::Bytes(body)) = (item.key(), &item.body) else { return };
    let Ok(packed) = record::pack(&key, body) else { return };
    assert_eq!(record::body(&packed), Some(Bytes::clone(body)), "the bytes of {key:?} changed");
    assert_eq!(packed.key(), key);
    if let Some(service) = record::unpack_service(&packed)
        && let Some(signature) = InstanceSignature::of(&service)
    {
        assert!(!signature.is_valid(&service, NodeKey(1), &ServicePublicKey([0x58; 32])));
    }
    assert_eq!(record::unpack(&packed), record::decode(&key, body));
}
