//! The state of the full-screen view, and how keys and answers change it.

use super::super::support::change_text::{describe, describe_rerouted, is_redundant};
use super::super::support::service_health::ServiceOverview;
use super::super::support::status_age::Troubles;
use super::choice::Choice;
use super::feed::Polled;
use crate::console::table::on_one_line;
use shoal::client::{Check, Member, WatchEvent};
use shoal_protocol::model::{CheckStatus, MemberStatus, ServiceHealth};
use shoal_types::api::{StatusReport, read_or_default};
use std::collections::VecDeque;
use std::time::Duration;

/// Maximum number of events. The oldest one is dropped.
const EVENTS_MAX: usize = 500;

/// The content of the large table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tab {
    Members,
    Services,
    Checks,
    Events,
}

impl Tab {
    pub(super) const ALL: [Self; 4] = [Self::Members, Self::Services, Self::Checks, Self::Events];

    pub(super) const fn title(self) -> &'static str {
        match self {
            Self::Members => "Members",
            Self::Services => "Services",
            Self::Checks => "Checks",
            Self::Events => "Events",
        }
    }

    /// The possible orders of the rows. The first one is the default.
    pub(super) const fn orders(self) -> &'static [RowOrder] {
        match self {
            Self::Members => &[RowOrder::Status, RowOrder::Name, RowOrder::Rtt],
            Self::Services => &[RowOrder::Status, RowOrder::Name, RowOrder::Count],
            Self::Checks => &[RowOrder::Status, RowOrder::Node, RowOrder::Name],
            Self::Events => &[RowOrder::Time],
        }
    }
}

/// An order of rows. By status, the worst rows come first, so that problems are on the first screen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RowOrder {
    Status,
    Name,
    Rtt,
    Count,
    Node,
    Time,
}

impl RowOrder {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Status => "status",
            Self::Name => "name",
            Self::Rtt => "rtt",
            Self::Count => "count",
            Self::Node => "node",
            Self::Time => "time",
        }
    }
}

/// The action of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TopAction {
    Quit,
    Show(Tab),
    NextTab,
    PreviousTab,
    Sort,
    Reverse,
    /// Moves down by a number of rows, or up if it is negative.
    Move(isize),
    /// Moves down by a number of screens, or up if it is negative.
    Page(isize),
    Top,
    Bottom,
    /// Starts a search. Keys are added to it until Enter or Esc.
    Search,
    Letter(char),
    Erase,
    /// Ends the input of a search, or opens or closes the details of the selected row.
    Enter,
    /// Closes the details or the search, or ends the view if neither is open.
    Back,
}

/// The status whose colour a service has.
pub(super) fn service_status(service: &ServiceOverview) -> CheckStatus {
    match service.report.as_ref().map(|report| report.health) {
        None | Some(ServiceHealth::Healthy) => CheckStatus::Passing,
        Some(health) if health.is_available() => CheckStatus::Warning,
        Some(_) => CheckStatus::Critical,
    }
}

/// An event from the stream of changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct EventRow {
    pub(super) at: Duration,
    pub(super) text: String,
    /// How good the change is, if that can be said.
    pub(super) status: Option<CheckStatus>,
}

/// Rates per second, from the agent's counters.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct TrafficRates {
    pub(super) received: f64,
    pub(super) received_bytes: f64,
    pub(super) sent: f64,
    pub(super) sent_bytes: f64,
    pub(super) probes: f64,
    pub(super) probes_failed: f64,
    pub(super) suspicions: f64,
    pub(super) rumours: f64,
    pub(super) repaired: f64,
}

/// The state of the view.
#[derive(Debug)]
pub(super) struct Model {
    /// Time since the view started.
    pub(super) now: Duration,
    pub(super) tab: Tab,
    /// For each tab, the index into [`Tab::orders`].
    orders: [usize; Tab::ALL.len()],
    pub(super) reversed: bool,
    /// The first visible row. Fewer rows are skipped if the rest would not fill the table.
    pub(super) offset: usize,
    /// Number of rows that fitted into the last frame.
    pub(super) page: usize,
    /// The answer to `/v1/shoal/status`.
    pub(super) status: StatusReport,
    polled_at: Option<Duration>,
    pub(super) rates: Option<TrafficRates>,
    pub(super) members: Vec<Member>,
    pub(super) services: Vec<ServiceOverview>,
    pub(super) checks: Vec<Check>,
    pub(super) troubles: Option<Troubles>,
    /// Wall clock time of the last answer, in milliseconds since 1970.
    pub(super) unix_ms: Option<u64>,
    pub(super) choice: Choice,
    pub(super) events: VecDeque<EventRow>,
    /// Why the view may be outdated.
    pub(super) trouble: Option<String>,
}

