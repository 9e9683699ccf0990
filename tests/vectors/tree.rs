//! The vectors of trees: their frames, and the numbers of zones.

use super::{check_file, check_frames, frame_vectors};
use serde_json::json;
use shoal_protocol::model::NodeKey;
use shoal_protocol::wire::Frame;
use shoal_protocol::wire::tree::{Branch, BranchReceipt, TreePosition, TreeRange, zone_number};

pub(super) fn frames() -> Vec<(&'static str, Frame)> {
    let receipt = BranchReceipt { number: 7, sent_us: 4_000_000_000 };
    let first = TreePosition { zone: 0, key: NodeKey(0x0123_4567_89ab_cdef) };
    let last = TreePosition { zone: u32::MAX, key: NodeKey(u64::MAX) };
    let branch =
        Branch { receipt, broadcast: 0xfedc_ba98_7654_3210, range: TreeRange { first, last }, members: 300 };
    vec![("branch", Frame::Branch(branch)), ("branch_ack", Frame::BranchAck(receipt))]
}

#[test]
fn frames_of_trees_encode_to_their_vectors_and_back() {
    let samples = frames();
    let zones = [("", ""), ("", "a"), ("eu-west-1", ""), ("eu-west-1", "eu-west-1b")]
        .map(|(region, zone)| json!({"region": region, "zone": zone, "number": zone_number(region, zone)}));
    let vectors = check_file("tree.json", &json!({"frames": frame_vectors(&samples), "zones": zones}));
    check_frames(&samples, &vectors["frames"]);
}
