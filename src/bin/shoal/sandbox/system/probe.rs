//! Sends an application's probe ten times a second, whether or not earlier ones have finished, as its users would.

use super::file::{ProbeAction, ProbeTarget, SystemFile};
use super::forwards;
use super::running::RunningSystem;
use super::verdict::ProbeResult;
use crate::console::table::{cut, on_one_line};
use crate::sandbox::directory::SandboxDescription;
use anyhow::{Context as _, anyhow, bail};
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http_body_util::{BodyExt as _, Empty};
use hyper_util::rt::TokioIo;
use shoal::client::LookupPurpose;
use shoal_client::PendingBalancer;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::process::ChildStdin;
use tokio::sync::oneshot;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

/// The default for how long a probe may take.
pub(in crate::sandbox) const DEADLINE: Duration = Duration::from_secs(4);
const EVERY: Duration = Duration::from_millis(100);
/// If a probe is sent that much too late, the machine is overloaded, and its failures say nothing about the application.
const LATE: Duration = Duration::from_secs(1);
const ERROR_CHARS_MAX: usize = 200;
/// A forward accepts every connection, and resets it if the host refuses. Whether the probe notices that while it connects or while
/// it waits for the response is chance, so both have one message.
const NO_CONNECTION: &str = "the connection was refused or closed";
/// Runs the command `$0` for each number that it reads, and prints the number, the exit status and the end of the output. One such
/// process serves all probes, because entering a host costs more than most of them.
const COMMAND_LOOP: &str = r#"set -f; while read -r number; do
  (text=$(sh -c "$0" 2>&1 </dev/null); printf '%s %s %.200s\n' "$number" $? "${text##*
}") &
done"#;

type PendingCommands = Arc<Mutex<BTreeMap<u64, oneshot::Sender<Result<(), String>>>>>;

enum ProbeRoute {
    /// The file has no probe, so each one succeeds.
    Absent,
    Request {
        method: http::Method,
        uri: http::Uri,
        forward: SocketAddr,
    },
    Service {
        method: http::Method,
        uri: http::Uri,
        instances: PendingBalancer,
        sandbox: Arc<SandboxDescription>,
        from: usize,
    },
    Command {
        numbers: tokio::sync::Mutex<ChildStdin>,
        next: AtomicU64,
        pending: PendingCommands,
    },
}

pub(in crate::sandbox) struct Prober {
    route: ProbeRoute,
    deadline: Duration,
    was_late: AtomicBool,
}

impl Prober {
    pub(in crate::sandbox) async fn start(
        application: &SystemFile,
        site: &RunningSystem<'_>,
        deadline: Duration,
    ) -> anyhow::Result<Self> {
        let route = match &application.probe {
            None => ProbeRoute::Absent,
            Some(ProbeAction::Request { method, uri, to }) => {
                let (method, uri, from) = (method.clone(), uri.clone(), application.probe_host);
                match to {
                    ProbeTarget::Host(to) => {
                        let port = uri.port_u16().unwrap_or(80);
                        let forward =
                            forwards::path(&site.description, from, application.name(*to), port).await?;
                        ProbeRoute::Request { method, uri, forward }
                    }
                    ProbeTarget::Service(name) => {
                        let instances =
                            site.client()?.with_purpose(LookupPurpose::Call).follow_eventually(name).await;
                        ProbeRoute::Service {
                            method,
                            uri,
                            instances,
                            sandbox: Arc::clone(&site.description),
                            from,
                        }
                    }
                }
            }
            Some(ProbeAction::Command(command)) => {
                let mut shell = site.shell(application.probe_host, COMMAND_LOOP);
                let mut shell = shell
                    .arg(command)
                    .stdin(Stdio::piped())
                    .stdout(Stdio::piped())
                    .stderr(Stdio::null())
                    .spawn()?;
                let (numbers, results) = shell.stdin.take().zip(shell.stdout.take()).expect("both are pipes");
                let pending = PendingCommands::default();
                tokio::spawn(read_results(BufReader::new(results), Arc::clone(&pending)));
                ProbeRoute::Command { numbers: numbers.into(), next: 0.into(), pending }
            }
        };
        Ok(Self { route, deadline, was_late: false.into() })
    }

    /// Whether a probe was sent too late since the last call.
    pub(in crate::sandbox) fn take_lateness(&self) -> bool {
        self.was_late.swap(false, Ordering::Relaxed)
    }

    /// Probes until `is_over` accepts the results, and then waits for the pending ones. It gets them in the order of sending, up to
    /// the first that is pending.
    pub(in crate::sandbox) async fn run(
        &self,
        since: Instant,
        mut is_over: impl AsyncFnMut(&[ProbeResult]) -> bool,
    ) -> Vec<ProbeResult> {
        let (mut ticks, mut pending) = (interval(EVERY), FuturesUnordered::new());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut results, mut early, mut sent) = (Vec::new(), BTreeMap::new(), 0);
        let mut is_sending = true;
        while is_sending || !pending.is_empty() {
            tokio::select! {
                biased;
                Some((number, result)) = pending.next() => {
                    early.insert(number, result);
                    while let Some(next) = early.remove(&results.len()) {
                        results.push(next);
                    }
                }
                due = ticks.tick(), if is_sending => {
                    self.was_late.fetch_or(due.elapsed() > LATE, Ordering::Relaxed);
                    is_sending = !is_over(&results).await;
                    if is_sending {
                        pending.push(self.probe(sent, since));
                        sent += 1;
                    }
                }
            }
        }
        results
    }

    async fn probe(&self, number: usize, since: Instant) -> (usize, ProbeResult) {
        let sent = Instant::now();
        let error = match timeout(self.deadline, self.route.send()).await {
            Ok(result) => {
                result.err().map(|error| cut(on_one_line(&format!("{error:#}")).trim(), ERROR_CHARS_MAX))
            }
            Err(_) => Some(format!("no response within {:?}", self.deadline)),
        };
        (
            number,
            ProbeResult { sent_s: (sent - since).as_secs_f64(), took_s: sent.elapsed().as_secs_f64(), error },
        )
    }
}

