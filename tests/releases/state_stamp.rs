//! Makes a recorded `state` and its `journal` look as if they had been written during this boot.
//!
//! After a reboot an agent distrusts saved check results and holders. Only the boot ID and the checksums are replaced.

use crate::catalog_stamp::{frame, split_frame};
use std::fs;
use std::path::Path;
use xxhash_rust::xxh3::xxh3_128;

const CHECKSUM_BYTES: usize = 16;
/// The magic, the version, the checksum of the state file, and the header's own checksum.
const JOURNAL_HEADER_BYTES: usize = 8 + 4 + 2 * CHECKSUM_BYTES;

/// Both IDs have the same length.
pub(crate) fn renew(data: &Path, recorded_boot: &str, this_boot: &str) {
    let (recorded_boot, this_boot) = (recorded_boot.as_bytes(), this_boot.as_bytes());
    let state = fs::read(data.join("state")).expect("is readable");
    let (body, old_checksum) = state.split_at(state.len() - CHECKSUM_BYTES);
    let body = replaced(body, recorded_boot, this_boot);
    let checksum = xxh3_128(&body).to_le_bytes();
    fs::write(data.join("state"), [&body, &checksum[..]].concat()).expect("is written");

    let Ok(journal) = fs::read(data.join("journal")) else { return };
    let (header, mut rest) = journal.split_at(JOURNAL_HEADER_BYTES);
    let mut renewed = replaced(&header[..JOURNAL_HEADER_BYTES - CHECKSUM_BYTES], old_checksum, &checksum);
    renewed.extend(xxh3_128(&renewed).to_le_bytes());
    while !rest.is_empty() {
        let (record, after) = split_frame(rest);
        renewed.extend(frame(&replaced(
            &replaced(record, recorded_boot, this_boot),
            old_checksum,
            &checksum,
        )));
        rest = after;
    }
    fs::write(data.join("journal"), renewed).expect("is written");
}

/// Replaces these times by the present, in a file with the layout of `state`. A time may be binary, or a number in JSON.
pub(crate) fn postdate(file: &Path, times_unix_ms: impl Iterator<Item = u64>) {
    let now = jiff::Timestamp::now().as_millisecond();
    let mut body = fs::read(file).expect("is readable");
    body.truncate(body.len() - CHECKSUM_BYTES);
    for time in times_unix_ms {
        body = replaced(&body, &time.to_le_bytes(), &now.to_le_bytes());
        body = replaced(&body, time.to_string().as_bytes(), now.to_string().as_bytes());
    }
    body.extend(xxh3_128(&body).to_le_bytes());
    fs::write(file, body).expect("is written");
}

fn replaced(bytes: &[u8], old: &[u8], new: &[u8]) -> Vec<u8> {
    let mut result = bytes.to_vec();
    for (at, _) in bytes.windows(old.len()).enumerate().filter(|(_, window)| *window == old) {
        result[at..][..old.len()].copy_from_slice(new);
    }
    result
}
