//! Receives and sends several datagrams with one system call. Other systems than Linux need a call for each.

use std::io;
use std::net::SocketAddr;
use tokio::net::UdpSocket;

/// Divides `buffer` into parts of `size` bytes, and receives a datagram into each while there are any. Adds their lengths and senders
/// to `received`.
#[cfg(target_os = "linux")]
pub(crate) fn receive(
    socket: &UdpSocket,
    buffer: &mut [u8],
    size: usize,
    received: &mut Vec<(usize, SocketAddr)>,
) -> io::Result<()> {
    use nix::sys::socket::{MsgFlags, MultiHeaders, SockaddrStorage, recvmmsg};
    use std::os::fd::AsRawFd as _;

    let mut parts: Vec<_> = buffer.chunks_mut(size).map(|part| [io::IoSliceMut::new(part)]).collect();
    let room = parts.len();
    let mut headers = MultiHeaders::<SockaddrStorage>::preallocate(room, None);
    socket.try_io(tokio::io::Interest::READABLE, || {
        for message in recvmmsg(socket.as_raw_fd(), &mut headers, &mut parts, MsgFlags::empty(), None)? {
            let from = message.address.and_then(|from| match from.as_sockaddr_in() {
                Some(from) => Some((*from).into()),
                None => Some((*from.as_sockaddr_in6()?).into()),
            });
            received.push((message.bytes, from.ok_or(io::ErrorKind::InvalidData)?));
        }
        // A short batch has emptied the socket, so no further call has to find that out.
        if received.len() < room { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
    })
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn receive(
    socket: &UdpSocket,
    buffer: &mut [u8],
    size: usize,
    received: &mut Vec<(usize, SocketAddr)>,
) -> io::Result<()> {
    for part in buffer.chunks_mut(size) {
        received.push(socket.try_recv_from(part)?);
    }
    Ok(())
}

/// Sends the first of `datagrams` or more, and returns how many. It fails instead of waiting for room.
pub(crate) fn send(socket: &UdpSocket, datagrams: &[(Vec<u8>, SocketAddr)]) -> io::Result<usize> {
    #[cfg(target_os = "linux")]
    if datagrams.len() > 1 {
        // With nix, counting what was sent would read uninitialised memory.
        use rustix::net::{MMsgHdr, SendAncillaryBuffer, SendFlags, SocketAddrAny, sendmmsg};

        let parts = datagrams.iter().map(|(bytes, to)| {
            (SocketAddrAny::from(*to), [io::IoSlice::new(bytes)], SendAncillaryBuffer::default())
        });
        let mut parts: Vec<_> = parts.collect();
        let headers = parts.iter_mut().map(|(to, bytes, control)| MMsgHdr::new_with_addr(to, bytes, control));
        return Ok(sendmmsg(socket, &mut Vec::from_iter(headers), SendFlags::empty())?);
    }
    let Some((bytes, to)) = datagrams.first() else { return Ok(0) };
    socket2::SockRef::from(socket).send_to(bytes, &(*to).into()).and(Ok(1))
}
