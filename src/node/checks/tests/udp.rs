//! UDP checks.

use super::*;
use tokio::net::UdpSocket;

fn target(address: impl ToString) -> CheckTarget {
    CheckTarget::Udp { address: address.to_string() }
}

#[tokio::test]
async fn answer_is_passing() {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("binds");
    let addr = socket.local_addr().expect("is bound");
    tokio::spawn(async move {
        let (_, from) = socket.recv_from(&mut [0; 16]).await.expect("receives");
        socket.send_to(b"here", from).await.expect("sends");
    });
    let wanted = format!("UDP connect {addr}: Success");
    assert_finding(&found(target(addr)).await, CheckStatus::Passing, &wanted);
}

#[tokio::test]
async fn silence_passes_unless_an_answer_is_needed() {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("binds");
    let addr = socket.local_addr().expect("is bound");
    let wanted = format!("read udp {addr}: i/o timeout (200ms)");
    let strict = Context::new().with_udp_needs_answer(true);
    assert_finding(&run(&active_check(target(addr), SHORT), &strict).await, CheckStatus::Critical, &wanted);
    assert_eq!(timed_out(target(addr)).await.status, CheckStatus::Passing);
    assert_eq!(found(target(addr)).await.status, CheckStatus::Passing);
}

#[tokio::test]
async fn closed_udp_port_is_critical() {
    // A socket that is connected to itself keeps its port, and is closed for all others.
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("binds");
    let addr = socket.local_addr().expect("is bound");
    socket.connect(addr).await.expect("connects");
    let wanted = format!("read udp {addr}: connection refused");
    assert_finding(&found(target(addr)).await, CheckStatus::Critical, &wanted);
    assert_critical(&found(target("nothing")).await, "expected host:port");
}
