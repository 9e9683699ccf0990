//! The events of `/v1/shoal/watch`.

use super::{MemberReport, Routing, RoutingRow};
use crate::{Health, InstanceCause};
use serde::Deserialize;
use serde_json::Value;

responses! {
    /// A change to this agent's view. It is also the data of a `change` event of `/v1/shoal/watch`.
    ///
    /// `S` is a service in Consul's format, of which commands need only the names.
    #[serde(bound(deserialize = "S: Default + Deserialize<'de>"))]
    ChangeEvent<S = ServiceNames> {
        /// The number of the change.
        index: u64,
        /// When this agent learned of the change.
        ///
        /// Schema: `u64`
        at_unix_ms: Option<u64>,
        /// The name of the affected node.
        node: String,
        /// What has changed.
        ///
        /// Schema: `"member-changed" | "member-removed" | "instance-added" | "instance-changed" | "instance-removed" |
        /// "check-changed" | "check-removed"`
        kind: String,
        /// The name of the affected service, if there is one.
        service: Option<String>;
        omitted_if_none {
            /// A [more specific name](reference/history.md#events), such as `member-silent`.
            event: String,
            /// What the change is about, for people. The wording may change.
            subject: String,
            /// What happened, for people. The wording may change.
            text: String,
            /// For check changes: the health of the instance whose check has changed.
            status: Health,
            /// The previous status.
            previous: Option<String>,
            /// Set for member changes.
            member: Option<MemberReport>,
            /// Set for instance changes. It includes `zone`, `region` and `priority`. If lookups on this host never
            /// return the instance, whatever its status, `barred_by` has a
            /// [cause](reference/service-health.md#verdicts) such as `loopback`.
            instance: InstanceReport<S>,
            /// Set for check changes.
            check: CheckReport,
            /// Only with the parameter `routing`: the fields of `RoutedInstance` from `returned` onwards.
            ///
            /// Schema: `Value`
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
