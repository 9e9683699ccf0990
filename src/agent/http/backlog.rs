//! Bounds the memory of the responses that clients have not read yet.
//!
//! A connection whose socket is full enters its response here. Buffers that responses share count once, so a thousand readers
//! of one list cost as much as one. Over the limit, the connections that have been here longest are closed. Nobody waits for room,
//! and a client that reads at once never appears here.

use crate::serve::api::SharedBuffers;
use crate::serve::pools::{PoolClient, PoolMeter};
use axum::body::{Body, HttpBody as _};
use http::Response;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;

/// The limit, besides the largest response.
const BYTES_MAX: usize = 64 << 20;
/// What hyper buffers of a stream.
const STREAM_BYTES: usize = 400 << 10;

/// The memory that one response holds.
#[derive(Clone)]
enum ResponseMemory {
    Own(usize),
    Shared(SharedBuffers),
}

struct SlowReader {
    responses: Vec<ResponseMemory>,
    bytes: usize,
    waker: Waker,
}

#[derive(Default)]
struct BacklogLedger {
    /// By ticket, so the oldest comes first.
    readers: BTreeMap<u64, SlowReader>,
    /// The number of responses with each shared buffer.
    buffers: BTreeMap<(usize, usize), usize>,
    bytes: usize,
    last_ticket: u64,
}

impl BacklogLedger {
    fn add(&mut self, ticket: u64, memory: ResponseMemory) {
        let Some(reader) = self.readers.get_mut(&ticket) else { return };
        match &memory {
            ResponseMemory::Own(bytes) => {
                reader.bytes += bytes;
                self.bytes += bytes;
            }
            ResponseMemory::Shared(SharedBuffers(buffers)) => {
                for &(address, bytes) in buffers.iter() {
                    let count = self.buffers.entry((address, bytes)).or_default();
                    self.bytes += if *count == 0 { bytes } else { 0 };
                    reader.bytes += bytes;
                    *count += 1;
                }
            }
        }
        reader.responses.push(memory);
    }

    fn remove(&mut self, ticket: u64) -> Option<Waker> {
        let reader = self.readers.remove(&ticket)?;
        for memory in reader.responses {
            match memory {
                ResponseMemory::Own(bytes) => self.bytes -= bytes,
                ResponseMemory::Shared(SharedBuffers(buffers)) => {
                    for &(address, bytes) in buffers.iter() {
                        if let Entry::Occupied(count) =
                            self.buffers.entry((address, bytes)).and_modify(|count| *count -= 1)
                            && *count.get() == 0
                        {
                            count.remove();
                            self.bytes -= bytes;
                        }
                    }
                }
            }
        }
        Some(reader.waker)
    }

    fn shed(&mut self) {
        while self.bytes > BYTES_MAX
            && self.readers.values().all(|reader| self.bytes - BYTES_MAX > reader.bytes)
            && let Some(&oldest) = self.readers.keys().next()
            && let Some(waker) = self.remove(oldest)
        {
            waker.wake();
        }
    }
}

/// The unread responses of all connections.
pub(super) struct ResponseBacklog {
    ledger: Mutex<BacklogLedger>,
    meter: Arc<PoolMeter>,
}

impl ResponseBacklog {
    pub(super) fn new(meter: &Arc<PoolMeter>) -> Self {
        meter.set(0, BYTES_MAX);
        Self { ledger: Mutex::default(), meter: Arc::clone(meter) }
    }

    /// Counts a connection that was closed because it could not stay.
    pub(super) fn count_eviction(&self, client: PoolClient) {
        self.meter.count_eviction(client);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Default)]
struct UnsentResponses {
    /// The last response, which may still be on its way, and those before it that the socket has not taken.
    list: Vec<ResponseMemory>,
    /// The connection's entry in the ledger, and how much of the list that has.
    entered: Option<(u64, usize)>,
}

