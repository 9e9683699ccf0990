//! The events of `/v1/shoal/watch`.

use super::{MemberReport, Routing, RoutingRow};
use crate::{Health, InstanceCause};
use serde::Deserialize;
use serde_json::Value;

responses! {
    /// A `change` event of `/v1/shoal/watch`. `S` is a service in Consul's format, of which commands need only the names.
    #[serde(bound(deserialize = "S: Default + Deserialize<'de>"))]
    ChangeEvent<S = ServiceNames> {
        index: u64,
        at_unix_ms: Option<u64>,
        node: String,
        kind: String,
        service: Option<String>;
        omitted_if_none {
            event: String,
            subject: String,
            text: String,
            /// The health of the instance whose check has changed.
            status: Health,
            previous: Option<String>,
            member: Option<MemberReport>,
            instance: InstanceReport<S>,
            check: CheckReport,
            routing: Routing,
        }
    }
    RoutingEvent { index: u64, at_unix_ms: Option<u64>, instances: Vec<RoutingRow> }
    /// The API writes this one in pieces.
    SnapshotEvent { members: Vec<MemberReport>, instances: Vec<InstanceReport> }
    InstanceReport<S = ServiceNames> {
        node: String,
        region: Option<String>,
        zone: Option<String>,
        priority: u16,
        address: Option<String>,
        port: u16,
        status: Option<Health>,
        service: S,
        checks: Option<Vec<Value>>;
        omitted_if_none {
            /// Why lookups on the agent's host never return it, whatever its `status` is.
            barred_by: InstanceCause,
            routing: Routing,
        }
    }
    ServiceNames { #[serde(rename = "ID")] id: String, #[serde(rename = "Service")] name: String }
    CheckReport {
        id: String,
        name: String,
        status: String,
        output: String,
        notes: String,
        #[serde(rename = "type")]
        kind: String,
        service_id: Option<String>,
    }
}
