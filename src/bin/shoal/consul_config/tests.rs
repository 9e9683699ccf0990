use super::sockaddr::HostAddress;
use super::*;
use proptest::prelude::*;
use serde_json::json;
use shoal::node::host::HostNetwork;

const HTTPS: &str = "ports { https = 8501 }\ncert_file = \"c\"\nkey_file = \"k\"\nca_file = \"a\"\n";

/// A host with addresses such as `eth0=10.0.0.5/24`, and the default route on eth0.
fn host(addresses: &str) -> ConsulHost {
    let parse = |text: &str| {
        let [interface, ip, bits] = text.split(['=', '/']).collect::<Vec<_>>()[..] else { panic!("{text}") };
        HostAddress {
            interface: interface.to_owned(),
            ip: ip.parse().unwrap(),
            prefix_bits: bits.parse().unwrap(),
            is_up: true,
            has_default_route: interface == "eth0",
        }
    };
    let addresses: Vec<HostAddress> =
        ["lo=127.0.0.1/8"].into_iter().chain(addresses.split(' ')).map(parse).collect();
    let for_shoal = HostNetwork::with(addresses.iter().map(|one| (one.interface.clone(), one.ip)), "eth0");
    ConsulHost { addresses, for_shoal }
}

fn translated_on(addresses: &str, files: &[&str]) -> Result<ShoalFile, String> {
    let mut settings = ConsulSettings::default();
    files.iter().try_for_each(|text| settings.add("f", text))?;
    translate(settings, &host(addresses), &ListenerOptions::default())
}

fn translated(files: &[&str]) -> Result<String, String> {
    Ok(translated_on("eth0=10.0.0.5/24", files)?.text)
}

fn value_in(text: &str, key: &str) -> String {
    let table: toml::Table = text.parse().unwrap();
    table
        .get(key)
        .map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned))
        .unwrap_or_default()
}

fn setting(consul: &str, key: &str) -> String {
    value_in(&translated(&[consul]).unwrap(), key)
}

