//! Properties that must hold for any text that names a network.

use crate::host::subnet::Subnet;

/// Checks that an accepted network has the form in which callers' addresses are compared, and survives being written to a file.
pub(super) fn trusted(text: &str) {
    let Some(network) = Subnet::parse_or_address(text) else { return };
    assert!(network.contains(network.ip.to_canonical()), "{network} does not admit its own address");
    assert!(network.overlaps(Subnet::of_address(network.ip)));
    assert_eq!(Subnet::parse_or_address(&network.to_string()), Some(network));
}
