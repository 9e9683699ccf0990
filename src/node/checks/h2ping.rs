//! HTTP/2 ping checks (RFC 9113, section 6.7). They send no requests.

use super::net::CheckAddress;
use super::{CheckFault, Context, Finding, fault, tls};
use crate::model::{ActiveCheck, CheckTls};
use h2::{Ping, client};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// Maximum time for closing the connection after a successful ping.
const CLOSE_MAX: Duration = Duration::from_millis(100);

/// Connects, sends one ping and waits for the answer.
pub(super) async fn run(
    address: &str,
    with_tls: Option<&CheckTls>,
    check: &ActiveCheck,
    context: &Context,
) -> Finding {
    let mut is_connected = false;
    let pinged = tokio::time::timeout(check.timeout, async {
        let failed = |fault: CheckFault| CheckFault::new(format!("Failed to dial to {address}: {fault}"));
        let endpoint = CheckAddress::parse(address).map_err(failed)?;
        match with_tls {
            None => {
                let stream = endpoint.connect(context).await.map_err(failed)?;
                is_connected = true;
                ping(stream).await
            }
            Some(with_tls) => {
                let stream = tls::connect(&endpoint, with_tls, &[tls::H2], context).await.map_err(failed)?;
                is_connected = true;
                ping(stream).await
            }
        }
    });
    match pinged.await {
        Ok(Ok(())) => Finding::passing("HTTP2 ping was successful"),
        Ok(Err(fault)) => Finding::critical(fault),
        Err(_) => {
            let what = if is_connected {
                "HTTP2 ping failed".to_owned()
            } else {
                format!("Failed to dial to {address}")
            };
            Finding::critical(format!("{what}: {}", CheckFault::timeout(check.timeout)))
        }
    }
}

async fn ping<S: AsyncRead + AsyncWrite + Unpin>(stream: S) -> Result<(), CheckFault> {
    let failed = |error: h2::Error| CheckFault::new(format!("HTTP2 ping failed: {}", fault::reason(&error)));
    let (requests, mut connection) = client::handshake(stream).await.map_err(failed)?;
    let mut pings =
        connection.ping_pong().ok_or_else(|| CheckFault::new("HTTP2 ping failed: no ping left"))?;
    tokio::select! {
        answered = pings.ping(Ping::opaque()) => answered.map(drop).map_err(failed)?,
        ended = &mut connection => {
            ended.map_err(failed)?;
            return Err(CheckFault::new("HTTP2 ping failed: the connection was closed"));
        }
    }
    drop(requests);
    let _ = tokio::time::timeout(CLOSE_MAX, connection).await;
    Ok(())
}
