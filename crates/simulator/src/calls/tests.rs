//! Callers in an invented world: one agent with four instances, whose ports lead to different things.

use super::*;
use crate::core::{Agent, Config, Identity};
use crate::model::{Generation, LocalCommand, LocalState, NodeId, NodeName};
use crate::scenario::service_without_check;

const OPEN: u16 = 1;
const REFUSED: u16 = 2;
const DEAD: u16 = 3;
const CUT: u16 = 4;

struct Invented {
    agent: Option<Agent>,
}

impl Invented {
    /// A host whose agent knows instances of `web` at these ports, and one of `db` at an open one.
    fn with(ports: &[u16]) -> Self {
        let identity = Identity {
            cluster: "sim".to_owned(),
            name: NodeName::new("n0").expect("valid"),
            id: NodeId::from_random(1),
            addr: ([10, 0, 0, 1], 7946).into(),
            generation: Generation(1),
            tags: BTreeMap::new(),
        };
        let (config, local) = (Config::default(), LocalState::default());
        let mut agent = Agent::new(identity, config, local, Vec::new(), 1, Instant::START);
        for (name, port) in ports.iter().map(|port| ("web", *port)).chain([("db", OPEN)]) {
            let mut definition = service_without_check(&format!("{name}-{port}"), name);
            definition.service.port = port;
            let definition = Box::new(definition);
            let command = LocalCommand::RegisterService { definition, replace_existing_checks: false };
            agent.apply(&command, Instant::START).expect("it can be registered");
        }
        Self { agent: Some(agent) }
    }
}

impl Agents for Invented {
    fn answering(&self, _host: HostId) -> Option<&Agent> {
        self.agent.as_ref()
    }

    fn withdraw_max(&self, _host: HostId) -> u8 {
        50
    }
}

impl Surroundings for Invented {
    fn reach(&self, from: HostId, addr: SocketAddr) -> Reach {
        match addr.port() {
            OPEN => Reach::Open(from, Instant::START),
            REFUSED => Reach::Refused,
            DEAD => Reach::Dead,
            _ => Reach::Cut,
        }
    }

    fn runs_programs(&self, _host: HostId) -> bool {
        true
    }

    fn ended_at(&self, _addr: SocketAddr) -> Option<Instant> {
        None
    }
}

fn caller(per_s: f64, retries: u32) -> Caller {
    Caller {
        service: "web".to_owned(),
        hosts: vec![HostId(0)],
        per_s,
        from: Duration::ZERO,
        lasts: Duration::from_secs(10),
        timeout: Duration::from_secs(1),
        retries,
        retry_after: Duration::from_millis(10),
        remembers: Duration::ZERO,
    }
}

fn run(calls: &mut Calls, world: &Invented, secs: u64) -> Requests {
    let until = Instant::START + Duration::from_secs(secs);
    while calls.due() <= until {
        calls.run(calls.due(), world);
        calls.ended.clear();
    }
    calls.total
}

#[test]
fn cause_of_a_failure_is_what_the_address_leads_to() {
    for (ports, cause) in [
        (&[][..], Some(Cause::NoInstance)),
        (&[REFUSED], Some(Cause::Dead)),
        (&[DEAD], Some(Cause::Dead)),
        (&[CUT], Some(Cause::TimedOut)),
        (&[OPEN], None),
    ] {
        let mut calls = Calls::new(1, &[], &[caller(100.0, 0)]);
        let total = run(&mut calls, &Invented::with(ports), 20);
        assert!((900..1_100).contains(&total.all()), "{ports:?}: {total:?}");
        let expected = cause.map_or(total.answered, |cause| total.of(cause));
        assert_eq!(expected, total.all(), "{ports:?}: {total:?}");
    }
}

#[test]
fn failed_request_is_tried_again_at_another_instance() {
    let world = Invented::with(&[OPEN, REFUSED]);
    let once = run(&mut Calls::new(1, &[], &[caller(100.0, 0)]), &world, 20);
    assert!((0.4..0.6).contains(&once.failed_share()), "{once:?}");
    let twice = run(&mut Calls::new(1, &[], &[caller(100.0, 1)]), &world, 20);
    assert_eq!((twice.failed(), twice.retried > 400), (0, true), "{twice:?}");
}

#[test]
fn programs_use_the_last_answer_for_a_while_when_the_agent_has_ended() {
    let mut world = Invented::with(&[OPEN]);
    let remembers = Duration::from_secs(3);
    let mut calls = Calls::new(1, &[], &[Caller { remembers, ..caller(100.0, 0) }]);
    assert_eq!(run(&mut calls, &world, 2).failed(), 0);
    world.agent = None;
    calls.answers.forget(HostId(0));
    assert_eq!(run(&mut calls, &world, 4).failed(), 0);
    let total = run(&mut calls, &world, 20);
    assert!((450..550).contains(&total.no_instance), "{total:?}");
}

#[test]
fn requests_that_wait_for_a_retry_are_bounded() {
    let mut calls =
        Calls::new(1, &[], &[Caller { retry_after: Duration::from_secs(1_000), ..caller(1e5, 10) }]);
    let total = run(&mut calls, &Invented::with(&[REFUSED]), 3);
    assert!(calls.queue.len() <= WAITING_MAX, "{}", calls.queue.len());
    assert!(total.retried as usize >= WAITING_MAX - 1 && total.dead > 50_000, "{total:?}");
}

#[test]
fn cache_without_the_key_asks_the_database_once() {
    let cache = Cache { keys: 50, members: Some(2), behind: "db".to_owned() };
    let services = [Service { cache: Some(cache), ..Service::named("web") }];
    // One of the two places stays empty: its keys are always asked of the database.
    let total = run(&mut Calls::new(1, &services, &[caller(100.0, 0)]), &Invented::with(&[OPEN]), 20);
    assert_eq!(total.failed(), 0);
    assert!((400..600).contains(&total.behind), "{total:?}");
    // No cache answers: everything is.
    let total = run(&mut Calls::new(1, &services, &[caller(100.0, 0)]), &Invented::with(&[REFUSED]), 20);
    assert_eq!((total.failed(), total.behind), (0, total.all()));
}
