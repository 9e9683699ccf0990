//! What users read after a mistake in a file or a flag, and what they must never read there.

use crate::support::{Place, shoal};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use shoal_protocol::model::KeyMaterial;

/// Runs a command that has to fail, and returns its errors.
#[track_caller]
fn errors(place: &Place, words: &[&str]) -> String {
    let ended = shoal().current_dir(place.path("")).args(words).output().expect("runs");
    assert!(!ended.status.success(), "{words:?}");
    String::from_utf8_lossy(&ended.stderr).into_owned()
}

#[track_caller]
fn errors_of_file(name: &str, text: &str) -> String {
    let place = Place::new();
    std::fs::write(place.path(name), text).expect("is written");
    errors(&place, &["config", "check", ".", "--no-persist"])
}

#[test]
fn error_names_the_key_its_value_and_its_own_line() {
    for (text, expected) in [
        ("[tag]\na = 'x'\nb = 1", "tag.b = 1"),
        ("[access]\nread = ['*']\nadminister = true", "access.administer = true"),
        ("[access.register]\na = ['*']\nb = true", r#"access.register."b" = true"#),
        ("[dns_service_ttl]\na = '1s'\nb = 1", r#"dns_service_ttl."b" = 1"#),
        ("allow_plaintext = true\n[[link]]\ncluster = 'a'\n[[link]]\ncluster = 'b'\njoin = 1", "join = 1"),
        ("[[link]]\ncluster = 'a'\nkey_file = 'absent'", "shoal keygen"),
        ("[[query]]\nname = 'a'\nservice = 'a'\nNodeMeta = 1", "node_meta = 1"),
        ("[[template]]\nfiles = ['/a:/b']\ntimeout = 1", "timeout = 1"),
        ("[[template]]\nfiles = ['/a:/b']\nexce = 1", "unknown key exce"),
        ("[service]\nname = 'a'\n[service.check]\nttl = '1s'\nstatus = 'ok'", r#"status = "ok""#),
        ("[service]\nname = 'a'\nports = [{name = 'a', port = 1}]\nport = 2", "either port or ports"),
        ("[service]\nname = 'a'\nports = [{name = 'a b', port = 1}]", r#"name "a b""#),
        ("[service]\nname = 'a'\non_agent_failure = 'x'", r#""x": expected verify"#),
    ] {
        let error = errors_of_file("a.toml", text);
        assert!(
            error.contains(&format!("a.toml:{}:", text.lines().count())) && error.contains(expected),
            "{text}\n{error}"
        );
    }
}

#[test]
fn faulty_hcl_file_fails_the_check() {
    for text in
        ["service {", "service { port = 1 }", r#"check { name = "a", ttl = "1s", service_id = "absent" }"#]
    {
        assert!(errors_of_file("a.hcl", text).contains("error: ./a.hcl"), "{text}");
    }
}

#[test]
fn no_error_repeats_a_secret() {
    let mut rng = SmallRng::seed_from_u64(1);
    let place = Place::new();
    let for_secrets = [
        "key_file = '@'",
        "http_token_file = '@'",
        "http_token_file = ['@']",
        "http_token_file = @",
        "token = '@'",
        "encrypt = '@",
        "@",
        "[[link]]\ncluster = 'a'\nkey_file = '@'",
        "[[link]]\ncluster = 'a'\nkey = '@'",
    ];
    let for_others =
        ["join = ['@']", "node = '@'", "other = ['@', '@']", "[service]\nname = 'a'\nport = '@'"];
    for _ in 0..3 {
        let key = KeyMaterial::from_bytes(rng.random::<[u8; 32]>()).to_base64();
        let token = format!("t{:032x}", rng.random::<u128>());
        let is_hidden = |secret: &str, error: String| assert!(!error.contains(&secret[..10]), "{error}");
        for secret in [&key, &token] {
            for text in for_secrets {
                is_hidden(secret, errors_of_file("a.toml", &text.replace('@', secret)));
            }
            for flag in ["--key-file", "--http-token-file"] {
                is_hidden(secret, errors(&place, &["config", "check", flag, secret]));
            }
        }
        for text in for_others {
            is_hidden(&key, errors_of_file("a.toml", &text.replace('@', &key)));
        }
        for words in ["agent", "config check", "members --socket", "keyring install --key-file", "simulate"] {
            is_hidden(&key, errors(&place, &words.split(' ').chain([key.as_str()]).collect::<Vec<_>>()));
        }
    }
}

#[test]
fn no_error_repeats_more_than_a_line_of_an_oversized_input() {
    let files = [
        ("a.toml", "[[protect]]\nservices = ['INPUT']\nkeys = []"),
        ("a.toml", "[[service]]\nname = 'INPUT'"),
        ("a.toml", "[[service]]\nname = 'a'\nport = 'INPUT'"),
        ("a.toml", "[[service]]\nname = 'a'\n'INPUT' = 1"),
        ("a.toml", "[[link]]\ncluster = 'INPUT'"),
        ("a.toml", "[[template]]\nfiles = ['INPUT']"),
        ("a.toml", "[tag]\na = 'INPUT'"),
        ("a.toml", "'INPUT' = 1"),
        ("a.toml", "node = INPUT"),
        ("a.toml", "node = \"\"\"INPUT\"\"\""),
        ("a.toml", "profile = 'INPUT'"),
        ("a.json", r#"{"service": {"name": "a", "check": {"ttl": "INPUT"}}}"#),
        ("a.hcl", r#"service { name = "a" port = "INPUT" }"#),
    ];
    let bodies = [
        r#"{"Name": "INPUT"}"#,
        r#"{"Name": "a", "Port": "INPUT"}"#,
        r#"{"Name": "a", "INPUT": 1}"#,
        r#"{"Name": "a", "Meta": {"INPUT": "a"}}"#,
        r#"{"Name": "a", "PortCheck": "INPUT"}"#,
        r#"{"Name": "a", "Check": {"TTL": "INPUT"}}"#,
    ];
    let place = Place::new();
    let agent = place.start("a", &[]);
    let socket = agent.socket().display().to_string();
    for unit in ["Z", "Zä ", "Z\n"] {
        let input = unit.repeat(20_000);
        let mut said: Vec<(&str, String)> = Vec::new();
        for (name, text) in files {
            said.push((text, errors_of_file(name, &text.replace("INPUT", &input))));
        }
        for body in bodies {
            let answer = agent.put("/v1/agent/service/register", &body.replace("INPUT", &input));
            assert_eq!(answer.status, 400, "{body}");
            said.push((body, answer.body));
        }
        for line in ["register INPUT", "register a --weight INPUT", "deregister INPUT", "INPUT"] {
            let words = line.split(' ').map(|word| if word == "INPUT" { &input } else { word });
            said.push((line, errors(&place, &words.chain(["--socket", &socket]).collect::<Vec<_>>())));
        }
        let repeated = said.iter().map(|(case, text)| (case, text.matches('Z').count()));
        assert_eq!(repeated.filter(|(_, count)| *count > 320).collect::<Vec<_>>(), [], "{unit:?}");
    }
}

#[test]
fn request_body_saved_as_a_file_is_left_out_and_empty_files_are_empty() {
    for (name, text) in [
        ("a.json", r#"{"Kind": "", "Name": "a", "Check": {"Name": "c", "TTL": "1s"}}"#),
        ("a.hcl", "port = 1\ncheck {\nname = \"c\"\nttl = \"1s\"\n}"),
        ("a.toml", "id = 'a'\n[check]\nname = 'c'\nttl = '1s'"),
    ] {
        assert!(errors_of_file(name, text).contains("expected the definition inside service"));
        let (place, files) = (Place::new(), Place::new());
        std::fs::write(files.path(name), "\u{feff} \r\n").expect("is written");
        let flags = ["--config-dir", &files.path("").display().to_string()];
        let agent = place.start("one", &flags);
        assert!(!agent.log().contains("ERROR"), "{}", agent.log());
        std::fs::write(files.path(name), text).expect("is written");
        assert_eq!(agent.put("/v1/agent/reload", "").status, 500);
        agent.kill();
        let agent = place.start("one", &flags);
        assert_eq!(agent.get("/v1/agent/checks").json(), serde_json::json!({}));
        assert!(agent.log().contains("the file is left out"), "{}", agent.log());
    }
}

#[test]
fn restricted_caller_cannot_keep_a_check_id_from_others() {
    let place = Place::new();
    let (file, rules) = (place.path("a.toml"), "[access.register]\n'web-*' = ['*']\n");
    std::fs::write(&file, rules).expect("is written");
    let agent = place.start("one", &["--config", &file.display().to_string()]);
    let register = |id: &str| {
        let body = serde_json::json!({"Name": "web-a", "ID": "a", "Check": {"CheckID": id, "TTL": "1h"}});
        agent.put("/v1/agent/service/register", &body.to_string()).status
    };
    assert_eq!(["service:db", "service:db:1", "service:a:1", "alive"].map(register), [403, 403, 200, 200]);
    assert!(agent.log().contains("reason=Permission denied"), "{}", agent.log());
    let service = "[service]\nname = 'db'\ncheck = { check_id = 'alive', ttl = '1h' }";
    std::fs::write(&file, format!("{rules}{service}")).expect("is written");
    assert_eq!(agent.put("/v1/agent/reload", "").body, "");
    let checks = agent.get("/v1/agent/checks").json();
    assert_eq!([&checks["alive"]["ServiceID"], &checks["alive~2"]["ServiceID"]], ["db", "a"]);
}

#[test]
fn longest_filter_is_answered_and_a_longer_one_refused() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let status = |bytes: usize| agent.get(&format!("{:+<bytes$}", "/v1/catalog/nodes?filter=Node==a")).status;
    assert_eq!([65_534, 65_535].map(status), [200, 414]);
}

#[test]
fn endless_scenario_file_is_refused() {
    assert!(errors(&Place::new(), &["simulate", "/dev/zero"]).contains("larger than 16777216 bytes"));
}

#[test]
fn links_that_differ_in_speakers_cause_a_warning_and_their_key_files_none() {
    let place = Place::new();
    let key = place.path("link.key");
    assert!(shoal().arg("keygen").arg(&key).output().expect("runs").status.success());
    let link = |cluster: &str| {
        format!("[[link]]\ncluster = '{cluster}'\nspeakers = '{cluster}=yes'\nkey_file = {key:?}\n")
    };
    std::fs::write(place.path("a.toml"), link("a") + &link("b")).expect("is written");
    let ended = shoal().args(["config", "check", "--no-persist"]).arg(place.path("")).output().expect("runs");
    let said = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned();
    assert!(said.contains("differ in speakers") && !said.contains("is not read"), "{said}");
}
