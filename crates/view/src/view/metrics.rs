//! The table of all metrics, and the text format of Prometheus.
//!
//! The table lists each metric with its kind, labels, unit and help text. Code that writes a value gives only
//! the name, so every value is exported with its help text. Names follow the conventions of Prometheus: base
//! units, the unit at the end, `_total` for counters. Only the label `service` has values that clients or other
//! nodes can choose, and their number is limited.

use super::Durations;
use std::fmt::{Display, Write as _};

/// The type of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Only increases, starting with the process.
    Counter,
    /// A current value, which can rise and fall.
    Gauge,
    /// Counts values by size.
    Histogram,
}

impl Kind {
    /// The type in the text format.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

/// The definition of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Metric {
    /// Its name.
    pub name: &'static str,
    /// The type of its values.
    pub kind: Kind,
    /// Names of its labels, without `le` of histograms.
    pub labels: &'static [&'static str],
    /// The unit: seconds, bytes, or what is counted.
    pub unit: &'static str,
    /// The help text.
    pub help: &'static str,
}

const fn counter(name: &'static str, unit: &'static str, help: &'static str) -> Metric {
    Metric { name, kind: Kind::Counter, labels: &[], unit, help }
}

const fn gauge(name: &'static str, unit: &'static str, help: &'static str) -> Metric {
    Metric { name, kind: Kind::Gauge, labels: &[], unit, help }
}

const fn histogram(name: &'static str, help: &'static str) -> Metric {
    Metric { name, kind: Kind::Histogram, labels: &[], unit: "seconds", help }
}

impl Metric {
    const fn by(self, labels: &'static [&'static str]) -> Self {
        Self { labels, ..self }
    }
}

