//! TCP checks, with and without TLS.

use super::targets::{Identity, answering_with_tls, hanging, resetting};
use super::*;
use rcgen::{BasicConstraints, CertificateParams, IsCa};

fn plain(address: impl ToString) -> CheckTarget {
    CheckTarget::Tcp { address: address.to_string(), tls: None }
}

fn with_tls(address: impl ToString, tls: CheckTls) -> CheckTarget {
    CheckTarget::Tcp { address: address.to_string(), tls: Some(tls) }
}

#[tokio::test]
async fn open_port_is_passing() {
    let addr = hanging().await;
    let wanted = format!("TCP connect {addr}: Success");
    assert_finding(&found(plain(addr)).await, CheckStatus::Passing, &wanted);
    let named = format!("localhost:{}", addr.port());
    assert_eq!(found(plain(named)).await.status, CheckStatus::Passing);
    let in_brackets = format!("[127.0.0.1]:{}", addr.port());
    assert_eq!(found(plain(in_brackets)).await.status, CheckStatus::Passing);
}

#[tokio::test]
async fn closed_port_is_critical() {
    let addr = closed_port();
    let wanted = format!("dial tcp {addr}: connect: connection refused");
    assert_finding(&found(plain(addr)).await, CheckStatus::Critical, &wanted);
}

#[tokio::test]
async fn error_names_an_invalid_address() {
    let wanted = r#"address "nothing": expected host:port"#;
    assert_finding(&found(plain("nothing")).await, CheckStatus::Critical, wanted);
    // `.invalid` names never resolve (RFC 6761), and this label is longer than DNS allows.
    let absent = format!("{}.invalid:1", "x".repeat(64));
    assert_critical(&found(plain(absent)).await, "dial tcp: lookup xxx");
}

#[tokio::test]
async fn certificates_are_verified() {
    let identity = Identity::new();
    let addr = answering_with_tls(&identity, "").await;
    let wanted = format!("TCP+TLS connect {addr}: Success");
    let skips = found(with_tls(addr, any_certificate())).await;
    assert_finding(&skips, CheckStatus::Passing, &wanted);

    let unknown = active_check(with_tls(addr, certificate_of("good.example")), PATIENCE);
    let nobody = Context { roots: super::super::tls::Roots::of(Vec::new()), ..Context::new() };
    assert_critical(&run(&unknown, &nobody).await, "tls: invalid peer certificate: UnknownIssuer");
    assert_critical(&run(&unknown, &nobody).await, "SSL_CERT_FILE");
    assert_finding(&run(&unknown, &identity.trusted()).await, CheckStatus::Passing, &wanted);

    let other = active_check(with_tls(addr, certificate_of("other.example")), PATIENCE);
    assert_critical(&run(&other, &identity.trusted()).await, "not valid for name \"other.example\"");
    assert_critical(&run(&other, &identity.trusted()).await, "tls_server_name");
    let address = active_check(with_tls(addr, CheckTls::default()), PATIENCE);
    assert_critical(&run(&address, &identity.trusted()).await, "tls: invalid peer certificate");
}

#[tokio::test]
async fn accepts_a_trusted_certificate_that_may_issue_others() {
    let may_issue = |params: &mut CertificateParams| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let run_for = async |identity: &Identity, name: &str, context: &Context| {
        let addr = answering_with_tls(identity, "").await;
        run(&active_check(with_tls(addr, certificate_of(name)), PATIENCE), context).await
    };
    let identity = Identity::with(may_issue);
    let finding = run_for(&identity, "good.example", &identity.trusted()).await;
    assert_eq!(finding.status, CheckStatus::Passing, "{finding:?}");
    assert_critical(&run_for(&identity, "other.example", &identity.trusted()).await, "not valid for name");
    assert_critical(
        &run_for(&identity, "good.example", &Identity::new().trusted()).await,
        "not among the trusted",
    );
    let expired = Identity::with(|params| {
        may_issue(params);
        params.not_after = rcgen::date_time_ymd(2020, 1, 1);
    });
    assert_critical(&run_for(&expired, "good.example", &expired.trusted()).await, "expired");
}

#[tokio::test]
async fn reads_the_certificates_of_the_system() {
    let addr = answering_with_tls(&Identity::new(), "").await;
    let finding = found(with_tls(addr, certificate_of("good.example"))).await;
    assert_critical(&finding, "tls: invalid peer certificate");
}

#[tokio::test]
async fn tls_handshake_times_out() {
    let addr = hanging().await;
    let wanted = format!("dial tcp {addr}: i/o timeout (200ms)");
    assert_finding(&timed_out(with_tls(addr, any_certificate())).await, CheckStatus::Critical, &wanted);
    let reset = found(with_tls(resetting().await, any_certificate())).await;
    assert_critical(&reset, "tls: connection reset by peer");
}
