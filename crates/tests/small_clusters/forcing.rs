//! Members that are made to leave before any agent has detected their failure.

use super::*;

fn status(net: &Net, of: u16, n: u16) -> Option<MemberStatus> {
    net.agent(of).member(key(n)).map(|member| member.status)
}

fn asks(net: &mut Net, n: u16, prune: bool) {
    let name = identity(n, 1).name;
    let refused = net.with(1, |a, now| a.force_leave(&name, prune, now));
    assert!(matches!(refused, Err(ForceLeaveError::NotFailed(..))), "{refused:?}");
    assert!(net.with(1, |a, now| a.await_failure(&name, prune, now)));
}

/// What the agent reported about the member: whether it was silent. It reports at most once.
fn told(net: &Net, n: u16) -> Option<bool> {
    let told = net.events.iter().filter_map(|(_, event)| match event {
        Event::FailureAwaited { key: of, is_silent } if *of == key(n) => Some(*is_silent),
        _ => None,
    });
    let told: Vec<bool> = told.collect();
    assert!(told.len() <= 1, "{told:?}");
    told.first().copied()
}

#[test]
fn killed_member_leaves_as_soon_as_its_failure_is_detected() {
    for prune in [false, true] {
        let mut net = Net::of(5);
        net.run(Duration::from_secs(5));
        net.agents.remove(&addr(3));
        asks(&mut net, 3, prune);
        net.until(Duration::from_secs(1), |net| told(net, 3) == Some(true));
        let has_left = |net: &Net, of| status(net, of, 3) == Some(MemberStatus::Left);
        net.until(Duration::from_secs(20), |net| [2, 4, 5].iter().all(|of| has_left(net, *of)));
        assert_eq!(status(&net, 1, 3), (!prune).then_some(MemberStatus::Left));
    }
}

#[test]
fn member_that_answers_stays() {
    let mut net = Net::of(3);
    net.run(Duration::from_secs(5));
    asks(&mut net, 3, false);
    net.until(Duration::from_secs(1), |net| told(net, 3) == Some(false));
    net.agents.remove(&addr(3));
    net.until(Duration::from_secs(20), |net| status(net, 1, 3) == Some(MemberStatus::Failed));
}

#[test]
fn refutation_ends_the_wait_for_a_failure() {
    let mut net = Net::of(5);
    net.run(Duration::from_secs(5));
    // For a while nothing from this member reaches any other.
    net.lost = Box::new(|from, _, _| from == addr(3));
    asks(&mut net, 3, false);
    net.until(Duration::from_secs(5), |net| status(net, 1, 3) == Some(MemberStatus::Suspect));
    net.lost = Box::new(|_, _, _| false);
    net.until(Duration::from_secs(5), |net| status(net, 1, 3) == Some(MemberStatus::Alive));
    assert_eq!(told(&net, 3), Some(true));
    net.agents.remove(&addr(3));
    net.until(Duration::from_secs(20), |net| status(net, 1, 3) == Some(MemberStatus::Failed));
    net.run(Duration::from_secs(5));
    assert_eq!(status(&net, 1, 3), Some(MemberStatus::Failed));
}
