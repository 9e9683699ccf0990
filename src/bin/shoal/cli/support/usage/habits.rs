//! What people type who know Consul, Serf, kubectl, Docker or systemd, and what to tell them.
//!
//! The words are separated by spaces. A test checks that every command and flag in the advice exists.

/// Words that are no command, with the advice.
pub(super) const COMMANDS: &[(&str, &str)] = &[
    ("nodes node hosts host peers agents member cluster", "`shoal members` lists the nodes of the cluster"),
    (
        "catalog list ls ps get show",
        "`shoal services` lists the services, `shoal services NAME` their instances, and `shoal members` the nodes",
    ),
    (
        "service svc instances endpoints describe inspect",
        "`shoal services NAME` shows the instances of a service, and `shoal register NAME PORT` adds one",
    ),
    (
        "lookup query dig nslookup discover find search",
        "`shoal resolve NAME` prints the addresses of a service",
    ),
    ("add create announce publish apply", "`shoal register NAME PORT` registers an instance"),
    (
        "remove rm delete del unregister",
        "`shoal deregister ID` removes an instance, and `shoal force-leave NODE` a failed node",
    ),
    (
        "drain cordon maint disable pause",
        "`shoal maintenance on` takes this host out of lookups, and `shoal maintenance on --service ID` one instance",
    ),
    ("undrain uncordon enable resume", "`shoal maintenance off [--service ID]` ends maintenance"),
    (
        "events event follow subscribe changes",
        "`shoal watch` prints changes as they happen, and `shoal history` past ones",
    ),
    ("audit timeline journal", "`shoal history [SERVICE]` lists what happened"),
    ("logs log tail", "`shoal monitor` streams the agent's log"),
    (
        "health healthcheck healthz check",
        "`shoal checks` lists health checks, `shoal status` sums up the agent, and `shoal config check PATH` validates files",
    ),
    ("validate verify lint test configtest", "`shoal config check PATH` validates configuration files"),
    (
        "start serve server daemon up init bootstrap",
        "`shoal agent` runs the agent; there are no servers to set up",
    ),
    (
        "exec wrap supervise",
        "`shoal run NAME --port PORT -- CMD` keeps a service registered while a command runs",
    ),
    ("pass beat keepalive", "`shoal heartbeat NAME` sends a heartbeat for a TTL check"),
    (
        "restart upgrade update",
        "`shoal stop` stops the agent without leaving the cluster, so that you can start it again; `shoal \
         reload` applies changed files",
    ),
    (
        "shutdown down quit exit kill",
        "`shoal stop` stops the agent for a restart, and `shoal leave` for good",
    ),
    ("evict prune forget", "`shoal force-leave NODE` removes a failed node"),
    (
        "kv lock session txn",
        "Shoal has no key-value store, locks or sessions; an agent can pass such requests on to Consul (docs/consul/migrating.md#forward-keys-sessions-and-acls)",
    ),
    (
        "snapshot backup restore",
        "the cluster needs no backup; docs/operations/backup.md says how to back up a host",
    ),
    (
        "operator raft leader",
        "Shoal has no servers and no leader; `shoal members` lists the nodes, and `shoal doctor` checks them",
    ),
    (
        "acl token login logout policy",
        "`shoal keygen FILE` creates a secret for [tokens] in the agent's configuration, and [access] grants rights (docs/operations/access.md)",
    ),
    (
        "connect intention mesh envoy",
        "Shoal has no service mesh; `shoal xds --help` configures gRPC clients, and docs/integrations/xds.md covers Envoy",
    ),
    ("datacenters clusters peering federation links", "`shoal link` lists the linked clusters"),
    ("template templates", "`shoal render TEMPLATE OUT` renders a file and keeps it up to date"),
    ("debug diagnose troubleshoot reachability", "`shoal doctor` diagnoses problems"),
    ("ping latency", "`shoal rtt NODE` prints the round-trip time to a node"),
    ("stats telemetry", "`shoal metrics` prints the metrics, and `shoal status` a summary"),
    ("whoami self", "`shoal status` sums up this agent"),
    (
        "ui dashboard gui",
        "start the agent with `shoal agent --http 127.0.0.1:8500` and open /ui/ there, or run `shoal top`",
    ),
    ("dns", "`shoal agent --dns 127.0.0.1:8600` serves DNS, and `shoal resolve NAME` gives the same result"),
    (
        "keys key rotate encrypt genkey tls",
        "`shoal keygen FILE` makes a gossip key, and `shoal keyring list` shows the keys in use",
    ),
    (
        "tags tag label",
        "set a node's tags with `shoal agent --tag K=V`, or in its configuration followed by `shoal reload`",
    ),
    ("docker podman", "`shoal containers` registers this host's containers"),
    ("k8s kubernetes kube", "`shoal pods` registers this node's pods"),
    ("version", "`shoal --version` prints the version"),
];