impl Model {
    pub(super) fn new() -> Self {
        Self {
            now: Duration::ZERO,
            tab: Tab::Members,
            orders: [0; Tab::ALL.len()],
            reversed: false,
            offset: 0,
            page: 0,
            status: StatusReport::default(),
            polled_at: None,
            rates: None,
            members: Vec::new(),
            services: Vec::new(),
            checks: Vec::new(),
            troubles: None,
            unix_ms: None,
            choice: Choice::default(),
            events: VecDeque::new(),
            trouble: None,
        }
    }

    pub(super) fn order(&self) -> RowOrder {
        self.tab.orders()[self.orders[self.tab as usize]]
    }

    pub(super) fn rows(&self) -> usize {
        self.matching_rows().len()
    }

    /// Handles a key. Returns `false` if the view has to end.
    pub(super) fn press(&mut self, key: TopAction) -> bool {
        let at = self.tab as usize;
        let count = Tab::ALL.len();
        match key {
            TopAction::Quit => return false,
            TopAction::Show(tab) => self.show(tab),
            TopAction::NextTab => self.show(Tab::ALL[(at + 1) % count]),
            TopAction::PreviousTab => self.show(Tab::ALL[(at + count - 1) % count]),
            TopAction::Sort => {
                let chosen = self.chosen();
                self.orders[at] = (self.orders[at] + 1) % self.tab.orders().len();
                self.sort();
                self.restore_selection(chosen);
            }
            TopAction::Reverse => {
                self.reversed = !self.reversed;
                self.sort();
            }
            TopAction::Move(rows) => self.move_by(rows),
            TopAction::Page(pages) => {
                let rows = pages.saturating_mul(isize::try_from(self.page.max(1)).unwrap_or(isize::MAX));
                self.move_by(rows);
            }
            TopAction::Top => self.move_by(isize::MIN),
            TopAction::Bottom => self.move_by(isize::MAX),
            TopAction::Search
            | TopAction::Letter(_)
            | TopAction::Erase
            | TopAction::Enter
            | TopAction::Back => {
                return self.press_choice(key);
            }
        }
        true
    }

    fn show(&mut self, tab: Tab) {
        (self.tab, self.offset, self.choice) = (tab, 0, Choice::default());
        self.sort();
    }

    /// Applies the agent's answers.
    pub(super) fn apply_poll(&mut self, polled: Polled) {
        let Polled { at, unix_ms, status, members, checks } = polled;
        let chosen = self.chosen();
        self.trouble = None;
        let status = read_or_default(&status);
        let before = self.polled_at.replace(at);
        self.rates = before.and_then(|before| rates(&self.status, &status, at.saturating_sub(before)));
        self.status = status;
        self.members = members;
        self.unix_ms = unix_ms;
        if let Some((checks, troubles, services)) = checks {
            self.services = services;
            self.checks = checks;
            self.troubles = Some(troubles);
        }
        self.sort();
        self.restore_selection(chosen);
    }

    /// Applies an event from the stream of changes. Returns whether the checks must be polled again.
    pub(super) fn apply_event(&mut self, event: &WatchEvent) -> bool {
        match event {
            WatchEvent::Snapshot(_) => true,
            WatchEvent::Change(change) => {
                let event = read_or_default(&change.raw);
                if !is_redundant(&event) {
                    let (text, status) = describe(&event);
                    self.push_event(text, status);
                }
                true
            }
            WatchEvent::Other { event, data } if event == "routing-changed" => {
                describe_rerouted(&read_or_default(data))
                    .into_iter()
                    .for_each(|text| self.push_event(text, None));
                true
            }
            WatchEvent::Interrupted(error) => {
                self.trouble = Some(on_one_line(&error.to_string()));
                self.push_event("the agent does not answer".to_owned(), Some(CheckStatus::Critical));
                false
            }
            WatchEvent::Resumed => {
                self.push_event("the agent is back".to_owned(), Some(CheckStatus::Passing));
                true
            }
            WatchEvent::Other { event, .. } => {
                self.push_event(on_one_line(event), None);
                false
            }
            _ => false,
        }
    }

