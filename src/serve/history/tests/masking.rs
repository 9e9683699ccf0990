//! Passwords in every syntax, among text that must stay.

use super::*;
use crate::model::{OUTPUT_BYTES_MAX, truncate_output, without_passwords};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

const NAMES: &[&str] = &[
    "password",
    "PGPASSWORD",
    "Pwd",
    "DB_PASS",
    "clientSecret",
    "access_token",
    "spring.datasource.password",
    "api-key",
    "AWS_SECRET_ACCESS_KEY",
    "SECRET_KEY_BASE",
    "REDISCLI_AUTH",
];
/// A syntax, and what its values can contain besides letters.
const SYNTAXES: &[(&str, &[&str])] = &[
    ("host=db NAME=VALUE user=pay", &[";", "&", "@", ",", "=", "\\ ", "\"", "ä"]),
    ("host=db NAME = 'VALUE' user=pay", &[" ", "\\'", "\\\\", "\"", ";"]),
    ("Server=db;NAME=VALUE;User Id=pay", &[" ", "=", "&", "'"]),
    ("Server=db; NAME=VALUE; User Id=pay", &[" ", "&"]),
    ("Server=db;NAME=\"VALUE\";User Id=pay", &[" ", ";", "\"\""]),
    ("jdbc:sqlserver://db:1433;NAME={VALUE};user=pay", &[" ", ";", "}}", "@"]),
    ("jdbc:postgresql://db/x?NAME=VALUE&user=pay", &["%40", ";", "@"]),
    ("{\"NAME\": \"VALUE\",\"user\":\"pay\"}", &[" ", "\\\"", "\\\\", ",", "}"]),
    (r#"{"body":"{\"NAME\":\"VALUE\"}","user":"pay"}"#, &[" ", r#"\\\""#, r"\\\\"]),
    ("{\"error\":\"NAME=VALUE\",\"user\":\"pay\"}", &[",", "}"]),
    ("{'NAME' => 'VALUE', 'user' => 'pay'}", &[" "]),
    ("NAME: VALUE\nuser: pay", &["-", "/"]),
    ("<NAME>VALUE</NAME><user>pay</user>", &[" ", "&amp;"]),
    ("open pay:VALUE@tcp(db:3306)/shop", &["/", "!"]),
    ("login --NAME VALUE --user pay", &["-"]),
    ("> Proxy-Authorization: Basic VALUE\r\n> Host: pay", &["=", " ", "\""]),
    ("{\"Authorization\":[\"Bearer VALUE\"]}", &["."]),
    ("rejected Bearer VALUE from pay", &["."]),
];

#[test]
fn masks_the_whole_value_and_nothing_else() {
    let mut rng = SmallRng::seed_from_u64(1);
    for _ in 0..5_000 {
        let (syntax, specials) = SYNTAXES.choose(&mut rng).unwrap();
        let mut value = "Q7Q7Q7".to_owned();
        for _ in 0..rng.random_range(0..4) {
            value.extend([*specials.choose(&mut rng).unwrap(), "Q"]);
        }
        let text = format!("cannot connect: {}", syntax.replace("NAME", NAMES.choose(&mut rng).unwrap()));
        let want = text.replace("Basic ", "").replace("\"Bearer ", "\"").replace("VALUE", "***");
        assert_eq!(without_passwords(&text.replace("VALUE", &value)), want, "{value}");
        assert_eq!(without_passwords(&want), want);
    }
}

#[test]
fn keeps_error_messages() {
    for text in [
        "password authentication failed for user \"pay\"",
        "Access denied for user 'pay'@'db' (using password: YES)",
        "cannot renew the token: connection refused",
        "open /etc/passwd: permission denied",
        "dial tcp vault-token:8200: i/o timeout",
        "HTTP GET http://h/reset-password: 500",
        "secret \"db-token\": not found",
        "code=500 key=a tokens_left=3 password_file=/run/pw bypass=1 auth=ok",
        "{\"token-service\":\"down\"}",
    ] {
        assert_eq!(without_passwords(text), text);
    }
}

#[test]
fn no_text_before_a_password_panics_or_exposes_it() {
    let parts = [
        "pwd", "token", "--", "=", ":", " ", "\"", "'", "\\", ";", "{", "}", "[", "ä", "?", "://", "@", "***",
    ];
    let mut rng = SmallRng::seed_from_u64(2);
    for _ in 0..20_000 {
        let text: String = (0..rng.random_range(0..10)).map(|_| *parts.choose(&mut rng).unwrap()).collect();
        let both = format!("{}\n password=Q", without_passwords(&text));
        assert!(!without_passwords(&both).contains('Q'), "{text}");
    }
}

#[test]
fn truncation_does_not_separate_a_password_from_its_name() {
    for rest in OUTPUT_BYTES_MAX - 20..OUTPUT_BYTES_MAX {
        let output = truncate_output(&format!("password=QQQQ {}", "z".repeat(rest)));
        assert!(!without_passwords(&output).contains('Q'), "{rest}");
    }
}

#[test]
fn password_that_another_agent_did_not_mask_never_reaches_the_disk() {
    let mut bench = Bench::new(true, 1 << 20);
    bench.register("n1", "web", "web");
    bench.record();
    bench.set_check("n1", "web", CheckStatus::Critical, "user=pay password=opensesame");
    bench.record();
    let file = String::from_utf8_lossy(&std::fs::read(&bench.files()[0]).unwrap()).into_owned();
    assert!(file.contains("user=pay password=***") && !file.contains("opensesame"));
}