/// All metrics, grouped by topic.
pub const METRICS: &[Metric] = &[
    // This agent.
    gauge("shoal_agent_info", "1", "Cluster, node name and version of this agent, as labels. The value is always 1.").by(&["cluster", "node", "version"]),
    gauge("shoal_catalog_state", "1", "1 for the catalog's current state, otherwise 0. Lookups can fail unless the state is `restored`, `complete` or `first_host`.").by(&["state"]),
    // Membership.
    gauge("shoal_members", "members", "Members by state, as this agent sees them.").by(&["state"]),
    gauge("shoal_members_gossip_only", "members", "Always 0."),
    gauge("shoal_members_held", "members", "Members that are flapping (repeatedly failing and recovering). Lookups prefer other members."),
    counter("shoal_probes_sent_total", "probes", "Probes started."),
    counter("shoal_probes_failed_total", "probes", "Probes that got no reply, either directly or through other members."),
    counter("shoal_probes_sampled_total", "probes", "Probes of random members that got a reply, except on paths that are blocked."),
    counter("shoal_probes_retried_total", "probes", "Sampled probes that got their reply only after the ping was repeated or through another member, which indicates packet loss."),
    counter("shoal_suspicions_raised_total", "suspicions", "Times that this agent marked a member as suspect."),
    counter("shoal_suspicions_confirmed_total", "suspicions", "Times that this agent marked a suspect as failed."),
    counter("shoal_suspicions_refuted_total", "suspicions", "Times that a suspect turned out to be alive."),
    counter("shoal_witness_checks_total", "probes", "Extra probes sent to suspects by their witnesses, or to members whose port was reported closed."),
    counter("shoal_nacks_missed_total", "nacks", "Indirect probe requests that got no reply at all from the helper."),
    gauge("shoal_local_health", "points", "How much this agent distrusts its own probes. 0 is normal; each point increases the probe timeout."),
    counter("shoal_rejoins_total", "rejoins", "Times that this node rejoined in a new epoch because others had marked it as failed."),
    counter("shoal_watchdog_total", "restarts", "Times that the watchdog restarted probing. A non-zero value indicates a bug in Shoal."),
    counter("shoal_unreachable_reports_total", "reports", "Times that the network reported a closed port or an unreachable host at a member's address."),
    // The network.
    counter("shoal_datagrams_sent_total", "datagrams", "Datagrams sent."),
    counter("shoal_datagrams_sent_bytes_total", "bytes", "Bytes of datagrams sent."),
    counter("shoal_datagrams_received_total", "datagrams", "Datagrams received, including dropped ones."),
    counter("shoal_datagrams_received_bytes_total", "bytes", "Bytes of datagrams received, including dropped ones."),
    counter("shoal_datagrams_dropped_total", "datagrams", "Datagrams and frames that were dropped, by reason.").by(&["reason"]),
    counter("shoal_frames_sent_total", "frames", "Frames sent, by kind. A datagram contains several frames.").by(&["kind"]),
    counter("shoal_frames_sent_bytes_total", "bytes", "Bytes of frames sent, excluding datagram headers and encryption overhead.").by(&["kind"]),
    counter("shoal_frames_received_total", "frames", "Frames received, by kind.").by(&["kind"]),
    counter("shoal_frames_received_bytes_total", "bytes", "Bytes of frames received, excluding datagram headers and encryption overhead.").by(&["kind"]),
    counter("shoal_challenges_total", "cookies", "Challenge cookies sent to unverified addresses."),
    counter("shoal_socket_sends_failed_total", "datagrams", "Datagrams that the operating system refused to send."),
    counter("shoal_socket_sends_retried_total", "datagrams", "Datagrams that were sent again because the operating system had refused them once."),
    counter("shoal_socket_receives_failed_total", "calls", "Failed reads from the gossip socket."),
    gauge("shoal_keys", "keys", "Gossip encryption keys that this agent accepts; 0 if encryption is off."),
    // Gossip and anti-entropy.
    counter("shoal_rumours_queued_total", "rumours", "Rumours that were queued."),
    counter("shoal_rumours_sent_total", "rumours", "Times that a rumour was sent."),
    counter("shoal_rumours_shed_total", "rumours", "Rumours that were dropped because the queue was full. Anti-entropy delivers these changes later."),
    gauge("shoal_rumours_waiting", "rumours", "Rumours in the queue."),
    histogram("shoal_propagation_seconds", "Time for other nodes' changes to reach this agent by gossip. Computed as the time spent in each agent plus half a round trip per hop, so clocks need not be synchronised."),
    counter("shoal_sync_rounds_total", "rounds", "Anti-entropy repairs that were started."),
    counter("shoal_sync_records_total", "records", "Records received through anti-entropy."),
    gauge("shoal_difference_age_seconds", "seconds", "Time since a peer's catalog digest last differed from this agent's. Absent if the digests have never differed."),
    gauge("shoal_view_age_seconds", "seconds", "Time since the last datagram from another member. Lookup results can be stale by this much. Absent until a datagram arrives."),
    gauge("shoal_coordinates_known", "members", "Members with a known network coordinate."),
    counter("shoal_coordinate_updates_total", "updates", "Updates of this node's network coordinate."),
    counter("shoal_coordinate_resets_total", "resets", "Times that this node's network coordinate diverged and was reset."),
    // The catalog, and the registrations of this host.
    gauge("shoal_catalog_nodes", "nodes", "Nodes in the catalog."),
    gauge("shoal_catalog_services", "services", "Service names in the catalog."),
    gauge("shoal_catalog_instances", "instances", "Service instances in the catalog."),
    gauge(
        "shoal_catalog_instances_verified",
        "instances",
        "Instances whose agent is unresponsive, but which lookups still return because other members can reach their port.",
    ),
    gauge(
        "shoal_catalog_instances_last_resort",
        "instances",
        "Instances kept for five minutes as a last resort because no member could check them when their agent failed.",
    ),
    gauge("shoal_hidden_instances", "instances", "Instances of a protected service that this agent hides. Absent if there are none. At most 100 series.").by(&["service", "host", "reason"]),
    gauge("shoal_catalog_checks", "checks", "Checks in the catalog."),
    gauge("shoal_services", "services", "Services in each state of health, as this agent sees them.").by(&["health"]),
    gauge("shoal_service_health", "state", "1 for the health of a service, as this agent sees it. Covers the services that service_metrics selects, and all that are not healthy.").by(&["service", "health"]),
    gauge("shoal_service_maintenance", "state", "1 if a drain took away the last usable instance of a service, and all its instances are in maintenance. Absent otherwise.").by(&["service"]),
    counter("shoal_service_unavailable_seconds_total", "seconds", "Time in which lookups at this agent had no instance, because of `failure` or `maintenance`. Covers the services that service_metrics selects, and others for an hour after an outage.").by(&["service", "cause"]),
    gauge("shoal_service_instances", "instances", "Instances of a service in the whole cluster, by health, as this agent sees them. service_metrics selects the services.").by(&["service", "status"]),
    gauge("shoal_local_service_instances", "instances", "Instances of a service on this host, by health.").by(&["service", "status"]),
    gauge("shoal_service_metrics_omitted", "services", "Services omitted from the per-service metrics because of the limit."),
    gauge("shoal_history_bytes", "bytes", "Size of the history."),
    gauge("shoal_history_unsaved_bytes", "bytes", "The part of the history that is only in memory."),
    gauge("shoal_linked_clusters", "clusters", "Linked clusters by state: `heard`, or `silent` for five seconds or more.").by(&["state"]),
    gauge(
        "shoal_catalog_hidden_records",
        "records",
        "Records that this agent relays but does not show, because a newer Shoal version wrote them or their text is invalid.",
    ),
    gauge("shoal_local_services", "instances", "Instances registered with this agent."),
    gauge("shoal_local_checks", "checks", "Checks registered with this agent, by status.").by(&["status"]),
    gauge("shoal_checks_scheduled", "checks", "Checks that this agent runs itself."),
    gauge("shoal_checks_held", "checks", "Checks that are flapping. Other agents see each such check's worst status."),
    counter("shoal_check_runs_total", "runs", "Health check runs started."),
    // The agent's loop and the disk.
    counter("shoal_loop_turns_total", "turns", "Iterations of the protocol loop."),
    histogram("shoal_loop_late_seconds", "How late the protocol loop handled its timers."),
    counter("shoal_loop_stalls_total", "stalls", "Times that the protocol loop was at least 250 ms late because the process was stalled."),
    gauge("shoal_loop_stall_longest_seconds", "seconds", "Longest stall of the protocol loop."),
    counter("shoal_state_writes_total", "writes", "Writes to the state file or its journal."),
    counter("shoal_state_writes_failed_total", "writes", "Failed writes to the state file or its journal. The agent rejects the affected registrations."),
    gauge("shoal_templates", "templates", "Templates configured on this agent."),
    gauge("shoal_templates_failing", "templates", "Templates whose last render failed, leaving their output files out of date."),
    gauge("shoal_reload_failed", "state", "1 if the last reload of the configuration failed, otherwise 0."),
    gauge("shoal_certificate_remaining_seconds", "seconds", "Time until the certificate in this file expires. Negative once it has expired.").by(&["setting"]),
    gauge("shoal_certificate_lifetime_seconds", "seconds", "Length of the period for which the certificate in this file is valid.").by(&["setting"]),
    counter("shoal_template_writes_total", "files", "Files that were replaced because the output of their template changed."),
    counter("shoal_template_failures_total", "failures", "Failures to render a template, verify its output or run its command."),
    // Requests.
    counter("shoal_api_requests_total", "requests", "API requests served, by path and status class. Blocking queries are counted when they return, and streams when they start.").by(&["endpoint", "code"]),
    counter("shoal_api_failures_total", "requests", "Requests that failed because of an error in the agent, by path. Excludes responses for critical instances (503) and unsupported features (501).").by(&["endpoint"]),
    gauge("shoal_xds_streams", "streams", "Open xDS streams from gRPC clients and Envoy."),
    gauge("shoal_xds_names", "names", "Names for which xDS clients have subscribed to endpoints."),
    counter("shoal_xds_responses_total", "responses", "Responses sent on xDS streams, by resource type.").by(&["type"]),
    counter("shoal_xds_rejected_total", "responses", "xDS responses that a client rejected. The agent logs the client's reason."),
    counter("shoal_api_refused_total", "requests", "Requests that were rejected, by the rule that rejected them.").by(&["by"]),
    gauge("shoal_api_waiting_requests", "requests", "Blocking queries and streams that are waiting."),
    counter("shoal_log_lines_lost_total", "lines", "Log lines that readers missed because they read too slowly."),
    counter("shoal_dns_requests_total", "queries", "DNS queries served, by type and outcome.").by(&["type", "outcome"]),
    counter("shoal_dns_dropped_total", "messages", "DNS messages and connections that were dropped without a response, by reason.").by(&["reason"]),
    counter("shoal_dns_answers_cut_total", "answers", "DNS responses that were truncated because they were too long."),
    counter("shoal_dns_recursor_failures_total", "failures", "Times that a DNS recursor returned no usable response."),
    counter("shoal_dns_recursions_refused_total", "queries", "DNS queries not forwarded to a recursor because too many were already pending."),
    gauge("shoal_dns_tcp_connections", "connections", "Open DNS connections over TCP."),
    // The proxies of this host.
    gauge("shoal_proxies", "proxies", "Proxies on this host that are `running`, or `silent` because they have died or hang.").by(&["state"]),
    gauge("shoal_proxy_open_connections", "connections", "Connections that this host's proxies have open to a service.").by(&["service"]),
    counter("shoal_proxy_connections_total", "connections", "Connections of this host's proxies that an instance accepted.").by(&["service"]),
    counter("shoal_proxy_failed_attempts_total", "attempts", "Attempts to connect that an instance refused, or did not answer within a second.").by(&["service"]),
    counter("shoal_proxy_refusing_seconds_total", "seconds", "Time for which a proxy accepted no callers, because no instance accepted connections.").by(&["service"]),
    counter("shoal_proxy_server_resets_total", "connections", "Connections that their server reset.").by(&["service"]),
    counter("shoal_proxy_resets_total", "connections", "Connections that a proxy reset, by cause.").by(&["service", "cause"]),
    // The pools that clients share.
    gauge("shoal_pool_used", "slots", "How much of a pool that clients share is in use: connections, requests, names or bytes.").by(&["pool"]),
    gauge("shoal_pool_limit", "slots", "Size of a pool that clients share.").by(&["pool"]),
    counter("shoal_pool_refusals_total", "refusals", "Times that a full pool `refused` a client, or `evicted` one to make room.").by(&["pool", "action"]),
    // The log.
    gauge("shoal_log_queued_bytes", "bytes", "Log lines that standard error has not accepted yet."),
    counter("shoal_log_lines_dropped_total", "lines", "Log lines dropped because standard error blocked or failed."),
    // The process, under the names that the client libraries of Prometheus use.
    counter("process_cpu_seconds_total", "seconds", "CPU time used by this process."),
    gauge("process_resident_memory_bytes", "bytes", "Resident memory of this process."),
    gauge("process_open_fds", "files", "Open file descriptors."),
    gauge("process_max_fds", "files", "Maximum number of open file descriptors."),
    gauge("process_start_time_seconds", "seconds", "Start time of this process, in seconds since the Unix epoch."),
];

