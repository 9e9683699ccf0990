//! The vectors of the frame `readiness`.

use super::{check_file, check_frames, frame_vectors};
use shoal_protocol::wire::Frame;
use shoal_protocol::wire::readiness::CatalogReadiness;

pub(super) fn frames() -> Vec<(&'static str, Frame)> {
    vec![
        ("waiting", Frame::Readiness(CatalogReadiness::Waiting)),
        ("willing", Frame::Readiness(CatalogReadiness::Willing)),
        ("presumed", Frame::Readiness(CatalogReadiness::Presumed)),
    ]
}

#[test]
fn readiness_encodes_to_its_vectors_and_back() {
    let samples = frames();
    check_frames(&samples, &check_file("readiness.json", &frame_vectors(&samples)));
}

#[test]
fn unknown_readiness_means_waiting() {
    assert_eq!(Frame::decode(40, &[9]), Ok(Some(Frame::Readiness(CatalogReadiness::Waiting))));
}
