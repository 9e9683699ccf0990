//! The value in which a node lists the services whose crashes and disappearance an operator has dismissed there.
//!
//! Each element is the XXH3-64 hash of a service's lower-case name, and then the Unix time in milliseconds, both little endian.

use xxhash_rust::xxh3::xxh3_64;

/// The value's key.
pub const DISMISSALS_KEY: &str = "shoal/dismissed";
/// This many fit into the smallest `max_record_bytes`.
const DISMISSALS_MAX: usize = 16;

fn hash(service: &str) -> [u8; 8] {
    xxh3_64(service.to_lowercase().as_bytes()).to_le_bytes()
}

/// When `service` was last dismissed.
pub fn time_of(value: &[u8], service: &str) -> Option<u64> {
    let (elements, hash) = (value.as_chunks::<16>().0, hash(service));
    let element = elements.iter().rfind(|element| element.starts_with(&hash))?;
    Some(u64::from_le_bytes(*element.last_chunk()?))
}

/// `value` with a further dismissal. A full list drops its oldest.
pub fn with(value: &[u8], service: &str, unix_ms: u64) -> Vec<u8> {
    let elements = value.as_chunks::<16>().0;
    let kept = elements[elements.len().saturating_sub(DISMISSALS_MAX - 1)..].as_flattened();
    [kept, &hash(service), &unix_ms.to_le_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_keeps_the_latest_dismissals() {
        let value = (0..20).fold(Vec::new(), |value, at| with(&value, &format!("Web-{at}"), at));
        assert!((0..20).filter_map(|at| time_of(&value, &format!("web-{at}"))).eq(4..20));
    }
}