impl ProbeRoute {
    async fn send(&self) -> anyhow::Result<()> {
        match self {
            Self::Absent => Ok(()),
            Self::Request { method, uri, forward } => request(method, uri, *forward).await,
            Self::Service { method, uri, instances, sandbox, from } => {
                let instance = instances
                    .get()?
                    .choose()
                    .with_context(|| format!("lookups return no instance for {uri}"))?;
                let port = uri.port_u16().unwrap_or(instance.port);
                request(method, uri, forwards::path(sandbox, *from, &instance.address, port).await?).await
            }
            Self::Command { numbers, next, pending } => {
                let (number, (sender, result)) = (next.fetch_add(1, Ordering::Relaxed), oneshot::channel());
                pending.lock().unwrap_or_else(PoisonError::into_inner).insert(number, sender);
                numbers.lock().await.write_all(format!("{number}\n").as_bytes()).await?;
                result.await?.map_err(anyhow::Error::msg)
            }
        }
    }
}

async fn read_results(results: BufReader<tokio::process::ChildStdout>, pending: PendingCommands) {
    let mut lines = results.split(b'\n');
    while let Ok(Some(line)) = lines.next_segment().await {
        let line = String::from_utf8_lossy(&line);
        let [number, status, text] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else { continue };
        let sender = number
            .parse()
            .ok()
            .and_then(|number| pending.lock().unwrap_or_else(PoisonError::into_inner).remove(&number));
        if let Some(sender) = sender {
            let error = format!("exit status {status}{}{text}", if text.is_empty() { "" } else { ": " });
            sender.send(if status == "0" { Ok(()) } else { Err(error) }).ok();
        }
    }
}

/// Follows no redirect, because that could lead out of the sandbox.
async fn request(method: &http::Method, uri: &http::Uri, forward: SocketAddr) -> anyhow::Result<()> {
    let path = uri.path_and_query().map_or("/", http::uri::PathAndQuery::as_str);
    let host = uri.authority().map_or("", http::uri::Authority::as_str);
    let mut request = http::Request::builder().method(method).uri(path).header(http::header::HOST, host);
    if !method.is_safe() {
        request = request.header(http::header::CONTENT_LENGTH, 0);
    }
    let stream = TcpStream::connect(forward).await.map_err(|error| match error.kind() {
        ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset => anyhow!(NO_CONNECTION),
        _ => error.into(),
    })?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let exchange = async move {
        let response = sender.send_request(request.body(Empty::<Bytes>::new())?).await;
        let (head, mut body) = response.ok().context(NO_CONNECTION)?.into_parts();
        let mut start = Vec::new();
        while let Some(frame) = body.frame().await {
            let data = frame.ok().context("the response was cut short")?.into_data().unwrap_or_default();
            start.extend(data.iter().take(4 * ERROR_CHARS_MAX - start.len()));
        }
        if head.status.as_u16() >= 400 {
            // A page would bury the status in markup.
            let reason = head.status.canonical_reason().unwrap_or_default().as_bytes();
            let text =
                if start.is_empty() || start.trim_ascii_start().starts_with(b"<") { reason } else { &start };
            bail!("{} {}", head.status.as_u16(), String::from_utf8_lossy(text));
        }
        Ok(())
    };
    let drive = async {
        connection.await.ok();
        std::future::pending().await
    };
    tokio::select! {
        result = exchange => result,
        never = drive => never,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sandbox::isolation::loopback;
    use futures_util::FutureExt as _;
    use tokio::io::AsyncReadExt as _;
    use tokio::net::{TcpListener, TcpSocket};

    async fn failure(address: SocketAddr) -> String {
        let uri = http::Uri::from_static("http://web/");
        format!("{:#}", request(&http::Method::GET, &uri, address).await.unwrap_err())
    }

    #[tokio::test]
    async fn refusal_is_reported_as_no_connection() {
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind(loopback(0)).unwrap();

        assert_eq!(failure(closed.local_addr().unwrap()).await, NO_CONNECTION);
    }

    #[tokio::test]
    async fn reset_before_the_probe_has_seen_its_connection_is_reported_as_no_connection() {
        let listener = std::net::TcpListener::bind(loopback(0)).unwrap();
        let mut probe = std::pin::pin!(failure(listener.local_addr().unwrap()));
        assert_eq!(probe.as_mut().now_or_never(), None);

        let (accepted, _) = listener.accept().unwrap();
        socket2::SockRef::from(&accepted).set_linger(Some(Duration::ZERO)).unwrap();
        drop(accepted);

        assert_eq!(probe.await, NO_CONNECTION);
    }

    #[tokio::test]
    async fn reset_after_the_request_is_reported_as_no_connection() {
        let listener = TcpListener::bind(loopback(0)).await.unwrap();
        let reset = async {
            let (mut accepted, _) = listener.accept().await.unwrap();
            accepted.read_u8().await.unwrap();
            accepted.set_zero_linger().unwrap();
        };

        assert_eq!(tokio::join!(failure(listener.local_addr().unwrap()), reset).0, NO_CONNECTION);
    }
}
