//! The listener for metrics alone.
//!
//! Any host that reaches it can connect, so it has a pool of its own. Idle connections therefore block neither local
//! applications nor Prometheus.

use crate::agent::accept::AcceptReserve;
use crate::agent::connections::allowed_for_metrics;
use crate::host::edge::task;
use crate::serve::api::Api;
use crate::serve::pools::{FairPool, LeaseActivity, PoolClient, PoolName};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio_util::sync::{CancellationToken, DropGuard};

const HEAD_BYTES_MAX: usize = 16 << 10;

/// Serves until the result is dropped.
pub(in crate::agent) fn serve_metrics(
    runtime: &Handle,
    api: Api,
    listener: std::net::TcpListener,
) -> std::io::Result<DropGuard> {
    let _inside = runtime.enter();
    let accepting = accept(TcpListener::from_std(listener)?, api);
    let until = CancellationToken::new();
    tokio::spawn(task::inherit(until.clone().run_until_cancelled_owned(accepting)));
    Ok(until.drop_guard())
}

async fn accept(listener: TcpListener, api: Api) {
    let pool =
        FairPool::of_connections(api.pools().get(PoolName::MetricsConnections), allowed_for_metrics(), 0);
    // Ends the connections together with the listener.
    let mut connections = JoinSet::new();
    let mut reserve = AcceptReserve::new("metrics", &pool);
    loop {
        let (stream, from) = reserve.accept(|| listener.accept()).await;
        while connections.try_join_next().is_some() {}
        let Some(lease) = pool.take(PoolClient::Address(from.ip())) else { continue };
        let api = api.clone();
        connections.spawn(task::inherit(async move {
            lease.unless_evicted(pin!(respond(stream, api, lease.activity()))).await;
        }));
        pool.let_evicted_close().await;
    }
}

async fn respond(stream: TcpStream, api: Api, activity: &Arc<LeaseActivity>) {
    let api = &api;
    let service = service_fn(|request: http::Request<Incoming>| async move {
        let _open = activity.begin_read();
        Ok::<_, Infallible>(api.answer_metrics(request.method().clone(), request.uri().path()).await)
    });
    let connection = http1::Builder::new()
        .keep_alive(false)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    if let Err(error) = connection.await {
        tracing::debug!(%error, "a connection for metrics failed");
    }
}
