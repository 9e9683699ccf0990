//! Sends HTTP requests to a service with [`Balancer::call`], for the benchmark in `benches/bad_host`.
//!
//! Usage: `bad_host_caller SERVICE new|kept COUNT INTERVAL_MS`. It prints `ready`, and starts when it has read a line. For each
//! request it prints the duration in seconds, and the response's body or `failed`.

#![allow(clippy::print_stdout, reason = "the benchmark reads this output")]

use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use shoal_client::{Balancer, CallOptions, Client};
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

type BoxError = Box<dyn std::error::Error + Send + Sync>;
type HttpConnection = SendRequest<Empty<Bytes>>;

static OPTIONS: LazyLock<CallOptions> = LazyLock::new(|| {
    let limit_ms = std::env::var("TRY_TIMEOUT_MS").ok().and_then(|text| text.parse().ok());
    CallOptions::new(Duration::from_millis(limit_ms.expect("the benchmark sets TRY_TIMEOUT_MS"))).idempotent()
});

struct HttpCaller {
    instances: Balancer,
    keeps_connections: bool,
    idle: Mutex<BTreeMap<String, Vec<HttpConnection>>>,
}

impl HttpCaller {
    async fn measure(self: Arc<Self>) {
        let (caller, started) = (&*self, Instant::now());
        let request = |endpoint: shoal_client::Endpoint, limit| async move {
            timeout(limit, caller.get(endpoint.to_string())).await?
        };
        let body = self.instances.call(*OPTIONS, request).await.unwrap_or_else(|_| "failed".to_owned());
        println!("{:.4} {}", started.elapsed().as_secs_f64(), body.trim());
    }

    async fn get(&self, address: String) -> Result<String, BoxError> {
        let idle = self.with_idle(&address, Vec::pop);
        let mut connection = match idle {
            Some(connection) if !connection.is_closed() => connection,
            _ => {
                let (connection, driver) =
                    handshake(TokioIo::new(TcpStream::connect(&address).await?)).await?;
                tokio::spawn(driver);
                connection
            }
        };
        connection.ready().await?;
        let request = http::Request::get("/").header("Host", &address).body(Empty::new())?;
        let body = connection.send_request(request).await?.collect().await?.to_bytes();
        if self.keeps_connections {
            self.with_idle(&address, |idle| idle.push(connection));
        }
        Ok(String::from_utf8(body.into())?)
    }

    fn with_idle<T>(&self, address: &str, access: impl FnOnce(&mut Vec<HttpConnection>) -> T) -> T {
        access(
            self.idle.lock().unwrap_or_else(PoisonError::into_inner).entry(address.to_owned()).or_default(),
        )
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [service, connections, count, interval] = &arguments[..] else {
        return Err("expected SERVICE new|kept COUNT INTERVAL_MS".into());
    };
    let interval = Duration::from_millis(interval.parse()?);
    let instances = Client::connect_default()?.follow(service).await?;
    let caller =
        Arc::new(HttpCaller { instances, keeps_connections: connections == "kept", idle: Mutex::default() });
    println!("ready");
    tokio::task::spawn_blocking(|| std::io::stdin().read_line(&mut String::new())).await??;

    let (started, mut requests) = (Instant::now(), JoinSet::new());
    for number in 0..count.parse()? {
        let request = Arc::clone(&caller).measure();
        if interval.is_zero() {
            request.await;
        } else {
            sleep_until(started + interval * number).await;
            requests.spawn(request);
        }
    }
    requests.join_all().await;
    Ok(())
}
