//! The model of the demonstration: the state of the shop, what every agent believes of it, and how long it
//! took until all agents agreed.
//!
//! It is a pure model: events and actions go in with the time at which they happened, and lines of text come
//! out.

mod episode;
#[cfg(test)]
mod tests;

use super::sales::{SaleRequest, Sales};
use super::script::Act;
use super::shop::{DemoHost, DemoInstance, HOSTS, listed};
use super::truth::{DemoAgentState, ObservedState, Opinions, Thing, Truth};
use episode::Episode;
use shoal::client::Health;
use shoal_protocol::model::MemberStatus;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// Maximum number of lines kept; the oldest is dropped.
const LINES_MAX: usize = 500;
/// Maximum number of actions whose effects are tracked at a time; the oldest is dropped.
const EPISODES_MAX: usize = 16;
/// Time after an agreement of all agents in which every instance gets a request, and a request to a dead host ends.
pub(super) const QUIET: Duration = Duration::from_millis(900);
/// The requests that are sent and end within [`QUIET`]. On a busy machine a summary waits for them.
const QUIET_REQUESTS: usize = 20;
/// How much longer than [`QUIET`] it waits at most.
const BUSY_MAX: Duration = Duration::from_secs(5);
/// If the agents do not agree within this time, the differences are reported.
const LONG: Duration = Duration::from_secs(10);
const DELAYED_RETURN: &str = "a host that failed repeatedly while its process was running is shown as failed for five seconds after it returns";

/// The kind of a line, which decides its colour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tone {
    /// An action on the shop.
    Act,
    /// Something that an agent noticed.
    News,
    /// The result of an action, good or bad.
    Good,
    Bad,
    Remark,
}

/// A line of the story.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct StoryLine {
    pub(super) at: Duration,
    pub(super) tone: Tone,
    pub(super) text: String,
}

/// An event that an observer or a shopper reported.
#[derive(Debug)]
pub(super) enum DemoEvent {
    /// What the agent of `observer` believes of a host now.
    Member { observer: DemoHost, host: DemoHost, status: MemberStatus },
    /// What it believes of all instances now.
    Instances { observer: DemoHost, health: BTreeMap<DemoInstance, Health> },
    /// The shoppers switched to another agent.
    Moved { from: DemoHost, to: DemoHost },
}

/// The model.
#[derive(Debug)]
pub(super) struct DemoModel {
    truth: Truth,
    expected: Opinions,
    views: Opinions,
    /// Instances that somebody else has changed, so that nothing is expected of them any more.
    changed_outside: BTreeSet<DemoInstance>,
    episodes: Vec<Episode>,
    /// When an action last began while nothing was broken.
    whole_until: Duration,
    pub(super) sales: Sales,
    /// The host whose agent the shoppers query.
    pub(super) shoppers_at: DemoHost,
    /// Whether the standby served the last request to its service.
    is_standby_in_use: bool,
    lines: VecDeque<StoryLine>,
    /// Number of lines written so far, including dropped ones.
    written: usize,
    /// The effects of an action did not become known everywhere in time.
    pub(super) unsettled: bool,
}

impl DemoModel {
    /// The agents have been started but know nothing yet.
    pub(super) fn new(now: Duration) -> Self {
        let truth = Truth::new();
        let expected = truth.expected();
        let first = Episode::start(now, &expected);
        Self {
            truth,
            expected,
            views: Opinions::new(),
            changed_outside: BTreeSet::new(),
            episodes: vec![first],
            whole_until: now,
            sales: Sales::default(),
            shoppers_at: DemoHost::all().next().expect("there are hosts"),
            is_standby_in_use: false,
            lines: VecDeque::new(),
            written: 0,
            unsettled: false,
        }
    }

    pub(super) const fn truth(&self) -> &Truth {
        &self.truth
    }

    /// The lines, newest last.
    pub(super) fn lines(&self) -> impl DoubleEndedIterator<Item = &StoryLine> {
        self.lines.iter()
    }

