use super::host::{CheckedHost, HostEvent, HostReach};
use super::port::{PortEvidence, PortState};
use super::queue::CheckQueue;
use super::reports::{AuthoredReport, PortReports};
use super::server::ServerWait;
use super::session::CheckSession;
use super::targets::CheckTargets;
use super::*;
use crate::core::Config;
use crate::core::testing::alive;
use crate::model::{Instant, NodeKey, Port, PortSign, PortTrouble, Silence};
use crate::wire::frame::{Epoch, Liveness};
use crate::wire::port_report::{PortFindings, PortReport, ServerFindings, ServerState};
use Availability::*;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

/// How many values each piece of evidence has.
const VALUES: [usize; 6] = [4, 3, 3, 2, 2, 6];

/// A higher level is worse evidence.
fn evidence(levels: [usize; 6]) -> MemberEvidence {
    MemberEvidence {
        liveness: [Liveness::Alive, Liveness::Suspect, Liveness::Down, Liveness::Left][levels[0]],
        grace: [RestartGrace::Running, RestartGrace::None, RestartGrace::HostOff][levels[1]],
        silence: [None, Some(Silence::Agent), Some(Silence::Host)][levels[2]],
        is_replaced: levels[3] > 0,
        is_quarantined: levels[4] > 0,
        before_return: [None, Some(AgentSilent), Some(HostSilent), Some(Failed), Some(Replaced), Some(Left)]
            [levels[5]],
    }
}

fn all_levels() -> impl Iterator<Item = [usize; 6]> {
    (0..VALUES.iter().product()).map(|mut number: usize| {
        VALUES.map(|count| {
            let level = number % count;
            number /= count;
            level
        })
    })
}

#[test]
fn worse_evidence_never_gives_a_better_result() {
    // Callers use a restarting member like a responsive one.
    let for_callers = |levels| evidence(levels).availability().min(Restarting);
    for better in all_levels() {
        for worse in all_levels().filter(|worse| worse.iter().zip(better).all(|(w, b)| *w >= b)) {
            assert!(
                for_callers(worse) <= for_callers(better),
                "{:?} {:?}",
                evidence(worse),
                evidence(better)
            );
        }
    }
}

#[test]
fn member_is_live_exactly_while_its_owner_vouches_and_silence_only_ranks() {
    for evidence in all_levels().map(evidence) {
        let owner_vouches = match evidence.grace {
            RestartGrace::Running => evidence.liveness != Liveness::Left,
            RestartGrace::None => evidence.liveness.is_live(),
            RestartGrace::HostOff => false,
        };
        let is_back =
            !evidence.is_quarantined && !matches!(evidence.before_return, Some(Failed | Replaced | Left));
        assert_eq!(
            evidence.availability().is_live(),
            owner_vouches && is_back && !evidence.is_replaced,
            "{evidence:?}"
        );
    }
}

const ADDR: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

fn web() -> CheckTargets {
    CheckTargets { ports: [80].into(), ..CheckTargets::default() }
}

fn respond(session: &mut CheckSession, number: u64, ports: &[Port], reports: &PortReports) -> bool {
    let signs: Vec<_> = ports.iter().map(|port| (*port, PortSign::Alive)).collect();
    session.handle_signs(number, &signs, &web(), reports, Instant::START)
}

fn report(round: u16, open: &[Port], closed: &[Port]) -> PortFindings {
    PortFindings { epoch: Epoch(7), incarnation: 3, round, open: open.to_vec(), closed: closed.to_vec() }
}

fn receive(reports: &mut PortReports, by: u64, report: Option<PortFindings>) {
    reports.by_author.remove(&NodeKey(by));
    reports.by_author.extend(report.map(|ports| {
        let report = PortReport { ports, table: Default::default(), servers: ServerFindings::default() };
        (NodeKey(by), AuthoredReport { report, author: Responsive })
    }));
    reports.update(Some((Epoch(7), 3)), ADDR, None);
}

