//! The processes that keep instances registered.

use serde_json::Value;

responses! {
    /// The response to a claim.
    #[serde(rename_all = "PascalCase", bound(deserialize = "R: Default + serde::Deserialize<'de>"))]
    ClaimStanding<R = Value> {
        /// The receipt for the next claim.
        ///
        /// A holder keeps it whole, because later agents may add to it.
        receipt: R,
        /// `current` for the active holder, `reserve` if another holder is active, and `undefined` if the definition is
        /// missing.
        ///
        /// Schema: `HolderRole`
        role: String,
        /// The maximum time between heartbeats.
        #[serde(rename = "TTLSeconds")]
        ttl_seconds: f64,
        /// The address at which the holder must listen; empty for the node's address.
        address: String,
        /// The port on which the holder must listen; 0 for none.
        port: u16,
        /// Whether another holder's server listens on that port.
        port_taken: bool,
        /// The reason for the maintenance, if the instance is in maintenance.
        maintenance: Option<String>,
    }

    /// A local instance with holders, or a deregistered ID that is still in maintenance.
    #[serde(rename_all = "PascalCase")]
    HeldId {
        /// The instance's ID.
        #[serde(rename = "ID")]
        id: String,
        /// The service's name.
        name: String,
        /// Whether the instance has a definition that outlives its holders.
        defined: bool,
        /// The reason for the maintenance, if the instance is in maintenance.
        maintenance: Option<String>,
        /// The holders, oldest first.
        holders: Vec<ListedHolder>,
    }
    #[serde(rename_all = "PascalCase")]
    ListedHolder {
        /// The holder's address; empty for the node's address.
        address: String,
        /// The holder's port; 0 for none.
        port: u16,
        /// The phase that the holder has reached.
        ///
        /// Schema: `HolderPhase`
        phase: String,
        /// `current` if the instance shows this holder.
        ///
        /// Schema: `HolderRole`
        role: String,
        /// Whether the holder's TTL has not expired.
        live: bool,
        /// Whether another process had the port open before the holder started.
        port_foreign: bool,
        /// The holder's process ID, or 0 if it is unknown.
        #[serde(rename = "PID")]
        pid: i64,
    }
}

impl ClaimStanding {
    pub fn id(&self) -> &str {
        self.receipt["ID"].as_str().unwrap_or_default()
    }

    /// Whether the instance shows another holder.
    pub fn is_in_reserve(&self) -> bool {
        self.role == "reserve"
    }

    pub fn is_dismissed(&self) -> bool {
        self.role == "dismissed"
    }
}
