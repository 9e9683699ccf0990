//! What proxies tell their agent, and what the agent shows of that.

use std::collections::BTreeMap;

/// Stands for the address of the proxy that serves names.
pub const NAMES_PROXY: &str = "names";
/// A name that a running proxy resolves to its own name server, so that the doctor can test the host's resolver.
pub const PROXY_TEST_LABEL: &str = "_proxy";
/// Why a proxy resets a connection.
pub const RESET_CAUSES: [&str; 9] =
    ["no-instance", "silent", "hung", "critical", "standby", "untagged", "drained", "former-writer", "stop"];

/// What a proxy's process does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProxyPhase {
    #[default]
    Serving,
    /// A later process accepts the new connections.
    Retired,
    /// This process exits, which says nothing about the proxy.
    Ended,
    /// The whole proxy has stopped in good order.
    Stopped,
}

responses! {
    /// The connections of proxies to one instance.
    #[derive(PartialEq, Eq)]
    ConnectionCounts {
        /// The connections that are open.
        open: u64,
        /// The connections that the instance has accepted.
        opened: u64,
        /// The attempts that it has refused, or has not answered within a second.
        failed_attempts: u64,
        /// The connections that it has reset.
        server_resets: u64,
        /// The connections that the proxy has reset, by [cause](operations/callers.md#connections).
        proxy_resets: BTreeMap<String, u64>,
        /// The time of the last failed attempt or reset.
        last_error_unix_ms: Option<u64>,
    }

    /// The report of one process. All counts begin at its start, so a restart of the agent loses none.
    ProxyReport {
        /// [`NAMES_PROXY`], or the address of `--listen`.
        listen: String,
        /// The same for all processes from the proxy's start to its stop.
        run: u64,
        /// Tells those processes apart.
        process: u32,
        version: String,
        phase: ProxyPhase,
        /// The agent has had no report of this process, as far as the process knows. So this report and the next have all services.
        is_first: bool,
        /// The services that have changed since the last report.
        services: Vec<ProxyServiceReport>,
        problems: Vec<String>,
        names: Option<ServedNames>,
        /// The labels of the names without a service that programs have asked for in the last few seconds.
        asked_in_vain: Vec<String>,
    }
    ProxyServiceReport {
        /// Tells it from the process's other services.
        label: String,
        service: String,
        cluster: Option<String>,
        /// Whether it has any instance, and whether lookups return one.
        is_registered: bool,
        is_returned: bool,
        /// Why the proxy accepts no callers.
        refusal: Option<String>,
        refusing_ms: u64,
        instances: Vec<ProxyPeerReport>,
    }
    ProxyPeerReport {
        /// Empty for callers that reached no instance, and for instances beyond the limit.
        address: String,
        node: String,
        id: String,
        users: Vec<String>,
        counts: ConnectionCounts,
    }

    /// The names that a proxy serves.
    ServedNames {
        /// Their domain, such as `virtual.consul`.
        domain: String,
        /// The address and port of their name server.
        name_server: String,
        /// Whether any name is reserved for `/etc/hosts`.
        has_hosts_lines: bool,
        /// Up to 32 names that were resolved within an hour or are reserved, but have no service. Empty without the `callers` or
        /// `administer` permission.
        without_service: Vec<String>,
    }

    /// The proxies that an agent knows.
    ProxyListing {
        /// The proxies of this host that run, or are silent.
        proxies: Vec<LocalProxy>,
        /// The proxies of all hosts that have died or hang.
        silent: Vec<SilentProxy>,
    }
    /// A proxy on the agent's host.
    LocalProxy {
        /// `names`, or the address of `--listen`.
        listen: String,
        /// The service of a proxy with `--listen`.
        service: Option<String>,
        /// The version of its newest process.
        version: String,
        /// The ID of that process, if the agent can see it.
        pid: Option<i32>,
        /// Whether it has stopped reporting, or its process has exited, without a stop.
        silent: bool,
        /// Whether a silent proxy's process has exited, if the agent can tell.
        has_exited: Option<bool>,
        /// The time of its last report.
        reported_unix_ms: u64,
        /// The number of open connections.
        open: u64,
        /// The services in use for which it accepts no callers, each with the reason.
        refusing: BTreeMap<String, String>,
        /// The problems that it has logged within an hour.
        problems: Vec<String>,
        /// Only for the proxy of names.
        names: Option<ServedNames>,
    }
    /// A proxy that has died or hangs.
    SilentProxy {
        /// Its host.
        node: String,
        /// `names`, or the address of `--listen`.
        listen: String,
    }

    /// The connections of one proxy to one instance.
    ListedConnections {
        /// The instance's node.
        instance_node: String,
        /// The instance's ID.
        instance_id: String,
        /// The instance's address and default port. Empty for the callers that reached no instance.
        address: String,
        /// `usable`, the [cause](reference/service-health.md) that the instance has, or `gone`.
        state: String,
        /// The proxy's node. `None` if no proxy has tried the instance.
        node: Option<String>,
        /// `names`, or the proxy's address.
        proxy: Option<String>,
        /// Up to four of the users whose programs have connected.
        users: Vec<String>,
        /// Whether the proxy has died or hangs, so that its counts are old.
        silent: bool,
        #[serde(flatten)]
        counts: ConnectionCounts,
    }
}

impl ConnectionCounts {
    pub fn add(&mut self, other: &Self) {
        self.open = self.open.saturating_add(other.open);
        self.opened = self.opened.saturating_add(other.opened);
        self.failed_attempts = self.failed_attempts.saturating_add(other.failed_attempts);
        self.server_resets = self.server_resets.saturating_add(other.server_resets);
        for (cause, count) in &other.proxy_resets {
            let own = self.proxy_resets.entry(cause.clone()).or_default();
            *own = own.saturating_add(*count);
        }
        self.last_error_unix_ms = self.last_error_unix_ms.max(other.last_error_unix_ms);
    }
}

/// Names a proxy in a sentence.
pub fn describe_proxy(listen: &str) -> String {
    if listen == NAMES_PROXY { "the proxy of names".to_owned() } else { format!("the proxy at {listen}") }
}
