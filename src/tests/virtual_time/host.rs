//! A host of a day: its configuration files, and the service manager that starts its agent again after each outage.

use super::applications;
use super::callers;
use super::day::Day;
use super::judge::{DayRule, HistoryWitness, WriteLedger};
use super::machine::{ip_of, machine};
use super::plan::{DayPlan, JoinStyle, OutageKind, OutageTiming, Workload};
use super::process::SimulatedProcess;
use super::requests::DNS_PORT;
use super::timeline::{exercise, fail, note_missed_fault, now, require, sleep_until, tell};
use crate::agent::{AgentArgs, AgentConfig, Running, Shell, Wiring};
use crate::model::KeyMaterial;
use crate::model::protection::ServiceKey;
use crate::sim::HostId;
use std::cell::{Cell, RefCell};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Mutex, MutexGuard, Notify};
use tokio::time::{sleep, timeout};

/// How long an outage waits for its moment.
const AMBUSH_MAX: Duration = Duration::from_secs(15);
/// An agent exits within this time, whatever its disk does.
const EXIT_MAX: Duration = Duration::from_secs(35);
/// A stop and a start within this time are routine, and excuse nothing.
const ROUTINE_MAX: Duration = Duration::from_secs(1);

/// A line for each service, with its endpoints.
const TEMPLATE: &str = "{% for name in ['web', 'db', 'api', 'job'] %}{% for i in service(name) %}{{ i.endpoint }} {% endfor %};{% endfor %}";

/// The exclusive right to freeze or restart a host's agent.
pub(super) type AgentReservation<'a> = MutexGuard<'a, Option<(SimulatedProcess, Running)>>;

pub(super) struct DayHost {
    pub(super) id: HostId,
    /// The operator's files are real. The agent writes only to the simulated disk, below `var`.
    pub(super) dir: PathBuf,
    /// Locked during an outage.
    running: Mutex<Option<(SimulatedProcess, Running)>>,
    pub(super) started_at: Cell<Duration>,
    /// Whether its agent may have started with a saved catalog.
    pub(super) may_remember: Cell<bool>,
    /// When its clock last stepped.
    pub(super) stepped_at: Cell<Duration>,
    /// Whether its agent is exiting.
    pub(super) is_ending: Cell<bool>,
    /// When its last disk fault or freeze ends. `writable_from` does not count a full disk.
    pub(super) sound_from: Cell<Duration>,
    pub(super) writable_from: Cell<Duration>,
    /// The newest version of each workload.
    pub(super) versions: [Cell<u16>; 4],
    /// The port of the newest holder that the agent has accepted.
    pub(super) deployed: Cell<u16>,
    pub(super) on_change: Notify,
    pub(super) ledger: WriteLedger,
    pub(super) witness: RefCell<HistoryWitness>,
}

pub(super) fn key(number: u8) -> KeyMaterial {
    KeyMaterial::from_bytes([number; 32])
}

pub(super) fn service_key(number: u8) -> ServiceKey {
    ServiceKey::parse(&ServiceKey::line_of([number; 32])).expect("is valid")
}

pub(super) fn protect_rule(pattern: &str, key: u8) -> String {
    format!("[[protect]]\nservices = ['{pattern}']\nkeys = ['{}']\n", service_key(key).public())
}

impl DayHost {
    pub(super) fn new(id: HostId, root: &Path, plan: &DayPlan) -> Self {
        let host = Self {
            id,
            dir: root.join(format!("h{}", id.index())),
            running: Mutex::default(),
            started_at: Cell::default(),
            is_ending: Cell::default(),
            may_remember: Cell::default(),
            stepped_at: Cell::default(),
            sound_from: Cell::default(),
            writable_from: Cell::default(),
            versions: Default::default(),
            deployed: Cell::default(),
            on_change: Notify::new(),
            ledger: WriteLedger::default(),
            witness: RefCell::default(),
        };
        std::fs::create_dir(&host.dir).expect("is new");
        machine(id, |machine| machine.disk.create_dir(&host.dir.join("var")));
        host.write("link.key", &key(200).to_base64());
        host.write("proxy.j2", TEMPLATE);
        host.write("protect.toml", "");
        if plan.is_protected {
            host.protect(1, &format!("{}trust_links = true", protect_rule("*", 1)));
        }
        if plan.west() == Some(id) {
            host.write("gossip.key", &key(100).to_base64());
            host.configure("west", "", Some(("east", HostId(0))));
            host.write("services.toml", "[[service]]\nname = 'far'\nport = 80\n");
            return host;
        }
        let join = match plan.join {
            JoinStyle::FirstName => "'h0'".to_owned(),
            JoinStyle::TwoNames => "'h0', 'h1'".to_owned(),
            JoinStyle::Program => format!("'exec=discover {} {}'", ip_of(HostId(0)), ip_of(HostId(1))),
        };
        host.write("gossip.key", &key(1).to_base64());
        host.configure("east", &join, plan.west().map(|west| ("west", west)));
        host.define_next_db();
        host
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        let file = std::fs::File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(self.dir.join(name));
        file.and_then(|mut file| file.write_all(text.as_bytes())).expect("the directory is writable");
    }