#[test]
fn latest_round_decides_in_whatever_order_reports_arrive() {
    let mut rng = SmallRng::seed_from_u64(1);
    for _ in 0..2_000 {
        let mut all = Vec::new();
        for by in 0..rng.random_range(1..6) {
            let (open, closed): (Vec<Port>, Vec<Port>) =
                (80..rng.random_range(81..84)).partition(|_| rng.random());
            let (epoch, incarnation) = (Epoch(rng.random_range(7..9)), rng.random_range(2..6));
            all.push((
                by,
                PortFindings { epoch, incarnation, ..report(rng.random_range(1..5), &open, &closed) },
            ));
        }
        let is_open = |port| {
            let current = all
                .iter()
                .map(|(_, report)| report)
                .filter(|report| report.epoch == Epoch(7) && report.incarnation >= 3);
            let naming =
                current.filter(|report| report.open.contains(&port) || report.closed.contains(&port));
            naming
                .map(|report| (report.round, report.open.contains(&port)))
                .max()
                .is_some_and(|(_, is_open)| is_open)
        };
        let expected = [80, 81, 82].map(is_open);
        for _ in 0..6 {
            all.shuffle(&mut rng);
            let mut reports = PortReports::default();
            for (by, report) in &all {
                receive(&mut reports, *by, Some(report.clone()));
            }
            assert_eq!([80, 81, 82].map(|port| reports.vouches(port).count() > 0), expected, "{all:?}");
        }
    }
}

#[test]
fn break_outlives_its_report_until_the_owner_answers() {
    let mut reports = PortReports::default();
    receive(&mut reports, 1, Some(report(1, &[80], &[])));
    receive(&mut reports, 2, Some(report(2, &[], &[80])));
    receive(&mut reports, 2, None);
    assert_eq!((reports.vouches(80).count(), reports.closed_in(80)), (0, Some(2)));

    reports.update(Some((Epoch(7), 4)), ADDR, None);
    assert_eq!((reports.vouches(80).count(), reports.closed_in(80)), (0, None));
}

#[test]
fn only_a_standing_run_answers_a_break_and_only_with_a_new_connection() {
    let now = Instant::START;
    for (had_reached, was_away) in [(true, false), (true, true), (false, false)] {
        let (mut reports, mut queue) = (PortReports::default(), CheckQueue::default());
        let mut session = CheckSession::new(
            SessionPurpose::Vouch,
            alive(2),
            now + Duration::from_secs(was_away.into()),
            now,
        );
        session.begin_check(&web(), &reports, &mut queue, now);
        assert_eq!(
            respond(&mut session, 1, if had_reached { &[22, 80] } else { &[22] }, &reports),
            had_reached
        );

        receive(&mut reports, 3, Some(report(3, &[], &[80])));
        session.follow_closures(&reports, now);
        session.begin_check(&web(), &reports, &mut queue, now);
        respond(&mut session, 1, &[80], &reports);
        assert_eq!(session.vouch_for(80, &reports), None, "this connection is older than the break");
        respond(&mut session, 2, &[80], &reports);

        let vouches = session.report.is_some_and(|report| report.round == 3 && report.open == [80]);
        assert_eq!(vouches, had_reached && !was_away);
    }
}

#[test]
fn checks_of_many_members_are_spaced() {
    let (now, mut queue) = (Instant::START, CheckQueue::default());
    let begin = |_| {
        let mut session = CheckSession::new(SessionPurpose::Vouch, alive(2), now, now);
        session.begin_check(&web(), &PortReports::default(), &mut queue, now);
        session.due().since(now).as_millis()
    };
    let waits: Vec<u128> = (0..1_000).map(begin).collect();
    assert_eq!([waits[63], waits[64], waits[63 + 250]], [0, 40, 10_000]);
}

