use super::surveys::{REQUESTS_MAX, ROW_BYTES_MAX};
use super::table::{REGISTERED_MAX, UNKNOWN_MAX};
use super::*;
use crate::core::testing::{LooseParts, addr, key};
use crate::model::Instant;
use crate::wire::callers::CallerRequest;
use crate::wire::datagram::frames_of_plain;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

const DAY: Duration = Duration::from_secs(24 * 3_600);

fn lookup(service: &str, caller: u32, is_registered: bool) -> ServiceLookup<'_> {
    ServiceLookup {
        service,
        cluster: "",
        interface: LookupInterface::Dns,
        caller: CallerIdentity {
            address: Some(Ipv4Addr::from_bits(caller).into()),
            ..CallerIdentity::default()
        },
        is_registered,
        has_returned: Some(is_registered),
        is_counted: true,
    }
}

const fn query(selection: CallerSelection) -> CallerQuery {
    CallerQuery { selection, within_ms: u64::MAX }
}

fn of(service: &str) -> CallerSelection {
    CallerSelection::Service(ServiceHash::of(service))
}

fn read(table: &CallerTable, selection: CallerSelection, now: Instant) -> (Vec<CallerRow>, CallerCoverage) {
    let (mut rows, mut after) = (Vec::new(), None);
    loop {
        let page = table.page(query(selection), after, 1_000, now);
        rows.extend(page.rows);
        after = page.next;
        if after.is_none() {
            return (rows, page.coverage.unwrap());
        }
    }
}

#[test]
fn flood_of_names_displaces_no_registered_service() {
    let (mut table, now) = (CallerTable::new(Instant::START), Instant::START + DAY);
    table.record(&lookup("Web", 1, true), Instant::START);
    (0..5).for_each(|_| table.record(&lookup("wbe", 1, false), Instant::START));
    let watch = table.open_watch(&lookup("awaited", 1, false), Instant::START);
    (0..50_000).for_each(|n| table.record(&lookup(&format!("x{n}"), 1, false), now));

    let (rows, coverage) = read(&table, CallerSelection::All, now);
    assert!(rows.len() <= UNKNOWN_MAX + 1, "{}", rows.len());
    assert_eq!((coverage.dropped_registered_ms, coverage.dropped_unknown_ms), (None, Some(0)));
    let age_of = |table: &CallerTable, name, now| read(table, of(name), now).0[0].age_ms;
    assert_eq!(["web", "wbe", "awaited"].map(|name| age_of(&table, name, now)), [86_400_000, 86_400_000, 0]);
    table.close_watch(watch, now);
    assert_eq!(age_of(&table, "awaited", now + Duration::from_secs(1)), 1_000);
}

#[test]
fn flood_of_callers_displaces_only_those_of_its_service() {
    let (mut table, now) = (CallerTable::new(Instant::START), Instant::START + DAY);
    table.record(&lookup("rare", 1, true), Instant::START);
    (0..3 * REGISTERED_MAX as u32).for_each(|n| table.record(&lookup("busy", n, true), now));
    let [(rare, of_rare), (busy, of_busy)] = ["rare", "busy"].map(|name| read(&table, of(name), now));
    assert_eq!(
        (rare.len(), of_rare.dropped_registered_ms, of_busy.dropped_registered_ms),
        (1, None, Some(0))
    );
    assert!(busy.len() < REGISTERED_MAX);
}

#[test]
fn watches_that_turn_out_to_be_of_registered_services_obey_that_quota() {
    let (mut table, now) = (CallerTable::new(Instant::START), Instant::START);
    for caller in 0..2 * REGISTERED_MAX as u32 {
        let watch = table.open_watch(&lookup("in-another-cluster", caller, false), now);
        table.set_returned(watch, true);
        table.close_watch(watch, now);
    }
    assert!(read(&table, CallerSelection::All, now).0.len() <= REGISTERED_MAX);
}

