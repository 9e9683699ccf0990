//! Random streams in both directions, with slow readers, half-closed connections and resets.

use super::{Proxy, register, start};
use crate::support::{PATIENCE, poll};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use shoal::host::os::sock_diag::SocketDiag;
use socket2::SockRef;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// What one end of a connection does.
#[derive(Debug, Clone, Copy)]
struct EndPlan {
    seed: u64,
    bytes: usize,
    /// It resets the connection after its bytes, instead of sending a FIN.
    resets: bool,
    /// It sends only after the other end's FIN.
    responds: bool,
    reads_slowly: bool,
}

/// What one end has got.
#[derive(Debug)]
struct EndOutcome {
    received: Vec<u8>,
    /// It has seen a FIN, and no error.
    looks_complete: bool,
}

impl EndPlan {
    fn draw(rng: &mut SmallRng) -> Self {
        let bytes_max = [1, 100, 70_000, 600_000, 9_000_000][rng.random_range(0..5)];
        Self {
            seed: rng.random(),
            bytes: rng.random_range(0..bytes_max),
            resets: rng.random_ratio(1, 4),
            responds: false,
            reads_slowly: rng.random(),
        }
    }

    fn stream(self) -> Vec<u8> {
        let mut block = [0; 4_099];
        SmallRng::seed_from_u64(self.seed).fill(&mut block[..]);
        let mut bytes = block.repeat(self.bytes / block.len() + 1);
        bytes.truncate(self.bytes);
        bytes
    }

    /// Returns whether all was written.
    fn send(self, mut stream: &TcpStream) -> bool {
        let (mut rng, bytes) = (SmallRng::seed_from_u64(self.seed), self.stream());
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let size_max = [10, 5_000, 700_000][rng.random_range(0..3)];
            let piece = rest.split_off(..rng.random_range(1..size_max).min(rest.len())).unwrap();
            if stream.write_all(piece).is_err() {
                return false;
            }
        }
        true
    }

    fn receive(self, mut stream: &TcpStream, has_reset: &AtomicBool) -> EndOutcome {
        let (mut rng, mut received, mut buffer) =
            (SmallRng::seed_from_u64(self.seed), Vec::new(), vec![0; 300_000]);
        loop {
            if self.reads_slowly && rng.random_ratio(1, 8) {
                std::thread::sleep(Duration::from_millis(rng.random_range(0..20)));
            }
            let size = rng.random_range(1..buffer.len());
            match stream.read(&mut buffer[..size]) {
                Ok(count @ 1..) => received.extend(&buffer[..count]),
                Ok(0) => return EndOutcome { received, looks_complete: !has_reset.load(Ordering::SeqCst) },
                Err(error) => {
                    assert_ne!(error.kind(), std::io::ErrorKind::WouldBlock, "the connection hangs");
                    return EndOutcome { received, looks_complete: false };
                }
            }
        }
    }

    fn run(self, stream: TcpStream) -> EndOutcome {
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.set_write_timeout(Some(PATIENCE)).unwrap();
        let has_reset = AtomicBool::new(false);
        let talk = || {
            let is_sent = self.send(&stream);
            if self.resets {
                has_reset.store(true, Ordering::SeqCst);
                SockRef::from(&stream).set_linger(Some(Duration::ZERO)).unwrap();
            }
            // A shutdown for reading sends nothing, and only wakes the reader.
            is_sent & stream.shutdown(if self.resets { Shutdown::Read } else { Shutdown::Write }).is_ok()
        };
        let (outcome, is_sent) = if self.responds {
            (self.receive(&stream, &has_reset), talk())
        } else {
            std::thread::scope(|scope| {
                let talker = scope.spawn(talk);
                (self.receive(&stream, &has_reset), talker.join().unwrap())
            })
        };
        // Linux reports a reset only once, so a writer can take the reader's error.
        EndOutcome { looks_complete: outcome.looks_complete && (is_sent || self.responds), ..outcome }
    }
}

#[test]
fn every_byte_arrives_once_and_in_order_and_a_broken_stream_never_looks_complete() {
    let (place, agent) = start();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    register(
        &agent,
        'a',
        listener.local_addr().unwrap().port(),
        serde_json::json!({"OnAgentFailure": "critical"}),
    );
    let proxy = Proxy::start(&place, &agent, &[]);
    // Several connections at once share the proxy's buffer.
    for seed in shoal_testkit::seeds(0..200) {
        let rng = &mut SmallRng::seed_from_u64(seed);
        std::thread::scope(|scope| {
            for _ in 0..4 {
                let mut plans = [EndPlan::draw(rng), EndPlan::draw(rng)];
                plans[rng.random_range(0..2)].responds = rng.random();
                // A caller that half-closes late while the proxy is still connecting has given up.
                let (mut caller, (mut server, _)) = (proxy.connect(), listener.accept().unwrap());
                server.write_all(b"!").and_then(|()| caller.read_exact(&mut [0])).unwrap();
                scope.spawn(move || {
                    let served = scope.spawn(move || plans[1].run(server));
                    let outcomes = [plans[0].run(caller), served.join().unwrap()];
                    for (outcome, sender) in outcomes.iter().zip([plans[1], plans[0]]) {
                        let (sent, context) =
                            (sender.stream(), format!("seed {seed}: {sender:?} of {plans:?}"));
                        assert!(sent.starts_with(&outcome.received), "{context}");
                        assert!(
                            !outcome.looks_complete || (!sender.resets && outcome.received == sent),
                            "{context}"
                        );
                        assert!(outcome.looks_complete || plans.iter().any(|plan| plan.resets), "{context}");
                    }
                });
            }
        });
    }
}

