//! Rules for values that users set, the same for agents and for embedded nodes.

use super::net::place::Place;
use std::net::Ipv6Addr;

/// Name of the cluster if none is set.
pub(crate) const CLUSTER: &str = "shoal";
pub(crate) const CLUSTER_WANT: &str = "1 to 128 letters, digits, '-', '_' or '.'";
/// Maximum number of tags of a node.
pub(crate) const TAGS_MAX: usize = 64;
const TAG_KEY_BYTES_MAX: usize = 128;
const TAG_VALUE_BYTES_MAX: usize = 512;

/// Whether `name` is valid for a cluster.
pub(crate) fn is_cluster(name: &str) -> bool {
    let fits = (1..=128).contains(&name.len());
    fits && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'))
}

/// Checks a tag of a node. `value` is `None` if it is no text. The error says what was expected.
pub(crate) fn check_tag(key: &str, value: Option<&str>) -> Result<(), String> {
    if key.is_empty() || key.len() > TAG_KEY_BYTES_MAX || key.chars().any(char::is_control) {
        return Err(format!("a key of 1 to {TAG_KEY_BYTES_MAX} bytes without control characters"));
    }
    match value {
        Some(text) if text.len() <= TAG_VALUE_BYTES_MAX => Ok(()),
        Some(_) | None => Err(format!("a text of at most {TAG_VALUE_BYTES_MAX} bytes")),
    }
}

/// Checks whether other nodes can reach the advertised address. The error names the value to change, and what
/// was expected.
pub(crate) fn check_advertise(bind: &Place, advertise: Option<&Place>) -> Result<(), (&'static str, String)> {
    let both = advertise.and_then(Place::ip).zip(bind.ip());
    match advertise {
        Some(advertised) if advertised.is_unspecified() => {
            Err(("advertise", "the address at which others reach this host".to_owned()))
        }
        // An IPv6 socket that is bound to all addresses also receives IPv4.
        Some(_)
            if both.is_some_and(|(advertised, own)| {
                advertised.is_ipv4() != own.is_ipv4() && own != Ipv6Addr::UNSPECIFIED
            }) =>
        {
            Err(("advertise", format!("an address of the same IP version as bind ({bind})")))
        }
        None if bind.is_unspecified() => Err((
            "bind",
            "an address of this host, or advertise with the address at which others reach it".to_owned(),
        )),
        Some(_) | None => Ok(()),
    }
}
