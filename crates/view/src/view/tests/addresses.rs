//! The address that a caller gets if it cannot resolve names.

use super::*;
use crate::model::{PRIORITY_KEY, SINGLE_WRITER_KEY, ServiceHealth, TaggedAddress};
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

#[test]
fn service_is_for_other_hosts_only_if_nothing_but_loopback_keeps_its_primaries_away() {
    use CheckStatus::{Critical, Passing};
    use ServiceHealth::{Healthy, Standby, Unavailable};
    const LOCAL: &str = "127.0.0.1";
    let (standby, writer) = (Some((PRIORITY_KEY, "1")), Some((SINGLE_WRITER_KEY, "true")));
    for (instances, health, is_for_other_hosts) in [
        ([("n1", LOCAL, Passing, None), ("n2", LOCAL, Passing, None)], Healthy, false),
        ([("n2", LOCAL, Passing, None), ("n3", LOCAL, Passing, None)], Unavailable, true),
        ([("n2", LOCAL, Passing, None), ("n3", LOCAL, Critical, None)], Unavailable, true),
        ([("n2", LOCAL, Passing, None), ("n3", "", Passing, standby)], Standby, true),
        ([("n2", LOCAL, Passing, writer), ("n3", "", Critical, writer)], Unavailable, true),
        ([("n2", LOCAL, Passing, None), ("n3", "", Critical, None)], Unavailable, false),
        ([("n2", LOCAL, Passing, None), ("n1", LOCAL, Critical, None)], Unavailable, false),
        ([("n2", LOCAL, Critical, None), ("n3", "", Passing, standby)], Standby, false),
        ([("n2", LOCAL, Passing, None), ("n3", "", Critical, standby)], Unavailable, false),
        ([("n2", LOCAL, Passing, standby), ("n3", LOCAL, Passing, standby)], Unavailable, true),
    ] {
        let mut world = World::with_nodes(&["n1", "n2", "n3"]);
        for (node, address, status, option) in instances {
            let mut record = service_record("web", "web", &[], 80);
            record.address = address.to_owned();
            record.meta.extend(option.map(|(key, value)| (key.to_owned(), value.to_owned())));
            world.service(node, record);
            world.check(node, check_record("page", Some("web"), status, ""));
        }

        let report = world.publish().health_report("web").unwrap();

        assert_eq!((report.health, report.for_other_hosts), (health, is_for_other_hosts), "{instances:?}");
    }
}
