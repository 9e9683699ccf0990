//! The shop's services: small HTTP servers, and workers that send heartbeats.

use super::shop::{CHECK_EVERY, DemoInstance, HEARTBEAT_EVERY, HEARTBEAT_TTL};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use shoal::client::{CheckSpec, Client, Service};
use shoal_protocol::model::CheckStatus;
use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

/// Maximum number of connections to one instance at a time; further ones are closed at once.
const CONNECTIONS_MAX: usize = 64;
/// Timeout of a check, which suffices on a busy machine.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// A running instance. Dropping this ends it like a killed process.
#[derive(Debug)]
pub(super) struct RunningInstance {
    port: u16,
    _tasks: JoinSet<()>,
}

impl RunningInstance {
    /// Serves on `port`, where it was before, or on any port if that is taken.
    pub(super) async fn start(instance: DemoInstance, port: Option<u16>, agent: &Client) -> io::Result<Self> {
        let at = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let listener = match TcpListener::bind(at(port.unwrap_or(0))).await {
            // Another process has taken the port.
            Err(_) if port.is_some() => TcpListener::bind(at(0)).await?,
            bound => bound?,
        };
        let port = listener.local_addr()?.port();
        let mut tasks = JoinSet::new();
        tasks.spawn(serve(listener, instance));
        if instance.sends_heartbeats() {
            tasks.spawn(send_heartbeats(agent.clone(), format!("service:{instance}")));
        }
        Ok(Self { port, _tasks: tasks })
    }

    pub(super) const fn port(&self) -> u16 {
        self.port
    }
}

/// The registration of an instance.
pub(super) fn registration(instance: DemoInstance, port: u16) -> Service {
    let service = Service::new(instance.service())
        .id(instance.id())
        .port(port)
        .tag("shop")
        // As `shoal containers` registers a container.
        .meta("container", instance.id())
        .meta("image", format!("shop/{}:1.0", instance.service()));
    let service = if instance.is_standby() { service.priority(1) } else { service };
    if instance.sends_heartbeats() {
        return service.ttl(HEARTBEAT_TTL);
    }
    let url = format!("http://127.0.0.1:{port}/health");
    // Passing from the start, because the instance already runs.
    service
        .check(CheckSpec::http(url).interval(CHECK_EVERY).timeout(CHECK_TIMEOUT))
        .status(CheckStatus::Passing)
}

async fn serve(listener: TcpListener, instance: DemoInstance) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) if connections.len() < CONNECTIONS_MAX => {
                    connections.spawn(answer(stream, instance));
                }
                Ok(_) => {}
                // There are no file descriptors left. Other connections may end.
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn answer(stream: TcpStream, instance: DemoInstance) {
    let reply = |_: Request<Incoming>| async move {
        Ok::<_, Infallible>(Response::new(Full::new(Bytes::from(format!("{instance} at your service\n")))))
    };
    // An error means that the client went away.
    http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(reply)).await.ok();
}

async fn send_heartbeats(agent: Client, check: String) {
    let mut ticks = interval(HEARTBEAT_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let call = agent.heartbeat_check(&check, CheckStatus::Passing, "");
        // If the agent is down or paused, the next heartbeat reports it.
        tokio::time::timeout(HEARTBEAT_EVERY, call).await.ok();
    }
}
