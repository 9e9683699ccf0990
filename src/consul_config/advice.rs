//! What to do about each of Consul's keys that has no counterpart.

/// Keys, or beginnings of keys with a `*`, and the advice for them. The first match counts.
const ADVICE: &[(&[&str], &str)] = &[
    (
        &["service", "services", "check", "checks"],
        "definitions work unchanged; move them to Shoal's configuration directory in step 4",
    ),
    (&["encrypt*"], "Shoal has a gossip key of its own, in key_file"),
    (&["acl.tokens.default", "acl_token"], "put this token into a file, and name that in consul_token_file"),
    (
        &["acl*"],
        "Shoal has no ACLs; see [access] and http_token_file. Consul's servers still check tokens on forwarded requests",
    ),
    (
        &["ca_path", "tls.defaults.ca_path", "tls.https.ca_path"],
        "put the certificates into one file, for https_client_ca_file or consul_ca_file",
    ),
    (
        &["tls*", "ca_*", "cert_file", "key_file", "verify_*", "server_name", "auto_encrypt", "auto_config"],
        "agents need no certificates; consul_ca_file, consul_cert_file and consul_key_file are for Consul's servers",
    ),
    (
        &[
            "server",
            "bootstrap*",
            "raft_*",
            "autopilot",
            "performance",
            "non_voting_server",
            "read_replica",
            "ports.server",
        ],
        "Shoal has no servers",
    ),
    (&["data_dir", "node_id", "disable_host_node_id"], "Shoal keeps its own data directory and node id"),
    (&["ports.serf_lan"], "Shoal gossips at UDP port 7946; open that between the hosts"),
    (
        &[
            "retry_join_wan",
            "start_join_wan",
            "advertise_addr_wan*",
            "serf_wan",
            "ports.serf_wan",
            "primary_*",
            "translate_wan_addrs",
        ],
        "connect datacenters with [[link]] (docs/links.md)",
    ),
    (&["retry_*", "rejoin_after_leave"], "the agent keeps trying to join"),
    (
        &["leave_on_terminate", "skip_leave_on_interrupt"],
        "the agent leaves on SIGTERM and SIGINT, and announces a restart on SIGUSR2",
    ),
    (
        &["watches"],
        "run `shoal watch NAME --exec COMMAND`, or use [[template]]; watches of keys and events need `consul watch`",
    ),
    (&["telemetry"], "let Prometheus scrape /metrics (docs/metrics.md)"),
    (&["ui", "ui_*"], "the dashboard is always at /ui (docs/dashboard.md)"),
    (
        &[
            "connect",
            "ports.grpc*",
            "ports.sidecar_*",
            "ports.expose_*",
            "addresses.grpc*",
            "config_entries",
            "enable_central_service_config",
            "peering",
        ],
        "Shoal has no service mesh",
    ),
    (
        &[
            "dns_config.allow_stale",
            "dns_config.max_stale",
            "dns_config.use_cache",
            "dns_config.cache_max_age",
            "discovery_max_stale",
            "cache",
        ],
        "every response comes from this agent's memory",
    ),
    (&["log_*", "enable_syslog", "syslog_facility"], "the agent logs to standard error"),
    (&["gossip_lan", "gossip_wan"], "choose a profile (docs/configuration.md)"),
];

/// One line for each key, with its file and line.
pub(super) fn for_keys<'a>(keys: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<String> {
    let line = |(key, origin): (&str, &str)| {
        let matches = |pattern: &&str| {
            pattern.strip_suffix('*').map_or(key == *pattern, |start| key.starts_with(start))
        };
        let advice = ADVICE.iter().find(|(patterns, _)| patterns.iter().any(matches));
        format!("{key} ({origin}): {}.", advice.map_or("no counterpart", |(_, advice)| advice))
    };
    keys.map(line).collect()
}
