//! One run of an agent on a simulated host: what [`crate::host::edge`] and the other seams do there.

use super::disk::ProcessDisk;
use super::judge::DayRule;
use super::machine::{SimulatedSocket, VirtualSite, host_at, ip_of, machine, site};
use super::task::{ProcessTask, shuffle_wakes};
use super::timeline::{self, now, sleep_until};
use crate::core::Agent;
use crate::host::edge::disk::HostDisk;
use crate::serve::api::access::Caller;
use crate::sim::HostId;
use crate::sim::parts::RecentFaults;
use rand::RngExt as _;
use rand::distr::{Distribution, StandardUniform};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::rc::Rc;
use std::sync::LazyLock;
use std::task::Waker;
use std::time::Duration;
use tokio::io::DuplexStream;
use tokio::time::sleep;

thread_local! {
    static CURRENT: Cell<Option<SimulatedProcess>> = const { Cell::new(None) };
}

/// The process to which the calling code belongs. `None` in all other tests.
pub(crate) fn simulated() -> Option<SimulatedProcess> {
    let process = CURRENT.get();
    if process.is_none() && timeline::is_running() {
        timeline::fail(
            HostId(0),
            DayRule::Seams,
            "a task of an agent was spawned without `edge::task::inherit`",
        );
        panic!("this task belongs to no host");
    }
    process
}

pub(super) fn running_host() -> Option<HostId> {
    CURRENT.get().filter(|process| process.is_alive()).map(|process| process.host)
}

/// Connects a template to the agent that renders it.
pub(crate) fn dial_own_agent() -> io::Result<DuplexStream> {
    simulated().expect("only simulated hosts dial").dial()
}

pub(super) struct ProcessState {
    number: u64,
    pub(super) is_frozen: bool,
    pub(super) tasks: BTreeMap<u64, Waker>,
    /// The hosts from which a datagram has arrived.
    pub(super) heard: BTreeSet<HostId>,
    accept: Option<Rc<dyn Fn(DuplexStream, Caller)>>,
    on_turn: Rc<dyn Fn(&Agent)>,
    proxy_file: PathBuf,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SimulatedProcess {
    pub(super) host: HostId,
    number: u64,
}

impl SimulatedProcess {
    /// `on_turn` sees the protocol's state after each turn of the loop, and after each change of a registration.
    pub(super) fn start(host: HostId, proxy_file: PathBuf, on_turn: Rc<dyn Fn(&Agent)>) -> Self {
        let number = site(VirtualSite::next_number);
        let (tasks, heard) = (BTreeMap::new(), BTreeSet::new());
        let state =
            ProcessState { number, is_frozen: false, tasks, heard, accept: None, on_turn, proxy_file };
        machine(host, |machine| machine.agent = Some(state));
        Self { host, number }
    }

    pub(super) fn on(host: HostId) -> Option<Self> {
        machine(host, |machine| Some(Self { host, number: machine.agent.as_ref()?.number }))
    }

    /// `None` once the process has exited.
    pub(super) fn state<T>(self, edit: impl FnOnce(&mut ProcessState) -> T) -> Option<T> {
        machine(self.host, |machine| {
            machine.agent.as_mut().filter(|state| state.number == self.number).map(edit)
        })
    }

    pub(super) fn is_alive(self) -> bool {
        self.state(|_| ()).is_some()
    }

    /// Runs `work` as code of this process.
    pub(super) fn enter<T>(self, work: impl FnOnce() -> T) -> T {
        let outer = CURRENT.replace(Some(self));
        let result = shuffle_wakes(self, work);
        CURRENT.set(outer);
        result
    }

    pub(super) fn set_frozen(self, is_frozen: bool) {
        self.state(|state| {
            state.is_frozen = is_frozen;
            state.tasks.values().for_each(Waker::wake_by_ref);
        });
    }

    /// Ends the process at once. Its destructors still run, but can neither write nor send.
    pub(super) fn kill(self) {
        self.set_frozen(false);
        let state = machine(self.host, |machine| {
            machine.disk.abandon_calls();
            machine.sockets.clear();
            machine.agent.take()
        });
        self.enter(|| drop(state));
    }

    /// Connects to the API as the agent's own user.
    pub(super) fn dial(self) -> io::Result<DuplexStream> {
        self.dial_as(Caller::Unix { uid: 0, gid: 0, pid: None })
    }

    pub(super) fn dial_as(self, caller: Caller) -> io::Result<DuplexStream> {
        let accept =
            self.state(|state| state.accept.clone()).flatten().ok_or(ErrorKind::ConnectionRefused)?;
        let (ours, theirs) = tokio::io::duplex(1 << 16);
        self.enter(|| accept(theirs, caller));
        Ok(ours)
    }

    // ---- the seams

    pub(crate) fn adopt<F: Future>(self, future: F) -> ProcessTask<F> {
        ProcessTask::new(self, future)
    }

    /// Runs `work` at once, and returns when the disk would have finished its calls.
    pub(crate) async fn block<T>(self, work: impl FnOnce() -> T) -> T {
        let idle_at = || machine(self.host, |machine| machine.disk.idle_at());
        let before = idle_at();
        let result = work();
        if idle_at() > before {
            sleep_until(idle_at()).await;
        }
        result
    }