    /// The lines written after the first `seen` ones, as far as they are still kept, and the number of lines
    /// written so far.
    pub(super) fn lines_after(&self, seen: usize) -> (impl Iterator<Item = &StoryLine>, usize) {
        let new = self.written.saturating_sub(seen).min(self.lines.len());
        (self.lines.iter().skip(self.lines.len() - new), self.written)
    }

    pub(super) fn say(&mut self, at: Duration, tone: Tone, text: impl Into<String>) {
        if self.lines.len() >= LINES_MAX {
            self.lines.pop_front();
        }
        self.lines.push_back(StoryLine { at, tone, text: text.into() });
        self.written += 1;
    }

    /// Whether the effects of all actions are known wherever they can be, and were reported.
    pub(super) fn is_settled(&self) -> bool {
        self.episodes.is_empty()
    }

    /// What the running agents believe of a host.
    pub(super) fn opinions_of(&self, host: DemoHost) -> BTreeMap<DemoHost, MemberStatus> {
        let of = |observer: DemoHost| match self.views.get(&(observer, Thing::Host(host))) {
            Some(ObservedState::Member(status)) => Some((observer, *status)),
            _ => None,
        };
        self.truth.running().filter_map(of).collect()
    }

    /// What the agent that the shoppers query believes of an instance.
    pub(super) fn health(&self, instance: DemoInstance) -> Option<Health> {
        match self.views.get(&(self.shoppers_at, Thing::Instance(instance))) {
            Some(ObservedState::Instance(health)) => Some(*health),
            _ => None,
        }
    }

    /// Applies an action and begins to track its effects. Fails if the action is impossible in the current
    /// state.
    pub(super) fn act(&mut self, act: &Act, now: Duration) -> Result<(), String> {
        let mut before = self.expected.clone();
        let mut truth = self.truth.clone();
        truth.apply(act)?;
        if std::mem::replace(&mut self.truth, truth).is_whole() {
            self.whole_until = now;
        }
        self.expected = self.truth.expected();
        self.expect_nothing_of_changed();
        // A killed agent has no opinions any more.
        self.views.retain(|(observer, _), _| self.truth.agent(*observer) != DemoAgentState::Killed);
        for episode in &mut self.episodes {
            episode.end_if_overtaken(&before, &self.expected, now);
        }
        // The next process has to learn everything again.
        if let Act::Restart(host) = act {
            self.views.retain(|(observer, _), _| observer != host);
            before.retain(|(observer, thing), _| observer != host && *thing != Thing::Host(*host));
        }
        self.say(now, Tone::Act, describe(act));
        if self.episodes.len() >= EPISODES_MAX {
            self.episodes.remove(0);
        }
        self.episodes.push(Episode::of(act.clone(), now, &before, &self.expected));
        Ok(())
    }

    pub(super) fn take(&mut self, news: DemoEvent, now: Duration) {
        match news {
            DemoEvent::Member { observer, host, status } => self.member(observer, host, status, now),
            DemoEvent::Instances { observer, health } => {
                for (instance, health) in health {
                    self.views.insert((observer, Thing::Instance(instance)), ObservedState::Instance(health));
                }
            }
            DemoEvent::Moved { from, to } => {
                self.shoppers_at = to;
                let text =
                    format!("{from}'s agent does not answer the shoppers, so they switch to {to}'s agent");
                self.say(now, Tone::News, text);
            }
        }
        self.tick(now);
    }

