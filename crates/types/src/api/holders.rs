//! The processes that keep instances registered.

use serde_json::Value;

responses! {
    /// The response to a claim.
    #[serde(rename_all = "PascalCase", bound(deserialize = "R: Default + serde::Deserialize<'de>"))]
    ClaimStanding<R = Value> {
        /// A holder keeps it whole, because later agents may add to it.
        receipt: R,
        role: String,
        #[serde(rename = "TTLSeconds")]
        ttl_seconds: f64,
        /// The address at which the holder has to serve; empty for the node's address.
        address: String,
        /// The port at which it has to serve; 0 for none.
        port: u16,
        /// Whether another holder's server listens at that port.
        port_taken: bool,
        maintenance: Option<String>,
    }

    /// An instance ID with holders or with an operator's order.
    #[serde(rename_all = "PascalCase")]
    HeldId {
        #[serde(rename = "ID")]
        id: String,
        name: String,
        defined: bool,
        /// The reason of the operator's maintenance.
        maintenance: Option<String>,
        holders: Vec<ListedHolder>,
    }
    #[serde(rename_all = "PascalCase")]
    ListedHolder {
        address: String,
        port: u16,
        phase: String,
        /// `current` if the instance shows this holder.
        role: String,
        live: bool,
        /// Whether something else listened at its port before it started.
        port_foreign: bool,
        /// 0 if it is unknown.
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