#[test]
fn translates_addresses_and_templates() {
    for (consul, key, expected) in [
        ("", "cluster", "dc1"),
        ("", "bind", "private"),
        ("", "http", "127.0.0.1:8500"),
        (r#"bind_addr = "{{ GetInterfaceIP \"eth0\" }}""#, "bind", "eth0"),
        (
            r#"bind_addr = "{{GetPrivateInterfaces | include `network` `10.0.0.0/8` | attr `address`}}""#,
            "bind",
            "10.0.0.0/8",
        ),
        (r#"bind_addr = "{{ GetPublicIP }}""#, "bind", "private"),
        (r#"advertise_addr = "10.0.0.1""#, "bind", "0.0.0.0"),
        (r#"client_addr = "0.0.0.0""#, "dns", "127.0.0.1:8600"),
        (r#"client_addr = "0.0.0.0""#, "http", "127.0.0.1:8500"),
        (r#"client_addr = "{{ GetPrivateIP }} ::1""#, "http", "[::1]:8500"),
        (r#"addresses { http = "unix:///run/consul.sock" }"#, "http", ""),
        ("ports { http = -1 }", "http", ""),
        ("ports { https = 8501 }", "https", ""),
        (r#"{"ports": [{"dns": "53"}], }"#, "dns", "127.0.0.1:53"),
        (
            r#"retry_join = ["a:8301", "[fd00::1]:8301", "fd00::2", "a"]"#,
            "join",
            r#"["a", "fd00::1", "fd00::2"]"#,
        ),
    ] {
        assert_eq!(setting(consul, key), expected, "{consul}");
    }
}

#[test]
fn gossip_uses_the_address_that_consul_uses() {
    let shared = "docker0=172.17.0.1/16 eth0=100.64.3.5/24";
    for (addresses, bind_addr, expected) in [
        (shared, "{{ GetPrivateIP }}", "eth0"),
        ("docker0=172.17.0.1/16 eth0=10.0.3.5/24", "{{ GetPrivateIP }}", "private"),
        ("eth0=10.0.3.5/24 eth0=10.8.0.5/16", "{{ GetPrivateIP }}", "10.8.0.0/16"),
        ("eth0=10.0.3.5/24 eth0=10.8.0.5/16", "{{ GetInterfaceIP `eth0` }}", "10.8.0.0/16"),
        ("eth0=10.0.3.5/24 eth1=10.8.0.5/16", "{{ GetInterfaceIP `eth|ens` }}", "eth1"),
        ("eth0=10.0.3.5/24 eth1=93.184.3.5/24", "{{ GetPublicIP }}", "eth1"),
        (shared, "{{ GetPrivateInterfaces | exclude `rfc` `6598` | attr `address` }}", "private"),
        ("eth0=100.64.3.5/24", "0.0.0.0", "eth0"),
        ("eth0=10.0.3.5/24 eth0=2a00:1::5/64", "[::]", "2a00:1::/64"),
    ] {
        let text = translated_on(addresses, &[&format!("bind_addr = {bind_addr:?}")]).unwrap().text;
        assert_eq!(value_in(&text, "bind"), expected, "{bind_addr} on {addresses}");
        assert!(!text.contains("# bind_addr"), "{text}");
    }
}

#[test]
fn uncertain_gossip_address_gets_a_comment() {
    for (bind_addr, expected) in [
        ("0.0.0.0", "private"),
        ("{{ GetPrivateIP }}", "private"),
        ("{{ GetInterfaceIP `wg0` }}", "wg0"),
        ("{{ GetAllInterfaces | offset 1 | attr `address` }}", "private"),
    ] {
        let file =
            translated_on("eth0=10.0.3.5/24 eth0=10.0.3.6/24", &[&format!("bind_addr = {bind_addr:?}")])
                .unwrap();
        assert_eq!(value_in(&file.text, "bind"), expected);
        assert!(file.text.contains("# bind_addr: "), "{}", file.text);
    }
}

#[test]
fn translation_behaves_as_consul_does() {
    for (consul, key, expected) in [
        (r#"bind_addr = "10.0.0.5", serf_lan = "10.0.0.6""#, "advertise", "10.0.0.5"),
        (r#"advertise_addr = "fd00::5""#, "bind", "::"),
        (r#"client_addr = """#, "http", ""),
        (r#"client_addr = "{{ GetPublicIP }}""#, "dns", ""),
        (r#"addresses { dns = "{{ GetPublicIP }}" }"#, "dns", "127.0.0.1:8600"),
        ("enable_script_checks = true, enable_local_script_checks = false", "enable_local_script_checks", ""),
        ("", "dns_udp_answer_limit", "3"),
        (r#"dns_config { node_ttl = "1500ms" }"#, "dns_node_ttl", "1s"),
        (r#"dns_config { service_ttl { db = "500ms" } }"#, "dns_service_ttl", r#"{ db = "0s" }"#),
        (
            r#"recursors = ["{{ GetPrivateIP }}", "1.1.1.1:54"]"#,
            "dns_recursors",
            r#"["10.0.0.5", "1.1.1.1:54"]"#,
        ),
    ] {
        assert_eq!(setting(consul, key), expected, "{consul}");
    }
}

#[test]
fn value_that_shoal_would_refuse_becomes_a_comment() {
    for (consul, theirs, ours) in [
        (r#"node_name = "web 1""#, "node_name", "node"),
        (r#"recursors = ["dns.example"]"#, "recursors", "dns_recursors"),
        (r#"dns_config { recursor_timeout = "2m" }"#, "dns_config.recursor_timeout", "dns_recursor_timeout"),
        (r#"bind_addr = "10.0.0.5", advertise_addr = "fd00::5""#, "advertise_addr", "advertise"),
    ] {
        let text = translated(&[consul]).unwrap();
        assert!(text.contains(&format!("# {theirs}: ")) && value_in(&text, ours).is_empty(), "{text}");
    }
}

#[test]
fn comment_about_a_listener_names_consuls_key() {
    let text = translated(&[r#"client_addr = "0.0.0.0", addresses { http = "10.0.0.5" }"#]).unwrap();
    assert!(
        text.contains("# client_addr: Consul serves DNS") && text.contains("# addresses.http: "),
        "{text}"
    );
}

#[test]
fn lost_restrictions_and_privileged_ports_are_warnings() {
    for (consul, key) in [
        ("ports { dns = 53 }", "ports.dns"),
        (r#"acl { default_policy = "deny" }"#, "acl.default_policy"),
        (r#"acl_datacenter = "dc1""#, "acl_datacenter"),
        (r#"http_config { block_endpoints = ["/v1/agent"] }"#, "http_config.block_endpoints"),
        (r#"http_config { allow_write_http_from = ["::1/128"] }"#, "http_config.allow_write_http_from"),
        (r#"tls { https { tls_min_version = "TLSv1_3" } }"#, "tls.https.tls_min_version"),
        ("enable_agent_tls_for_checks = true", "enable_agent_tls_for_checks"),
        (r#"unix_sockets { mode = "0600" }"#, "unix_sockets"),
    ] {
        let file = translated_on("eth0=10.0.0.5/24", &[consul]).unwrap();
        assert!(
            matches!(&file.warnings[..], [only] if only.starts_with(key) && file.text.contains(only)),
            "{file:?}"
        );
    }
}

#[test]
fn api_that_consul_restricts_stays_closed_until_the_operator_decides() {
    for restriction in [
        "",
        "acl { enabled = false }",
        "acl { enabled = true }",
        r#"http_config { block_endpoints = ["/"] }"#,
    ] {
        for (omit, access) in
            [(false, None), (true, None), (false, Some(ApiAccess::Open)), (false, Some(ApiAccess::Tokens))]
        {
            let directory = tempfile::tempdir().unwrap();
            std::fs::write(directory.path().join("consul.hcl"), restriction).unwrap();
            let mut settings = ConsulSettings::default();
            settings.read(directory.path()).unwrap();

            let options = ListenerOptions { omit, access, trusted: Vec::new() };
            let file = translate(settings, &host("eth0=10.0.0.5/24"), &options).unwrap();

            let is_undecided =
                !omit && access.is_none() && !["", "acl { enabled = false }"].contains(&restriction);
            let is_closed = file.text.parse::<toml::Table>().unwrap().contains_key("http_require_token");
            let expected = (is_undecided, is_undecided || access == Some(ApiAccess::Tokens));
            assert_eq!((file.undecided.is_some(), is_closed), expected, "{restriction} {options:?}");
        }
    }
}

const DOCKER_HOST: &str = "eth0=10.0.0.5/24 docker0=172.17.0.1/16";

fn with_trust(consul: &str, networks: &[&str], omit: bool) -> Result<ShoalFile, String> {
    let mut settings = ConsulSettings::default();
    settings.add("f", consul)?;
    let trusted = networks.iter().map(|text| Subnet::parse_or_address(text).unwrap()).collect();
    translate(settings, &host(DOCKER_HOST), &ListenerOptions { omit, trusted, access: None })
}

#[test]
fn callers_beyond_loopback_cause_a_warning_even_without_listeners() {
    for (consul, networks, expected) in [
        ("", &[][..], &[][..]),
        (r#"client_addr = "127.0.0.1 ::1""#, &[], &[]),
        (r#"client_addr = "0.0.0.0""#, &[], &["containers.md", "--trust NETWORK"]),
        (r#"client_addr = "0.0.0.0""#, &["172.17.0.0/16"], &["containers.md"]),
        (r#"addresses { dns = "172.17.0.1" }"#, &[], &[]),
        (r#"addresses { http = "172.17.0.1" }"#, &["172.17.0.0/16"], &[]),
        (r#"addresses { http = "127.0.0.1 172.17.0.1" }"#, &["172.17.0.0/16"], &["listen on all"]),
    ] {
        for omit in [false, true] {
            let file = with_trust(consul, networks, omit).unwrap();
            assert_eq!(file.warnings.len(), expected.len(), "{file:?}");
            assert!(
                file.warnings.iter().zip(expected).all(|(warning, words)| warning.contains(words)),
                "{file:?}"
            );
            assert!(!omit || value_in(&file.text, "http_trusted_networks").is_empty());
        }
    }
}

#[test]
fn trust_keeps_the_address_and_adds_only_the_hosts_own() {
    let file =
        with_trust("client_addr = \"0.0.0.0\"\nacl { enabled = false }", &["172.17.0.0/16"], false).unwrap();

    assert_eq!(
        ["http", "dns", "http_allow_remote", "http_trusted_networks"].map(|key| value_in(&file.text, key)),
        ["0.0.0.0:8500", "127.0.0.1:8600", "true", r#"["172.17.0.0/16", "127.0.0.1/32", "10.0.0.5/32"]"#]
    );
}

proptest! {
    #[test]
    fn trust_admits_nobody_whom_consul_denied(
        served in prop::sample::subsequence(&["127.0.0.1", "172.17.0.1", "10.0.0.5", "0.0.0.0"], 1..4),
        networks in prop::sample::subsequence(&["172.17.0.0/16", "172.26.64.0/20", "10.0.0.0/8", "10.0.0.9", "0.0.0.0/0"], 1..4),
        restriction in prop::option::weighted(0.3, prop::sample::select(&[
            "acl { enabled = true }",
            r#"acl_datacenter = "dc1""#,
            r#"http_config { block_endpoints = ["/v1/agent"] }"#,
            r#"http_config { allow_write_http_from = ["::1/128"] }"#,
            "ports { http = -1 }",
        ][..])),
    ) {
        let consul = format!("client_addr = {:?}\n{}", served.join(" "), restriction.unwrap_or_default());
        let admitted_hosts = served.contains(&"10.0.0.5") || served.contains(&"0.0.0.0");

        let Ok(file) = with_trust(&consul, &networks, false) else {
            prop_assert!(restriction.is_some() || !admitted_hosts);
            return Ok(());
        };

        prop_assert!(restriction.is_none() && served != ["127.0.0.1"]);
        let listens_for_hosts = ["0.0.0.0:8500", "10.0.0.5:8500"].contains(&value_in(&file.text, "http").as_str());
        let trusts_a_host = networks.iter().any(|network| !network.starts_with("172."));
        prop_assert!(admitted_hosts || !listens_for_hosts || !trusts_a_host, "{file:?}");
    }
}

#[test]
fn https_serves_other_hosts_only_if_certificates_are_its_only_restriction() {
    for (more, expected) in [
        ("verify_incoming = true", "0.0.0.0:8501"),
        ("", "127.0.0.1:8501"),
        ("verify_incoming = true, acl { enabled = true }", "127.0.0.1:8501"),
        (r#"verify_incoming = true, http_config { block_endpoints = ["/"] }"#, "127.0.0.1:8501"),
    ] {
        assert_eq!(
            setting(&format!("{HTTPS}client_addr = \"0.0.0.0\"\n{more}"), "https"),
            expected,
            "{more}"
        );
    }
}

#[test]
fn old_and_new_keys_for_client_certificates_get_the_stricter_reading() {
    let (default_off, https_off) =
        ("tls { defaults { verify_incoming = false } }", "tls { https { verify_incoming = false } }");
    for (first, second, expected, is_commented) in [
        ("verify_incoming_https = true", default_off, "a", false),
        (default_off, "verify_incoming = true", "a", false),
        (https_off, "verify_incoming_https = true", "a", false),
        ("verify_incoming_https = true", https_off, "", false),
        ("verify_incoming = true", "verify_incoming_https = false", "a", true),
    ] {
        let text = translated(&[HTTPS, first, second]).unwrap();
        assert_eq!(value_in(&text, "https_client_ca_file"), expected, "{first}, {second}");
        assert_eq!(text.contains("# verify_incoming_https: "), is_commented, "{text}");
    }
}

#[test]
fn later_files_override_values_and_extend_lists_and_tables() {
    let first = "node_name = \"a\"\nrecursors = [\"1.1.1.1\"]\nnode_meta { Rack = 1 }\nports { http = 1 }";
    let second =
        r#"{"node_name": "b", "recursors": ["9.9.9.9"], "node_meta": {"x": ""}, "ports": {"dns": 2}}"#;
    let text = translated(&[first, second]).unwrap();
    for line in [r#"node = "b""#, r#"["1.1.1.1", "9.9.9.9"]"#, r#"{ Rack = "1", x = "" }"#, ":1\"", ":2\""] {
        assert!(text.contains(line), "{line} in {text}");
    }
}

#[test]
fn client_certificates_stay_required() {
    let files = "ports { https = 8501 }\ncert_file = \"c\"\nkey_file = \"k\"\n";
    let with = |more: &str, key| setting(&format!("{files}{more}"), key);
    assert_eq!(with("ca_file = \"a\"\nverify_incoming = true", "https_client_ca_file"), "a");
    let rpc_only =
        "tls { defaults { ca_file = \"a\", verify_incoming = true }\n https { verify_incoming = false } }";
    assert_eq!(
        (with(rpc_only, "https_client_ca_file").as_str(), with(rpc_only, "https_key_file").as_str()),
        ("", "k")
    );
    assert_eq!(with("ca_path = \"a\"\nverify_incoming = true", "https"), "");
}

#[test]
fn errors_name_the_place_and_no_secret() {
    assert_eq!(
        translated(&["\nports { http = \"x\" }"]).unwrap_err(),
        r#"f:2: ports.http = "x": expected a whole number"#
    );
    let error = translated(&["encrypt = SECRET"]).unwrap_err();
    assert!(error.starts_with("f: line 1: expected") && !error.contains("SECRET"), "{error}");
}

proptest! {
    #![proptest_config(shoal_testkit::cases(256))]

    #[test]
    fn output_is_toml_that_names_each_key_and_no_secret(unknown in "x[a-z_\n\r\"]{0,6}", value in any::<String>()) {
        let consul = json!({
            &unknown: "SECRET", "node_name": value, "node_meta": {&unknown: value}, "bind_addr": value, "client_addr": value,
            "encrypt": "SECRET", "acl": {"tokens": {"default": "SECRET"}}, "watches": [{"token": "SECRET"}],
            "retry_join": ["provider=aws tag_key=a tag_value=b secret_access_key=SECRET", "provider=x token=SECRET", value],
        });
        let text = translated(&[&consul.to_string()]).unwrap();
        let table: toml::Table = text.parse().unwrap();
        prop_assert_eq!(table["tag"][&unknown].as_str(), Some(value.as_str()));
        prop_assert!(!text.contains("SECRET"));
        for key in ["# encrypt (", "# acl.tokens.default (", "# watches (", "# x", "exec=aws"] {
            prop_assert!(text.contains(key), "{} in {}", key, text);
        }
    }
}

#[test]
fn ports_stay_the_same_after_consul_has_been_moved_away_from_them() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("consul.hcl"), "ports { dns = 53 }").unwrap();
    std::fs::write(directory.path().join("zz-ports.hcl"), "ports { http = 8510, dns = 8610 }").unwrap();
    let mut settings = ConsulSettings::default();
    settings.read(directory.path()).unwrap();
    let text = translate(settings, &host("eth0=10.0.0.5/24"), &ListenerOptions::default()).unwrap().text;
    assert_eq!(Ok(text), translated(&["ports { dns = 53 }"]));
}
