//! A member as Consul's API serializes it. Unlike the objects in `shapes`, it comes from the membership and not from the
//! catalog.

use crate::model::MemberStatus;
use crate::view;
use serde::Serialize;
use std::collections::BTreeMap;

/// A member in Serf's format, which Consul's clients decode.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct MemberJson {
    /// The node's name.
    name: String,
    /// The gossip address, without the port.
    addr: String,
    /// The gossip port.
    port: u16,
    /// The node's tags, and the tags that Consul's clients expect, such as `dc` and `id`.
    tags: BTreeMap<String, String>,
    /// 1 for alive or suspect, 3 for left and 4 for failed. An agent that is leaving reports 2 for itself.
    status: u8,
    /// A constant for Consul's clients.
    protocol_min: u8,
    /// A constant for Consul's clients.
    protocol_max: u8,
    /// A constant for Consul's clients.
    protocol_cur: u8,
    /// A constant for Consul's clients.
    delegate_min: u8,
    /// A constant for Consul's clients.
    delegate_max: u8,
    /// A constant for Consul's clients.
    delegate_cur: u8,
}

impl MemberJson {
    pub(crate) fn new(view: &view::View, member: &view::MemberView) -> Self {
        let record = &member.record;
        let own = view.own_member().is_some_and(|own| own.member.key == member.member.key);
        let status = match member.member.status {
            MemberStatus::Alive | MemberStatus::Suspect if own && view.status().leaving => 2,
            MemberStatus::Alive | MemberStatus::Suspect => 1,
            MemberStatus::Left => 3,
            MemberStatus::Failed => 4,
        };
        let mut tags = record.tags.clone();
        let known = [
            ("role", "node".to_owned()),
            ("dc", view.datacenter().to_owned()),
            ("id", record.id.to_string()),
            ("build", format!("{}:shoal", crate::serve::api::CONSUL_VERSION)),
            ("vsn", "2".to_owned()),
            ("vsn_min", "2".to_owned()),
            ("vsn_max", "3".to_owned()),
            ("segment", String::new()),
        ];
        tags.extend(known.map(|(tag, value)| (tag.to_owned(), value)));
        Self {
            name: record.name.to_string(),
            addr: member.member.addr.ip().to_string(),
            port: member.member.addr.port(),
            tags,
            status,
            protocol_min: 1,
            protocol_max: 5,
            protocol_cur: 2,
            delegate_min: 2,
            delegate_max: 5,
            delegate_cur: 4,
        }
    }
}
