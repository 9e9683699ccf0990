//! Runs a plan: boots the hosts, carries out each event, and has the outcome judged.

use super::applications;
use super::callers::CallerMemory;
use super::disk::DiskFault;
use super::host::{DayHost, key};
use super::judge::{self, DayRule, LookupJudge, OperatorWrite};
use super::machine::{VirtualSite, machine, set_site, site};
use super::plan::{DayAction, DayEvent, DayPlan, JoinStyle, OutageKind, OutageTiming, Workload};
use super::process::SimulatedProcess;
use super::requests::{command, get_json, insist};
use super::timeline::{self, Timeline, exercise, fail, note_missed_fault, now, sleep_until, tell};
use crate::sim::{Conditions, HostId, Impairment, Links};
use futures_util::FutureExt as _;
use futures_util::future::{join, join_all};
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::task::{JoinHandle, LocalSet};
use tokio::time::{sleep, timeout};

/// For this long after a fault, agents may still be looking for each other. Retries back off to 30 seconds.
const AFTERMATH: Duration = Duration::from_secs(40);
/// All requests of the operator succeed this long after the last event can have ended.
const WORK_MAX: Duration = Duration::from_secs(300);
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// After this time, an agent has probed its peers and saved its catalog.
const SETTLED_AFTER: Duration = Duration::from_secs(7);
/// How long a cut continues after a power cut, so that local checks pass while the agent has no catalog.
const CUT_AFTER_BOOT: Duration = Duration::from_secs(6);

pub(super) struct Day {
    pub(super) plan: DayPlan,
    hosts: Vec<DayHost>,
    pub(super) judge: RefCell<LookupJudge>,
    pub(super) callers: RefCell<CallerMemory>,
    /// A script clears this if it changes a host's registrations behind its operator's back.
    pub(super) audits_writes: Cell<bool>,
    /// When the last fault ends that can keep agents apart.
    trouble_until: Cell<Option<Duration>>,
    /// The number of the cluster's key. Locked during a rotation.
    key: Mutex<u8>,
}

/// Runs the day, and then `epilogue` if everything has recovered.
pub(super) fn run_with(plan: &DayPlan, epilogue: impl AsyncFnOnce(&Rc<Day>) + Send) -> Timeline {
    std::thread::scope(|scope| {
        // Without optimisation, the start of an agent inside a task needs more stack than a test has.
        let thread =
            std::thread::Builder::new().stack_size(32 << 20).spawn_scoped(scope, || run_here(plan, epilogue));
        thread.expect("starts").join().expect("the day catches panics")
    })
}

fn run_here(plan: &DayPlan, epilogue: impl AsyncFnOnce(&Rc<Day>)) -> Timeline {
    let root = tempfile::tempdir().expect("there is a temporary directory");
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("starts");
    let handle = runtime.handle().clone();
    let _inside = handle.enter();
    timeline::record(root.path(), || {
        let conditions =
            Conditions { unreachable_reports: plan.reports_closed_ports, ..Conditions::default() };
        set_site(Some(VirtualSite::new(plan.seed, plan.hosts(), conditions)));
        let day = Rc::new(Day {
            plan: plan.clone(),
            hosts: (0..plan.hosts()).map(|number| DayHost::new(HostId(number), root.path(), plan)).collect(),
            judge: RefCell::new(LookupJudge::new(plan)),
            callers: RefCell::default(),
            audits_writes: Cell::new(true),
            trouble_until: Cell::new(None),
            key: Mutex::new(1),
        });
        LocalSet::new().block_on(&runtime, async {
            let story = async {
                day.live().await;
                epilogue(&day).await;
            };
            tokio::select! {
                biased;
                () = day.look_until_broken() => {}
                ended = AssertUnwindSafe(story).catch_unwind() => if ended.is_err() {
                    fail(HostId(0), DayRule::Panic, "in the test");
                },
            }
            day.hosts.iter().for_each(DayHost::dismantle);
        });
        drop((runtime, day));
        set_site(None);
    })
}

pub(super) fn run(plan: &DayPlan) -> Timeline {
    run_with(plan, async |day| {
        if plan.has_link
            && let Some(until) = day.trouble_until.get()
        {
            sleep_until(until + AFTERMATH).await;
        }
        for event in &plan.finale {
            let host = day.host(event.host);
            sleep_until(host.sound_from.get().max(host.stepped_at.get()) + SETTLED_AFTER).await;
            day.carry_out(*event).await;
        }
        if let Some(pause) = plan.split {
            judge::await_recovery(day, plan.east()).await;
            day.split(pause).await;
        }
    })
}

/// How often the agent on `host` has run into this kind of fault. `None` for actions that cannot miss.
fn fault_hits(host: HostId, action: DayAction) -> Option<u64> {
    machine(host, |machine| match action {
        DayAction::Disk(_) => Some(machine.disk.faulted_calls),
        DayAction::Partition(_) | DayAction::Loss(_) => Some(machine.lost),
        DayAction::BreakResolver => Some(machine.failed_resolutions),
        DayAction::BreakProxy => Some(machine.failed_reloads),
        _ => None,
    })
}