    /// Counts a request, and reports when the standby takes over or hands back.
    pub(super) fn take_request(&mut self, mut request: SaleRequest, now: Duration) {
        if request.outcome.is_err() {
            // A request that was under way when the fault began counts among its failures.
            request.at = request.at.max(self.whole_until);
        }
        self.sales.take(request);
        let Some(served) = request.instance.filter(|_| request.outcome.is_ok()) else { return };
        let standby = DemoInstance::all().find(|it| it.is_standby() && it.service() == served.service());
        // At the start, the standby may be known before the primary.
        let is_opening = self.episodes.first().is_some_and(Episode::is_start);
        if standby.is_none() || is_opening || served.is_standby() == self.is_standby_in_use {
            return;
        }
        self.is_standby_in_use = served.is_standby();
        let role = if served.is_standby() { "the standby, takes over" } else { "the primary, serves again" };
        self.say(now, Tone::News, format!("{served}, {role}"));
    }

    fn member(&mut self, observer: DemoHost, host: DemoHost, status: MemberStatus, now: Duration) {
        if self.truth.agent(observer) == DemoAgentState::Killed {
            return;
        }
        let pair = (observer, Thing::Host(host));
        let before = self.views.insert(pair, ObservedState::Member(status));
        if before == Some(ObservedState::Member(status)) || observer == host {
            return;
        }
        if let Some(episode) = self.episodes.iter_mut().rev().find(|e| e.is_about(pair)) {
            if let Some(text) = episode.noticed(observer, host, status, now) {
                self.say(now, Tone::News, text);
            }
            return;
        }
        // A returning host sends its own verdicts about the others, which the agents verify. Such a suspicion
        // needs no remark.
        let returning = self.episodes.iter().any(Episode::is_return);
        let known = before.is_some() && self.truth.agent(observer) == DemoAgentState::Running && !returning;
        let is_expected = self.expected.get(&pair) == Some(&ObservedState::Member(status));
        if known && !is_expected && self.truth.are_connected(observer, host) {
            let what = match status {
                MemberStatus::Suspect => format!("{observer} suspects {host}"),
                MemberStatus::Failed => format!("{observer} marks {host} as failed"),
                MemberStatus::Alive | MemberStatus::Left => return,
            };
            let text = format!("{what}, although that host has no fault: this machine may be busy");
            self.say(now, Tone::Remark, text);
        }
    }

    /// Reports everything that is complete by `now`.
    pub(super) fn tick(&mut self, now: Duration) {
        if self.episodes.iter().any(|episode| !episode.is_start() && episode.is_late(now, LONG)) {
            self.notice_outside_changes(now);
        }
        let mut lines = Vec::new();
        for episode in &mut self.episodes {
            let known = episode.known_to(&self.expected, &self.views, now);
            if let Some(text) = known {
                lines.push((Tone::News, text));
            }
            if episode.takes_long(now, LONG) {
                let missing = disagreements(&self.expected, &self.views);
                let text = format!("not all agents agree yet: {}", listed(missing.iter().take(3)));
                lines.push((Tone::Remark, text));
                if episode.is_heal() {
                    lines.push((Tone::Remark, DELAYED_RETURN.to_owned()));
                }
            }
        }
        let sales = &self.sales;
        let ended: Vec<(Tone, String)> = self
            .episodes
            .extract_if(.., |episode| episode.is_over(now, sales))
            .map(|episode| episode.summary(sales))
            .collect();
        for (tone, text) in lines.into_iter().chain(ended) {
            self.say(now, tone, text);
        }
    }

    /// An instance whose own agent has long shown another state than the demo caused is no matter of gossip.
    fn notice_outside_changes(&mut self, now: Duration) {
        for instance in DemoHost::all().flat_map(DemoHost::instances) {
            let pair = (instance.host(), Thing::Instance(instance));
            if let (Some(want), Some(seen)) = (self.expected.get(&pair), self.views.get(&pair))
                && !want.is_met_by(*seen)
            {
                let text = format!(
                    "{instance} is not {} on its own host: if another terminal has changed or deregistered it, undo that \
                     there. The demo no longer waits for it",
                    words(Some(want))
                );
                self.changed_outside.insert(instance);
                self.say(now, Tone::Remark, text);
            }
        }
        self.expect_nothing_of_changed();
    }

