//! Moves the bytes of one connection in both directions, and passes on how each side ends.
//!
//! All connections share one [`TransferSpace`]. A direction keeps only what its reader did not take, and reads nothing more until that is
//! written. So an idle connection needs no buffer at all.
//!
//! A FIN is passed on as a FIN, and anything else as a reset. Both sockets have a linger time of zero until both sides have ended
//! cleanly. Dropping a link therefore resets them and discards their queues, and so does the death of the process.
//!
//! A reset after a FIN takes nothing back. A kernel forgets a closed socket after a minute, and then answers a probe with a reset,
//! although a slow reader may still have much to read.

use super::transfer::TransferSpace;
use mio::event::Event;
use mio::net::TcpStream;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use socket2::SockRef;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::Shutdown;
use std::os::fd::AsFd as _;

/// The reads of one direction before other connections get their turn.
const READS_PER_TURN: usize = 4;

/// One of a link's two sockets.
#[derive(Debug)]
pub(super) struct LinkEnd {
    pub(super) stream: TcpStream,
    /// What is still to be written to it, and how much of that has been.
    backlog: (Box<[u8]>, usize),
    /// The first byte of the backlog is to be sent as urgent data.
    is_backlog_urgent: bool,
    is_readable: bool,
    /// Its last read was large.
    is_spliced: bool,
    /// It may have sent urgent data that is not read yet.
    has_urgent_byte: bool,
    /// Something other than plain data has arrived, so a short read does not show that nothing is left.
    needs_full_read: bool,
    /// Its FIN has arrived before any error, so what it has sent is complete.
    is_complete: bool,
    /// All that it has sent is read.
    is_exhausted: bool,
    /// It has got a FIN from the proxy.
    is_shut: bool,
    pub(super) is_broken: bool,
    /// Bytes were written to it, and none were read since.
    pub(super) is_awaited: bool,
    has_sent_bytes: bool,
}

impl LinkEnd {
    pub(super) fn new(stream: TcpStream) -> Self {
        Self {
            stream,
            backlog: Default::default(),
            is_backlog_urgent: false,
            is_readable: false,
            is_spliced: false,
            has_urgent_byte: false,
            needs_full_read: false,
            is_complete: false,
            is_exhausted: false,
            is_shut: false,
            is_broken: false,
            is_awaited: false,
            has_sent_bytes: false,
        }
    }

    pub(super) fn note_event(&mut self, event: &Event) {
        self.is_broken |= event.is_error();
        self.is_complete |= event.is_read_closed() && !self.is_broken;
        self.has_urgent_byte |= event.is_priority();
        self.needs_full_read |= event.is_read_closed() || event.is_error() || event.is_priority();
        self.is_readable |= event.is_readable() || self.needs_full_read;
    }

    /// Whether it has sent a FIN or a reset.
    pub(super) const fn has_ended(&self) -> bool {
        self.is_complete || self.is_broken
    }

    /// Whether it has sent a reset without a FIN before it.
    pub(super) const fn has_aborted(&self) -> bool {
        self.is_broken && !self.is_complete
    }

    /// Whether the proxy holds bytes that its socket has not taken.
    pub(super) const fn has_backlog(&self) -> bool {
        !self.backlog.0.is_empty()
    }

    /// Also returns whether the first byte is urgent. No other can be, because a read stops before an urgent byte.
    fn read(&mut self, buffer: &mut [u8]) -> (io::Result<usize>, bool) {
        let was_pending = self.has_urgent_byte && self.is_urgent_byte_pending();
        let result = self.stream.read(buffer);
        self.has_urgent_byte = was_pending && self.is_urgent_byte_pending();
        (result, was_pending && !self.has_urgent_byte)
    }

    fn is_urgent_byte_pending(&self) -> bool {
        let mut polled = [PollFd::new(self.stream.as_fd(), PollFlags::POLLPRI)];
        poll(&mut polled, PollTimeout::ZERO).is_ok()
            && polled[0].revents().is_some_and(|events| events.contains(PollFlags::POLLPRI))
    }

    /// Returns how many bytes the socket took.
    fn write(&mut self, bytes: &[u8]) -> usize {
        let result = self.stream.write(bytes);
        self.note_write(result)
    }

    fn note_write(&mut self, result: io::Result<usize>) -> usize {
        match result {
            Ok(count) => {
                self.is_awaited = true;
                count
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
            Err(_) => {
                // The write has taken the error, so a read would now end like a FIN.
                (self.is_broken, self.is_readable, self.needs_full_read) = (true, true, true);
                0
            }
        }
    }

    /// Returns whether the backlog is empty now.
    fn flush(&mut self) -> bool {
        let (bytes, mut written) = std::mem::take(&mut self.backlog);
        if self.is_backlog_urgent {
            written = self.note_write(SockRef::from(&self.stream).send_out_of_band(&bytes[..1]));
            self.is_backlog_urgent = written == 0;
        }
        if written < bytes.len() && !self.is_backlog_urgent {
            written += self.write(&bytes[written..]);
        }
        if written < bytes.len() {
            self.backlog = (bytes, written);
        }
        self.backlog.0.is_empty()
    }
}

/// What a link needs next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ByteLinkState {
    /// An event of one of its sockets.
    Waiting,
    /// Another turn.
    Busy,
    /// One end is gone. The link ends once the other has what came before, such as an error message.
    Draining,
    /// It can be dropped.
    Ended,
}