/// The model forgets nothing but what is older than 30 days.
#[test]
fn table_has_every_caller_or_says_what_it_dropped() {
    for seed in shoal_testkit::seeds(0..6) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let (mut now, mut table) = (Instant::START, CallerTable::new(Instant::START));
        let mut model: BTreeMap<(String, u32), (Instant, u32)> = BTreeMap::new();
        let mut watches = Vec::new();
        let callers = [3, 400, 5_000][seed as usize % 3];
        for step in 1..=60_000 {
            now += Duration::from_secs(rng.random_range(0..100));
            let is_registered = rng.random_bool(0.8);
            let name = format!("{}{}", if is_registered { "s" } else { "x" }, rng.random_range(0..60));
            let caller = rng.random_range(0..callers);
            let known = model.entry((name.clone(), caller)).or_insert((now, 0));
            known.0 = now;
            if rng.random_bool(0.01) {
                known.1 += 1;
                watches.push((table.open_watch(&lookup(&name, caller, is_registered), now), (name, caller)));
            } else {
                table.record(&lookup(&name, caller, is_registered), now);
            }
            let restarts = step % 25_000 == 0;
            let closed =
                if restarts { watches.len() } else { usize::from(rng.random_bool(0.005)).min(watches.len()) };
            for (watch, key) in watches.drain(..closed) {
                model.entry(key).and_modify(|known| *known = (now, known.1 - 1));
                if !restarts {
                    table.close_watch(watch, now);
                }
            }
            if restarts {
                let snapshot = table.snapshot(now);
                now += DAY;
                table = CallerTable::restore(&snapshot, DAY, now);
            }
        }
        let mut listed = 0;
        for name in (0..60).flat_map(|n| [format!("s{n}"), format!("x{n}")]) {
            let (rows, coverage) = read(&table, of(&name), now);
            assert_eq!(coverage.began_ms, now.since_start().as_millis() as u64);
            listed += rows.len();
            let mut ages: BTreeMap<_, _> =
                rows.iter().map(|it| (it.caller.address.unwrap(), it.age_ms)).collect();
            let dropped = if name.starts_with('s') {
                coverage.dropped_registered_ms
            } else {
                coverage.dropped_unknown_ms
            };
            for ((_, caller), (last, open)) in model.range((name.clone(), 0)..=(name.clone(), u32::MAX)) {
                let age = if *open > 0 { Duration::ZERO } else { now.since(*last) };
                let (age_ms, at) = (age.as_millis() as u64, format!("seed {seed}: {name} by {caller}"));
                match ages.remove(&Ipv4Addr::from_bits(*caller).into()) {
                    Some(listed_ms) => assert!(listed_ms == age_ms && age <= REMEMBERED_FOR, "{at}"),
                    None => assert!(
                        age > REMEMBERED_FOR || (*open == 0 && dropped.is_some_and(|it| it <= age_ms)),
                        "{at}"
                    ),
                }
            }
            assert!(ages.is_empty(), "seed {seed}: {name} has invented callers");
        }
        assert_eq!(read(&table, CallerSelection::All, now).0.len(), listed);
        assert!(listed <= REGISTERED_MAX + UNKNOWN_MAX + watches.len(), "seed {seed}: {listed}");
    }
}

#[test]
fn selections_tell_other_clusters_and_lookups_in_vain_apart() {
    let (mut table, now) = (CallerTable::new(Instant::START), Instant::START);
    for (service, cluster, has_returned) in [
        ("web", "", true),
        ("web", "any", true),
        ("db", "eu", true),
        ("cart", "any", true),
        ("wbe", "", false),
    ] {
        table.record(&ServiceLookup { cluster, ..lookup(service, 1, has_returned) }, now);
    }
    let names = |selection| {
        let mut names: Vec<String> =
            read(&table, selection, now).0.into_iter().map(|row| row.service).collect();
        names.sort();
        names
    };
    assert_eq!(names(CallerSelection::ServiceNames), ["cart", "wbe", "web"]);
    assert_eq!(names(CallerSelection::InVain), ["wbe"]);
    assert_eq!(names(of("WEB")), ["web", "web"]);
}

/// One node with its surveys.
struct Surveying {
    parts: LooseParts,
    surveys: CallerSurveys,
}

impl Surveying {
    fn new(members: &[u8]) -> Self {
        Self { parts: LooseParts::new(1).knowing(members), surveys: CallerSurveys::new(Instant::START) }
    }

    fn exchange(&mut self) -> CallerExchange<'_> {
        let LooseParts { cx, members, replica, .. } = &mut self.parts;
        CallerExchange { surveys: &mut self.surveys, peers: members.peers(), replica, cx }
    }

    fn receive(&mut self, request: CallerRequest, may_be_replayed: bool) {
        self.surveys.handle_request(request, may_be_replayed, self.parts.members.peers(), &mut self.parts.cx);
    }

    fn sent(&mut self) -> Vec<(SocketAddr, usize, Frame)> {
        let frame_of = |bytes: &[u8]| frames_of_plain(bytes).flatten().last();
        let datagrams = std::iter::from_fn(|| self.parts.cx.out.datagrams.pop());
        datagrams.map(|it| (it.to, it.bytes.len(), frame_of(&it.bytes).unwrap())).collect()
    }

    /// Runs a survey to its end. `respond` stands for all members.
    fn run(&mut self, mut respond: impl FnMut(&CallerRequest) -> Option<CallerPage>) -> Vec<MemberCallers> {
        let number = self.exchange().begin(query(CallerSelection::All)).unwrap();
        loop {
            for (_, _, frame) in self.sent() {
                let Frame::CallersRequest(request) = frame else { panic!("{frame:?}") };
                if let Some(page) = respond(&request) {
                    let response =
                        CallerResponse { survey: number, responder: key(2), after: request.after, page };
                    let LooseParts { cx, members, .. } = &mut self.parts;
                    self.surveys.handle_response(response.clone(), Vec::new(), members.peers(), cx);
                    self.surveys.handle_response(response, Vec::new(), members.peers(), cx);
                }
            }
            if let SurveyState::Ended(members) = self.exchange().poll(number) {
                return members;
            }
            self.parts.cx.now += Duration::from_millis(1);
            self.surveys.handle_timeout(self.parts.members.peers(), &mut self.parts.cx);
        }
    }
}