/// The part of one connection in the backlog.
pub(super) struct BacklogShare<'a> {
    backlog: &'a ResponseBacklog,
    unsent: Mutex<UnsentResponses>,
}

impl<'a> BacklogShare<'a> {
    pub(super) fn new(backlog: &'a ResponseBacklog) -> Self {
        Self { backlog, unsent: Mutex::default() }
    }

    /// Call this before each response is sent. `is_full` says whether earlier ones still wait for the socket.
    pub(super) fn begin(&self, response: &Response<Body>, is_full: bool) {
        let memory = match (response.extensions().get::<SharedBuffers>(), response.body().size_hint().exact())
        {
            (Some(buffers), _) => ResponseMemory::Shared(buffers.clone()),
            (None, Some(bytes)) => ResponseMemory::Own(bytes.min(u32::MAX.into()) as usize),
            (None, None) => ResponseMemory::Own(STREAM_BYTES),
        };
        let mut unsent = lock(&self.unsent);
        if !is_full {
            self.leave(&mut unsent);
            unsent.list.clear();
        }
        unsent.list.push(memory);
    }

    /// Call this after each poll of the connection. Returns `false` if it has to be closed.
    pub(super) fn may_stay(&self, is_full: bool, waker: &Waker) -> bool {
        let mut unsent = lock(&self.unsent);
        if !is_full {
            self.leave(&mut unsent);
            return true;
        }
        let mut ledger = lock(&self.backlog.ledger);
        let (ticket, entered) = unsent.entered.unwrap_or_else(|| {
            let ticket = ledger.last_ticket + 1;
            ledger.last_ticket = ticket;
            ledger
                .readers
                .insert(ticket, SlowReader { responses: Vec::new(), bytes: 0, waker: waker.clone() });
            (ticket, 0)
        });
        for memory in &unsent.list[entered..] {
            ledger.add(ticket, memory.clone());
            ledger.shed();
        }
        self.backlog.meter.set(ledger.bytes, BYTES_MAX);
        unsent.entered = Some((ticket, unsent.list.len()));
        ledger.readers.contains_key(&ticket)
    }

    fn leave(&self, unsent: &mut UnsentResponses) {
        if let Some((ticket, _)) = unsent.entered.take() {
            let mut ledger = lock(&self.backlog.ledger);
            ledger.remove(ticket);
            self.backlog.meter.set(ledger.bytes, BYTES_MAX);
        }
    }
}

impl Drop for BacklogShare<'_> {
    fn drop(&mut self) {
        self.leave(&mut lock(&self.unsent));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Readers that each stall on buffers of 1 MiB with these addresses. Returns which of them may stay.
    fn survivors(lists: impl Iterator<Item = Vec<usize>>) -> Vec<usize> {
        let backlog = ResponseBacklog::new(&Arc::default());
        let stall = |addresses: Vec<usize>| {
            let mut response = Response::new(Body::empty());
            response
                .extensions_mut()
                .insert(SharedBuffers(addresses.into_iter().map(|address| (address, 1 << 20)).collect()));
            let share = BacklogShare::new(&backlog);
            share.begin(&response, false);
            assert!(share.may_stay(true, Waker::noop()), "the newest reader is never dropped");
            share
        };
        let shares: Vec<_> = lists.map(stall).collect();
        let staying = (0..shares.len()).filter(|at| shares[*at].may_stay(true, Waker::noop())).collect();
        drop(shares);
        let ledger = lock(&backlog.ledger);
        assert_eq!((ledger.bytes, ledger.buffers.len(), ledger.readers.len()), (0, 0, 0));
        staying
    }

    #[test]
    fn oldest_readers_are_dropped_at_the_limit() {
        assert_eq!(survivors((0..100).map(|reader| vec![reader])), Vec::from_iter(35..100));
    }

    #[test]
    fn shared_buffers_count_once_however_large_the_response_is() {
        assert_eq!(survivors((0..50).map(|version| (version..version + 300).collect())).len(), 50);
    }
}
