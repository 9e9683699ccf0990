//! The vectors of the frame `readiness`, which is no variant of `Frame`.

use super::meaning::hex;
use super::{check_file, unhex};
use serde_json::json;
use shoal::wire::Frame;
use shoal::wire::readiness::{CatalogReadiness, READINESS_KIND};

#[test]
fn readiness_encodes_to_its_vectors_and_back() {
    let samples = [
        (CatalogReadiness::Waiting, "waiting"),
        (CatalogReadiness::Willing, "willing"),
        (CatalogReadiness::Presumed, "presumed"),
    ];
    let vector = |(readiness, name): &(CatalogReadiness, &str)| {
        let mut bytes = Vec::new();
        readiness.encode_into(&mut bytes);
        json!({"name": name, "hex": hex(&bytes), "frame": {"kind": READINESS_KIND.1, "says": *readiness as u8}})
    };
    let vectors = check_file("readiness.json", &samples.iter().map(vector).collect());
    for (at, (readiness, _)) in samples.into_iter().enumerate() {
        let mut bytes = unhex(&vectors[at]["hex"]);
        // A newer version may append further fields.
        bytes.extend([1, 2, 3]);
        assert_eq!(CatalogReadiness::decode(bytes[0], &bytes[3..]), Ok(Some(readiness)));
        assert_eq!(Frame::decode(bytes[0], &bytes[3..]), Ok(None));
    }
    assert_eq!(CatalogReadiness::decode(READINESS_KIND.0, &[9]), Ok(Some(CatalogReadiness::Waiting)));
}