/// Two words that are no command. These come before [`COMMANDS`].
pub(super) const PHRASES: &[(&str, &str, &str)] = &[
    ("catalog get list show", "nodes members", "`shoal members` lists the nodes of the cluster"),
    ("catalog get list show", "services svc", "`shoal services` lists the services"),
    ("catalog get list show", "datacenters", "`shoal link` lists the linked clusters"),
    ("node", "drain eligibility", "`shoal maintenance on` takes this host out of lookups"),
    (
        "service services catalog",
        "register add",
        "`shoal register NAME PORT` registers an instance; for a definition file, put it into the agent's --config-dir and run `shoal reload`",
    ),
    ("service services catalog", "deregister remove rm", "`shoal deregister ID` removes an instance"),
    (
        "config",
        "validate verify test lint show print dump",
        "`shoal config check PATH` validates files, and prints the effective values",
    ),
    ("config", "reload", "`shoal reload` applies changed files"),
    (
        "config",
        "set get edit write read init",
        "edit the agent's TOML files (docs/configuration.md), then run `shoal config check PATH` and `shoal reload`",
    ),
    (
        "keyring",
        "rotate add",
        "run `shoal keygen FILE`, then `shoal keyring install --key-file FILE`, `shoal keyring use` and `shoal keyring remove` (docs/operations/keys.md)",
    ),
    ("agent", "start run", "`shoal agent` runs the agent, and takes no subcommand"),
    ("agent", "stop restart leave", "`shoal stop` stops the agent for a restart, and `shoal leave` for good"),
    ("agent", "status info", "`shoal status` sums up the running agent"),
    ("agent", "reload", "`shoal reload` applies changed files"),
    ("members link", "list ls", "omit that word: the command prints the list by default"),
];

/// Flags that a command does not have: the commands, or nothing for all, the flags without dashes, and the advice.
/// The first line that matches applies.
pub(super) const FLAGS: &[(&str, &str, &str)] = &[
    (
        AGENT,
        "dev",
        "omit it: by default the agent runs alone on loopback; `--no-persist` keeps nothing on disk",
    ),
    (AGENT, "config-file c f file", "use `--config FILE`"),
    ("config", "format json o output", "omit it: the command has only one output format"),
    (
        "register run heartbeat wait resolve services checks watch",
        "name service",
        "omit the flag: the name of the service is the first argument",
    ),
    ("deregister", "id name service", "omit the flag: the instance's ID is the argument"),
    ("render", "template", "omit the flag: write `shoal render TEMPLATE:OUT`"),
    ("history", "at", "use `shoal services NAME --at WHEN` for the instances at a time"),
    ("history", "follow f", "`shoal watch` prints changes as they happen"),
    ("history", "from after start last", "use `--since WHEN`"),
    ("history", "to before end", "use `--until WHEN`"),
    ("watch", "type", "omit it: `shoal watch NAME` follows a service, and `shoal watch` everything"),
    ("force-leave rtt", "node name", "omit the flag: the name of the node is the argument"),
    ("register", "ttl", "use `--check-ttl DURATION`"),
    ("heartbeat run", "check-ttl", "use `--ttl DURATION`"),
    (
        REGISTERING,
        "check http health healthcheck health-check tcp url",
        "use `--check-http URL`, `--check-tcp HOST:PORT` or `--check-script COMMAND`",
    ),
    (REGISTERING, "check-interval", "use `--interval DURATION`"),
    (REGISTERING, "host ip addr", "use `--address ADDRESS`"),
    (REGISTERING, "standby backup", "use `--priority 1`"),
    (REGISTERING, "label labels metadata", "use `--meta KEY=VALUE` or `--tag TAG`"),
    (
        REGISTERING,
        "zone region",
        "an instance is in its host's zone: start the agent with `shoal agent --tag zone=NAME`",
    ),
    (
        REGISTERING,
        "f file config",
        "put a definition file into the agent's --config-dir, and run `shoal reload`",
    ),
    (
        "heartbeat run",
        "cmd command exec c",
        "put the command last, after `--`: `shoal run web --port 8080 -- ./serve`",
    ),
    ("maintenance", "enable on disable off", "write `shoal maintenance on` or `shoal maintenance off`"),
    ("maintenance", "id instance name", "use `--service ID`"),
    (
        "maintenance leave stop reload monitor metrics info status",
        "node",
        "this command concerns the local agent: run it on that host",
    ),
    (
        "services checks members resolve",
        "watch w follow f",
        "`shoal watch` prints changes as they happen, and `shoal top` is a live view",
    ),
    ("monitor watch", "follow f", "omit it: the command always follows"),
    ("monitor", "level verbose v debug", "use `--log-level debug`"),
    ("services", "healthy", "use `--passing`"),
    ("resolve", "healthy passing", "omit it: only usable instances are printed"),
    (
        "resolve",
        "all a",
        "`shoal services NAME` lists all instances, and `--explain` says why one is excluded",
    ),
    ("members", "failed alive", "use `--status failed` or `--status alive`"),
    ("members", "wan", "`shoal link` lists the linked clusters"),
    ("checks", "failing failed critical unhealthy state", "use `--status critical`"),
    ("keygen", "o out output file", "omit the flag: write `shoal keygen FILE`"),
    (
        "simulate",
        "nodes hosts n count",
        "the scenario file sets the size; `--set NAME=VALUE` changes a parameter of its grid",
    ),
    ("simulate", "o output report", "use `--out DIR` for reports, and `--format json` for JSON"),
    ("", "json o output", "use `--format json`"),
    (
        "",
        "http http-addr addr address host server agent url endpoint rpc-addr H s",
        "use `--socket PATH` or `--socket tcp://HOST:PORT`",
    ),
    ("", "datacenter dc", "use `--cluster NAME`"),
    ("", "token token-file", "set the environment variable SHOAL_HTTP_TOKEN"),
    ("", "filter detailed wide verbose v all a l", "`--format json` prints all fields, which jq can filter"),
    ("", "force yes y", "omit it: the command does not ask for confirmation"),
];