/// Finds a metric by name.
pub fn metric(name: &str) -> Option<&'static Metric> {
    METRICS.iter().find(|metric| metric.name == name)
}

/// Writes metrics in the text format of Prometheus, version 0.0.4. Write all values of a metric one after the
/// other: its help text precedes the first one.
#[derive(Debug, Default)]
pub struct Exposition {
    text: String,
    /// The metric whose help text was written last.
    current: Option<&'static str>,
}

impl Exposition {
    /// Writes the value of a metric without labels.
    pub fn value(&mut self, name: &str, value: impl Display) {
        self.begin(name);
        self.line(format_args!("{name} {value}"));
    }

    /// Writes the value of a metric with these labels.
    pub fn labelled(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        self.begin(name);
        let pairs: Vec<String> =
            labels.iter().map(|(key, text)| format!("{key}=\"{}\"", escaped(text))).collect();
        self.line(format_args!("{name}{{{}}} {value}", pairs.join(",")));
    }

    /// Writes a value whose name already contains its labels in text form.
    pub fn series(&mut self, series: &str, value: impl Display) {
        self.begin(series.split('{').next().unwrap_or(series));
        self.line(format_args!("{series} {value}"));
    }

    /// Writes a histogram.
    pub fn histogram(&mut self, name: &str, of: &Durations) {
        self.begin(name);
        let Durations { buckets, count, sum_us } = of;
        for (bound_us, up_to) in buckets {
            self.line(format_args!("{name}_bucket{{le=\"{}\"}} {up_to}", *bound_us as f64 / 1e6));
        }
        self.line(format_args!("{name}_bucket{{le=\"+Inf\"}} {count}"));
        self.line(format_args!("{name}_sum {}", *sum_us as f64 / 1e6));
        self.line(format_args!("{name}_count {count}"));
    }

