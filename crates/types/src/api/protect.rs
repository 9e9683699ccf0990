//! What the rules for protected services hide.

use super::instance_name;

responses! {
    /// `/v1/shoal/protect`.
    ProtectReport {
        enforced: Vec<String>,
        unenforced: Vec<String>,
        /// Whether the agent has its cluster's catalog.
        complete: bool,
        instances: Vec<ProtectedRow>,
        /// Why rules cannot work as they are written.
        defects: Vec<String>,
    }
    /// An instance, a prepared query, or all instances of a service in a linked cluster.
    ProtectedRow {
        service: String,
        id: Option<String>,
        node: Option<String>,
        cluster: Option<String>,
        address: Option<String>,
        key: Option<String>,
        hidden: bool,
        /// One word, if an operator has to act.
        problem: Option<String>,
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
