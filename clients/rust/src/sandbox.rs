//! A throwaway cluster for tests, with faults on request. It runs `shoal sandbox`, which needs Linux but not root.
//!
//! ```no_run
//! use shoal_client::sandbox::Sandbox;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let sandbox = Sandbox::start(3).await?;
//! let [web, main, spare] = sandbox.hosts() else { unreachable!() };
//! main.command("./payment").spawn()?;
//! spare.command("./payment").arg("--standby").spawn()?;
//! web.wait_for("payment", &[main]).await?;
//! main.power_off().await?;
//! web.wait_for("payment", &[spare]).await?;
//! assert_eq!(web.client().resolve("payment").await?[0].node, spare.name);
//! # Ok(())
//! # }
//! ```
//!
//! In an isolated sandbox, each host has a network of its own, and faults also apply to the traffic of applications:
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let sandbox = shoal_client::sandbox::Sandbox::start_isolated(2).await?;
//! let [web, db] = sandbox.hosts() else { unreachable!() };
//! db.command("redis-server").args(["--protected-mode", "no"]).spawn()?;
//! let redis = web.forward((db.ip, 6379).into()).await?; // as `web` reaches it
//! db.slow(std::time::Duration::from_millis(200)).await?;
//! let connection = std::net::TcpStream::connect(redis)?;
//! # Ok(())
//! # }
//! ```
//!
//! A `sandbox.toml` names the hosts, their commands and a probe, which can run as a load:
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let sandbox = shoal_client::sandbox::Sandbox::start_file("sandbox.toml").await?;
//! sandbox.start_load().await?;
//! sandbox.host("a").expect("the file has this host").restart().await?;
//! assert_eq!(sandbox.stop_load().await?.failures, []);
//! # Ok(())
//! # }
//! ```
//!
//! A test that fails shows the agents' log, followed by a timeline and by what each host's lookups returned at the end.

use super::transport::ClientRequest;
use super::{Client, Error};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{self, BufRead as _, BufReader};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// A running sandbox. Dropping it ends its agents and applications, and blocks until they are gone.
#[derive(Debug, Deserialize)]
pub struct Sandbox {
    control: String,
    hosts: Vec<Host>,
    #[serde(skip)]
    process: Option<SandboxProcess>,
}

/// One host of a [`Sandbox`]. A fault returns once it is in effect, which is before other hosts notice it.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct Host {
    /// Its node name.
    pub name: String,
    /// Its address, which its applications find in `SANDBOX_IP`. If the sandbox is isolated, the test reaches it through
    /// [`Self::forward`]. If not, applications must bind it.
    pub ip: IpAddr,
    /// Its agent's socket.
    pub socket: PathBuf,
    /// Its agent's HTTP address.
    pub http: SocketAddr,
    /// Its agent's DNS address.
    pub dns: SocketAddr,
    /// The environment variables of its applications.
    pub env: BTreeMap<String, String>,
    exec: Vec<String>,
    #[serde(skip)]
    control: String,
}

/// What the probes between [`Sandbox::start_load`] and [`Sandbox::stop_load`] saw.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[non_exhaustive]
pub struct LoadResult {
    /// The number of probes that were sent.
    pub probes: usize,
    /// The probes that failed.
    pub failures: Vec<LoadFailure>,
    /// The duration of the slowest probe, in seconds.
    pub slowest_s: f64,
}

/// A probe of a load that failed.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[non_exhaustive]
pub struct LoadFailure {
    /// The seconds since the start of the load.
    pub at_s: f64,
    /// Why it failed, for people.
    pub error: String,
}

#[derive(Debug)]
struct SandboxProcess {
    child: Child,
    log: Option<std::thread::JoinHandle<()>>,
}

impl Drop for SandboxProcess {
    fn drop(&mut self) {
        // Waiting closes its standard input, which ends it.
        self.child.wait().ok();
        self.log.take().map(std::thread::JoinHandle::join);
    }
}

impl Sandbox {
    /// Starts `shoal` from `PATH` with this many hosts, and waits until they have formed a cluster.
    pub async fn start(hosts: usize) -> Result<Self, Error> {
        Self::start_with("shoal", &["--hosts", &hosts.to_string()]).await
    }

    /// Like [`Self::start`], but each host has a network of its own. That fails where the system forbids user namespaces.
    pub async fn start_isolated(hosts: usize) -> Result<Self, Error> {
        Self::start_with("shoal", &["--isolate", "--hosts", &hosts.to_string()]).await
    }