    pub(super) fn configure(&self, cluster: &str, join: &str, link: Option<(&str, HostId)>) {
        let (dir, number, ip) = (self.dir.display(), self.id.index(), ip_of(self.id));
        let link = link.map(|(cluster, HostId(peer))| {
            format!("[[link]]\ncluster = '{cluster}'\njoin = ['h{peer}']\nkey_file = '{dir}/link.key'\nexport = ['*']")
        });
        let text = format!(
            "node = 'h{number}'
            cluster = '{cluster}'
            bind = '{ip}'
            join = [{join}]
            dns = '{ip}:{DNS_PORT}'
            socket = '/run/simulated.sock'
            data_dir = '{dir}/var/data'
            key_file = '{dir}/gossip.key'
            [[template]]
            template = '{dir}/proxy.j2'
            out = '{dir}/var/proxy'
            escape = 'plain'
            exec = 'reload'
            [[query]]
            name = 'far'
            service = 'far'
            {}",
            link.unwrap_or_default()
        );
        self.write("agent.toml", &text);
    }

    /// Gives the host a service key and rules.
    pub(super) fn protect(&self, key: u8, rules: &str) {
        self.write("service.key", &ServiceKey::line_of([key; 32]));
        self.write(
            "protect.toml",
            &format!("service_key_files = ['{}/service.key']\n{rules}", self.dir.display()),
        );
    }

    pub(super) fn define_next_db(&self) {
        let (port, priority) = (self.next_port(Workload::Db), self.id.index());
        let text = format!(
            "[[service]]
            name = 'db'
            port = {port}
            meta = {{ shoal-priority = '{priority}' }}
            checks = [{{ tcp = '127.0.0.1:{port}', interval = '3s' }}]"
        );
        self.write("services.toml", &text);
    }

    pub(super) fn port(&self, workload: Workload) -> u16 {
        workload.port(self.versions[workload as usize].get())
    }

    pub(super) fn next_port(&self, workload: Workload) -> u16 {
        self.versions[workload as usize].update(|version| version + 1);
        self.port(workload)
    }

    pub(super) fn proxy_file(&self) -> PathBuf {
        self.dir.join("var/proxy")
    }

    /// Boots the host for the first time.
    pub(super) async fn install(&self, day: &Rc<Day>, at: Duration) {
        let mut running = self.running.lock().await;
        sleep_until(at).await;
        *running = Some(self.start(day).await);
    }

