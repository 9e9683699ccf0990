//! The API over TLS.

#![allow(clippy::unwrap_used, reason = "tests of real processes")]

use crate::support::{Agent, PATIENCE, Place, finish, poll};
use rcgen::{CertifiedKey, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::sync::Arc;

type Identity = CertifiedKey<KeyPair>;
type Connection = BufReader<StreamOwned<ClientConnection, TcpStream>>;

fn identity() -> Identity {
    rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap()
}

fn write_pem(place: &Place, file: &str, label: &str, der: &[u8]) {
    use base64::Engine as _;
    let text = base64::engine::general_purpose::STANDARD.encode(der);
    std::fs::write(
        place.path(file),
        format!("-----BEGIN {label}-----\r\n{text}\r\n-----END {label}-----\r\n"),
    )
    .unwrap();
}

fn write_certificate(place: &Place, file: &str, of: &Identity) {
    write_pem(place, file, "CERTIFICATE", of.cert.der());
}

fn write_key(place: &Place, of: &Identity) {
    write_pem(place, "key.pem", "PRIVATE KEY", &of.signing_key.serialize_der());
}

/// Writes a configuration with these lines and the files of `server`, and returns its path.
fn configure(place: &Place, server: &Identity, lines: &str) -> String {
    write_certificate(place, "cert.pem", server);
    write_key(place, server);
    let (cert, key, path) = (place.path("cert.pem"), place.path("key.pem"), place.path("https.toml"));
    std::fs::write(&path, format!("https_cert_file = {cert:?}\nhttps_key_file = {key:?}\n{lines}")).unwrap();
    path.display().to_string()
}

fn connect(agent: &Agent, trusted: &Identity, client: Option<&Identity>) -> Connection {
    let mut roots = RootCertStore::empty();
    roots.add(trusted.cert.der().clone()).unwrap();
    let builder =
        ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
    let mut config = match client {
        None => builder.with_no_client_auth(),
        Some(client) => {
            let key = PrivateKeyDer::try_from(client.signing_key.serialize_der()).unwrap();
            builder.with_client_auth_cert(vec![client.cert.der().clone()], key).unwrap()
        }
    };
    // As Go's clients do.
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let address = agent.printed.iter().find_map(|line| line.split_once("https://")).unwrap().1.trim();
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    BufReader::new(StreamOwned::new(
        ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap(),
        stream,
    ))
}

/// The status line of the response.
fn head(connection: &mut Connection, path: &str) -> io::Result<String> {
    write!(connection.get_mut(), "HEAD {path} HTTP/1.1\r\nHost: localhost\r\n\r\n")?;
    let lines = connection.lines().take_while(|line| !line.as_ref().is_ok_and(String::is_empty));
    Ok(lines.collect::<io::Result<Vec<_>>>()?.first().cloned().unwrap_or_default())
}

fn is_served(mut connection: Connection) -> bool {
    head(&mut connection, "/v1/catalog/services").is_ok_and(|status| status == "HTTP/1.1 200 OK")
}

#[test]
fn renewed_certificate_is_used_once_both_files_fit() {
    let (place, old, new) = (Place::new(), identity(), identity());
    let agent = place.start("one", &["--config", &configure(&place, &old, "https = '127.0.0.1:0'")]);
    let mut open = connect(&agent, &old, None);
    let index = agent.get("/v1/catalog/services").index.unwrap();
    assert_eq!(
        head(&mut open, &format!("/v1/catalog/services?index={index}&wait=400ms")).unwrap(),
        "HTTP/1.1 200 OK"
    );

    write_certificate(&place, "cert.pem", &new);
    assert!(is_served(connect(&agent, &old, None)));
    write_key(&place, &new);
    assert!(is_served(connect(&agent, &new, None)));
    assert!(!is_served(connect(&agent, &old, None)));
    std::fs::remove_file(place.path("key.pem")).unwrap();
    assert!(is_served(connect(&agent, &new, None)));
    assert!(is_served(open));
}

#[test]
fn clients_need_a_certificate_from_the_present_authority() {
    let (place, server, first, second) = (Place::new(), identity(), identity(), identity());
    write_certificate(&place, "ca.pem", &first);
    let lines = format!("https = '127.0.0.1:0'\nhttps_client_ca_file = {:?}", place.path("ca.pem"));
    let agent = place.start("one", &["--config", &configure(&place, &server, &lines)]);
    let admitted =
        || [None, Some(&first), Some(&second)].map(|client| is_served(connect(&agent, &server, client)));
    assert_eq!(admitted(), [false, true, false]);
    assert!(poll(PATIENCE, || agent.log().contains("a current client certificate").then_some(())).is_some());
    write_certificate(&place, "ca.pem", &second);
    assert_eq!(admitted(), [false, false, true]);
}

#[test]
fn https_is_guarded_like_http() {
    let (place, server) = (Place::new(), identity());
    for (lines, expected) in [
        ("https = '127.0.0.1:8500'\nhttp = '127.0.0.1:8500'", "another address or port than that of http"),
        ("https = '0.0.0.0:8501'\nhttp_allow_remote = true", "http_token_file or https_client_ca_file"),
        (
            "https = '127.0.0.1:8501'\nenable_script_checks = true",
            "https = 127.0.0.1:8501 accepts every user",
        ),
        (
            "https = '127.0.0.1:8501'\nhttps_client_ca_file = '/dev/null'",
            "/dev/null: expected a regular file",
        ),
    ] {
        let done = finish(
            &["config", "check", "--no-persist", "--config", &configure(&place, &server, lines)]
                .map(str::to_owned),
        );
        assert!(done.code == Some(2) && done.err.contains(expected), "{}", done.err);
    }
}

#[test]
fn pods_command_suggests_ca_file_for_a_server_of_an_unknown_issuer() {
    let place = Place::new();
    let config = configure(&place, &identity(), "https = '127.0.0.1:0'");
    let agent = place.start("one", &["--config", &config]);
    let address = agent.printed.iter().find_map(|line| line.split_once("https://")).unwrap().1.trim();
    // With credentials of its own, the command does not use those of a pod in which the test may run.
    let (server, token) = (format!("https://{address}"), place.path("token"));
    std::fs::write(&token, "any").unwrap();
    let line = [
        "pods",
        "--dry-run",
        "--node-name",
        "one",
        "--server",
        &server,
        "--token-file",
        token.to_str().unwrap(),
    ];
    let done = finish(&line.map(str::to_owned));
    assert!(done.err.contains("UnknownIssuer") && done.err.contains("--ca-file"), "{}", done.err);
}
