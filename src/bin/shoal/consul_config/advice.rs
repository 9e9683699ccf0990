//! What to do about each of Consul's keys that has no counterpart.

use super::ShoalFile;

/// Keys, or beginnings of keys with a `*`, and the advice for them. The first match counts.
type AdviceTable = [(&'static [&'static str], &'static str)];

/// The keys with which Consul can refuse what Shoal allows.
const RESTRICTIONS: &AdviceTable = &[
    (
        &["acl.enabled", "acl.default_policy", "acl_datacenter", "acl_default_policy"],
        "Shoal has no ACLs, and DNS hides no service. Restrict the API with [access] or http_token_file",
    ),
    (
        &["http_config.block_endpoints"],
        "Shoal serves these endpoints too. Restrict its API with [access] or http_token_file",
    ),
    (
        &["http_config.allow_write_http_from"],
        "Shoal accepts writes from every address that reaches it. To refuse writes over TCP, omit `tcp` from \
         administer, register and consul in [access]",
    ),
    (
        &["tls_min_version", "tls.defaults.tls_min_version", "tls.https.tls_min_version"],
        "Shoal's https always accepts TLS 1.2 and 1.3",
    ),
    (
        &["tls_cipher_suites", "tls.defaults.tls_cipher_suites", "tls.https.tls_cipher_suites"],
        "Shoal's https always accepts ECDHE with AES-GCM or ChaCha20",
    ),
    (
        &["unix_sockets"],
        "Shoal's socket has socket_mode and socket_group; the packages open it to the group shoal",
    ),
];

const ADVICE: &AdviceTable = &[
    (
        &["service", "services", "check", "checks"],
        "definitions work unchanged; move them to Shoal's configuration directory in step 4",
    ),
    (&["encrypt*"], "Shoal has a gossip key of its own, in key_file"),
    (
        &["acl.tokens.default", "acl_token"],
        "put this token into a file, and name the file in consul_token_file",
    ),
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
    (&["ports.serf_lan"], "Shoal gossips at UDP port 7946; open this port between the hosts"),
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
        "connect datacenters with [[link]] (docs/operations/links.md)",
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
    (&["telemetry"], "let Prometheus scrape /metrics (docs/operations/monitoring.md)"),
    (&["ui", "ui_*"], "the dashboard is always at /ui (docs/operations/dashboard.md)"),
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
    (&["gossip_lan", "gossip_wan"], "choose a profile (docs/failures.md#choose-a-profile)"),
];

fn find(table: &AdviceTable, key: &str) -> Option<&'static str> {
    let matches =
        |pattern: &&str| pattern.strip_suffix('*').map_or(key == *pattern, |start| key.starts_with(start));
    table.iter().find(|(patterns, _)| patterns.iter().any(matches)).map(|(_, advice)| *advice)
}

/// Writes one comment for each key, with its file and line. Restrictions come first, and are warnings.
pub(super) fn write<'a>(keys: impl Iterator<Item = (&'a str, String)>, file: &mut ShoalFile) {
    let (mut restrictions, mut others) = (Vec::new(), Vec::new());
    for (key, origin) in keys {
        match find(RESTRICTIONS, key) {
            Some(advice) => restrictions.push(format!("{key} ({origin}): {advice}.")),
            None => {
                others.push(format!("{key} ({origin}): {}.", find(ADVICE, key).unwrap_or("no counterpart")))
            }
        }
    }
    if !restrictions.is_empty() {
        file.text.push_str("\n# Not translated, so Shoal may allow what Consul refuses:\n");
        restrictions.into_iter().for_each(|line| file.warn(line));
    }
    if !others.is_empty() {
        file.text.push_str("\n# Not translated:\n");
        others.iter().for_each(|line| file.comment(line));
    }
}
