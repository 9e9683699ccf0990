use super::*;
use crate::agent::AgentArgs;
use crate::model::{CheckKind, CheckStatus, CheckTarget, ServiceDefinition};
use std::path::PathBuf;
use std::time::Duration;

/// Writes the files to a new directory and reads them in the order of their names.
fn read(files: &[(&str, &str)], more: AgentArgs) -> Result<(AgentConfig, PathBuf), ConfigFault> {
    let dir = tempfile::tempdir().expect("a directory");
    for (name, text) in files {
        std::fs::write(dir.path().join(name), text).expect("writes");
    }
    let path = dir.path().to_owned();
    let args =
        AgentArgs { node: Some("n1".to_owned()), no_persist: true, config_dirs: vec![path.clone()], ..more };
    Ok((AgentConfig::load(&args)?, path))
}

fn services(files: &[(&str, &str)]) -> Vec<ServiceDefinition> {
    let args = AgentArgs { enable_local_script_checks: true, ..AgentArgs::default() };
    let (config, _) = read(files, args).expect("is valid");
    config.definitions().files().services.clone()
}

fn fault(name: &str, text: &str) -> String {
    read(&[(name, text)], AgentArgs::default()).expect_err("is refused").to_string()
}

const TOML: &str = r#"
[[service]]
id = "web-1"
name = "web"
port = 8080
address = "10.0.0.7"
tags = ["a", "b"]
meta = { version = "1" }
weights = { passing = 10, warning = 1 }
tagged_addresses = { wan = { address = "198.51.100.1", port = 80 } }
enable_tag_override = true
[[service.checks]]
http = "http://10.0.0.7:8080/health"
method = "POST"
header = { "X-Probe" = ["1"] }
interval = "10s"
timeout = "2s"
failures_before_critical = 3
deregister_critical_service_after = "90m"
[[service.checks]]
ttl = "15s"
status = "passing"

[[check]]
name = "disk"
args = ["/bin/true"]
interval = "30s"
"#;

const JSON: &str = r#"{
  "services": [{
    "id": "web-1", "name": "web", "port": 8080, "address": "10.0.0.7", "tags": ["a", "b"],
    "meta": {"version": "1"}, "weights": {"passing": 10, "warning": 1},
    "tagged_addresses": {"wan": {"address": "198.51.100.1", "port": 80}},
    "enable_tag_override": true,
    "checks": [
      {"http": "http://10.0.0.7:8080/health", "method": "POST", "header": {"X-Probe": ["1"]},
       "interval": "10s", "timeout": "2s", "failures_before_critical": 3,
       "deregister_critical_service_after": "90m"},
      {"ttl": "15s", "status": "passing"}
    ]
  }],
  "check": {"name": "disk", "args": ["/bin/true"], "interval": "30s"}
}"#;

#[test]
fn toml_and_json_definitions_are_equivalent() {
    let (toml, json) = (services(&[("a.toml", TOML)]), services(&[("a.json", JSON)]));
    assert_eq!(toml, json);
    let [web] = toml.as_slice() else { panic!("one service: {toml:?}") };
    assert_eq!((web.service.id.as_str(), web.service.port), ("web-1", 8080));
    assert_eq!(web.service.weights.passing, 10);
    assert_eq!(web.service.tagged_addresses["wan"].port, 80);
    assert_eq!(web.service.tagged_addresses["lan_ipv4"].address, "10.0.0.7");
    let [http, ttl] = web.checks.as_slice() else { panic!("two checks") };
    assert_eq!(http.id.as_str(), "service:web-1:1");
    assert_eq!(http.deregister_critical_after, Some(Duration::from_secs(5_400)));
    assert_eq!(ttl.kind, CheckKind::Ttl { ttl: Duration::from_secs(15) });
    assert_eq!(ttl.initial_status, Some(CheckStatus::Passing));
}

