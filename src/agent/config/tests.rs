use super::*;
use crate::core::SettingValue;

fn load(args: &AgentArgs, text: &str) -> Result<AgentConfig, ConfigFault> {
    let mut raw = RawConfig::load(args)?;
    let mut file = RawConfig::default();
    file.add_text(Path::new("shoal.toml"), text)?;
    raw.under(file);
    AgentConfig::from_raw(&raw, args)
}

pub(super) fn file(text: &str) -> Result<AgentConfig, ConfigFault> {
    let args = AgentArgs { node: Some("n1".to_owned()), no_persist: true, ..AgentArgs::default() };
    load(&args, text)
}

#[test]
fn error_names_file_line_key_value_and_what_was_expected() {
    let table = [
        ("bind = \"nowhere\"", "shoal.toml:1: bind = \"nowhere\": expected ADDR[:PORT] with an IP"),
        ("\n\nbind = 7", "shoal.toml:3: bind = 7: expected ADDR[:PORT]"),
        (
            "bind = \"10.0.0.5\"",
            "shoal.toml:1: bind = \"10.0.0.5\": expected a loopback address, or a key (--key-file FILE",
        ),
        (
            "bind = \"0.0.0.0\"\nallow_plaintext = true",
            "bind = \"0.0.0.0\": expected an address of this host, or advert",
        ),
        ("advertise = \"0.0.0.0\"", "advertise = \"0.0.0.0\": expected the address at which others reach"),
        ("advertise = \"fd00::1\"", "advertise = \"fd00::1\": expected an address of the same IP version"),
        ("cluster = \"a b\"", "cluster = \"a b\": expected 1 to 128 letters"),
        ("join = [\"a b\"]", "join = [\"a b\"]: expected HOST[:PORT]"),
        ("join = [\"a:0\"]", "join = [\"a:0\"]: expected HOST[:PORT]"),
        ("join = 3", "join = 3: expected HOST[:PORT]"),
        ("http = \"10.0.0.1:8500\"", "http = \"10.0.0.1:8500\": expected a loopback address with a port"),
        (
            "http = \"10.0.0.1:8500\"\nhttp_allow_remote = true",
            "shoal.toml:1: http = \"10.0.0.1:8500\": expected a loopback address with a port, such as 127.0.0.1:8500; \
             another address needs http_allow_remote",
        ),
        ("http_token_file = \"/no/such\"", "cannot read /no/such: "),
        (
            "http_token_file = \"/etc/passwd\"",
            "http_token_file = \"/etc/passwd\": expected a file that others cannot read",
        ),
        ("http_hosts = [\"a:80\"]", "http_hosts = [\"a:80\"]: expected a host name of this agent"),
        (
            "access = 1",
            "shoal.toml:1: access = 1: expected a table with read, register, administer, callers and consul",
        ),
        (
            "[access]\nwrite = []",
            "shoal.toml:1: access.write = []: expected a table with read, register, administer, callers and",
        ),
        (
            "[access]\nread = [\"no such user\"]",
            "access.read = [\"no such user\"]: expected a list of users of this",
        ),
        (
            "[access]\nread = [\"@no such\"]",
            "access.read = [\"@no such\"]: expected a list of users of this host",
        ),
        (
            "[access]\nregister = [1]",
            "access.register = [1]: expected a table of service names or prefixes such",
        ),
        ("[access.register]\n\"a*b\" = 0", "access.register.\"a*b\" = 0: expected a table of service names"),
        (
            "[access.register]\nweb = [true]",
            "access.register.\"web\" = [true]: expected a list of users of this host",
        ),
        ("http = \"127.0.0.1\"", "http = \"127.0.0.1\": expected a loopback address with a port"),
        ("dns = \"127.0.0.1\"", "dns = \"127.0.0.1\": expected an address of this host with a port"),
        ("dns = \"0.0.0.0:53\"", "dns = \"0.0.0.0:53\": expected an address of this host with a port"),
        ("dns_domain = \"a b\"", "dns_domain = \"a b\": expected a domain name of at most 63"),
        ("dns_recursors = [\"example.com\"]", "dns_recursors = [\"example.com\"]: expected ADDR[:PORT]"),
        (
            "dns = \"127.0.0.1:53\"\ndns_recursors = \"127.0.0.1\"",
            "shoal.toml:2: dns_recursors = \"127.0.0.1\": expected other servers than this agent's own",
        ),
        ("dns_recursor_timeout = \"0s\"", "dns_recursor_timeout = \"0s\": expected 1ms to 1m"),
        ("dns_node_ttl = \"1500ms\"", "dns_node_ttl = \"1500ms\": expected whole seconds"),
        ("dns_service_ttl = \"5s\"", "dns_service_ttl = \"5s\": expected a table of service names"),
        (
            "[dns_service_ttl]\n\"a*b\" = \"5s\"",
            "expected a table of service names, prefixes such as \"web*\"",
        ),
        ("dns_udp_answer_limit = -1", "dns_udp_answer_limit = -1: expected a whole number"),
        ("dns_node_meta_txt = 1", "dns_node_meta_txt = 1: expected true or false"),
        ("socket_mode = 660", "socket_mode = 660: expected permission bits in octal, such as \"0660\""),
        ("socket_mode = \"888\"", "socket_mode = \"888\": expected permission bits in octal"),
        (
            "socket_group = \"no such group\"",
            "socket_group = \"no such group\": expected the name of a group",
        ),
        ("profile = \"moon\"", "profile = \"moon\": expected lan, fast, wan or local"),
        ("allow_plaintext = \"yes\"", "allow_plaintext = \"yes\": expected true or false"),
        ("former_cluster = \"shoal\"", "former_cluster = \"shoal\": expected another name"),
        ("former_plaintext = true", "former_plaintext = true: expected key_file as well"),
        ("former_until = \"1h\"", "former_until = \"1h\": expected the time until which"),
        ("log_level = \"inof\"", "log_level = \"inof\": expected off, error, warn, info"),
        ("log_format = \"xml\"", "log_format = \"xml\": expected text or json"),
        ("probe_interval = \"soon\"", "shoal.toml:1: probe_interval = \"soon\": expected a duration such as"),
        ("probe_interval = 5", "probe_interval = 5: expected a duration such as"),
        (
            "probe_timeout = \"2s\"",
            "shoal.toml:1: probe_timeout = 2s: expected less than probe_interval (1s)",
        ),
        ("gossip_fanout = -1", "gossip_fanout = -1: expected a whole number"),
        ("gossip_fanout = 0", "shoal.toml:1: gossip_fanout = 0: expected 1 to 16"),
        ("suspicion_mult = 5000000000", "suspicion_mult = 5000000000: expected 1 to 100"),
        ("[tag]\nrack = 1", "shoal.toml:2: tag.rack = 1: expected a text"),
        ("tag = \"rack\"", "shoal.toml:1: tag = \"rack\": expected K=V"),
        (
            "porbe_interval = \"1s\"",
            "unknown key porbe_interval = \"1s\": expected a known key (did you mean probe_interval",
        ),
        ("data-dir = \"/x\"", "unknown key data-dir = \"/x\": expected a known key (did you mean data_dir?)"),
        ("zzzzzz = 1", "unknown key zzzzzz = 1: expected one of node, cluster"),
        ("bind = ", "shoal.toml: TOML parse error at line 1"),
    ];
    for (text, want) in table {
        let error = file(text).expect_err(text).to_string();
        assert!(error.contains(want), "{text:?} failed with {error:?}: expected {want:?}");
    }
}