    fn expect_nothing_of_changed(&mut self) {
        self.expected.retain(
            |(_, thing), _| !matches!(thing, Thing::Instance(it) if self.changed_outside.contains(it)),
        );
    }

    /// Stops waiting for agreement and reports what is missing.
    pub(super) fn give_up(&mut self, now: Duration) {
        self.unsettled = true;
        let missing = disagreements(&self.expected, &self.views);
        self.episodes.clear();
        let text = format!("not all agents agree: {}", listed(missing.iter().take(6)));
        self.say(now, Tone::Bad, text);
    }
}

/// Describes where the agents' opinions differ from what they should be.
fn disagreements(expected: &Opinions, views: &Opinions) -> Vec<String> {
    let wrong = expected
        .iter()
        .filter(|(pair, want)| !views.get(pair).is_some_and(|seen| want.is_met_by(*seen)))
        .map(|((observer, thing), want)| {
            let seen = words(views.get(&(*observer, *thing)));
            format!("{observer} sees {} as {seen}, expected {}", name_of(*thing), words(Some(want)))
        });
    wrong.collect()
}

const fn name_of(thing: Thing) -> &'static str {
    match thing {
        Thing::Host(host) => host.name(),
        Thing::Instance(instance) => instance.id(),
    }
}

fn words(state: Option<&ObservedState>) -> &'static str {
    match state {
        None => "unknown",
        Some(ObservedState::Member(status)) => status.as_str(),
        Some(ObservedState::Instance(health)) => health.as_str(),
        Some(ObservedState::Unusable) => "critical or in maintenance",
    }
}

/// Describes an action in one line.
fn describe(act: &Act) -> String {
    match act {
        Act::Kill(host) => format!(
            "KILL {host}: killed its agent, {}, like kill -9; the host's kernel still reports closed ports",
            listed(host.instances())
        ),
        Act::PowerOff(host) => {
            format!(
                "POWER-OFF {host}: its agent, {} are gone, and it sends nothing",
                listed(host.instances())
            )
        }
        Act::Pause(host) => {
            format!("PAUSE {host}: paused its agent, like SIGSTOP; {} keep running", listed(host.instances()))
        }
        Act::Restart(host) => {
            format!(
                "RESTART {host}: stopped and started its agent, as in an upgrade; its services keep running"
            )
        }
        Act::Unplug(host) => {
            format!("UNPLUG {host}: it sends and receives nothing, like a host with a pulled network cable")
        }
        Act::Partition(hosts) => {
            let rest = DemoHost::all().filter(|host| !hosts.contains(host));
            format!("PARTITION: {} | {}", listed(rest), listed(hosts))
        }
        Act::Drain(target) => format!("DRAIN {target}: put it into maintenance"),
        Act::Undrain(target) => format!("UNDRAIN {target}: ended its maintenance"),
        Act::Crash(instance) => {
            let sign = if instance.sends_heartbeats() { "missing heartbeats" } else { "a health check" };
            format!(
                "CRASH {instance}: ended its process, which {}'s agent has to detect by {sign}",
                instance.host()
            )
        }
        Act::Heal(Some(host)) => format!("HEAL {host}: repaired everything on this host"),
        Act::Heal(None) => "HEAL: repaired everything".to_owned(),
    }
}

/// Counts the opinions about a host by status, the usual status first, in one line.
pub(super) fn opinion_in_words(opinions: &BTreeMap<DemoHost, MemberStatus>) -> String {
    let count = |status| opinions.values().filter(|s| **s == status).count();
    let parts: Vec<String> =
        [MemberStatus::Alive, MemberStatus::Suspect, MemberStatus::Failed, MemberStatus::Left]
            .into_iter()
            .map(|status| (count(status), status))
            .filter(|(n, _)| *n > 0)
            .map(|(n, status)| format!("{} {n}", status.as_str()))
            .collect();
    debug_assert!(opinions.len() <= HOSTS);
    if parts.is_empty() { "-".to_owned() } else { parts.join(" ") }
}
