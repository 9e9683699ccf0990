//! TCP checks: connect, optionally with a TLS handshake. No application data is sent, and without TLS the server
//! does not even see the connection.

use super::net::{CheckAddress, Handshake};
use super::{CheckFault, Context, Finding};
use crate::model::{ActiveCheck, CheckTls};

/// Connects and closes the connection.
pub(super) async fn run(
    address: &str,
    with_tls: Option<&CheckTls>,
    check: &ActiveCheck,
    context: &Context,
) -> Finding {
    let connected = tokio::time::timeout(check.timeout, async {
        let endpoint = CheckAddress::parse(address)?;
        #[cfg(test)]
        if let Some(process) = crate::host::edge::simulated() {
            let addr = endpoint.addresses(context).await?[0];
            return process.knock(addr).await.map_err(|error| CheckFault::at("dial tcp", &error));
        }
        match with_tls {
            None => endpoint.connect_with(Handshake::Withheld, context).await.map(drop),
            #[cfg(feature = "agent")]
            Some(with_tls) => {
                let mut stream = super::tls::connect(&endpoint, with_tls, &[], context).await?;
                // Close TLS properly, because servers log an error otherwise.
                let _ = tokio::io::AsyncWriteExt::shutdown(&mut stream).await;
                Ok(())
            }
            #[cfg(not(feature = "agent"))]
            Some(_) => Err(CheckFault::new(super::LEFT_OUT)),
        }
    });
    match connected.await {
        Ok(Ok(())) => {
            let what = if with_tls.is_some() { "TCP+TLS" } else { "TCP" };
            Finding::passing(format!("{what} connect {address}: Success"))
        }
        Ok(Err(fault)) => Finding::critical(fault),
        Err(_) => Finding::critical(format!("dial tcp {address}: {}", CheckFault::timeout(check.timeout))),
    }
}
