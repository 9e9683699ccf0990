//! Parks requests that wait for a long time, to save memory.
//!
//! Tools keep a blocking query open for every service that they know, so most connections of an agent are
//! idle for minutes. Meanwhile hyper holds two buffers of 8 KiB per connection. A request that is not
//! answered soon is therefore removed from its hyper connection, which is dropped. Only the socket and the
//! pending answer are kept. When the answer is ready, a new hyper connection is created on the socket. It
//! reads a stand-in request and writes the answer to it.

use bytes::{Bytes, BytesMut};
use http::{Method, Request, Version, header};
use hyper::body::{Body as _, Incoming};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

/// Requests that take longer than this are parked.
const PATIENCE: Duration = Duration::from_millis(50);
/// Maximum number of bytes that a client may send while its request is parked. More bytes end the connection.
const AHEAD_BYTES_MAX: usize = 16 << 10;
/// The stand-in for a parked request. It is never passed to the API.
const STAND_IN: &[u8] = b"GET / HTTP/1.1\r\nhost: x\r\n\r\n";

/// Whether a request may be parked: it can wait for long, and has no body left to read.
pub(super) fn may_be_parked(request: &Request<Incoming>) -> bool {
    request.method() == Method::GET
        && request.version() == Version::HTTP_11
        && request.body().is_end_stream()
        && !request.headers().contains_key(header::CONNECTION)
        && !request.headers().contains_key(header::EXPECT)
}

enum ParkingSlot<F> {
    Empty,
    /// A pending answer and the time since when it is pending. It is polled by its connection.
    Waiting(Pin<Box<F>>, Instant),
    /// The answer was taken for parking.
    Taken,
}

/// Holds the pending answer of the current request.
pub(super) struct Flight<F>(Arc<Mutex<ParkingSlot<F>>>);

impl<F> Clone for Flight<F> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<F: Future> Flight<F> {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(ParkingSlot::Empty)))
    }

    fn lock(&self) -> MutexGuard<'_, ParkingSlot<F>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for the answer. While it is pending, [`Self::poll_overdue`] can take it.
    pub(super) async fn answer(&self, answer: F) -> F::Output {
        let mut answer = Box::pin(answer);
        // Most answers are ready at the first poll and need not be stored.
        if let Poll::Ready(ready) = std::future::poll_fn(|cx| Poll::Ready(answer.as_mut().poll(cx))).await {
            return ready;
        }
        *self.lock() = ParkingSlot::Waiting(answer, Instant::now());
        std::future::poll_fn(|cx| {
            let mut place = self.lock();
            let ParkingSlot::Waiting(answer, _) = &mut *place else { return Poll::Pending };
            let ready = std::task::ready!(answer.as_mut().poll(cx));
            *place = ParkingSlot::Empty;
            Poll::Ready(ready)
        })
        .await
    }

    /// Returns an answer that has been pending for too long. Must be called by the task that polls the
    /// connection, after polling it. An answer is not returned while the socket is `full`, because dropping
    /// the connection would lose unsent data of a previous answer.
    pub(super) fn poll_overdue(
        &self,
        timer: &mut Option<Pin<Box<Sleep>>>,
        full: &AtomicBool,
        cx: &mut Context<'_>,
    ) -> Poll<Pin<Box<F>>> {
        let mut place = self.lock();
        let ParkingSlot::Waiting(_, since) = &*place else {
            *timer = None;
            return Poll::Pending;
        };
        let due = *since + PATIENCE;
        let sleep = timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(due)));
        if sleep.deadline() != due {
            sleep.as_mut().reset(due);
        }
        std::task::ready!(sleep.as_mut().poll(cx));
        if full.load(Ordering::Relaxed) {
            *place = match std::mem::replace(&mut *place, ParkingSlot::Empty) {
                ParkingSlot::Waiting(answer, _) => ParkingSlot::Waiting(answer, Instant::now()),
                other => other,
            };
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        *timer = None;
        match std::mem::replace(&mut *place, ParkingSlot::Taken) {
            ParkingSlot::Waiting(answer, _) => Poll::Ready(answer),
            ParkingSlot::Empty | ParkingSlot::Taken => Poll::Pending,
        }
    }
}

/// A socket with data that was already read from it.
pub(super) struct BufferedSocket<S> {
    read: Bytes,
    stream: S,
    /// Whether the last write found the socket's buffer full.
    full: Arc<AtomicBool>,
}

impl<S: AsyncRead + Unpin> BufferedSocket<S> {
    pub(super) fn new(stream: S) -> Self {
        Self { read: Bytes::new(), stream, full: Arc::default() }
    }

    /// Whether the socket's buffer is full, as a shared flag.
    pub(super) fn full(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.full)
    }

    /// Puts back data that a connection has read ahead.
    pub(super) fn unread(&mut self, ahead: &Bytes) {
        if !ahead.is_empty() {
            self.read = Bytes::from([&ahead[..], &self.read[..]].concat());
        }
    }

    /// Makes the stand-in request the next data to be read.
    pub(super) fn stand_in(&mut self) {
        self.unread(&Bytes::from_static(STAND_IN));
    }

    /// Returns when the client has disconnected. Data that it sends meanwhile is kept.
    pub(super) async fn closed(&mut self) {
        let mut ahead = BytesMut::new();
        loop {
            let mut byte = [0; 32];
            match self.stream.read(&mut byte).await {
                Ok(0) | Err(_) => return,
                Ok(n) => ahead.extend_from_slice(&byte[..n]),
            }
            self.read = Bytes::from([&self.read[..], &ahead[..]].concat());
            ahead.clear();
            if self.read.len() > AHEAD_BYTES_MAX {
                return;
            }
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for BufferedSocket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.read.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, into);
        }
        let n = self.read.len().min(into.remaining());
        into.put_slice(&self.read.split_to(n));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for BufferedSocket<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.full.store(written.is_pending(), Ordering::Relaxed);
        written
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, parts);
        self.full.store(written.is_pending(), Ordering::Relaxed);
        written
    }
    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt as _;

    #[tokio::test]
    async fn closes_a_parked_connection_after_too_much_data() {
        let (mut client, served) = tokio::io::duplex(1 << 10);
        let mut socket = BufferedSocket::new(served);
        let sends = async {
            client.write_all(&[b'x'; AHEAD_BYTES_MAX]).await.expect("is read");
            std::future::pending::<()>().await;
        };
        let soon = Duration::from_millis(200);
        let closed = async { tokio::time::timeout(soon, socket.closed()).await };
        tokio::select! {
            () = sends => {}
            closed = closed => assert!(closed.is_err(), "as much as it may"),
        }
        client.write_all(b"x").await.expect("is read");
        tokio::time::timeout(Duration::from_secs(10), socket.closed()).await.expect("it is given up");
        assert_eq!(socket.read.len(), AHEAD_BYTES_MAX + 1);
    }
}