    /// Returns the text.
    pub fn into_text(self) -> String {
        self.text
    }

    fn begin(&mut self, name: &str) {
        let Some(Metric { name, kind, help, .. }) = metric(name) else {
            debug_assert!(false, "{name} is not in the table of metrics");
            return;
        };
        if self.current != Some(*name) {
            self.current = Some(*name);
            self.line(format_args!("# HELP {name} {help}\n# TYPE {name} {}", kind.as_str()));
        }
    }

    fn line(&mut self, line: std::fmt::Arguments<'_>) {
        // Writing to a string cannot fail.
        let _ = writeln!(self.text, "{line}");
    }
}

/// Escapes the value of a label.
fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metric_names_follow_prometheus_conventions() {
        for (at, metric) in METRICS.iter().enumerate() {
            let Metric { name, kind, unit, help, .. } = metric;
            assert!(METRICS[..at].iter().all(|other| other.name != *name), "{name} is defined twice");
            assert!(name.starts_with("shoal_") || name.starts_with("process_"), "{name}");
            assert_eq!(*kind == Kind::Counter, name.ends_with("_total"), "{name}");
            for base in ["seconds", "bytes"] {
                let in_name = name.trim_end_matches("_total").ends_with(base);
                assert_eq!(*unit == base, in_name, "{name} is in {unit}");
            }
            assert!(help.ends_with('.') && !help.contains(['\n', '\\']), "{name}: {help}");
        }
    }

    #[test]
    fn exposition_writes_the_help_text_once_before_the_values() {
        let mut out = Exposition::default();
        out.labelled("shoal_members", &[("state", "a\"b\\c\nd")], 1);
        out.series("shoal_members{state=\"left\"}", 2);
        out.value("shoal_view_age_seconds", 0.5);
        let of = Durations { buckets: vec![(1_000, 2), (2_500, 5)], count: 6, sum_us: 1_500_000 };
        out.histogram("shoal_propagation_seconds", &of);
        let text = out.into_text();
        assert!(text.starts_with(
            "# HELP shoal_members Members by state, as this agent sees them.\n# TYPE shoal_members gauge\n\
             shoal_members{state=\"a\\\"b\\\\c\\nd\"} 1\nshoal_members{state=\"left\"} 2\n# HELP shoal_view_age_seconds"
        ), "{text}");
        for line in [
            "# TYPE shoal_propagation_seconds histogram",
            "shoal_propagation_seconds_bucket{le=\"0.0025\"} 5",
            "shoal_propagation_seconds_bucket{le=\"+Inf\"} 6",
            "shoal_propagation_seconds_sum 1.5",
            "shoal_propagation_seconds_count 6",
            "shoal_view_age_seconds 0.5",
        ] {
            assert!(text.lines().any(|l| l == line), "no {line} in\n{text}");
        }
    }
}