fn request(asker: u8) -> CallerRequest {
    let query = query(CallerSelection::All);
    CallerRequest { survey: 7, asker: key(asker), query, after: None, wants_small: true }
}

fn table_with_longest_texts(rows: u32) -> CallerTable {
    let (mut table, text) = (CallerTable::new(Instant::START), "İ".repeat(5_000));
    for uid in u32::MAX - rows..u32::MAX {
        let (address, text) = (Some([0xffff; 8].into()), text.as_str());
        let caller = CallerIdentity { address, uid: Some(uid), program: text, parent: text, service: text };
        table.record(&ServiceLookup { cluster: text, caller, ..lookup(text, 0, true) }, Instant::START);
        table.set_user(uid, text);
    }
    table
}

#[test]
fn only_live_members_get_responses_within_the_budget_of_answers() {
    let (mut node, table) = (Surveying::new(&[2]), table_with_longest_texts(3));
    node.receive(request(9), false);
    node.receive(request(2), true);
    assert!(!node.exchange().has_requests());

    let mut responses = Vec::new();
    for _ in 0..40 {
        (0..2 * REQUESTS_MAX).for_each(|_| node.receive(request(2), false));
        node.exchange().respond(Some(&table), |_| ConnectionRows::new());
        let sent = node.sent();
        assert!(sent.len() <= REQUESTS_MAX);
        responses.extend(sent);
    }
    let budget = node.parts.cx.config.gossip_bytes_per_s_max;
    assert_eq!(responses.len(), budget.div_ceil(DATAGRAM_BYTES_MIN));
    for (to, bytes, frame) in responses {
        let Frame::CallersResponse(response) = frame else { panic!("{frame:?}") };
        let page = response.page;
        assert!(to == addr(2) && bytes <= DATAGRAM_BYTES_MIN && page.rows.len() == 1 && page.next.is_some());
    }
}

#[test]
fn survey_gets_each_row_once_over_a_path_that_drops_large_datagrams() {
    let table = table_with_longest_texts(5);
    let page =
        |it: &CallerRequest| it.wants_small.then(|| table.page(it.query, it.after, 1_000, Instant::START));
    let members = Surveying::new(&[2, 3]).run(page);
    let mut outcomes: Vec<_> =
        members.iter().map(|it| (it.node == key(2), it.outcome, it.rows.len())).collect();
    outcomes.sort_by_key(|it| it.0);
    assert_eq!(outcomes, [(false, SurveyOutcome::Silent, 0), (true, SurveyOutcome::Complete, 5)]);
}

#[test]
fn surveys_are_limited_in_number_time_and_memory() {
    let mut node = Surveying::new(&[2]);
    let numbers: Vec<u64> =
        std::iter::from_fn(|| node.exchange().begin(query(CallerSelection::All))).take(99).collect();
    assert_eq!(numbers.len(), SURVEYS_MAX);
    numbers.into_iter().for_each(|number| node.exchange().cancel(number));
    assert_eq!(node.surveys.poll_timeout(), None);

    let row = read(&table_with_longest_texts(1), CallerSelection::All, Instant::START).0.remove(0);
    for (rows, step) in [(0, 1), (50, 1), (1, 0)] {
        let endless = |it: &CallerRequest| {
            let next =
                CallerKey { service: ServiceHash(0), caller: it.after.map_or(0, |it| it.caller + step) };
            Some(CallerPage {
                coverage: Some(CallerCoverage::default()),
                rows: vec![row.clone(); rows],
                next: Some(next),
            })
        };
        let members = Surveying::new(&[2]).run(endless);
        assert_eq!(members[0].outcome, SurveyOutcome::Truncated);
        assert!(members[0].rows.len() * 800 <= ROW_BYTES_MAX);
    }
}
