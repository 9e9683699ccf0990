//! What the rules for protected services hide.

use super::instance_name;

responses! {
    /// What this agent's rules for protected services show and hide.
    ProtectReport {
        /// The patterns of the rules that are enforced.
        enforced: Vec<String>,
        /// The patterns of the rules that are not enforced.
        unenforced: Vec<String>,
        /// Whether the agent has its cluster's catalog.
        complete: bool,
        /// What the rules apply to.
        instances: Vec<ProtectedRow>,
        /// Why rules cannot work as they are written.
        defects: Vec<String>,
    }
    /// An instance, a rejected prepared query, or all instances of a service in a linked cluster.
    ProtectedRow {
        /// The name of the service or query.
        service: String,
        /// Only for an instance: its ID.
        id: Option<String>,
        /// The host, unless the row is about a linked cluster.
        node: Option<String>,
        /// The linked cluster, unless the row is about a host.
        cluster: Option<String>,
        /// Only for an instance: its address, including the port.
        address: Option<String>,
        /// A prefix of the public key that the signature names.
        key: Option<String>,
        /// Whether this agent hides the instance or query.
        hidden: bool,
        /// A [reason code](operations/protected-services.md#why-an-instance-is-hidden), if an operator has to act.
        problem: Option<String>,
        /// An explanation for people.
        why: String,
    }
}

impl ProtectedRow {
    /// Such as `postgres/pg-1 on db-1`.
    pub fn subject(&self) -> String {
        let name = instance_name(&self.service, self.id.as_deref().unwrap_or_default());
        match &self.cluster {
            Some(cluster) => format!("{name} in cluster {cluster}"),
            None => format!("{name} on {}", self.node.as_deref().unwrap_or_default()),
        }
    }

    pub const fn state(&self) -> &'static str {
        match (self.hidden, &self.problem) {
            (true, _) => "is hidden",
            (false, Some(_)) => "would be hidden",
            (false, None) => "is shown",
        }
    }
}