/// Every field that Consul's definition files may have, in both spellings.
#[test]
fn accepts_every_field_of_consul_definitions() {
    let check = |fields: &str| {
        let text = format!(r#"{{"service": {{"name": "s", "check": {{{fields}}}}}}}"#);
        services(&[("s.json", &text)]).remove(0).checks.remove(0)
    };
    let every = r#""id": "c", "name": "n", "notes": "why", "token": "t", "status": "warning",
        "timeout": "3s", "output_max_size": 100, "success_before_passing": 2,
        "failures_before_warning": 1, "failures_before_critical": 3, "tls_server_name": "x",
        "tls_skip_verify": true, "deregister_critical_service_after": "2m""#;
    let kinds = [
        (
            r#""http": "https://h/", "method": "PUT", "header": {"A": ["b"]}, "body": "x", "disable_redirects": true, "interval": "5s""#,
            "http",
        ),
        (r#""tcp": "h:1", "tcp_use_tls": true, "interval": "5s""#, "tcp"),
        (r#""udp": "h:1", "interval": "5s""#, "udp"),
        (r#""grpc": "h:1/svc", "grpc_use_tls": true, "interval": "5s""#, "grpc"),
        (r#""h2ping": "h:1", "h2ping_use_tls": false, "interval": "5s""#, "h2ping"),
        (r#""args": ["/bin/true", "-x"], "shell": "", "interval": "5s""#, "script"),
        (r#""script_args": ["/bin/true"], "interval": "5s""#, "script"),
        (r#""ttl": "5s""#, "ttl"),
        (r#""alias_service": "other""#, "alias"),
        (r#""alias_node": "n2""#, "alias"),
        (r#""AliasNode": "n2", "AliasService": "other""#, "alias"),
        (r#""HTTP": "http://h/", "Interval": "5s""#, "http"),
    ];
    for (kind, word) in kinds {
        let found = check(&format!("{every}, {kind}"));
        assert_eq!(found.kind.as_str(), word, "{kind}");
        assert_eq!((found.id.as_str(), found.name.as_str(), found.notes.as_str()), ("c", "n", "why"));
        assert_eq!(found.initial_status, Some(CheckStatus::Warning));
        assert_eq!(found.deregister_critical_after, Some(Duration::from_secs(120)));
        if let CheckKind::ActiveCheck(probe) = &found.kind {
            assert_eq!((probe.interval.as_secs(), probe.timeout.as_secs()), (5, 3), "{kind}");
            assert_eq!((probe.successes_before_passing, probe.failures_before_critical), (2, 3));
            assert_eq!(probe.output_bytes_max, 100);
            if let CheckTarget::Http(http) = &probe.target {
                assert_eq!(http.tls.server_name, "x");
            }
        }
    }
    let service = r#"{"service": {"id": "i", "name": "s", "tags": ["t"], "address": "h", "port": 1,
        "socket_path": "/run/s", "meta": {"k": "v"}, "kind": "", "token": "t", "enable_tag_override": true,
        "tagged_addresses": {"lan": {"address": "10.0.0.1", "port": 2}}, "weights": {"passing": 2, "warning": 1},
        "proxy": null, "connect": {}, "locality": null, "check": null, "checks": []}}"#;
    assert_eq!(services(&[("s.json", service)])[0].service.socket_path, "/run/s");
}

#[test]
fn definition_error_names_file_line_key_and_what_was_expected() {
    let table = [
        (
            "a.toml",
            "\n[[service]]\nname = \"web\"\nport = \"80\"",
            "a.toml:4: service \"web\": port = \"80\": expected a whole number",
        ),
        (
            "a.toml",
            "[[service]]\nname = \"a\"\n\n[[service]]\nport = 1",
            "a.toml:5: service: expected a name",
        ),
        (
            "a.toml",
            "[[service]]\nname = \"a\"\nprot = 1",
            "a.toml:3: service \"a\": unknown key prot = 1: did you mean port?",
        ),
        (
            "a.toml",
            "[[service]]\nname = \"a\"\n\njoin = \"10.0.0.1\"",
            "a.toml:4: service \"a\": unknown key join = \"10.0.0.1\" (a setting of the agent: put settings above",
        ),
        (
            "a.toml",
            "[[service]]\nname = \"a\"\n[[service.checks]]\ninterval = \"soon\"",
            "a.toml:4: service \"a\": checks.interval = \"soon\": expected a duration such as \"30s\"",
        ),
        (
            "a.toml",
            "[[service]]\nname = \"a\"\n[[service.checks]]\nttl = \"1s\"\n[[service.checks]]\nhttp = \"http://h/\"",
            "a.toml:6: service \"a\": expected an interval such as \"10s\"",
        ),
        (
            "a.toml",
            "[[check]]\nname = \"c\"\ndocker_container_id = \"x\"\ninterval = \"1s\"",
            "Docker checks are not supported",
        ),
        (
            "a.toml",
            "[service]\nname = \"a\"\nport = 70000",
            "a.toml:3: service \"a\": port = 70000: expected 0 to 65535",
        ),
        ("a.toml", "service = 7", "a.toml:1: service: expected a service with its keys"),
        (
            "a.toml",
            "[service]\nname = \"a\"\nmeta = { version = 1 }",
            "a.toml:3: service \"a\": meta.version = 1: expected text in quotes",
        ),
        (
            "a.json",
            "{\"service\": {\"name\": \"a\",\n \"check\": {\"script\": \"x\"}}}",
            "a.json:2: service \"a\": unknown key check.script: \"x\": Consul 1.1 removed it; expected args = [",
        ),
        (
            "a.json",
            "{\"service\": {\"name\": \"a\", \"kind\": \"connect-proxy\"}}",
            "a.json:1: service \"a\": Connect is not supported",
        ),
        ("a.json", "{\"service\": ", "a.json: EOF while parsing"),
        ("a.json", "{} {}", "a.json: trailing characters"),
        ("a.json", "[]", "a.json: expected an object with service"),
        (
            "a.json",
            "{\n\"servics\": []}",
            "a.json:2: unknown key servics = []: expected a known key (did you mean service",
        ),
        (
            "a.toml",
            "[[check]]\nname = \"c\"\nargs = [\"/bin/true\"]\ninterval = \"1s\"",
            "a.toml:1: check \"c\": args: scripts are disabled on this agent: expected enable_local_script_checks",
        ),
    ];
    for (name, text, want) in table {
        let message = fault(name, text);
        assert!(message.contains(want), "{text}\n{message}\n{want}");
        assert!(message.contains(name), "{message}");
    }
}

/// Returns the remarks about files with which an agent starts: faults and warnings.
fn remarks(files: &[(&str, &str)]) -> (Vec<String>, Vec<String>) {
    let (config, dir) = read(files, AgentArgs::default()).expect("is taken");
    let (faults, others): (Vec<&Remark>, Vec<&Remark>) = config.remarks().iter().partition(|r| r.is_fault());
    let describe = |remark: &Remark| remark.to_string().replace(&format!("{}/", dir.display()), "");
    (faults.into_iter().map(describe).collect(), others.into_iter().map(describe).collect())
}

/// Earlier releases accepted these, and an agent must start after an upgrade.
#[test]
fn agent_starts_with_definitions_that_cannot_work() {
    let check = |fields: &str| format!("[[service]]\nname = \"a\"\n[service.check]\n{fields}");
    for (fields, expected) in [
        ("ttl = 30", "a.toml:4: service \"a\": check.ttl = 30: expected a duration such as \"30s\""),
        (
            "tcp = \"h:1\"\ninterval = 10\n",
            "a.toml:5: service \"a\": check.interval = 10: expected a duration such as \"30s\"",
        ),
        (
            "http = \"localhost:80/health\"\ninterval = \"9s\"",
            "a.toml:4: service \"a\": http = \"localhost:80/health\": expected a URL such as \"http://",
        ),
        (
            "tcp = \"10.0.0.1\"\ninterval = \"9s\"",
            "a.toml:4: service \"a\": tcp = \"10.0.0.1\": expected HOST:PORT, such as",
        ),
    ] {
        let (faults, others) = remarks(&[("a.toml", &check(fields))]);
        assert!(
            faults.len() == 1 && faults[0].starts_with(expected) && others.is_empty(),
            "{faults:?} {others:?}"
        );
    }
    let text = "[[service]]\nname = \"a\"\naddress = \"10.0.0.1:80\"\n[[service]]\nname = \"b\"";
    let (faults, _) = remarks(&[("a.toml", text)]);
    let expected = "a.toml:3: service \"a\": address = \"10.0.0.1:80\": expected an IP address or a host name, without a \
                port; it is left out";
    assert_eq!(faults, [expected]);
    assert_eq!(services(&[("a.toml", text)]).len(), 1);
}

#[test]
fn number_as_duration_counts_nanoseconds_and_causes_a_warning() {
    let text = r#"{"service": {"name": "a", "check": {"http": "http://h/", "interval": 10000000000}}}"#;
    let (faults, others) = remarks(&[("a.json", text)]);
    assert_eq!((faults.len(), others.len()), (0, 1));
    let expected = "check.interval: 10000000000: a number counts nanoseconds, so this is \"10s\"";
    assert!(others[0].contains(expected), "{others:?}");
    let CheckKind::ActiveCheck(probe) = &services(&[("a.json", text)])[0].checks[0].kind else {
        panic!("a probe")
    };
    assert_eq!(probe.interval, Duration::from_secs(10));
}

/// Settings and definitions use the same grammar: Go's format and longer forms.
#[test]
fn definitions_and_settings_share_the_duration_format() {
    for written in ["1m30s", "1m 30s", "90s", "1.5m", "90000ms"] {
        let text =
            format!("hold_min = \"{written}\"\n[[service]]\nname = \"a\"\ncheck = {{ ttl = \"{written}\" }}");
        let (config, _) = read(&[("a.toml", &text)], AgentArgs::default()).expect("valid");
        let ttl = &config.definitions().files().services[0].checks[0].kind;
        assert_eq!(*ttl, CheckKind::Ttl { ttl: Duration::from_secs(90) }, "{written}");
        assert_eq!(config.core().hold_min, Duration::from_secs(90), "{written}");
    }
}

/// The variants in Consul's documentation and in files of its users.
#[test]
fn single_objects_and_lists_are_interchangeable() {
    let expected = services(&[(
        "a.json",
        r#"{"service": {"name": "web", "port": 8080, "weights": {"passing": 10, "warning": 1},
            "checks": [{"http": "http://h/", "header": {"X": ["1"]}, "interval": "10s"}, {"ttl": "1m"}]}}"#,
    )]);
    for (name, text) in [
        (
            "a.hcl",
            "service {\n name = \"web\"\n port = 8080\n weights { passing = 10 }\n check {\n http = \"http://h/\"\n \
             header { X = [\"1\"] }\n interval = \"10s\"\n }\n check { ttl = \"60s\" }\n}\n",
        ),
        (
            "a.hcl",
            "services = [{ name = \"web\", port = 8080.0, weights = [{ passing = 10 }], checks = [{ http = \
             \"http://h/\", header = { X = \"1\" }, interval = \"10s\" }, { ttl = \"1m\" }] }]",
        ),
        (
            "a.json",
            r#"{"Service": [{"Name": "web", "Port": 8080.0, "Weights": [{"Passing": 10}],
                "check": [{"http": "http://h/", "header": {"X": "1"}, "interval": "10s"}, {"ttl": "60000ms"}]}]}"#,
        ),
    ] {
        assert_eq!(services(&[(name, text)]), expected, "{text}");
    }
    let one = services(&[(
        "a.json",
        r#"{"service": {"name": "a", "checks": {"ttl": "1m"}, "weights": {"warning": 2}}}"#,
    )]);
    assert_eq!((one[0].checks[0].id.as_str(), one[0].service.weights.passing), ("service:a", 1));
    let ports = "service {\n name = \"api\"\n ports = [{ name = \"http\"\n port = 80 }, { name = \"x\", port = 81 }]\n}";
    assert_eq!(services(&[("a.hcl", ports)])[0].service.port, 80);
}

#[test]
fn ignored_files_of_a_directory_cause_warnings() {
    let (faults, others) = remarks(&[
        (".#web.json", "someone@host.1234"),
        ("._web.json", "\0\u{5}"),
        ("api.yaml", "service:"),
        ("billing.JSON", r#"{"service": {"name": "billing"}}"#),
        ("stock.toml.txt", "[[service]]\nname = \"stock\""),
        ("orders.hcl", "service { name = \"orders\" }"),
    ]);
    assert_eq!(faults, [""; 0]);
    let expected = "is not read: expected a name that ends in .toml, .json or .hcl";
    assert_eq!(others, [format!("api.yaml {expected}"), format!("stock.toml.txt {expected}")]);
    let files = [
        ("billing.JSON", r#"{"service": {"name": "billing"}}"#),
        ("orders.hcl", "service { name = \"orders\" }"),
    ];
    assert_eq!(services(&files).len(), 2);
}

/// The first release ignored such files, so an agent starts whatever they contain.
#[test]
fn errors_in_newly_supported_files_do_not_prevent_a_start() {
    let (faults, others) = remarks(&[
        ("a.json", r#"{"service": {"name": "web"}}"#),
        ("consul.hcl", "server = true\nports { dns = 53 }\nservice { name = \"api\" }"),
        ("bad.hcl", "service { name = web }"),
        ("key.HCL", "service { name = \"x\" prot = 1 }"),
        ("script.hcl", "check { name = \"disk\" args = [\"/bin/true\"] interval = \"1s\" }"),
        ("ttl.hcl", "check { name = \"x\" ttl = 30 }"),
        ("twice.hcl", "service { name = \"web\" }"),
        ("shoal.TOML", "cluster = \"other\"\n[[service]]\nname = \"stock\""),
    ]);
    assert_eq!((others.len(), faults.len()), (2, 5), "{others:?} {faults:?}");
    let expected = [
        "consul.hcl: server, ports: expected service, services, check or checks; settings of the agent are read from",
        "shoal.TOML: cluster: expected service",
        "bad.hcl: line 1: expected a text in quotes, a number, true, false, a list or a block, found web; the file is",
        "key.HCL:1: service \"x\": unknown key prot = 1: did you mean port?; it is left out",
        "script.hcl:1: check \"disk\": args: scripts are disabled",
        "ttl.hcl:1: check \"x\": ttl = 30: expected a duration",
        "twice.hcl:1: service \"web\": service \"web\" is defined at ",
    ];
    for (other, expected) in others.iter().chain(&faults).zip(expected) {
        assert!(other.starts_with(expected), "{other}");
    }
}

#[test]
fn unexpected_settings_cause_one_warning() {
    let text = r#"{"node_name": "web-1", "datacenter": "dc1", "service": {"name": "orders", "port": 8080}}"#;
    let (faults, others) = remarks(&[("a.json", text)]);
    assert_eq!((faults.len(), others.len()), (0, 1));
    assert!(others[0].starts_with("a.json: node_name, datacenter: expected service"), "{others:?}");
    assert_eq!(services(&[("a.json", text)]).len(), 1);
}

#[test]
fn reads_20000_definitions_in_one_file() {
    let text: String = (0..20_000).map(|n| format!("[[service]]\nname = \"s{n}\"\nport = 80\n")).collect();
    let (config, _) = read(&[("a.toml", &text)], AgentArgs::default()).expect("valid");
    let last =
        config.definitions().lines().find(|line| line.starts_with("service \"s19999\"")).expect("is there");
    assert!(last.ends_with("a.toml:59998)"), "{last}");
}

#[test]
fn rejects_two_definitions_with_the_same_id() {
    let twice = [("a.toml", "[[service]]\nname = \"web\""), ("b.json", "{\"service\": {\"name\": \"web\"}}")];
    let message = read(&twice, AgentArgs::default()).expect_err("is refused").to_string();
    assert!(
        message.contains("b.json:1: service \"web\": service \"web\" is defined at ")
            && message.contains("a.toml:1 already"),
        "{message}"
    );
    let checks = [(
        "a.toml",
        "[[service]]\nname = \"web\"\ncheck = { ttl = \"5s\" }\n[[check]]\nname = \"service:web\"\nttl = \"5s\"",
    )];
    let message = read(&checks, AgentArgs::default()).expect_err("is refused").to_string();
    assert!(message.contains("check \"service:web\" is defined at "), "{message}");
}

#[test]
fn definitions_and_settings_may_share_a_file() {
    let text = "log_level = \"warn\"\n\n[[service]]\nname = \"web\"\n";
    let (config, dir) =
        read(&[("a.toml", text), ("notes.txt", "not read")], AgentArgs::default()).expect("valid");
    assert_eq!(config.log_level(), "warn");
    let lines: Vec<String> = config.definitions().lines().collect();
    assert_eq!(lines, [format!("service \"web\" ({}:3)", dir.join("a.toml").display())]);
}