    /// Starts the hosts and commands of a `sandbox.toml`, and waits until their services are healthy. The hosts are isolated,
    /// unless the file has `isolate = false`.
    pub async fn start_file(file: impl AsRef<Path>) -> Result<Self, Error> {
        let file = Path::new(".").join(file).display().to_string();
        Self::start_with("shoal", &[file.as_str(), "--format=json"]).await
    }

    /// The same with another program, and any arguments of `shoal sandbox`. A file needs `--format=json`.
    pub async fn start_with(program: impl AsRef<OsStr>, flags: &[&str]) -> Result<Self, Error> {
        let mut command = Command::new(&program);
        command
            .arg("sandbox")
            .args(flags)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let started = async { tokio::task::spawn_blocking(move || Self::launch(command)).await? };
        started.await.map_err(|source| Error::Io {
            request: format!("cannot run `{} sandbox`", program.as_ref().display()),
            source,
        })
    }

    #[expect(clippy::print_stderr, reason = "the test harness shows this output only for a test that fails")]
    fn launch(mut command: Command) -> io::Result<Self> {
        let mut child = command.spawn()?;
        let (output, log) = child.stdout.take().zip(child.stderr.take()).expect("both are pipes");
        let print = || BufReader::new(log).lines().map_while(Result::ok).for_each(|line| eprintln!("{line}"));
        let process = SandboxProcess { child, log: Some(std::thread::spawn(print)) };
        let line = BufReader::new(output).lines().next();
        let mut sandbox: Self = serde_json::from_str(
            &line.ok_or_else(|| io::Error::other("it has exited; standard error says why"))??,
        )?;
        sandbox.hosts.iter_mut().for_each(|host| host.control.clone_from(&sandbox.control));
        sandbox.process = Some(process);
        Ok(sandbox)
    }

    /// Its hosts, in the order of `--hosts` or of the file.
    pub fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    /// The host with this name.
    pub fn host(&self, name: &str) -> Option<&Host> {
        self.hosts.iter().find(|host| host.name == name)
    }

    /// Starts to send the file's probe ten times a second, and replaces any running load.
    pub async fn start_load(&self) -> Result<(), Error> {
        control(&self.control, "load/start", &json!({})).await.map(drop)
    }

    /// Sends ten more probes, and waits for the pending ones. Failed probes are part of the result, and not an error.
    pub async fn stop_load(&self) -> Result<LoadResult, Error> {
        let text = control(&self.control, "load/stop", &json!({})).await?;
        serde_json::from_str(&text)
            .map_err(|error| Error::Io { request: "load/stop".to_owned(), source: io::Error::other(error) })
    }

    /// Cuts the traffic between these groups. The remaining hosts form another group. Unless the sandbox is isolated, this
    /// affects only the agents.
    pub async fn partition(&self, groups: &[&[&Host]]) -> Result<(), Error> {
        let groups: Vec<_> = groups.iter().map(|group| names(group)).collect();
        control(&self.control, "partition", &json!({ "groups": groups })).await.map(drop)
    }

    /// Cuts the traffic between two hosts of an isolated sandbox.
    pub async fn cut(&self, a: &Host, b: &Host) -> Result<(), Error> {
        control(&self.control, "cut", &json!({ "from": a.name, "to": b.name })).await.map(drop)
    }

    /// Like [`Self::cut`], but packets in the other direction still arrive.
    pub async fn cut_one_way(&self, from: &Host, to: &Host) -> Result<(), Error> {
        control(&self.control, "cut", &json!({ "from": from.name, "to": to.name, "one_way": true }))
            .await
            .map(drop)
    }

    /// Lets the hosts reach a port of this machine's loopback, and returns the address at which they find it.
    pub async fn expose(&self, port: u16) -> Result<SocketAddr, Error> {
        request_address(&self.control, "expose", &json!({ "port": port })).await
    }

    /// Ends the partition, and all cuts, delays and losses.
    pub async fn heal(&self) -> Result<(), Error> {
        control(&self.control, "heal", &json!({})).await.map(drop)
    }

    /// Returns the timeline, and each host's state, applications and lookups, for people.
    pub async fn report(&self) -> Result<String, Error> {
        control(&self.control, "report", &json!({})).await
    }
}

impl Host {
    /// Creates a client of its agent.
    pub fn client(&self) -> Client {
        Client::connect(&self.socket).expect("the sandbox names a path")
    }