impl Day {
    pub(super) fn host(&self, host: HostId) -> &DayHost {
        &self.hosts[host.index()]
    }

    pub(super) fn spawn(self: &Rc<Self>, work: impl AsyncFnOnce(&Rc<Self>) + 'static) -> JoinHandle<()> {
        let day = Rc::clone(self);
        tokio::task::spawn_local(async move {
            if AssertUnwindSafe(work(&day)).catch_unwind().await.is_err() {
                fail(HostId(0), DayRule::Panic, "in the test");
            }
        })
    }

    pub(super) fn note_trouble(&self, until: Duration) {
        self.trouble_until.update(|known| known.max(Some(until)));
    }

    /// Whether nothing has recently kept agents from finding each other.
    pub(super) fn is_calm(&self) -> bool {
        self.trouble_until.get().is_none_or(|until| now() > until + AFTERMATH)
            && site(|site| site.machines.iter().all(|machine| machine.gossip_cuts == 0))
    }

    /// Whether all agents run, and have had a few seconds since their start.
    pub(super) fn is_whole(&self) -> bool {
        self.hosts.iter().all(|host| {
            SimulatedProcess::on(host.id).is_some()
                && !host.is_ending.get()
                && now() > host.started_at.get() + Duration::from_secs(5)
        })
    }

    async fn look_until_broken(&self) {
        while !timeline::has_failed() {
            self.judge.borrow_mut().look(self.is_calm());
            self.callers.borrow().judge_standing_answers(self);
            sleep(LOOK_EVERY).await;
        }
    }

    async fn live(self: &Rc<Self>) {
        let mut work = Vec::new();
        if self.plan.join != JoinStyle::FirstName {
            self.note_trouble(self.plan.boots[1]);
        }
        for id in (0..self.plan.hosts()).map(HostId) {
            work.push(self.spawn(async move |day| {
                let host = day.host(id);
                host.install(day, day.plan.boots.get(id.index()).copied().unwrap_or_default()).await;
                if day.plan.west() != Some(id) {
                    day.spawn(async move |day| applications::run_job(day.host(id)).await);
                    host.ledger.insist(host, OperatorWrite::Register(host.next_port(Workload::Web))).await;
                }
            }));
        }
        for event in self.plan.events.iter().copied() {
            sleep_until(event.at).await;
            work.push(self.spawn(async move |day| day.carry_out(event).await));
        }
        // The outages of a host wait for each other.
        let queued: Duration = self.plan.events.iter().map(|event| event.lasts).sum();
        exercise(DayRule::Recovery);
        if timeout(queued + WORK_MAX, join_all(work)).await.is_err() {
            fail(HostId(0), DayRule::Recovery, "the operator's work does not succeed");
        }
        judge::await_recovery(self, self.plan.east()).await;
        for host in self.plan.east() {
            judge::question_history(self.host(host)).await;
        }
    }

