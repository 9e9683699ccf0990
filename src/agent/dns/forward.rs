//! Forwards queries to recursors.
//!
//! The recursors are tried in order, each with a timeout. Each query has a random source port and a random id
//! (RFC 5452). An error response counts as a failure, and the next recursor is tried.

use super::DnsServerState;
use crate::serve::dns::{Transport, is_answer_to};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

const MESSAGE_BYTES_MAX: usize = 65_535;

/// Returns the first successful response with the id of `message`, or `None` if all recursors fail.
/// `transport` is the client's transport: for TCP, truncated responses are fetched again over TCP.
pub(super) async fn ask(shared: &DnsServerState, message: &[u8], transport: Transport) -> Option<Vec<u8>> {
    let own_number = message.get(..2)?.to_vec();
    let mut question = message.to_vec();
    for recursor in &shared.options.recursors {
        question[..2].copy_from_slice(&rand::random::<u16>().to_be_bytes());
        let asked = one(*recursor, &question, transport);
        let error = match tokio::time::timeout(shared.options.recursor_timeout, asked).await {
            Ok(Ok(mut answer)) => {
                answer[..2].copy_from_slice(&own_number);
                // Set the flag "recursion available".
                answer[3] |= 0x80;
                return Some(answer);
            }
            Ok(Err(error)) => error,
            Err(_) => io::ErrorKind::TimedOut.into(),
        };
        shared.metrics.recursor_failed();
        tracing::debug!(%recursor, %error, "a recursor failed to answer");
    }
    None
}

async fn one(recursor: SocketAddr, question: &[u8], transport: Transport) -> io::Result<Vec<u8>> {
    let answer = over_udp(recursor, question).await?;
    let cut = answer[2] & 0x02 != 0;
    if cut && transport == Transport::Tcp {
        return over_tcp(recursor, question).await;
    }
    Ok(answer)
}

async fn over_udp(recursor: SocketAddr, question: &[u8]) -> io::Result<Vec<u8>> {
    let own: SocketAddr = match recursor {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = UdpSocket::bind(own).await?;
    socket.connect(recursor).await?;
    socket.send(question).await?;
    let mut buffer = vec![0; MESSAGE_BYTES_MAX];
    loop {
        let length = socket.recv(&mut buffer).await?;
        let answer = &buffer[..length];
        if is_answer_to(answer, question) {
            return Ok(answer.to_vec());
        }
        // An error response with this id is the final response of this server. Ignore any other datagram: it
        // does not come from the server.
        if length >= 12 && answer[..2] == question[..2] && answer[2] & 0x80 != 0 && answer[3] & 0x0f != 0 {
            return Err(io::Error::other(format!("it answered with code {}", answer[3] & 0x0f)));
        }
    }
}

async fn over_tcp(recursor: SocketAddr, question: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(recursor).await?;
    let length = u16::try_from(question.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
    stream.write_all(&[&length.to_be_bytes(), question].concat()).await?;
    let mut answer = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut answer).await?;
    if is_answer_to(&answer, question) {
        return Ok(answer);
    }
    Err(io::Error::other("it answered something else"))
}
