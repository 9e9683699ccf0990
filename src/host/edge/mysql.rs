//! Ends a connection to MySQL or MariaDB so that the server does not count it against this host.
//!
//! These servers block a host after 100 connections that break off during the handshake (`max_connect_errors`). A login that is
//! denied does not count. So a port check that is greeted by such a server logs in as a user who does not exist. Unlike a check that
//! withholds its last ACK, that still shows whether the server hangs. Only a member's first port check of a server since that member
//! started counts as an error.
//!
//! The packets are those of the connection phase in MySQL's client/server protocol.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const USER: &[u8] = b"shoal-port-check";
/// `CLIENT_LONG_PASSWORD`, `CLIENT_PROTOCOL_41`, `CLIENT_SECURE_CONNECTION` and `CLIENT_PLUGIN_AUTH`.
const CAPABILITIES: u32 = 0x1 | 0x200 | 0x8000 | 0x8_0000;
const PROTOCOL_VERSION: u8 = 10;
const UTF8: u8 = 33;
const AUTH_SWITCH: u8 = 0xfe;
const HEADER_BYTES: usize = 4;
/// Servers that are remembered. Beyond that, all are forgotten.
const SERVERS_MAX: usize = 4_096;

static SERVERS: Mutex<BTreeSet<SocketAddr>> = Mutex::new(BTreeSet::new());

fn servers() -> MutexGuard<'static, BTreeSet<SocketAddr>> {
    SERVERS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether the last response from this address was such a server's greeting.
pub(super) fn is_known(address: SocketAddr) -> bool {
    servers().contains(&address)
}

/// Remembers and returns whether the first `bytes` from a server are such a greeting.
pub(crate) fn recognise(address: SocketAddr, bytes: &[u8]) -> bool {
    let is_greeting = matches!(bytes, [length, 0, 0, 0, PROTOCOL_VERSION, b'1'..=b'9', ..]
        if usize::from(*length) + HEADER_BYTES == bytes.len());
    let mut servers = servers();
    if !is_greeting {
        servers.remove(&address);
    } else if servers.insert(address) && servers.len() > SERVERS_MAX {
        *servers = [address].into();
    }
    is_greeting
}

/// Responds to the greeting with an empty password, and waits for the verdict.
pub(super) async fn fail_to_log_in(mut stream: TcpStream) -> io::Result<()> {
    let largest_packet = 1_u32 << 24;
    let login: [&[u8]; 6] = [
        &CAPABILITIES.to_le_bytes(),
        &largest_packet.to_le_bytes(),
        &[UTF8],
        &[0; 23],
        USER,
        b"\0\0mysql_native_password\0",
    ];
    stream.write_all(&packet(1, &login.concat())).await?;
    let mut response = [0; 512];
    let length = stream.read(&mut response).await?;
    // For an unknown user, the server pretends to need the authentication method of some real one.
    if let [_, _, _, sequence, AUTH_SWITCH, method @ ..] = &response[..length] {
        // An Ed25519 signature of another length would count as a broken handshake.
        let password: &[u8] = if method.starts_with(b"client_ed25519") { &[0; 64] } else { &[] };
        stream.write_all(&packet(sequence.wrapping_add(1), password)).await?;
        stream.read(&mut response).await.map(drop)?;
    }
    Ok(())
}

/// The `body` has fewer than 256 bytes.
fn packet(sequence: u8, body: &[u8]) -> Vec<u8> {
    [&[body.len() as u8, 0, 0, sequence], body].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remembers_a_limited_number_of_servers() {
        let greeting = packet(0, b"\x0a8.4.0\0");
        let address = |port| SocketAddr::from(([192, 0, 2, 1], port));

        assert!((0..5_000).all(|port| recognise(address(port), &greeting)));

        assert!(servers().len() <= SERVERS_MAX && is_known(address(4_999)));
        assert!(!recognise(address(4_999), b"SSH-2.0-OpenSSH_10.0\r\n") && !is_known(address(4_999)));
    }
}