/// `config check` takes the agent's flags. Hints about settings come from the agent itself.
pub(super) const AGENT: &str = "agent config";
const REGISTERING: &str = "register run heartbeat";

/// What to tell somebody who gives a command one argument too many.
pub(super) const ARGUMENTS: &[(&str, &str)] = &[
    ("run", "put `--` before the command to run: `shoal run web --port 8080 -- ./serve`"),
    ("heartbeat", "put `--` before the command to run: `shoal heartbeat web --port 8080 -- ./serve`"),
    (
        "register",
        "write `shoal register NAME PORT` or `shoal register NAME HOST:PORT`, and the rest as flags such as `--tag TAG`",
    ),
    ("deregister", "give one ID at a time, and run the command on the instance's host"),
    (
        "maintenance",
        "write `shoal maintenance on --service ID` for an instance, or `shoal maintenance on` on the host itself; add `--reason 'TEXT'` for a reason",
    ),
    ("agent", "use `--config FILE` for a file, and `--join HOST` once for each other agent"),
    (
        "leave",
        "this command stops the local agent; `shoal force-leave NODE` removes another node that has failed",
    ),
    (
        "stop",
        "this command stops the local agent; `shoal maintenance on --service ID` takes an instance out of lookups",
    ),
    ("reload", "the agent reads the files that it was started with, so omit the argument"),
    ("members", "use `--status STATUS` to filter, or `shoal doctor --node NODE` to examine a node"),
    ("doctor", "use `--node NODE` to examine another node"),
    (
        "status info",
        "this command describes the local agent; `shoal services NAME` shows a service, and `shoal members` the nodes",
    ),
    ("monitor", "use `--log-level LEVEL`; the command streams the log of the local agent"),
    ("wait", "give one service, and use `--port PORT` or `--timeout DURATION`"),
    ("resolve services", "give one service at a time, and use `--tag TAG` to filter"),
    ("checks watch", "give one service at a time, or none for all"),
    ("demo", "use `--script 'kill n3; settle'` for steps"),
    ("link", "links are [[link]] tables in the agent's configuration (docs/operations/links.md)"),
];

/// Whether `word` is one of the `words` of a line.
pub(super) fn lists(words: &str, word: &str) -> bool {
    words.split(' ').any(|it| it == word)
}
