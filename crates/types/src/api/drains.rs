//! Remote drains.

responses! {
    /// An active remote drain.
    DrainReport {
        /// The drain's ID.
        id: String,
        /// The name of the drained node.
        node: String,
        /// The drained service; `None` for the whole host.
        service: Option<String>,
        /// The reason that the issuer gave.
        reason: String,
        /// The issuer, as `USER@NODE`.
        by: String,
        /// When the drain began, by the issuer's clock.
        since_unix_ms: u64,
    }
    /// The result of beginning or ending remote drains.
    DrainOutcome {
        /// The drains that the request began or ended.
        changed: Vec<DrainReport>,
        /// The host's other remote drains.
        remaining: Vec<DrainReport>,
        /// The IDs of the instances that the host has drained itself. `None` stands for the whole host.
        local_maintenance: Vec<Option<String>>,
        /// False if the agent has peers, but none confirmed within 5 s. The status is still 200.
        confirmed: bool,
        /// Always empty.
        ///
        /// The field stays because a release has documented it.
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