#[test]
fn default_configuration_is_a_single_node_on_loopback() {
    let config = file("").expect("valid");
    assert_eq!(config.bind().to_string(), "127.0.0.1:7946");
    assert_eq!(config.cluster(), "shoal");
    assert_eq!(config.advertise(), None);
    assert_eq!(config.socket_mode(), 0o600);
    assert!(config.join().is_empty());
}

#[test]
fn flags_override_files_and_single_tags() {
    let args = AgentArgs {
        node: Some("flag".to_owned()),
        bind: Some("127.0.0.2:0".to_owned()),
        tags: vec!["rack=r2".to_owned()],
        log_level: Some(String::new()),
        no_persist: true,
        ..AgentArgs::default()
    };
    let text =
        "node = \"file\"\nlog_level = \"debug\"\nprobe_interval = \"2s\"\n[tag]\nrack = \"r1\"\nzone = \"z\"";
    let config = load(&args, text).expect("valid");
    assert_eq!(config.node().as_str(), "flag");
    assert_eq!(config.bind().to_string(), "127.0.0.2:0");
    assert_eq!(config.log_level(), "debug");
    assert_eq!(config.core().probe_interval, std::time::Duration::from_secs(2));
    let tags: Vec<_> = config.tags().iter().map(|(k, v)| format!("{k}={v}")).collect();
    assert_eq!(tags, ["rack=r2", "zone=z"]);
}

