//! The routine work and the faults that an operator meets. Each episode ends with everything repaired.

use super::super::day::Day;
use super::super::machine::{machine, site};
use super::super::plan::{DayAction, DayEvent, OutageKind, OutageTiming};
use super::super::requests::{command, insist};
use super::super::timeline::now;
use super::HOSTS;
use crate::sim::{HostId, Impairment, Links, seed};
use rand::RngExt as _;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};
use std::rc::Rc;
use std::time::Duration;
use tokio::time::sleep;

/// Has the only instance of `solo`.
const SOLO_HOST: HostId = HostId(1);
const SOLO_PORT: u16 = 7_001;
const CART_PORT: u16 = 7_101;
const DEGRADED_ALERT_WITHIN: Duration = Duration::from_secs(18 * 60);
/// Has the only instance of `pod`, whose address other hosts cannot check.
const POD_HOST: HostId = HostId(2);
/// Has only instances of services that every host has.
pub(super) const CLIENT_HOST: HostId = HostId(4);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AlertEpisode {
    Deployment,
    PartialDrain,
    ScaleIn,
    RollingRestart,
    /// The only instance of `solo` is drained.
    Maintenance,
    /// The same, while its host is rebooted.
    PatchNight,
    ForgottenMaintenance,
    FailedReload,
    CrashLoop,
    Crash,
    AgentCrash,
    PowerCut,
    IsolatedClient,
    PacketLoss,
    /// A host loses a fifth of its incoming or its outgoing packets.
    OneWayLoss {
        is_incoming: bool,
    },
    /// All paths lose one packet in a hundred, which is no fault.
    BackgroundLoss,
    /// The host of `solo` dies, and an operator drains it so that it stays out when it boots. Then all other agents restart.
    DrainedDeadHost,
    /// The host of `solo` runs the manual's hook for a scale-in.
    LastHostScaledIn,
    /// All other agents restart during a [`Self::PatchNight`].
    PatchNightWithRestarts,
    /// One of the three instances of `cart` crashes, and stays away.
    UnreplacedCrash,
    /// The same, but another host replaces it within seconds.
    ReplacedCrash,
    /// A new version of `cart` fails alongside the old one, and nobody tries again.
    Rollback,
}

pub(super) async fn register_services() {
    let check = json!({"TCP": format!("127.0.0.1:{SOLO_PORT}"), "Interval": "2s"});
    insist(
        SOLO_HOST,
        "/v1/agent/service/register",
        &json!({"Name": "solo", "Port": SOLO_PORT, "Check": check}),
    )
    .await;
    insist(
        POD_HOST,
        "/v1/agent/service/register",
        &json!({"Name": "pod", "Address": "172.17.0.2", "Port": 80}),
    )
    .await;
    sleep(Duration::from_secs(10)).await;
}

pub(super) async fn start_cart() {
    for host in 0..3 {
        hold_cart(HostId(host), CART_PORT).await;
    }
    sleep(Duration::from_secs(180)).await;
}

/// The port is also the number of the holder, which outlasts the day without a heartbeat.
async fn hold_cart(host: HostId, port: u16) {
    let service = json!({"Name": "cart", "Port": port, "Check": {"TTL": "24h"}});
    insist(host, &format!("/v1/shoal/holders/{port}"), &json!({"Service": service, "ChooseID": true})).await;
}

async fn crash_cart(host: HostId, port: u16) {
    command(host, "DELETE", &format!("/v1/shoal/holders/{port}?crashed=true&status=1"), &Value::Null).await;
}

impl AlertEpisode {
    const ROUTINE: [Self; 6] = [
        Self::Deployment,
        Self::PartialDrain,
        Self::ScaleIn,
        Self::RollingRestart,
        Self::Maintenance,
        Self::PatchNight,
    ];
    const FAULTS: [Self; 6] = [
        Self::CrashLoop,
        Self::Crash,
        Self::AgentCrash,
        Self::PowerCut,
        Self::IsolatedClient,
        Self::PacketLoss,
    ];

    const RARE: [Self; 5] = [
        Self::ForgottenMaintenance,
        Self::FailedReload,
        Self::DrainedDeadHost,
        Self::LastHostScaledIn,
        Self::PatchNightWithRestarts,
    ];

    /// Six consecutive seeds cover every episode. Routine work comes first, so that no fault can excuse its alerts.
    pub(super) fn of_day(seed: u64) -> Vec<Self> {
        let rng = &mut seed::stream(seed, "day", 0);
        let turn = (seed % 6) as usize;
        let mut episodes = Vec::new();
        for kinds in [Self::ROUTINE, Self::FAULTS] {
            episodes.extend([kinds[turn], *kinds.choose(rng).unwrap()]);
        }
        episodes.extend(Self::RARE.get(turn));
        episodes
    }

    pub(super) fn is_fault(self) -> bool {
        Self::FAULTS.contains(&self)
            || matches!(self, Self::DrainedDeadHost | Self::LastHostScaledIn | Self::OneWayLoss { .. })
    }

    pub(super) const fn drains_solo(self) -> bool {
        matches!(
            self,
            Self::Maintenance | Self::PatchNight | Self::PatchNightWithRestarts | Self::ForgottenMaintenance
        )
    }

