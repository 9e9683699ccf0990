//! Remote drains.

responses! {
    /// A row of `/v1/shoal/drains`.
    DrainReport { id: String, node: String, service: Option<String>, reason: String, by: String, since_unix_ms: u64 }
    /// The result of beginning or ending remote drains.
    DrainOutcome {
        changed: Vec<DrainReport>,
        /// The host's other remote drains.
        remaining: Vec<DrainReport>,
        /// The host's own maintenance, as instance IDs. `None` is the whole host.
        local_maintenance: Vec<Option<String>>,
        confirmed: bool,
        /// Always empty. The manual shows the field.
        old_members: Vec<String>,
    }
}

impl DrainReport {
    /// Such as `pg on db-1`.
    pub fn subject(&self) -> String {
        self.service
            .as_ref()
            .map_or_else(|| self.node.clone(), |service| format!("{service} on {}", self.node))
    }
}
