//! Random kinds of healthy servers, whose agent restarts and then crashes.

use super::*;
use crate::virtual_time::machine::machine;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

const HOSTS: usize = 4;
const OWNER: HostId = HostId(1);
const STANDBY: HostId = HostId(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ServerKind {
    RespondsToEof,
    /// Closes an idle connection after this time.
    IgnoresEof(Duration),
    UdpOnly,
    UdpAndTcp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OptOut {
    None,
    Handshake,
    Critical,
    SingleWriter,
}

#[derive(Debug)]
struct DrawnServer {
    port: u16,
    kind: ServerKind,
    opt_out: OptOut,
    /// It runs once for each start of the agent.
    has_tcp_check: bool,
}

impl DrawnServer {
    fn random(port: u16, rng: &mut SmallRng) -> Self {
        use ServerKind::{IgnoresEof, RespondsToEof, UdpAndTcp, UdpOnly};
        let idle = Duration::from_millis(rng.random_range(5_000..12_000));
        let kinds = [RespondsToEof, IgnoresEof(idle), IgnoresEof(seconds(3_600)), UdpOnly, UdpAndTcp];
        let kind = *kinds.choose(rng).unwrap();
        let opt_outs = [OptOut::Handshake, OptOut::Critical, OptOut::SingleWriter];
        let opt_out = if rng.random_bool(0.3) { *opt_outs.choose(rng).unwrap() } else { OptOut::None };
        Self { port, kind, opt_out, has_tcp_check: kind != UdpOnly && rng.random() }
    }

    fn name(&self) -> String {
        format!("s{}", self.port)
    }

    fn is_checked(&self) -> bool {
        matches!(self.opt_out, OptOut::None | OptOut::Handshake)
    }

    async fn start(&self) {
        let (name, port) = (self.name(), self.port);
        let mut definition = json!({"Name": name, "Port": port});
        match self.kind {
            ServerKind::RespondsToEof => {}
            ServerKind::IgnoresEof(idle) => {
                machine(OWNER, |host| host.idle_timeouts.insert(port, idle));
            }
            ServerKind::UdpOnly | ServerKind::UdpAndTcp => definition["ID"] = format!("{name}:udp").into(),
        }
        if self.kind == ServerKind::UdpOnly {
            machine(OWNER, |host| host.closed_until.insert(port, Duration::MAX));
        }
        match self.opt_out {
            OptOut::None => {}
            OptOut::Handshake => definition["PortCheck"] = "handshake".into(),
            OptOut::Critical => definition["OnAgentFailure"] = "critical".into(),
            OptOut::SingleWriter => definition["SingleWriter"] = true.into(),
        }
        if self.has_tcp_check {
            definition["Check"] = json!({"TCP": format!("127.0.0.1:{port}"), "Interval": "8760h"});
        }
        insist(OWNER, REGISTER, &definition).await;
        // An unverified instance is only a last resort, so its standby would rightly take over.
        if self.kind != ServerKind::UdpOnly && self.is_checked() {
            insist(STANDBY, REGISTER, &json!({"Name": name, "Port": port, "Priority": 1})).await;
        }
    }

    async fn is_returned(&self) -> bool {
        let found = get_json(FIRST, &format!("/v1/shoal/resolve/{}", self.name())).await.unwrap();
        found.as_array().unwrap().iter().any(|instance| instance["node"] == "h1")
    }

    fn connections_from(&self, host: HostId) -> u32 {
        machine(OWNER, |owner| owner.connections.get(&(self.port, host)).copied().unwrap_or(0))
    }
}

#[test]
fn healthy_servers_keep_their_traffic_and_get_only_the_connections_that_they_allow() {
    for seed in shoal_testkit::seeds(1..41) {
        script(&DayPlan { seed, ..DayPlan::calm(HOSTS) }, async |day| {
            let rng = &mut SmallRng::seed_from_u64(seed);
            let servers: Vec<_> = (9_001..9_013).map(|port| DrawnServer::random(port, rng)).collect();
            for server in &servers {
                server.start().await;
            }
            // The manual gives the agent this long to try each server.
            sleep(seconds(40)).await;
            let restarts = rng.random_range(0..3);
            for _ in 0..restarts {
                begin(day, OWNER.index(), Outage(*[Stop, Kill].choose(rng).unwrap(), AtOnce), 0)
                    .await
                    .unwrap();
                sleep(Duration::from_millis(rng.random_range(2_000..20_000))).await;
            }

            begin(day, OWNER.index(), Outage(Kill, AtOnce), 100);

            for _ in 0..120 {
                sleep(Duration::from_millis(500)).await;
                for server in servers.iter().filter(|server| server.is_checked()) {
                    assert!(server.is_returned().await, "seed {seed}, {:?}: {server:?}", now());
                }
            }
            for server in servers.iter().filter(|server| server.opt_out != OptOut::None) {
                let asked = u32::from(server.has_tcp_check) * (1 + restarts);
                assert!(server.connections_from(OWNER) <= asked, "seed {seed}: {server:?}");
                let of_deputies: u32 =
                    [0, 2, 3].map(|host| server.connections_from(HostId(host))).iter().sum();
                assert_eq!(of_deputies > 0, server.is_checked(), "seed {seed}: {server:?}");
            }

            machine(OWNER, |owner| owner.hangs_until = now() + seconds(25));
            sleep(seconds(20)).await;
            for server in servers.iter().filter(|server| server.opt_out == OptOut::None) {
                if matches!(server.kind, ServerKind::RespondsToEof | ServerKind::UdpAndTcp) {
                    assert!(!server.is_returned().await, "seed {seed}: {server:?} is frozen");
                }
            }
        });
    }
}

#[test]
fn slow_first_response_does_not_hide_a_later_freeze() {
    script(&DayPlan::calm(HOSTS), async |day| {
        let kind = ServerKind::IgnoresEof(seconds(8));
        let server = DrawnServer { port: 9_001, kind, opt_out: OptOut::None, has_tcp_check: false };
        server.start().await;
        sleep(seconds(40)).await;
        begin(day, OWNER.index(), Outage(Stop, AtOnce), 0).await.unwrap();
        machine(OWNER, |owner| owner.idle_timeouts.clear());
        sleep(seconds(40)).await;

        begin(day, OWNER.index(), DayAction::HangWithoutAgent(Duration::ZERO), 30);

        sleep(seconds(10)).await;
        assert!(!server.is_returned().await);
    });
}