    pub(super) async fn run(self, day: &Rc<Day>, rng: &mut SmallRng) {
        let act = async |host, action, seconds| {
            day.carry_out(DayEvent { at: now(), host, action, lasts: Duration::from_secs(seconds) }).await
        };
        let outage = |kind| DayAction::Outage(kind, OutageTiming::AtOnce);
        let lasts_s = rng.random_range(150..420);
        let restart_others = async || {
            for host in (0..HOSTS).map(HostId).filter(|host| *host != SOLO_HOST) {
                sleep(Duration::from_secs(10)).await;
                act(host, outage(OutageKind::Stop), 0).await;
            }
        };
        match self {
            Self::OneWayLoss { is_incoming: true } => lose(Links::Into(vec![CLIENT_HOST]), 0.2).await,
            Self::OneWayLoss { is_incoming: false } => lose(Links::OutOf(vec![CLIENT_HOST]), 0.2).await,
            Self::BackgroundLoss => lose(Links::Into((0..HOSTS).map(HostId).collect()), 0.01).await,
            Self::DrainedDeadHost => {
                let drain = format!("/v1/shoal/drains/h{}?force", SOLO_HOST.index());
                let operator = async {
                    sleep(Duration::from_secs(rng.random_range(20..120))).await;
                    insist(CLIENT_HOST, &drain, &Value::Null).await;
                    restart_others().await;
                };
                tokio::join!(act(SOLO_HOST, outage(OutageKind::PowerCut), lasts_s + 240), operator);
                command(CLIENT_HOST, "DELETE", &drain, &Value::Null).await;
            }
            Self::LastHostScaledIn => {
                insist(SOLO_HOST, "/v1/agent/maintenance?enable=true&reason=scale-in", &Value::Null).await;
                sleep(Duration::from_secs(10)).await;
                act(SOLO_HOST, outage(OutageKind::Leave), lasts_s).await;
                insist(SOLO_HOST, "/v1/agent/maintenance?enable=false", &Value::Null).await;
            }
            Self::Deployment | Self::RollingRestart => {
                let action =
                    if self == Self::Deployment { DayAction::Deploy } else { outage(OutageKind::Stop) };
                for host in (0..HOSTS).map(HostId) {
                    act(host, action, rng.random_range(0..10)).await;
                    sleep(Duration::from_secs(rng.random_range(5..40))).await;
                }
            }
            Self::PartialDrain => act(CLIENT_HOST, DayAction::Drain(None), lasts_s).await,
            Self::ScaleIn => act(CLIENT_HOST, outage(OutageKind::Leave), lasts_s).await,
            Self::Maintenance => act(SOLO_HOST, DayAction::Drain(None), lasts_s).await,
            Self::ForgottenMaintenance => act(SOLO_HOST, DayAction::Drain(None), 33 * 60).await,
            Self::PatchNight | Self::PatchNightWithRestarts => {
                let upgrade = async {
                    if self == Self::PatchNightWithRestarts {
                        restart_others().await;
                    }
                };
                let reboot = async {
                    sleep(Duration::from_secs(rng.random_range(2..30))).await;
                    tokio::join!(act(SOLO_HOST, outage(OutageKind::Leave), lasts_s), upgrade);
                };
                tokio::join!(act(SOLO_HOST, DayAction::Drain(None), lasts_s + 60), reboot);
            }
            Self::FailedReload => {
                day.host(CLIENT_HOST).write("services.toml", "[[service]");
                command(CLIENT_HOST, "PUT", "/v1/agent/reload", &Value::Null).await;
                sleep(Duration::from_secs(7 * 60)).await;
                act(CLIENT_HOST, DayAction::Reload, 0).await;
            }
            Self::CrashLoop => {
                let end = now() + Duration::from_secs(lasts_s + 420);
                while now() < end {
                    crash_solo(rng.random_range(8..45)).await;
                    sleep(Duration::from_secs(rng.random_range(20..35))).await;
                }
            }
            Self::UnreplacedCrash => {
                crash_cart(HostId(0), CART_PORT).await;
                sleep(DEGRADED_ALERT_WITHIN).await;
                hold_cart(HostId(0), CART_PORT + 1).await;
            }
            Self::ReplacedCrash => {
                crash_cart(HostId(1), CART_PORT).await;
                sleep(Duration::from_secs(rng.random_range(1..30))).await;
                hold_cart(HostId(3), CART_PORT).await;
                sleep(DEGRADED_ALERT_WITHIN).await;
            }
            Self::Rollback => {
                hold_cart(HostId(2), CART_PORT + 1).await;
                sleep(Duration::from_secs(rng.random_range(1..60))).await;
                crash_cart(HostId(2), CART_PORT + 1).await;
                sleep(DEGRADED_ALERT_WITHIN).await;
            }
            Self::Crash => crash_solo(lasts_s).await,
            Self::AgentCrash => act(SOLO_HOST, outage(OutageKind::Kill), lasts_s).await,
            Self::PowerCut => {
                act(*[SOLO_HOST, POD_HOST].choose(rng).unwrap(), outage(OutageKind::PowerCut), lasts_s).await
            }
            Self::IsolatedClient => act(CLIENT_HOST, DayAction::Loss(1.0), lasts_s).await,
            Self::PacketLoss => act(CLIENT_HOST, DayAction::Loss(rng.random_range(0.2..0.7)), 12 * 60).await,
        }
    }
}

async fn lose(links: Links, share: f64) {
    let lasts = Duration::from_secs(17 * 60);
    site(|site| site.impaired_until = now() + lasts);
    let id = site(|site| site.network.impair(&links, Impairment::loss(share)));
    sleep(lasts).await;
    site(|site| site.network.lift(id));
}

async fn crash_solo(seconds: u64) {
    let lasts = Duration::from_secs(seconds);
    machine(SOLO_HOST, |machine| machine.closed_until.insert(SOLO_PORT, now() + lasts));
    sleep(lasts).await;
}