    /// Waits until the agent runs, and all earlier outages and freezes are over.
    pub(super) async fn reserve(&self) -> AgentReservation<'_> {
        self.running.lock().await
    }

    pub(super) async fn freeze(&self, day: &Day, lasts: Duration) {
        let running = self.reserve().await;
        let (process, _) = running.as_ref().expect("the host is installed");
        self.note_unwritable(now() + lasts);
        day.note_trouble(now() + lasts);
        process.set_frozen(true);
        sleep(lasts).await;
        tell(self.id, "* the agent continues");
        process.set_frozen(false);
    }

    pub(super) fn note_unwritable(&self, until: Duration) {
        self.sound_from.update(|from| from.max(until));
        self.writable_from.update(|from| from.max(until));
    }

    /// Ends the agent and starts it again. If the agent is down or frozen, the outage waits for its turn.
    pub(super) async fn interrupt(
        &self,
        day: &Rc<Day>,
        kind: OutageKind,
        timing: OutageTiming,
        lasts: Duration,
    ) {
        let on_write = machine(self.id, |machine| Rc::clone(&machine.disk.on_write));
        if let OutageTiming::AfterWrite(delay) | OutageTiming::AfterChange(delay) = timing {
            let signal =
                if matches!(timing, OutageTiming::AfterWrite(_)) { &on_write } else { &self.on_change };
            drop(self.reserve().await);
            if timeout(AMBUSH_MAX, signal.notified()).await.is_err() {
                note_missed_fault(self.id, timing);
            }
            sleep(delay).await;
        }
        self.restart(day, &mut self.reserve().await, kind, timing, lasts).await;
    }

    /// Ends the agent now, and starts it again after `lasts`.
    pub(super) async fn restart(
        &self,
        day: &Rc<Day>,
        running: &mut AgentReservation<'_>,
        kind: OutageKind,
        timing: OutageTiming,
        lasts: Duration,
    ) {
        let (process, mut agent) = running.take().expect("the host is installed");
        let began = now();
        let is_routine = kind == OutageKind::Stop
            && lasts < ROUTINE_MAX
            && self.sound_from.get() <= began
            && day.is_whole();
        if !is_routine {
            day.note_trouble(began + lasts);
        }
        tell(self.id, format_args!("* {kind:?}"));
        self.is_ending.set(true);
        if matches!(kind, OutageKind::Stop | OutageKind::Leave) {
            process.enter(|| if kind == OutageKind::Stop { agent.stop_for_restart() } else { agent.stop() });
            exercise(DayRule::Exit);
            if timeout(EXIT_MAX, agent.wait()).await.is_err() {
                fail(self.id, DayRule::Exit, format!("the agent has not exited after {EXIT_MAX:?}"));
            }
        }
        self.end(day, process, kind);
        process.enter(|| drop(agent));
        sleep(lasts).await;
        if let OutageTiming::AlsoInStart(after) = timing {
            let (process, agent) = self.launch(day);
            process.set_frozen(true);
            sleep(after).await;
            self.end(day, process, if kind == OutageKind::PowerCut { kind } else { OutageKind::Kill });
            process.enter(|| drop(agent));
        }
        **running = Some(self.start(day).await);
        if !is_routine {
            day.note_trouble(now());
        }
    }

    fn end(&self, day: &Day, process: SimulatedProcess, kind: OutageKind) {
        process.kill();
        tell(self.id, "* the agent has ended");
        self.may_remember.set(kind != OutageKind::PowerCut);
        if kind == OutageKind::PowerCut {
            applications::crash(self, Workload::Api, now());
            machine(self.id, |machine| {
                machine.has_power = false;
                machine.disk.cut_power();
            });
        }
        self.witness.borrow_mut().note_end(self, kind);
        day.judge.borrow_mut().note_end(self, kind);
    }

    async fn start(&self, day: &Rc<Day>) -> (SimulatedProcess, Running) {
        loop {
            let (process, agent) = self.launch(day);
            // The start blocks its caller, and here that takes no time.
            machine(self.id, |machine| machine.disk.finish_calls());
            match agent {
                Ok(agent) => {
                    exercise(DayRule::Start);
                    self.is_ending.set(false);
                    callers::start(day, process);
                    return (process, agent);
                }
                // Only the first start needs the disk.
                Err(error) if self.sound_from.get() > now() && self.witness.borrow().is_new() => {
                    tell(self.id, error)
                }
                Err(error) => fail(self.id, DayRule::Start, error),
            }
            process.kill();
            day.note_trouble(now());
            sleep(Duration::from_secs(2)).await;
        }
    }

    fn launch(&self, day: &Rc<Day>) -> (SimulatedProcess, Result<Running, String>) {
        if !machine(self.id, |machine| machine.has_power) {
            self.boot(day);
        }
        self.started_at.set(now());
        let (id, observer) = (self.id, Rc::clone(day));
        let on_turn = move |agent: &_| observer.judge.borrow_mut().follow_turn(observer.host(id), agent);
        let process = SimulatedProcess::start(id, self.proxy_file(), Rc::new(on_turn));
        let config_files =
            ["agent.toml", "services.toml", "protect.toml"].map(|name| self.dir.join(name)).to_vec();
        let agent = process.enter(|| {
            let config =
                AgentConfig::load(&AgentArgs { config_files, ..AgentArgs::default() }).expect("is valid");
            Shell::start(config, Wiring::new(&tokio::runtime::Handle::current()))
        });
        if let Ok(agent) = &agent {
            day.judge.borrow_mut().note_start(id, agent.api().view().clone());
        }
        (process, agent.map_err(|error| error.to_string()))
    }

    fn boot(&self, day: &Rc<Day>) {
        tell(self.id, "* the host boots");
        machine(self.id, |machine| {
            machine.has_power = true;
            machine.boots += 1;
            machine.proxy_config = machine.disk.text(&self.proxy_file());
            if let Some(text) = &machine.proxy_config {
                let is_complete = machine.disk.was_renamed_to(&self.proxy_file(), text);
                require(
                    self.id,
                    DayRule::TornRendering,
                    is_complete,
                    format_args!("the proxy reads {text:?}"),
                );
            }
        });
        if day.plan.west() != Some(self.id) {
            applications::boot(day, self.id);
        }
    }

    /// Ends the day's last process.
    pub(super) fn dismantle(&self) {
        if let Some(process) = SimulatedProcess::on(self.id) {
            process.kill();
        }
        exercise(DayRule::Seams);
        if self.dir.join("var").exists() {
            fail(self.id, DayRule::Seams, "the agent has written to the real disk");
        }
    }
}