    fn push_event(&mut self, text: String, status: Option<CheckStatus>) {
        if self.events.len() >= EVENTS_MAX {
            self.events.pop_back();
        }
        self.events.push_front(EventRow { at: self.now, text, status });
        // If the user has scrolled, keep the same events visible.
        let is_match = || self.events[0].text.to_lowercase().contains(&self.choice.search);
        if self.tab == Tab::Events && (self.offset > 0 || self.choice.row > 0) && is_match() {
            self.offset += 1;
            self.choice.row += 1;
        }
    }

    fn sort(&mut self) {
        let (order, reversed) = (self.order(), self.reversed);
        let turn = |ordering: std::cmp::Ordering| if reversed { ordering.reverse() } else { ordering };
        match self.tab {
            Tab::Members => self.members.sort_by(|a, b| {
                let by_name = a.name.cmp(&b.name);
                let rtt = |m: &Member| m.rtt.unwrap_or(Duration::MAX);
                turn(match order {
                    RowOrder::Status => {
                        member_severity(b.status).cmp(&member_severity(a.status)).then(by_name)
                    }
                    RowOrder::Rtt => rtt(a).cmp(&rtt(b)).then(by_name),
                    RowOrder::Name | RowOrder::Count | RowOrder::Node | RowOrder::Time => by_name,
                })
            }),
            Tab::Services => self.services.sort_by(|a, b| {
                let by_name = a.name.cmp(&b.name);
                turn(match order {
                    RowOrder::Status => {
                        severity(service_status(b)).cmp(&severity(service_status(a))).then(by_name)
                    }
                    RowOrder::Count => b.instances.len().cmp(&a.instances.len()).then(by_name),
                    RowOrder::Name | RowOrder::Rtt | RowOrder::Node | RowOrder::Time => by_name,
                })
            }),
            Tab::Checks => self.checks.sort_by(|a, b| {
                let by_name = (&a.id, &a.node).cmp(&(&b.id, &b.node));
                turn(match order {
                    RowOrder::Status => severity(b.status).cmp(&severity(a.status)).then(by_name),
                    RowOrder::Node => a.node.cmp(&b.node).then(by_name),
                    RowOrder::Name | RowOrder::Rtt | RowOrder::Count | RowOrder::Time => by_name,
                })
            }),
            // New events are added at the front.
            Tab::Events => {}
        }
    }
}

const fn member_severity(status: MemberStatus) -> u8 {
    match status {
        MemberStatus::Failed => 3,
        MemberStatus::Suspect => 2,
        MemberStatus::Alive => 1,
        MemberStatus::Left => 0,
    }
}

const fn severity(status: CheckStatus) -> u8 {
    match status {
        CheckStatus::Critical => 2,
        CheckStatus::Warning => 1,
        CheckStatus::Passing => 0,
    }
}

/// Computes rates from two answers. Returns `None` if no time has passed, or if the agent restarted and its
/// counters with it.
fn rates(before: &StatusReport, after: &StatusReport, over: Duration) -> Option<TrafficRates> {
    let seconds = over.as_secs_f64();
    if seconds < 0.01 {
        return None;
    }
    let per_second = |name: &str| {
        let name = format!("shoal_{name}_total");
        let [before, after] = [before, after].map(|status| status.counters.get(&name).copied().unwrap_or(0));
        after.checked_sub(before).map(|n| n as f64 / seconds)
    };
    Some(TrafficRates {
        received: per_second("datagrams_received")?,
        received_bytes: per_second("datagrams_received_bytes")?,
        sent: per_second("datagrams_sent")?,
        sent_bytes: per_second("datagrams_sent_bytes")?,
        probes: per_second("probes_sent")?,
        probes_failed: per_second("probes_failed")?,
        suspicions: per_second("suspicions_raised")?,
        rumours: per_second("rumours_sent")?,
        repaired: per_second("sync_records")?,
    })
}

#[cfg(test)]
mod tests;
