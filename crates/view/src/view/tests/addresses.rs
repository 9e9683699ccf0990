//! The address that a caller gets if it cannot resolve names.

use super::*;
use crate::model::TaggedAddress;
use crate::view::{AddressFamily, LookupRequest};

#[test]
fn tagged_address_replaces_any_name_but_no_ip_address() {
    for (address, is_replaced) in [("n1", true), ("db.example.com", true), ("10.0.0.7", false), ("", false)] {
        let (mut world, mut record) = (World::with_nodes(&["n1"]), service_record("web", "web", &[], 80));
        record.address = address.to_owned();
        let tagged = TaggedAddress { address: "10.9.1.1".to_owned(), port: 80 };
        record.tagged_addresses.insert("lan_ipv4".to_owned(), tagged);
        world.service("n1", record);

        let (view, request) = (world.publish(), LookupRequest::new("web", None));
        let found = view.lookup(&request).instances[0].address(AddressFamily::Socket).ip();

        assert_eq!(found == Some([10, 9, 1, 1].into()), is_replaced, "{address:?}");
    }
}