#[test]
fn host_stays_reached_only_at_its_address_and_until_the_owner_answers() {
    let elsewhere = IpAddr::from([10, 0, 0, 9]);
    for (incarnation, addr, is_reached) in [(3, ADDR, true), (3, elsewhere, false), (4, ADDR, false)] {
        let mut reports = PortReports::default();
        receive(&mut reports, 1, Some(report(5, &[80], &[])));
        assert!(!reports.is_reached(), "the deputy has seen only a handshake");
        let by = reports.by_author.get_mut(&NodeKey(1)).expect("was received");
        by.report.servers.reached_at = Some(ADDR);
        reports.update(Some((Epoch(7), 3)), ADDR, None);
        receive(&mut reports, 1, None);

        reports.update(Some((Epoch(7), incarnation)), addr, None);

        assert_eq!(reports.is_reached(), is_reached);
    }
}

#[test]
fn only_a_server_that_is_much_slower_than_before_counts_as_hung() {
    let (mut wait, mut now) = (ServerWait::default(), Instant::START);
    let worst_states = [0, 3, 3, 9, 9, 0, 8, 60, 8].map(|queue| {
        wait.begin(now);
        now += Duration::from_secs(queue);
        while let Some(due) = wait.next().filter(|due| *due < now) {
            wait.handle_timeout(&Config::default(), due);
        }
        let state = wait.state();
        wait.end(ServerState::Alive, now);
        state
    });
    use ServerState::{Alive, Hung, Mute, Pending};
    assert_eq!(worst_states, [Pending, Mute, Alive, Mute, Alive, Alive, Hung, Hung, Hung]);
}

#[test]
fn own_stall_counts_against_no_server() {
    let mut wait = ServerWait::default();
    wait.begin(Instant::START);
    wait.handle_timeout(&Config::default(), Instant::START + Duration::from_secs(6));
    assert_eq!(wait.state(), ServerState::Pending);
}

#[test]
fn port_goes_through_the_states_of_the_documented_outage() {
    use ServerState::{Alive, Hung, Mute, Pending};
    let mut state = PortState::Unverified;
    for (second, vouches, server, is_closed, expected) in [
        (1, 3, Alive, false, None),
        (22, 3, Mute, false, Some(PortTrouble::Mute)),
        (28, 3, Hung, false, Some(PortTrouble::Hung)),
        (31, 1, Pending, false, Some(PortTrouble::Hung)),
        (35, 3, Alive, false, None),
        (54, 0, Pending, true, None),
        (56, 0, Pending, true, Some(PortTrouble::Closed)),
        (61, 1, Pending, false, Some(PortTrouble::Hung)),
    ] {
        let evidence = PortEvidence { vouches, server, is_closed, is_host_reached: true };
        state = state.next(evidence, Instant::START + Duration::from_secs(second));
        assert_eq!(state.trouble(), expected, "second {second}");
    }
}

#[test]
fn host_is_lost_after_a_minute_of_silence_or_a_refusal_after_silence() {
    let silence = HostEvent::Silence { first_port: Some(22), has_open_port: false };
    for (events, expected) in [
        (&[(10, HostEvent::Refused(80))][..], HostReach::Reached),
        (&[(10, silence), (20, HostEvent::Connected(80))], HostReach::Reached),
        (&[(10, silence), (20, HostEvent::Refused(22))], HostReach::Reached),
        (&[(10, silence), (20, HostEvent::Refused(80))], HostReach::Lost),
        (&[(50, HostEvent::IcmpError), (60, silence)], HostReach::Reached),
        (&[(10, silence), (50, HostEvent::IcmpError), (60, silence)], HostReach::Lost),
    ] {
        let mut host = CheckedHost::new(Instant::START);
        for (second, event) in
            [(0, HostEvent::Connected(80)), (0, HostEvent::SignOfLife)].iter().chain(events)
        {
            host.handle(*event, Instant::START + Duration::from_secs(*second));
        }
        assert_eq!(host.state, expected, "{events:?}");
    }
}