#[test]
fn last_words_of_a_server_come_before_its_reset() {
    let (place, agent) = start();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    register(
        &agent,
        'a',
        listener.local_addr().unwrap().port(),
        serde_json::json!({"OnAgentFailure": "critical"}),
    );
    let proxy = Proxy::start(&place, &agent, &[]);
    for round in 0..50 {
        let (mut caller, (mut server, _)) = (proxy.connect(), listener.accept().unwrap());
        if round % 2 == 0 {
            caller.write_all(b"?").and_then(|()| server.read_exact(&mut [0])).unwrap();
        }

        server.write_all(b"too many clients").unwrap();
        SockRef::from(&server).set_linger(Some(Duration::ZERO)).unwrap();
        drop(server);

        let mut received = Vec::new();
        let end = caller.read_to_end(&mut received).map_err(|error| error.kind());
        assert_eq!(
            (&received[..], end),
            (&b"too many clients"[..], Err(std::io::ErrorKind::ConnectionReset))
        );
    }
}

#[test]
fn last_words_of_a_caller_come_before_its_reset() {
    let (place, agent) = start();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    register(&agent, 'a', port, serde_json::json!({"OnAgentFailure": "critical"}));
    let proxy = Proxy::start(&place, &agent, &[]);
    for seed in shoal_testkit::seeds(0..40) {
        let rng = &mut SmallRng::seed_from_u64(seed);
        let (mut caller, sent) = (proxy.connect(), vec![7; rng.random_range(1..20_000)]);
        let accepted = if rng.random() { Some(listener.accept().unwrap().0) } else { None };
        match accepted.as_ref() {
            // Closing with a response unread sends a reset too.
            Some(mut server) => {
                server.write_all(b"!").and_then(|()| caller.peek(&mut [0])).map(drop).unwrap()
            }
            None => SockRef::from(&caller).set_linger(Some(Duration::ZERO)).unwrap(),
        }

        caller.write_all(&sent).unwrap();
        drop(caller);

        listener.set_nonblocking(true).unwrap();
        let mut server = accepted
            .or_else(|| poll(PATIENCE, || Some(listener.accept().ok()?.0)))
            .expect("the server is called");
        listener.set_nonblocking(false).unwrap();
        let mut received = Vec::new();
        let end = server.read_to_end(&mut received).map_err(|error| error.kind());
        assert_eq!(
            (received.len(), end),
            (sent.len(), Err(std::io::ErrorKind::ConnectionReset)),
            "seed {seed}"
        );
    }
}

#[test]
fn urgent_byte_stays_urgent_and_keeps_its_place() {
    let (place, agent) = start();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    register(&agent, 'a', port, serde_json::json!({"OnAgentFailure": "critical"}));
    let proxy = Proxy::start(&place, &agent, &[]);
    for seed in shoal_testkit::seeds(0..100) {
        let rng = &mut SmallRng::seed_from_u64(seed);
        let mut ends = [proxy.connect(), listener.accept().unwrap().0];
        ends.swap(0, rng.random_range(0..2));
        let [mut sender, mut reader] = ends;
        let [before, after] =
            [1, 2].map(|byte| vec![byte; [0, 3, 70_000, 3_000_000][rng.random_range(0..4)]]);
        // Only an urgent byte is skipped by a reader that does not take it inline.
        let is_inline = rng.random();
        SockRef::from(&reader).set_out_of_band_inline(is_inline).unwrap();
        let expected = [&before[..], if is_inline { b"!" } else { b"" }, &after].concat();

        let mut received = Vec::new();
        std::thread::scope(|scope| {
            scope.spawn(|| reader.read_to_end(&mut received).unwrap());
            sender.write_all(&before).unwrap();
            SockRef::from(&sender).send_out_of_band(b"!").unwrap();
            sender.write_all(&after).and_then(|()| sender.shutdown(Shutdown::Write)).unwrap();
        });

        assert!(received == expected, "seed {seed}: {} bytes instead of {}", received.len(), expected.len());
    }
}

/// A kernel sends such a reset by itself, when it gets a probe for a socket that was closed a minute ago.
#[test]
fn reset_after_a_fin_takes_nothing_from_a_reader_that_pauses() {
    let (place, agent) = start();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    register(&agent, 'a', port, serde_json::json!({"OnAgentFailure": "critical"}));
    let proxy = Proxy::start(&place, &agent, &[]);
    let pair = || {
        let (mut caller, (mut server, _)) = (proxy.connect(), listener.accept().unwrap());
        server.write_all(b"!").and_then(|()| caller.read_exact(&mut [0])).unwrap();
        [caller, server]
    };
    let (diag, sent) = (SocketDiag::open().unwrap(), vec![7; 500_000]);
    let readers = [0, 1].map(|sender| {
        let mut ends = pair();
        ends.swap(0, sender);
        let [mut sender, reader] = ends;
        let addresses = (sender.local_addr().unwrap(), sender.peer_addr().unwrap());
        sender.write_all(&sent).and_then(|()| sender.shutdown(Shutdown::Write)).unwrap();
        let is_taken =
            || diag.progress(addresses.0, addresses.1).unwrap().filter(|progress| progress.queued == 0);
        poll(PATIENCE, is_taken).expect("the proxy takes the bytes and the FIN");
        // The proxy has seen the FIN once it has served a later connection.
        pair();
        SockRef::from(&sender).set_linger(Some(Duration::ZERO)).unwrap();
        reader
    });

    // Longer than the proxy waits for an end that is blocked in a write.
    std::thread::sleep(Duration::from_secs(11));

    for mut reader in readers {
        let mut received = Vec::new();
        assert_eq!(reader.read_to_end(&mut received).map_err(|error| error.kind()), Ok(sent.len()));
    }
}