#[derive(Debug)]
pub(super) struct ByteLink {
    pub(super) caller: LinkEnd,
    pub(super) server: LinkEnd,
}

impl ByteLink {
    /// Moves what can be moved without waiting.
    pub(super) fn pump(&mut self, space: &mut TransferSpace) -> ByteLinkState {
        let Self { caller, server } = self;
        let has_more = pump(caller, server, space) | pump(server, caller, space);
        if caller.is_broken && server.is_broken {
            return ByteLinkState::Ended;
        }
        if !caller.is_broken && !server.is_broken && caller.is_exhausted && server.is_exhausted {
            for end in [caller, server] {
                SockRef::from(&end.stream).set_linger(None).ok();
            }
            return ByteLinkState::Ended;
        }
        pass_fin(caller, server);
        pass_fin(server, caller);
        match () {
            () if has_more => ByteLinkState::Busy,
            () if caller.is_broken || server.is_broken => ByteLinkState::Draining,
            () => ByteLinkState::Waiting,
        }
    }

    /// Whether the server has reset a connection on which its caller could still expect something. A server that writes to a caller
    /// that has gone gets a reset itself, and does not count.
    pub(super) const fn has_server_aborted(&self) -> bool {
        self.server.has_aborted() && !self.caller.is_broken
    }

    /// Whether the server has ended the connection first, and has never sent a byte.
    pub(super) const fn has_lost_its_reader(&self) -> bool {
        self.server.is_exhausted && !self.server.has_sent_bytes && !self.caller.has_ended()
    }

    /// While the link is draining: the end that is gone, and the other.
    const fn gone_and_left(&self) -> (&LinkEnd, &LinkEnd) {
        if self.server.is_broken { (&self.server, &self.caller) } else { (&self.caller, &self.server) }
    }

    /// The bytes for the end that is left that are not in its socket yet. `None` if there are none, and no more will come.
    pub(super) fn remainder(&self) -> Option<usize> {
        let (gone, left) = self.gone_and_left();
        (!gone.is_exhausted).then_some(left.backlog.0.len() - left.backlog.1)
    }

    /// Whether the end that is left has sent bytes that nobody will take.
    pub(super) fn has_undeliverable_bytes(&self) -> bool {
        let (gone, left) = self.gone_and_left();
        !gone.backlog.0.is_empty() || left.stream.peek(&mut [0]).is_ok_and(|count| count > 0)
    }

    /// Call it once the end that is left has everything. A complete stream then ends without a reset.
    pub(super) fn finish_draining(&self) {
        let (gone, left) = self.gone_and_left();
        if gone.is_complete && !self.has_undeliverable_bytes() {
            SockRef::from(&left.stream).set_linger(None).ok();
        }
    }
}

/// Returns whether there may be more to move at once.
fn pump(from: &mut LinkEnd, to: &mut LinkEnd, space: &mut TransferSpace) -> bool {
    for _ in 0..READS_PER_TURN {
        if to.is_broken || !to.flush() || !from.is_readable || from.is_exhausted {
            return false;
        }
        let is_spliced = from.is_spliced && !from.needs_full_read;
        let (result, is_urgent) =
            if is_spliced { (space.fill_pipe(&from.stream), false) } else { from.read(&mut space.buffer) };
        let count = match result {
            Ok(count @ 1..) => count,
            // An urgent byte before a FIN looks like the end too.
            Ok(0) if is_spliced => {
                from.needs_full_read = true;
                continue;
            }
            Ok(0) => {
                (from.is_exhausted, from.is_complete) = (true, from.is_complete || !from.is_broken);
                continue;
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                from.is_readable = false;
                continue;
            }
            // Bytes can be left behind an urgent one, so only a plain read shows the end.
            Err(_) => {
                (from.is_exhausted, from.is_broken, from.needs_full_read) = (!is_spliced, true, true);
                continue;
            }
        };
        from.is_readable =
            is_spliced || count == space.buffer.len() || from.needs_full_read || !space.trusts_short_reads;
        from.is_spliced = space.splices_after(count);
        (from.is_awaited, from.has_sent_bytes) = (false, true);
        let rest = if is_spliced {
            let (result, rest) = space.empty_pipe(&to.stream, count);
            to.note_write(result);
            rest
        } else {
            let written = if is_urgent { 0 } else { to.write(&space.buffer[..count]) };
            space.buffer[written..count].into()
        };
        (to.backlog, to.is_backlog_urgent) = ((rest, 0), is_urgent);
    }
    true
}

fn pass_fin(from: &LinkEnd, to: &mut LinkEnd) {
    if from.is_exhausted && from.is_complete && !to.is_shut {
        // A socket that is broken says so in an event.
        to.stream.shutdown(Shutdown::Write).ok();
        (to.is_shut, to.is_awaited) = (true, true);
    }
}
