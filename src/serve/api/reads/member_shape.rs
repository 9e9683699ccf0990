//! A member as Consul's API serializes it. Unlike the objects in `shapes`, it comes from the membership and not from the
//! catalog.

use crate::model::MemberStatus;
use crate::view;
use serde::Serialize;
use std::collections::BTreeMap;

/// A member in Serf's format, which clients of `agent/members` decode.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct MemberJson {
    name: String,
    addr: String,
    port: u16,
    tags: BTreeMap<String, String>,
    status: u8,
    protocol_min: u8,
    protocol_max: u8,
    protocol_cur: u8,
    delegate_min: u8,
    delegate_max: u8,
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