#[test]
fn setting_below_the_tag_header_causes_a_warning() {
    let config = file("[tag]\nrack = \"a1\"\n\njoin = \"10.0.0.1\"").expect("valid");
    let expected = "shoal.toml:1: below [tag], join is a tag of the node: put settings above all tables";
    assert_eq!(config.remarks().iter().map(ToString::to_string).collect::<Vec<_>>(), [expected]);
    let config = file("tag = { join = \"x\" }").expect("valid");
    assert!(config.remarks().is_empty() && config.tags().len() == 1);
    let shown = config.to_text();
    assert!(shown.contains("\ntag = { join = \"x\" }\n") && !shown.contains("\n["), "{shown}");
}

#[test]
fn error_names_the_command_line_for_an_invalid_flag() {
    let args = AgentArgs { node: Some("-".to_owned()), no_persist: true, ..AgentArgs::default() };
    let error = load(&args, "").expect_err("bad name").to_string();
    assert!(error.starts_with("command line: node = \"-\": expected 1 to 128"), "{error}");
}

#[test]
fn shown_configuration_can_be_read_back() {
    let text = "bind = \"0.0.0.0:1234\"\nadvertise = \"10.0.0.5\"\nallow_plaintext = true\nprofile = \"wan\"\n\
                reap_after = \"36h 30m\"\nhttp = \"127.0.0.1:8500\"\njoin = [\"a\", \"10.0.0.1:9\", \"fd00::1\"]\n\
                http_hosts = [\"Agent.example.\"]\naccess = {read = \"*\", administer = [0, \"@0\", \"tcp\"], register = \
                {web = [], \"We*\" = \"root\"}}\n\
                dns = \"127.0.0.1:8600\"\ndns_recursors = [\"10.0.0.2\", \"[fd00::2]:54\"]\n\
                dns_alt_domain = \"Example.com.\"\ndns_node_meta_txt = false\ndns_a_record_limit = 4\n\
                dns_service_ttl = {web = \"5s\", \"we*\" = \"1m\"}\n\
                tag = [\"a=b=c\"]\nsocket_mode = \"660\"\nsocket = \"/tmp/x.sock\"\nlog_level = \"info,shoal=debug\"";
    let config = file(text).expect("valid");
    assert_eq!(config.advertise().map(|a| a.to_string()).as_deref(), Some("10.0.0.5:1234"));
    let shown = config.to_toml().to_string();
    let again = AgentArgs::default();
    let again = load(&again, &shown).expect("what is shown is valid");
    assert_eq!(config.differences(&again), Vec::<String>::new(), "{shown}");
}

#[test]
fn tokens_stay_required_until_a_restart() {
    let remote = "http = '0.0.0.0:8500'\nhttp_allow_remote = true\n";
    for reason in
        ["http_require_token = true", "access.read = ['token:a']", "http_trusted_networks = ['10.0.0.0/8']"]
    {
        let mut current = file(&format!("{remote}{reason}")).expect("valid");
        let local = file("http = '127.0.0.1:8500'\nhttp_hosts = ['a.example']").expect("valid");
        assert!(local.access().would_open(current.access()), "{reason}");
        current.take_live_parts(local);
        let policy = current.access().policy();
        assert_eq!(
            (policy.mode, policy.trusted.len()),
            (crate::serve::api::access::policy::TokenMode::Required, 0),
            "{reason}"
        );
        let hosts = policy.hosts;
        assert_eq!(hosts.first().map(String::as_str), Some("a.example"));
        assert!(["consul", ".consul"].iter().all(|own| hosts.iter().any(|host| host == own)), "{hosts:?}");
        assert_eq!(current.http().map(|a| a.to_string()).as_deref(), Some("0.0.0.0:8500"));
    }
}