    /// Returns when the event is over.
    pub(super) async fn carry_out(self: &Rc<Self>, event: DayEvent) {
        let DayEvent { host: id, action, lasts, .. } = event;
        let (host, until) = (self.host(id), now() + lasts);
        tell(id, format_args!("* {action:?} for {lasts:?}"));
        let hits_before = fault_hits(id, action);
        match action {
            DayAction::Register => {
                _ = host.ledger.write(host, OperatorWrite::Register(host.next_port(Workload::Web))).await
            }
            DayAction::RegisterBurst => {
                let writes = [(); 3].map(|()| OperatorWrite::Register(host.next_port(Workload::Web)));
                host.ledger.write_overlapping(host, &writes).await;
            }
            DayAction::Deregister => _ = host.ledger.write(host, OperatorWrite::Deregister).await,
            DayAction::Drain(workload) => {
                host.ledger.write(host, OperatorWrite::Drain(workload, true)).await;
                sleep_until(until).await;
                host.ledger.write(host, OperatorWrite::Drain(workload, false)).await;
            }
            DayAction::Deploy => applications::deploy(self, id),
            DayAction::Reload => {
                host.define_next_db();
                insist(id, "/v1/agent/reload", &Value::Null).await;
            }
            DayAction::RotateKey => self.rotate_key(id).await,
            DayAction::Join(HostId(other)) => {
                drop(command(id, "PUT", &format!("/v1/agent/join/h{other}"), &Value::Null).await)
            }
            DayAction::Crash(workload) => {
                self.judge.borrow_mut().note_crash(id);
                applications::crash(host, workload, until);
                if workload == Workload::Api {
                    applications::deploy(self, id);
                }
                sleep(lasts).await;
            }
            DayAction::CrashWithAgent(workload, after) => {
                let mut agent = host.reserve().await;
                let crash = async {
                    sleep_until(now() + after).await;
                    self.judge.borrow_mut().note_crash(id);
                    applications::crash(host, workload, now() + lasts);
                };
                join(
                    crash,
                    host.restart(self, &mut agent, OutageKind::Kill, OutageTiming::AtOnce, after + lasts),
                )
                .await;
            }
            DayAction::HangWithoutAgent(after) => {
                let mut agent = host.reserve().await;
                let hang = async {
                    sleep(after).await;
                    machine(id, |machine| machine.hangs_until = now() + lasts);
                };
                let downtime = after + lasts + Duration::from_secs(6);
                join(hang, host.restart(self, &mut agent, OutageKind::Kill, OutageTiming::AtOnce, downtime))
                    .await;
            }
            DayAction::Outage(kind, timing) => host.interrupt(self, kind, timing, lasts).await,
            DayAction::CutOutage(kind, after) => {
                drop(host.reserve().await);
                sleep_until(host.started_at.get() + SETTLED_AFTER).await;
                machine(id, |machine| machine.gossip_cuts += 1);
                sleep(after).await;
                judge::restart_and_compare(self, host, kind, (after, lasts)).await;
                if kind == OutageKind::PowerCut {
                    sleep(CUT_AFTER_BOOT).await;
                }
                self.note_trouble(now());
                machine(id, |machine| machine.gossip_cuts -= 1);
                tell(id, "* the cut ends");
            }
            DayAction::FleetRestart => {
                let downtime =
                    |other: HostId| if other == id { lasts } else { lasts / (4 + other.index() as u32) };
                let restart = |other| {
                    self.host(other).interrupt(self, OutageKind::Stop, OutageTiming::AtOnce, downtime(other))
                };
                join_all(self.plan.east().map(restart)).await;
            }
            DayAction::Freeze => host.freeze(self, lasts).await,
            DayAction::StepClock { ms } => {
                host.witness.borrow_mut().note_clock_step(machine(id, |machine| machine.unix_ms()), ms);
                machine(id, |machine| machine.clock_offset_ms += ms);
                host.stepped_at.set(now());
            }
            DayAction::Partition(other) => self.impair(vec![id, other], Impairment::CUT, lasts).await,
            DayAction::Loss(share) => self.impair(vec![id], Impairment::loss(share), lasts).await,
            DayAction::Disk(fault) => {
                match fault {
                    DiskFault::Full(_) => host.sound_from.update(|from| from.max(until)),
                    _ => host.note_unwritable(until),
                }
                machine(id, |machine| machine.disk.set_fault(fault, until));
                sleep(lasts).await;
            }
            DayAction::BreakResolver => {
                self.note_trouble(until);
                machine(id, |machine| machine.resolver_fails_until = until);
                sleep(lasts).await;
            }
            DayAction::BreakProxy => {
                machine(id, |machine| machine.proxy_fails_until = until);
                sleep(lasts).await;
            }
        }
        if hits_before.is_some() && fault_hits(id, action) == hits_before {
            note_missed_fault(id, action);
        }
    }

    async fn impair(&self, side: Vec<HostId>, impairment: Impairment, lasts: Duration) {
        self.note_trouble(now() + lasts);
        let host = side[0];
        site(|site| site.impaired_until = site.impaired_until.max(now() + lasts));
        let id = site(|site| site.network.impair(&Links::Between(vec![side]), impairment));
        sleep(lasts).await;
        site(|site| site.network.lift(id));
        tell(host, "* the network fault ends");
    }

    /// Follows `docs/operations/keys.md`, and takes each step only when all hosts have completed the one before.
    async fn rotate_key(&self, host: HostId) {
        let Ok(mut number) = self.key.try_lock() else { return };
        let (old, new) = (key(*number), key(*number + 1));
        *number += 1;
        let id = new.id().to_string();
        let step = async |path: &str, body: Value, column: &str| loop {
            command(host, "PUT", path, &body).await;
            sleep(Duration::from_secs(3)).await;
            let ring = get_json(host, "/v1/shoal/keyring").await.unwrap_or_default();
            let mut keys = ring["keys"].as_array().into_iter().flatten();
            if keys.any(|key| key["id"] == id && key[column] == self.plan.boots.len()) {
                break;
            }
        };
        step("/v1/shoal/keyring/install", json!({"Key": new.to_base64()}), "have").await;
        step(&format!("/v1/shoal/keyring/use/{id}"), Value::Null, "use").await;
        self.plan.east().for_each(|host| self.host(host).write("gossip.key", &new.to_base64()));
        command(host, "PUT", &format!("/v1/shoal/keyring/remove/{}", old.id()), &Value::Null).await;
    }

    /// Moves the last two hosts to a cluster of their own, by `docs/operations/transitions.md`.
    async fn split(self: &Rc<Self>, pause: Duration) {
        self.judge.borrow_mut().retire();
        let staying = self.plan.boots.len() - 2;
        for id in self.plan.east().skip(staying) {
            tell(id, "* moves to the cluster north");
            self.host(id).configure("north", &format!("'h{staying}'"), None);
            self.host(id).interrupt(self, OutageKind::Stop, OutageTiming::AtOnce, Duration::ZERO).await;
            sleep(pause).await;
        }
        judge::await_recovery(self, self.plan.east().take(staying)).await;
        judge::await_recovery(self, self.plan.east().skip(staying)).await;
    }
}