    /// Prepares an application of this host. It and its descendants freeze and die with the host.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(&self.exec[0]);
        command.args(&self.exec[1..]).arg(program).stdin(Stdio::null());
        command
    }

    /// Waits up to 15 s until this host's lookup returns the service on exactly these hosts.
    pub async fn wait_for(&self, service: &str, on: &[&Self]) -> Result<(), Error> {
        self.request("wait", json!({ "service": service, "on": names(on) })).await
    }

    /// Like [`Self::wait_for`], with another timeout.
    pub async fn wait_for_within(&self, service: &str, on: &[&Self], timeout: Duration) -> Result<(), Error> {
        self.request(
            "wait",
            json!({ "service": service, "on": names(on), "timeout_s": timeout.as_secs_f64() }),
        )
        .await
    }

    /// Kills its agent and applications without warning.
    pub async fn power_off(&self) -> Result<(), Error> {
        self.request("power-off", json!({})).await
    }

    /// Boots it, which starts its agent and its commands from the file, but not the applications of [`Self::command`].
    pub async fn power_on(&self) -> Result<(), Error> {
        self.request("power-on", json!({})).await
    }

    /// Stops its commands with SIGTERM, starts those that the file has now, and waits for its services.
    pub async fn restart(&self) -> Result<(), Error> {
        self.request("restart", json!({})).await
    }

    /// Suspends its agent and applications, like a paused virtual machine.
    pub async fn freeze(&self) -> Result<(), Error> {
        self.request("freeze", json!({})).await
    }

    /// Suspends its agent and applications, while its kernel still accepts connections.
    pub async fn hang(&self) -> Result<(), Error> {
        self.request("hang", json!({})).await
    }

    /// Adds `delay` to each round trip to another host. The sandbox must be isolated.
    pub async fn slow(&self, delay: Duration) -> Result<(), Error> {
        self.request("slow", json!({ "delay_s": delay.as_secs_f64() })).await
    }

    /// Drops this share of its packets in each direction, from 0 to 1. The sandbox must be isolated.
    pub async fn lose(&self, share: f64) -> Result<(), Error> {
        self.request("lose", json!({ "share": share })).await
    }

    /// Returns a local address whose TCP and UDP traffic goes from this host to `target`, and so meets the faults between
    /// them. The sandbox must be isolated or have a file, and `target` must be on one of its hosts.
    ///
    /// The local address always accepts connections, so a connect timeout appears as a read timeout.
    pub async fn forward(&self, target: SocketAddr) -> Result<SocketAddr, Error> {
        let body = json!({ "to": target.ip(), "port": target.port() });
        request_address(&self.control, &format!("hosts/{}/forward", self.name), &body).await
    }

    /// Lets it continue after a freeze or a hang.
    pub async fn resume(&self) -> Result<(), Error> {
        self.request("resume", json!({})).await
    }

    /// Kills its agent. Its applications keep running.
    pub async fn kill_agent(&self) -> Result<(), Error> {
        self.request("kill-agent", json!({})).await
    }

    /// Starts its killed agent.
    pub async fn start_agent(&self) -> Result<(), Error> {
        self.request("start-agent", json!({})).await
    }

    /// Restarts its agent as an upgrade does.
    pub async fn restart_agent(&self) -> Result<(), Error> {
        self.request("restart-agent", json!({})).await
    }

    async fn request(&self, word: &str, body: Value) -> Result<(), Error> {
        control(&self.control, &format!("hosts/{}/{word}", self.name), &body).await.map(drop)
    }
}

async fn request_address(url: &str, path: &str, body: &Value) -> Result<SocketAddr, Error> {
    let parsed = control(url, path, body).await?.trim().parse();
    parsed.map_err(|error| Error::Io { request: path.to_owned(), source: io::Error::other(error) })
}

fn names(hosts: &[&Host]) -> Value {
    hosts.iter().map(|host| host.name.as_str()).collect()
}

/// Sends a request to the control API at `url`. The sandbox limits how long each one takes.
#[doc(hidden)]
pub async fn control(url: &str, path: &str, body: &Value) -> Result<String, Error> {
    let (address, secret) = url.rsplit_once('/').unwrap_or_default();
    let (path, body) = (format!("/{secret}/{path}"), body.to_string().into());
    let request = ClientRequest { method: http::Method::POST, path, body, repeatable: false };
    let response = Client::connect(address)?.transport.call(&request, Duration::MAX).await?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}