#[test]
fn table_that_discards_entries_of_an_earlier_file_causes_a_warning() {
    let mut raw = RawConfig::default();
    for (name, text) in [
        ("a", "dns_service_ttl.web = '1s'"),
        ("b", "dns_service_ttl.web = '2s'"),
        ("c", "dns_service_ttl.db = '1s'"),
    ] {
        raw.add_text(Path::new(name), text).expect("valid");
    }
    let [remark] = &raw.remarks(&[])[..] else { panic!("expected one remark") };
    assert!(
        remark
            .to_string()
            .starts_with("c:1: [dns_service_ttl] replaces the whole table at b:1, and so discards web")
    );
}

#[test]
fn doubtful_tokens_and_networks_cause_warnings() {
    use std::os::unix::fs::PermissionsExt as _;
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("token");
    let remarks = |text: &str| {
        Vec::from_iter(file(text).expect("valid").remarks().iter().map(ToString::to_string)).join("\n")
    };
    for (secrets, warning) in [
        ("# rotated in May by the operators\n################\n0123456789abcdef\n", ""),
        ("0123456789abcdef\n#q7Lw2-Zp9xT4vB8nK1d\n", "tokens.a: line 2 of"),
        ("\n", "tokens.a admits nobody"),
    ] {
        std::fs::write(&path, secrets).expect("writes");
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).expect("is set");
        let said = remarks(&format!("tokens.a = {path:?}\naccess.read = ['token:a']"));
        assert!(
            said.starts_with(warning) && said.is_empty() == warning.is_empty() && !said.contains("q7Lw2"),
            "{said}"
        );
    }
    assert_eq!(
        remarks("http_trusted_networks = ['172.18.0.0/16', '10.0.0.5', 'fd00::/8', '::ffff:10.8.0.0/112']"),
        ""
    );
    assert!(remarks("http_trusted_networks = ['172.0.0.0/8']").contains("172.0.0.0/8 has public addresses"));
    assert!(file("http_trusted_networks = ['10.0.0.0/33']").is_err());
}

