//! The vectors of trees. Their frames are not variants of `Frame`.

use super::meaning::hex;
use super::{check_file, unhex};
use serde_json::{Value, json};
use shoal::model::NodeKey;
use shoal::wire::Frame;
use shoal::wire::tree::{Branch, BranchReceipt, TREE_KINDS, TreeFrame, TreePosition, TreeRange, zone_number};

fn vector(name: &str, frame: TreeFrame, says: &Value) -> Value {
    let mut bytes = Vec::new();
    frame.encode_into(&mut bytes);
    json!({"name": name, "hex": hex(&bytes), "frame": {"kind": name, "says": says}})
}

#[test]
fn frames_of_trees_encode_to_their_vectors_and_back() {
    let receipt = BranchReceipt { number: 7, sent_us: 4_000_000_000 };
    let first = TreePosition { zone: 0, key: NodeKey(0x0123_4567_89ab_cdef) };
    let last = TreePosition { zone: u32::MAX, key: NodeKey(u64::MAX) };
    let branch =
        Branch { receipt, broadcast: 0xfedc_ba98_7654_3210, range: TreeRange { first, last }, members: 300 };
    let samples = [TreeFrame::Branch(branch), TreeFrame::BranchAck(receipt)];
    let says = json!({
        "number": 7, "sent_us": receipt.sent_us, "broadcast": "fedcba9876543210", "members": 300,
        "first": {"zone": 0, "key": "0123456789abcdef"}, "last": {"zone": u32::MAX, "key": "ffffffffffffffff"},
    });
    let frames = [
        vector("branch", samples[0], &says),
        vector("branch_ack", samples[1], &json!({"number": 7, "sent_us": receipt.sent_us})),
    ];
    let zones = [("", ""), ("", "a"), ("eu-west-1", ""), ("eu-west-1", "eu-west-1b")]
        .map(|(region, zone)| json!({"region": region, "zone": zone, "number": zone_number(region, zone)}));
    let vectors = check_file("tree.json", &json!({"frames": frames, "zones": zones}));

    for (at, (kind, name)) in TREE_KINDS.into_iter().enumerate() {
        let mut bytes = unhex(&vectors["frames"][at]["hex"]);
        assert_eq!((bytes[0], &vectors["frames"][at]["name"]), (kind, &json!(name)));
        // A newer version may append further fields.
        bytes.extend([1, 2, 3]);
        assert_eq!(TreeFrame::decode(kind, &bytes[3..]), Ok(Some(samples[at])), "{name}");
        assert_eq!(Frame::decode(kind, &bytes[3..]), Ok(None), "{name}");
    }
}
