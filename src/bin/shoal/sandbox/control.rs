//! The HTTP API through which tests cause faults. `docs/reference/sandbox.md` describes it.

use super::directory::SandboxDescription;
use super::faults::NetworkFaults;
use super::hosts::{HostFault, SandboxCluster};
use super::isolation;
use super::lookups::{self, WaitTimeout};
use super::timeline::SandboxTimeline;
use crate::console::table::cut;
use anyhow::{Context as _, bail, ensure};
use axum::Router;
use bytes::Bytes;
use http::{Method, StatusCode, Uri};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;
use subtle::ConstantTimeEq as _;
use tokio::net::TcpListener;
use tokio::sync::Mutex;

const DELAY_S_MAX: f64 = 60.0;
/// An error repeats the request's values, which can be huge.
const ERROR_CHARS_MAX: usize = 2_000;

pub(super) struct SandboxState {
    pub(super) description: SandboxDescription,
    /// Faults take turns.
    pub(super) cluster: Arc<Mutex<SandboxCluster>>,
    pub(super) timeline: SandboxTimeline,
}

pub(super) struct ControlListener {
    listener: TcpListener,
    pub(super) port: u16,
    /// Begins each path, because every user of the machine can reach the port.
    secret: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PartitionRequest {
    groups: Vec<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CutRequest {
    from: String,
    to: String,
    #[serde(default)]
    one_way: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SlowRequest {
    delay_s: f64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LoseRequest {
    share: f64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ForwardRequest {
    pub(super) to: String,
    pub(super) port: NonZeroU16,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PortRequest {
    port: NonZeroU16,
}

impl ControlListener {
    pub(super) async fn bind() -> std::io::Result<Self> {
        let listener = TcpListener::bind(isolation::loopback(0)).await?;
        Ok(Self {
            port: listener.local_addr()?.port(),
            listener,
            secret: format!("{:032x}", rand::random::<u128>()),
        })
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}/{}", isolation::loopback(self.port), self.secret)
    }

    /// `carry_out` gets the parts of a request's path after the secret, and its body.
    pub(super) fn serve<F: Future<Output = anyhow::Result<String>> + Send + 'static>(
        self,
        carry_out: impl Fn(Vec<String>, Bytes) -> F + Clone + Send + Sync + 'static,
    ) {
        let Self { listener, secret, .. } = self;
        let router = Router::new().fallback(move |method: Method, uri: Uri, body: Bytes| async move {
            let mut parts = uri.path().split('/').filter(|part| !part.is_empty());
            if !bool::from(parts.next().unwrap_or_default().as_bytes().ct_eq(secret.as_bytes())) {
                return (
                    StatusCode::FORBIDDEN,
                    "expected the control URL that the sandbox has printed\n".to_owned(),
                );
            }
            let path: Vec<String> = parts.map(str::to_owned).collect();
            if method != Method::POST && path != ["report"] {
                return (StatusCode::METHOD_NOT_ALLOWED, format!("method {method}: expected POST\n"));
            }
            // In a task, so that a client that disconnects leaves no fault half applied.
            match tokio::spawn(carry_out(path, body)).await {
                Ok(Ok(text)) => (StatusCode::OK, text),
                Ok(Err(error)) if is_timeout(&error) => (StatusCode::CONFLICT, format!("{error}\n")),
                Ok(Err(error)) => {
                    (StatusCode::BAD_REQUEST, format!("{}\n", cut(&format!("{error:#}"), ERROR_CHARS_MAX)))
                }
                Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
            }
        });
        tokio::spawn(axum::serve(listener, router).into_future());
    }
}

/// Whether a wait has timed out, here or in the sandbox to which the request was passed on.
fn is_timeout(error: &anyhow::Error) -> bool {
    error.is::<WaitTimeout>()
        || matches!(error.downcast_ref(), Some(shoal::client::Error::Api { status: 409, .. }))
}

pub(super) async fn carry_out(sandbox: &SandboxState, path: &[&str], body: &[u8]) -> anyhow::Result<String> {
    let description = &sandbox.description;
    let record = async |fault: &str| sandbox.cluster.lock().await.record_fault(fault).await;
    match *path {
        ["report"] => return Ok(lookups::report(sandbox).await),
        ["timeline"] => return Ok(serde_json::to_string(&sandbox.timeline.copy())?),
        ["traffic"] => {
            return Ok(serde_json::to_string(&Vec::from_iter(sandbox.cluster.lock().await.traffic()))?);
        }
        ["hosts", name, "wait"] => {
            let request = parse(body, r#"{"service": "db", "on": ["n2"]}"#)?;
            return lookups::wait(sandbox, description.host(name)?, request).await;
        }
        ["hosts", name, "slow"] => {
            let (number, SlowRequest { delay_s }) =
                (description.number_of(name)?, parse(body, r#"{"delay_s": 0.2}"#)?);
            require_isolation(description, "slow")?;
            ensure!(
                (0.0..=DELAY_S_MAX).contains(&delay_s),
                "delay of {delay_s} s: expected 0 to {DELAY_S_MAX} s"
            );
            let delay = Duration::from_secs_f64(delay_s);
            record(&format!("slow {name} {delay:?}")).await;
            change_faults(sandbox, |faults| faults.hosts[number].delay = delay).await;
        }
        ["hosts", name, "lose"] => {
            let (number, LoseRequest { share }) =
                (description.number_of(name)?, parse(body, r#"{"share": 0.3}"#)?);
            require_isolation(description, "lose")?;
            ensure!((0.0..=1.0).contains(&share), "share {share}: expected 0 to 1, such as 0.3 for 30%");
            record(&format!("lose {name} {}%", (share * 100.0) as f32)).await;
            change_faults(sandbox, |faults| faults.hosts[number].loss = share).await;
        }
        ["hosts", name, "forward"] => {
            let number = description.number_of(name)?;
            let ForwardRequest { to, port } = parse(body, r#"{"to": "n2", "port": 80}"#)?;
            let target = (description.host_at(&to)?.ip, port.get()).into();
            let mut cluster = sandbox.cluster.lock().await;
            let network = cluster.isolated.as_mut().with_context(|| needs_isolation("forward"))?;
            return Ok(format!("{}\n", network.forward(number, target)?));
        }
        ["hosts", name, "power"] => {
            return Ok(serde_json::to_string(
                &sandbox.cluster.lock().await.hosts[description.number_of(name)?].power,
            )?);
        }
        ["hosts", name, "port"] => {
            let (number, PortRequest { port }) =
                (description.number_of(name)?, parse(body, r#"{"port": 80}"#)?);
            let stack = sandbox.cluster.lock().await.stack(number);
            return Ok(lookups::closed_port(&description.hosts[number], stack.as_deref(), port.get())
                .unwrap_or_default());
        }
        ["hosts", _, "restart"] | ["load", _] => {
            bail!(
                "this sandbox has no commands or probe: expected `shoal sandbox FILE`, once that has started"
            )
        }
        ["hosts", name, word] => {
            let (number, fault) =
                (description.number_of(name)?, serde_json::from_value::<HostFault>(word.into())?);
            let mut cluster = sandbox.cluster.lock().await;
            cluster.hosts[number].admit(fault)?;
            cluster.record_fault(&format!("{word} {name}")).await;
            cluster.apply(number, fault).await?;
        }
        ["partition"] => {
            let PartitionRequest { groups } = parse(body, r#"{"groups": [["n1"]]}"#)?;
            let sides = sides(description, &groups)?;
            record(&format!(
                "partition {}",
                Vec::from_iter(groups.iter().map(|group| group.join(","))).join(" ")
            ))
            .await;
            change_faults(sandbox, |faults| {
                faults.hosts.iter_mut().zip(sides).for_each(|(host, side)| host.side = side);
            })
            .await;
        }
        ["cut"] => {
            let CutRequest { from, to, one_way } = parse(body, r#"{"from": "n1", "to": "n2"}"#)?;
            let (sender, receiver) = (description.number_of(&from)?, description.number_of(&to)?);
            require_isolation(description, "cut")?;
            ensure!(sender != receiver, "host {from:?} is listed twice: expected two hosts");
            record(&format!("cut {from} {to}{}", if one_way { " --one-way" } else { "" })).await;
            change_faults(sandbox, |faults| {
                faults.cuts.insert((sender, receiver));
                if !one_way {
                    faults.cuts.insert((receiver, sender));
                }
            })
            .await;
        }
        ["heal"] => {
            record("heal").await;
            change_faults(sandbox, NetworkFaults::heal).await;
        }
        ["expose"] => {
            let PortRequest { port } = parse(body, r#"{"port": 5432}"#)?;
            // Without isolation, the hosts reach all of the machine's ports.
            if let Some(network) = &mut sandbox.cluster.lock().await.isolated {
                network.expose(port.get())?;
            }
            return Ok(format!("{}\n", isolation::loopback(port.get())));
        }
        _ => bail!(
            "path {:?}: expected hosts/NAME/FAULT, hosts/NAME/wait, hosts/NAME/forward, partition, cut, heal, expose or report",
            path.join("/")
        ),
    }
    Ok(String::new())
}

pub(super) fn parse<T: DeserializeOwned>(body: &[u8], example: &str) -> anyhow::Result<T> {
    serde_json::from_slice(body).with_context(|| format!("expected a body such as {example}"))
}

async fn change_faults(sandbox: &SandboxState, change: impl FnOnce(&mut NetworkFaults)) {
    sandbox.cluster.lock().await.change_faults(change);
}

fn require_isolation(description: &SandboxDescription, request: &str) -> anyhow::Result<()> {
    ensure!(description.isolated, needs_isolation(request));
    Ok(())
}

fn needs_isolation(request: &str) -> String {
    format!(
        "{request} needs hosts with networks of their own: expected a sandbox that was started with --isolate \
         (in Python, isolate=True), or a file without --no-isolate"
    )
}

fn sides(description: &SandboxDescription, groups: &[Vec<String>]) -> anyhow::Result<Vec<usize>> {
    let mut sides = vec![0; description.hosts.len()];
    for (side, group) in (1..).zip(groups) {
        for name in group {
            let earlier = std::mem::replace(&mut sides[description.number_of(name)?], side);
            ensure!(earlier == 0, "host {name:?} is listed twice: expected it in one group");
        }
    }
    ensure!(
        sides.iter().any(|side| *side != sides[0]),
        "groups {groups:?} cut nothing: expected hosts on two sides"
    );
    Ok(sides)
}