#[test]
fn trusted_networks_that_lock_out_local_programs_cause_a_warning() {
    for (http, trusted, warns) in [
        ("0.0.0.0:8500", r#""172.17.0.0/16""#, true),
        ("127.0.0.1:8500", r#""172.17.0.0/16""#, true),
        ("0.0.0.0:8500", r#""172.17.0.0/16", "127.0.0.1""#, false),
        ("172.17.0.1:8500", r#""172.17.0.0/16""#, false),
    ] {
        let text = format!("http = {http:?}\nhttp_allow_remote = true\nhttp_trusted_networks = [{trusted}]");
        let config = file(&text).expect("valid");
        let has_warning = config.remarks().iter().any(|remark| remark.to_string().contains("omits loopback"));
        assert_eq!(has_warning, warns, "{text}");
    }
}

#[test]
fn differences_lists_changed_keys() {
    let a = file("log_level = \"debug\"\n[tag]\nx = \"1\"").expect("valid");
    let b = file("socket_mode = \"660\"").expect("valid");
    assert_eq!(a.differences(&b), ["log_level", "socket_mode", "tag"]);
}

#[test]
fn directory_files_are_read_in_order_of_their_names() {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("20.toml"), "cluster = \"late\"").expect("write");
    std::fs::write(dir.path().join("10.toml"), "cluster = \"early\"\ngossip_fanout = 5").expect("write");
    let args = AgentArgs {
        node: Some("n1".to_owned()),
        no_persist: true,
        config_dirs: vec![dir.path().to_owned()],
        ..AgentArgs::default()
    };
    let config = AgentConfig::load(&args).expect("valid");
    assert_eq!(config.cluster(), "late");
    assert_eq!(config.core().gossip_fanout, 5);
    std::fs::write(dir.path().join("web.json"), "{\"cluster\": \"x\"}").expect("write");
    let config = AgentConfig::load(&args).expect("the setting causes a warning and is ignored");
    assert_eq!(config.cluster(), "late");
    let remark = config.remarks()[0].to_string();
    assert!(remark.contains("web.json: cluster: expected service") && remark.contains("*.toml"), "{remark}");
}

#[test]
fn join_addresses_are_names_or_ip_addresses_with_a_default_port() {
    let shown = |t: &str| t.parse::<JoinAddress>().ok().map(|a| a.to_string());
    assert_eq!(shown("seed.example.com").as_deref(), Some("seed.example.com:7946"));
    assert_eq!(shown("seed:9").as_deref(), Some("seed:9"));
    assert_eq!(shown("10.0.0.1").as_deref(), Some("10.0.0.1:7946"));
    assert_eq!(shown("[fd00::1]").as_deref(), Some("[fd00::1]:7946"));
    assert_eq!(shown("[fd00::1]:5").as_deref(), Some("[fd00::1]:5"));
    for bad in ["", "a b", "a:x", "a:0", ":7946", "0.0.0.0", "a/b"] {
        assert_eq!(shown(bad), None, "{bad:?}");
    }
}

#[test]
fn remote_address_needs_a_token_which_is_never_shown() {
    use std::os::unix::fs::PermissionsExt as _;
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("token");
    let text = format!(
        "http = \"0.0.0.0:8500\"\nhttp_allow_remote = true\nhttp_token_file = {:?}",
        path.display().to_string()
    );
    let set = |token: &str, mode: u32| {
        std::fs::write(&path, token).expect("writes");
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).expect("is set");
    };
    set("a secret of no use\n", 0o600);
    file(&text).expect_err("spaces are not visible");
    set("short\n", 0o600);
    file(&text).expect_err("too short");
    set("0123456789abcdef\n", 0o644);
    file(&text).expect_err("others can read it");
    set("0123456789abcdef\n", 0o600);
    let config = file(&text).expect("valid");
    assert_eq!(config.http().map(|a| a.to_string()).as_deref(), Some("0.0.0.0:8500"));
    let shown = format!("{} {config:?} {:?}", config.to_toml(), config.access().policy());
    assert!(!shown.contains("0123456789abcdef"), "{shown}");
    file("http = \"0.0.0.0:8500\"\nhttp_allow_remote = true").expect_err("no token");
}

#[test]
fn configuration_page_lists_every_key_with_its_default() {
    let page = include_str!("../../../docs/configuration.md");
    let rows: Vec<&str> = page.lines().filter(|line| line.starts_with("| `")).collect();
    let has_flag = |row: &&str| {
        let cell = row.split('|').nth(2).unwrap_or_default().trim();
        cell.starts_with("`--") || cell == "file only"
    };
    let (node_rows, rows): (Vec<&str>, Vec<&str>) = rows.into_iter().partition(has_flag);
    let flags = <AgentArgs as clap::Args>::augment_args(clap::Command::new("agent"));
    let flags: Vec<&str> = flags.get_arguments().filter_map(clap::Arg::get_long).collect();
    // Links and queries have pages of their own.
    let is_here =
        |key: &&str| !Settings::KEYS.contains(key) && !["link", "advertise_wan", "query"].contains(key);
    let has_row = |rows: &[&str], key: &str| rows.iter().any(|row| row.starts_with(&format!("| `{key}` |")));
    let (node_keys, other_keys): (Vec<_>, Vec<_>) =
        table::all_keys().filter(is_here).partition(|key| has_row(&node_rows, key));
    assert_eq!(node_rows.len(), node_keys.len(), "one row a key");
    for key in node_keys {
        let flag = key.replace('_', "-");
        let how = if flags.contains(&flag.as_str()) { format!("`--{flag}`") } else { "file only".to_owned() };
        let wanted = format!("| `{key}` | {how} | ");
        assert!(node_rows.iter().any(|row| row.starts_with(&wanted)), "no row begins with {wanted}");
    }
    for flag in flags {
        let key = flag.replace('-', "_");
        assert!(
            page.contains(&format!("`--{flag}`"))
                || page.contains(&format!("`--{flag} "))
                || page.contains(&format!("| `{key}` |")),
            "--{flag}"
        );
    }
    let defaults = file("").expect("valid").to_toml();
    for key in &other_keys {
        let shown = match defaults.get(*key) {
            None => "none".to_owned(),
            Some(toml::Value::String(text)) => text.clone(),
            Some(toml::Value::Table(_) | toml::Value::Array(_)) => "none".to_owned(),
            Some(other) => other.to_string(),
        };
        let wanted = format!("| `{key}` | {shown} | ");
        assert!(
            rows.iter().any(|row| row.starts_with(&wanted)),
            "no row of docs/configuration.md begins with {wanted}"
        );
    }
    assert_eq!(rows.len(), other_keys.len() + Settings::KEYS.len(), "one row a key");
    for key in Settings::KEYS {
        let shown =
            Settings::PROFILES.iter().filter_map(|name| Settings::profile(name)).map(
                |settings| match settings.get(key).expect("every key has a value") {
                    SettingValue::Duration(duration) => crate::model::show_duration(duration),
                    SettingValue::Number(number) => number.to_string(),
                },
            );
        let shown: Vec<String> = shown.collect();
        let wanted = format!("| `{key}` | {} | ", shown.join(" | "));
        assert!(rows.iter().any(|row| row.starts_with(&wanted)), "no row begins with {wanted}");
    }
}

#[test]
fn rejects_more_than_64_templates_or_files_per_template() {
    let entry = |at: usize| format!("[[template]]\ntemplate = \"/t\"\nout = \"/o{at}\"\n");
    let entries = |count: usize| (0..count).map(entry).collect::<String>();
    assert_eq!(file(&entries(64)).expect("as many as may be").templates().len(), 64);
    let fault = file(&entries(65)).expect_err("one too many").to_string();
    assert_eq!(fault, "shoal.toml:193: template of \"/o64\": expected at most 64 templates");
    let files = |count: usize| {
        let list: Vec<String> = (0..count).map(|at| format!("\"/t:/o{at}\"")).collect();
        file(&format!("[[template]]\nfiles = [{}]\n", list.join(", ")))
    };
    assert_eq!(files(64).expect("as many as may be").templates()[0].files.len(), 64);
    assert!(files(65).expect_err("one too many").to_string().contains("64 at most"));
}

#[test]
fn error_names_the_line_of_an_invalid_template() {
    let table = [
        ("template = 1", "shoal.toml:1: template: expected [[template]] tables with template and out"),
        (
            "[[template]]\nout = \"/o\"",
            "shoal.toml:1: template of \"/o\": expected template and out, or files",
        ),
        ("[[template]]\ntemplate = \"/t\"\nout = \"-\"", "\"-\": expected an absolute path"),
        ("[[template]]\ntemplate = \"t.j2\"\nout = \"/o\"", "\"t.j2\": expected an absolute path"),
        ("[[template]]\nfiles = []", "files = []: expected a list of \"TEMPLATE:OUT\""),
        ("[[template]]\nfiles = [\"/a\"]", "files = [\"/a\"]: expected a list of \"TEMPLATE:OUT\""),
        ("[[template]]\nfiles = [\"/a:/o\"]\nexec = \" \"", "exec = \" \": expected a shell command"),
        ("[[template]]\nfiles = [\"/a:/o\"]\nand = 1", "unknown key and: expected template and out"),
        (
            "[[template]]\nfiles = [\"/a:/o\"]\ntimeout = \"0s\"",
            "timeout = \"0s\": expected a duration such as",
        ),
        (
            "[[template]]\nfiles = [\"/a:/o\"]\n\n[[template]]\nfiles = [\"/b:/o\"]",
            "shoal.toml:4: template: expected a file for each template",
        ),
    ];
    for (text, want) in table {
        let fault = file(text).expect_err(text).to_string();
        assert!(fault.contains(want), "{text}: {fault}");
    }
}

#[test]
fn reads_utf_8_and_utf_16_files_with_byte_order_mark() {
    use std::os::unix::fs::PermissionsExt as _;
    let dir = tempfile::tempdir().expect("a directory");
    let path = |name: &str| dir.path().join(name);
    let utf16 = |text: &str| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let marked = |text: &str| format!("\u{feff}{}", text.replace('\n', "\r\n")).into_bytes();
    let key = KeyMaterial::from_bytes([7; 32]);
    let settings = format!(
        "# Büro\nnode = \"web-1\"\nkey_file = {:?}\nhttp_token_file = {:?}\n",
        path("keys").display().to_string(),
        path("token").display().to_string()
    );
    let service = "{\"service\": {\"name\": \"größe\"}}\n";
    let args = AgentArgs {
        no_persist: true,
        config_files: vec![path("shoal.toml"), path("a.json")],
        ..AgentArgs::default()
    };
    for save in [&marked as &dyn Fn(&str) -> Vec<u8>, &utf16] {
        for (name, text) in [
            ("shoal.toml", &*settings),
            ("a.json", service),
            ("keys", &key.to_base64()),
            ("token", "0123456789abcdef\n"),
        ] {
            std::fs::write(path(name), save(text)).expect("writes");
            std::fs::set_permissions(path(name), std::fs::Permissions::from_mode(0o600))
                .expect("the file is ours");
        }
        let config = AgentConfig::load(&args).expect("valid");
        assert_eq!((config.node().as_str(), config.keys()), ("web-1", &[key.clone()][..]));
        assert!(config.access().policy().token.is_some());
        assert_eq!(config.definitions().files().services[0].service.name.as_str(), "größe");
    }
    std::fs::write(path("shoal.toml"), b"node = \"web-1\"\n# B\xfcro\n").expect("writes");
    let error = AgentConfig::load(&args).expect_err("a code page").to_string();
    assert!(
        error.contains("shoal.toml: line 2 is not valid UTF-8") && error.contains("save the file as UTF-8"),
        "{error}"
    );
}

/// `every_setting.toml`, with the files that it names.
fn every_setting(dir: &Path) -> toml::Table {
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    use std::os::unix::fs::PermissionsExt as _;
    let identity = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("valid");
    let pem = |label, der: &[u8]| {
        format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", BASE64_STANDARD.encode(der))
    };
    for (name, text) in [
        ("key", BASE64_STANDARD.encode([1; 32])),
        ("former-key", BASE64_STANDARD.encode([2; 32])),
        ("shared-token", "s".repeat(32)),
        ("web-token", "w".repeat(32)),
        ("consul-token", "c".repeat(32)),
        ("ca.pem", pem("CERTIFICATE", identity.cert.der())),
        ("cert.pem", pem("CERTIFICATE", identity.cert.der())),
        ("key.pem", pem("PRIVATE KEY", &identity.signing_key.serialize_der())),
        ("service-key", crate::model::protection::ServiceKey::line_of([3; 32])),
    ] {
        std::fs::write(dir.join(name), text).expect("writes");
        std::fs::set_permissions(dir.join(name), std::fs::Permissions::from_mode(0o600)).expect("exists");
    }
    include_str!("every_setting.toml").replace("DIR", &dir.display().to_string()).parse().expect("is TOML")
}

#[test]
fn every_setting_is_read_shown_and_reloaded_as_its_row_says() {
    let dir = tempfile::tempdir().expect("a directory");
    let written = every_setting(dir.path());
    let new = load(&AgentArgs::default(), &written.to_string()).expect("valid");
    // `former_plaintext` and `no_persist` exclude keys of that file.
    let old = file(&format!(
        "key_file = {}\nformer_plaintext = true\nformer_until = '2002-01-01T00:00:00Z'",
        written["former_key_file"]
    ))
    .expect("valid");
    let mut reloaded = old.clone();

    reloaded.take_live_parts(new.clone());

    let [old, new, reloaded] = [old, new, reloaded].map(|config| config.to_toml());
    for key in table::all_keys().filter(|key| !Settings::KEYS.contains(key)).chain([templates::KEY]) {
        assert_ne!(
            old.get(key),
            new.get(key),
            "every_setting.toml must change {key}, and `from_raw` must read it"
        );
        if ![queries::KEY, templates::KEY].contains(&key) {
            assert_eq!(new.get(key), written.get(key), "{key} is shown with another value");
        }
        let expected = if matches!(SettingEffect::of(key), SettingEffect::Reload(_)) { &new } else { &old };
        assert_eq!(reloaded.get(key), expected.get(key), "{key} after a reload");
    }
}