    pub(crate) fn disk(self) -> &'static dyn HostDisk {
        &ProcessDisk
    }

    pub(crate) fn unix_time(self) -> Duration {
        Duration::from_millis(machine(self.host, |machine| machine.unix_ms()))
    }

    /// It goes on through a reboot, so only the boot ID tells of one.
    pub(crate) fn uptime(self) -> Duration {
        now()
    }

    pub(crate) fn boot_id(self) -> &'static str {
        static IDS: LazyLock<Vec<String>> =
            LazyLock::new(|| (0..100).map(|boot| format!("boot-{boot}")).collect());
        &IDS[machine(self.host, |machine| machine.boots)]
    }

    pub(crate) fn random<T>(self) -> T
    where
        StandardUniform: Distribution<T>,
    {
        machine(self.host, |machine| machine.rng.random())
    }

    pub(crate) fn ip(self) -> IpAddr {
        ip_of(self.host)
    }

    pub(crate) fn bind(self, addr: SocketAddr) -> SimulatedSocket {
        SimulatedSocket::bind(self.host, addr.port())
    }

    pub(crate) fn listen(self, accept: impl Fn(DuplexStream, Caller) + 'static) {
        self.state(|state| state.accept = Some(Rc::new(accept)));
    }

    pub(crate) fn show_judge(self, agent: &Agent) {
        if let Some(on_turn) = self.state(|state| Rc::clone(&state.on_turn)) {
            on_turn(agent);
        }
    }

    /// Host 3 is called `h3`. A host finds its own name in `/etc/hosts`, as Debian writes that.
    pub(crate) async fn resolve(self, name: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let ip = match name.strip_prefix('h').and_then(|number| number.parse().ok()).map(HostId) {
            None => name.parse().map_err(io::Error::other)?,
            Some(host) if host == self.host => [127, 0, 1, 1].into(),
            Some(host) => {
                self.ask_name_server().await?;
                ip_of(host)
            }
        };
        Ok(vec![SocketAddr::new(ip, port)])
    }

    async fn ask_name_server(self) -> io::Result<()> {
        let fails = machine(self.host, |machine| machine.resolver_fails_until > now());
        machine(self.host, |machine| machine.failed_resolutions += u64::from(fails));
        sleep(Duration::from_millis(self.random::<u64>() % if fails { 8_000 } else { 20 })).await;
        if fails { Err(io::Error::other("Temporary failure in name resolution")) } else { Ok(()) }
    }

    /// The join program asks a server, and then prints its arguments.
    pub(crate) async fn run_join_program(self, args: &[String], output: &mut Vec<u8>) -> Result<(), String> {
        self.ask_name_server().await.map_err(|_| "exit code 1".to_owned())?;
        sleep(Duration::from_millis(self.random::<u64>() % 1_500)).await;
        output.extend(args.join("\n").bytes());
        Ok(())
    }

    pub(crate) async fn knock(self, addr: SocketAddr) -> io::Result<()> {
        let target = host_at(addr.ip()).unwrap_or(self.host);
        if target != self.host {
            let within = Duration::from_secs(60);
            let takes = site(|site| {
                site.network.connect(self.host, target, within, &mut site.machines[self.host.index()].rng)
            });
            machine(target, |machine| {
                machine.failed_connections += u32::from(RecentFaults::is_failed_connection(takes))
            });
            sleep(takes.unwrap_or(within)).await;
            while !machine(target, |machine| machine.has_power) {
                sleep(Duration::from_secs(1)).await;
            }
        }
        machine(target, |machine| *machine.connections.entry((addr.port(), self.host)).or_default() += 1);
        if machine(target, |machine| machine.listens(addr.port())) {
            Ok(())
        } else {
            Err(ErrorKind::ConnectionRefused.into())
        }
    }

    /// Waits until the server closes a connection that this process has half-closed.
    pub(crate) async fn await_response(self, addr: SocketAddr) -> io::Result<()> {
        let target = host_at(addr.ip()).unwrap_or(self.host);
        let within = Duration::from_secs(60);
        let takes = site(|site| {
            site.network.round_trip(self.host, target, within, &mut site.machines[self.host.index()].rng)
        });
        sleep(takes.unwrap_or(within)).await;
        if let Some(idle) = machine(target, |machine| machine.idle_timeouts.get(&addr.port()).copied()) {
            sleep(idle).await;
        }
        while machine(target, |machine| !machine.has_power || machine.hangs_until > now()) {
            sleep(Duration::from_millis(100)).await;
        }
        if machine(target, |machine| machine.listens(addr.port())) {
            Ok(())
        } else {
            Err(ErrorKind::ConnectionReset.into())
        }
    }

    /// The command of the template: the host's proxy reads the rendered file.
    pub(crate) async fn reload_proxy(self) -> ExitStatus {
        sleep(Duration::from_millis(self.random::<u64>() % 300)).await;
        let file = self.state(|state| state.proxy_file.clone()).unwrap_or_default();
        machine(self.host, |machine| {
            if machine.proxy_fails_until > now() {
                machine.failed_reloads += 1;
                return ExitStatus::from_raw(1 << 8);
            }
            machine.proxy_config = machine.disk.text(&file);
            ExitStatus::default()
        })
    }
}
