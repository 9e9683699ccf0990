//! What all connections share to move bytes: one buffer, and one pipe for `splice`.
//!
//! Splicing saves both copies, but takes more system calls, so it pays only for a stream that fills its socket. The pipe is empty
//! between two calls. A pipe for each connection would hold the bytes for a slow reader, but cost two more descriptors.

use mio::net::TcpStream;
use std::cell::OnceCell;
use std::io::{self, PipeReader, PipeWriter, Read as _};
use std::os::fd::AsFd;

/// It is also the most that a direction keeps for a slow reader.
const BUFFER_BYTES: usize = 256 << 10;
/// After a read of this size, the next bytes are spliced.
const SPLICED_FROM: usize = 32 << 10;

#[derive(Debug)]
pub(super) struct TransferSpace {
    pub(super) buffer: Box<[u8]>,
    /// `None` where the kernel cannot splice. It is opened for the first large read, because a user's pipes share a quota.
    pipe: OnceCell<Option<(PipeReader, PipeWriter)>>,
    /// An event says whether a FIN has arrived with the bytes, so a short read shows that nothing is left.
    pub(super) trusts_short_reads: bool,
}

impl TransferSpace {
    /// Older versions of gVisor corrupt spliced bytes, and report no `EPOLLRDHUP`. So only Linux itself gets those shortcuts.
    pub(super) fn new(is_linux: bool) -> Self {
        Self {
            buffer: vec![0; BUFFER_BYTES].into(),
            pipe: if is_linux { OnceCell::new() } else { OnceCell::from(None) },
            trusts_short_reads: is_linux,
        }
    }

    /// Whether to splice the bytes that follow a read of this size.
    pub(super) fn splices_after(&self, count: usize) -> bool {
        count >= SPLICED_FROM && self.pipe.get_or_init(|| open_pipe().ok()).is_some()
    }

    /// Like a read, into the pipe. It stops before an urgent byte. Call [`Self::empty_pipe`] next.
    pub(super) fn fill_pipe(&self, from: &TcpStream) -> io::Result<usize> {
        splice(from, &self.pipe().1, BUFFER_BYTES)
    }

    /// Like a write of the `count` bytes in the pipe. Also returns the bytes that the socket did not take.
    pub(super) fn empty_pipe(&self, to: &TcpStream, count: usize) -> (io::Result<usize>, Box<[u8]>) {
        let mut reader = &self.pipe().0;
        let written = splice(reader, to, count);
        let mut rest = vec![0; count - written.as_ref().unwrap_or(&0)];
        reader.read_exact(&mut rest).expect("the pipe holds what was not written");
        (written, rest.into())
    }

    fn pipe(&self) -> &(PipeReader, PipeWriter) {
        self.pipe.get().and_then(Option::as_ref).expect("bytes are spliced only if there is a pipe")
    }
}

cfg_select! {
    target_os = "linux" => {
        fn open_pipe() -> io::Result<(PipeReader, PipeWriter)> {
            let (reader, writer) = io::pipe()?;
            // A network card's fragment takes a whole page of the pipe. A smaller pipe only needs more calls.
            rustix::pipe::fcntl_setpipe_size(&writer, 4 * BUFFER_BYTES).ok();
            Ok((reader, writer))
        }

        fn splice(from: impl AsFd, to: impl AsFd, count: usize) -> io::Result<usize> {
            Ok(rustix::pipe::splice(from, None, to, None, count, rustix::pipe::SpliceFlags::NONBLOCK)?)
        }
    }
    _ => {
        fn open_pipe() -> io::Result<(PipeReader, PipeWriter)> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn splice(_from: impl AsFd, _to: impl AsFd, _count: usize) -> io::Result<usize> {
            Err(io::ErrorKind::Unsupported.into())
        }
    }
}
