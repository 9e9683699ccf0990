use super::*;
use proptest::prelude::*;
use serde_json::json;

fn translated(files: &[&str]) -> Result<String, String> {
    let mut settings = ConsulSettings::default();
    files.iter().try_for_each(|text| settings.add("f", text))?;
    translate(settings, true)
}

fn setting(consul: &str, key: &str) -> String {
    let table: toml::Table = translated(&[consul]).unwrap().parse().unwrap();
    table
        .get(key)
        .map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned))
        .unwrap_or_default()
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
    assert_eq!(translate(settings, true), translated(&["ports { dns = 53 }"]));
}
