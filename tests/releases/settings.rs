//! Every key of a configuration file, as `shoal config check` of a release printed it.

use crate::listing::releases;
use crate::support::finish;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

/// Valid contents of three key files, a token file and a template.
const FILES: &[(&str, &str)] = &[
    ("keys", "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n"),
    ("former-keys", "ICEiIyQlJicoKSorLC0uLzAxMjM0NTY3ODk6Ozw9Pj8=\n"),
    ("service-key", include_str!("0.5.0/protected/db.key")),
    ("token", "0123456789abcdef\n"),
    ("template", "{{ services()|length }}\n"),
];

fn pem(label: &str, der: &[u8]) -> String {
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", BASE64_STANDARD.encode(der))
}

fn check(settings: &str, dir: &Path) -> toml::Table {
    let file = dir.join("settings.toml");
    fs::write(&file, settings).expect("is written");
    let args = ["config", "check", "--config"].map(str::to_owned);
    let finished = finish(&[args.as_slice(), &[file.display().to_string()]].concat());
    assert_eq!(finished.code, Some(0), "settings of a release are refused: {}", finished.err);
    finished.out.parse().expect("is TOML")
}

#[test]
fn accepts_the_settings_of_releases_with_their_meaning() {
    let tls = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let certificate = pem("CERTIFICATE", tls.cert.der());
    let key = pem("PRIVATE KEY", &tls.signing_key.serialize_der());
    let tls_files = [("cert.pem", certificate.as_str()), ("key.pem", key.as_str())];
    let files =
        releases().into_iter().flat_map(|it| ["settings.toml", "settings-2.toml"].map(|name| it.join(name)));
    for file in files.filter(|file| file.exists()) {
        let text = fs::read_to_string(&file).expect("is readable");
        let place = tempfile::tempdir().expect("a directory");
        for (name, content) in FILES.iter().chain(&tls_files) {
            let path = place.path().join(name);
            fs::write(&path, content).expect("is written");
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("the file is ours");
        }
        let settings = text.replace("DIR", &place.path().display().to_string());
        let promised: toml::Table = settings.parse().expect("is TOML");
        let now = check(&settings, place.path());
        let differing: Vec<String> = promised
            .iter()
            .filter(|(key, value)| now.get(*key) != Some(value))
            .map(|(key, value)| format!("{key} = {value} is read as {:?}", now.get(key)))
            .collect();
        assert!(differing.is_empty(), "{}:\n{}", file.display(), differing.join("\n"));
    }
}
