//! Draws the model. The result depends only on the model and the size of the terminal.
//!
//! Everything fits on 80 by 24 characters. Smaller terminals first lose the summary, the latest events and
//! the columns on the right, and rows of the table last. Every status is shown as a word as well as by
//! colour.

use super::super::checks::title;
use super::super::support::check_output;
use super::super::support::service_health::ServiceOverview;
use super::model::{Model, Tab, service_status};
use crate::console::spans::short_millis;
use crate::console::table::on_one_line;
use crate::screen::{bold, dim, of_member, of_status, take_bottom, take_top};
use ratatui::Frame;
use ratatui::layout::{Constraint, Rect};
use ratatui::style::{Modifier, Style};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Cell, Paragraph, Row, Table, Wrap};
use shoal::client::{Check, Member};
use shoal_protocol::model::{CheckStatus, MemberStatus, visible};
use shoal_types::short_age;
use std::time::Duration;

/// Terminals narrower than this show fewer columns.
const WIDE: u16 = 60;
/// Minimum height for the whole summary and the latest events.
const TALL: u16 = 18;
/// Number of lines for the latest events, including the heading.
const LATEST: u16 = 6;

/// Draws `model`. Returns the number of table rows that fit.
pub(super) fn draw(frame: &mut Frame<'_>, model: &Model) -> usize {
    let area = frame.area();
    let summary = summary(model, area.width);
    let shown_lines = if area.height >= TALL { summary.len() } else { usize::from(area.height > 4) };
    let mut rest = area;
    for line in summary.into_iter().take(shown_lines) {
        frame.render_widget(line, take_top(&mut rest, 1));
    }
    frame.render_widget(tabs(model), take_top(&mut rest, 1));
    if area.height > 3 {
        frame.render_widget(keys(model), take_bottom(&mut rest, 1));
    }
    if let Some(from) = model.choice.open {
        details(frame, model, from, rest);
        return usize::from(rest.height.saturating_sub(1));
    }
    if area.height >= TALL && model.tab != Tab::Events {
        latest(frame, model, take_bottom(&mut rest, LATEST));
    }
    table(frame, model, rest)
}

/// Formats a count for the summary. It is coloured unless it is zero.
fn coloured_count<'a>(count: usize, word: &str, status: CheckStatus) -> Span<'a> {
    let style = if count == 0 { Style::new() } else { of_status(status) };
    Span::styled(format!("{count} {word}  "), style)
}

fn summary(model: &Model, width: u16) -> Vec<Line<'static>> {
    let status = &model.status;
    let text = |name: &str| on_one_line(if name.is_empty() { "-" } else { name });
    if let Some(trouble) = &model.trouble {
        let first = Line::styled(format!("{trouble}; trying again"), of_status(CheckStatus::Critical));
        return [first].into_iter().chain(health(model)).chain(traffic(model)).collect();
    }
    let members = &status.members;
    let mut spans = vec![Span::styled(format!("{} ", text(&status.node)), bold())];
    if width >= WIDE {
        spans.push(Span::raw(format!("of {}  ", text(&status.cluster))));
    }
    spans.extend([
        coloured_count(members.alive, "alive", CheckStatus::Passing),
        coloured_count(members.suspect, "suspect", CheckStatus::Warning),
        coloured_count(members.failed, "failed", CheckStatus::Critical),
        Span::raw(format!("{} left", members.left)),
    ]);
    [Line::from(spans)].into_iter().chain(health(model)).chain(traffic(model)).collect()
}

/// Describes the health of the agent and the state of its table.
fn health(model: &Model) -> Option<Line<'static>> {
    let status = &model.status;
    let score = status.local_health?;
    let (word, of) = match score {
        0 => ("good", CheckStatus::Passing),
        1 => ("strained", CheckStatus::Warning),
        _ => ("poor", CheckStatus::Critical),
    };
    let ago = |seconds: Option<f64>| match seconds.and_then(|s| Duration::try_from_secs_f64(s).ok()) {
        Some(age) => format!("{} ago", short_age(age)),
        None => "never".to_owned(),
    };
    // The time since the tables of other members last differed from this agent's table.
    let converged = |seconds: Option<f64>| match seconds.and_then(|s| Duration::try_from_secs_f64(s).ok()) {
        Some(age) => format!("for {}", short_age(age)),
        None => "since the start".to_owned(),
    };
    Some(Line::from(vec![
        Span::styled(format!("agent {score} ({word})  "), of_status(of)),
        Span::raw(format!(
            "{} instances  {} checks  received {}  converged {}",
            status.catalog.instances,
            status.catalog.checks,
            ago(status.view.age_s),
            converged(status.convergence.since_difference_s),
        )),
    ]))
}

/// Describes the network traffic of the agent.
fn traffic(model: &Model) -> Option<Line<'static>> {
    model.status.local_health.map(|_| match model.rates {
        None => Line::styled("rates appear after the second answer", dim()),
        Some(rates) => Line::from(vec![
            Span::raw(format!(
                "in {}/s {}  out {}/s {}  ",
                short_count(rates.received),
                short_bytes(rates.received_bytes),
                short_count(rates.sent),
                short_bytes(rates.sent_bytes),
            )),
            Span::raw(format!("probes {}/s  ", short_count(rates.probes))),
            rate(rates.probes_failed, "failed"),
            rate(rates.suspicions, "suspected"),
            Span::raw(format!("rumours {}/s  ", short_count(rates.rumours))),
            Span::raw(format!("repaired {}/s", short_count(rates.repaired))),
        ]),
    })
}

fn rate<'a>(per_second: f64, word: &str) -> Span<'a> {
    let style = if per_second > 0.0 { of_status(CheckStatus::Warning) } else { Style::new() };
    Span::styled(format!("{word} {}/s  ", short_count(per_second)), style)
}

fn tabs(model: &Model) -> Line<'static> {
    let title = |(at, tab): (usize, &Tab)| {
        let style = if *tab == model.tab { bold().add_modifier(Modifier::REVERSED) } else { Style::new() };
        Span::styled(format!(" {} {} ", at + 1, tab.title()), style)
    };
    Line::from_iter(Tab::ALL.iter().enumerate().map(title))
}

fn keys(model: &Model) -> Line<'static> {
    let order = model.order().name();
    let reversed = if model.reversed { ", reversed" } else { "" };
    let search = &model.choice.search;
    if model.choice.is_typing {
        return Line::styled(format!("search: {search}_   Enter keeps it, Esc clears it"), bold());
    }
    let searched = if search.is_empty() { String::new() } else { format!("Esc clears search {search:?}  ") };
    Line::styled(
        format!(
            "{searched}q quit  \u{2191}\u{2193} select  Enter details  / search  1-4 view  s sort ({order}{reversed})"
        ),
        dim(),
    )
}

/// Draws the details of the selected row, starting at line `from`.
fn details(frame: &mut Frame<'_>, model: &Model, from: usize, area: Rect) {
    let lines = model.details().into_iter().map(|(text, status)| {
        Line::styled(visible(&text).into_owned(), status.map_or(Style::new(), of_status))
    });
    let text = Paragraph::new(lines.collect::<Vec<_>>()).wrap(Wrap { trim: false });
    frame.render_widget(text.scroll((u16::try_from(from).unwrap_or(u16::MAX), 0)), area);
}

fn latest(frame: &mut Frame<'_>, model: &Model, mut area: Rect) {
    frame.render_widget(Line::styled("Latest events", bold()), take_top(&mut area, 1));
    if model.events.is_empty() {
        frame
            .render_widget(Line::styled("no changes since this view started", dim()), take_top(&mut area, 1));
    }
    for event in &model.events {
        if area.height == 0 {
            break;
        }
        let style = event.status.map_or(Style::new(), of_status);
        let age = Span::styled(format!("{:>5}  ", event_age(model, event.at)), dim());
        let line = Line::from(vec![age, Span::styled(event.text.clone(), style)]);
        frame.render_widget(line, take_top(&mut area, 1));
    }
}

fn event_age(model: &Model, at: Duration) -> String {
    short_age(model.now.saturating_sub(at))
}

fn table(frame: &mut Frame<'_>, model: &Model, area: Rect) -> usize {
    let page = usize::from(area.height.saturating_sub(1));
    let (matching_rows, wide) = (model.matching_rows(), area.width >= WIDE);
    let count = matching_rows.len();
    if count == 0 {
        let text = match model.tab {
            _ if !model.choice.search.is_empty() => "no row matches the search",
            Tab::Events => "no changes since this view started",
            Tab::Members | Tab::Services | Tab::Checks => "there are none",
        };
        frame.render_widget(Line::styled(text, dim()), area);
        return page;
    }
    let first = model.offset.min(count.saturating_sub(page.max(1)));
    let end = (first + page).min(count);
    let shown = matching_rows[first..end].iter().copied();
    // Only wide terminals show the last columns.
    let (header, widths, rows): (Vec<&str>, Vec<Constraint>, Vec<Row<'_>>) = match model.tab {
        Tab::Members => (
            vec!["NAME", "STATUS", "RTT", "SINCE", "ADDRESS", "TAGS"],
            vec![
                Constraint::Fill(2),
                Constraint::Length(10),
                Constraint::Length(8),
                Constraint::Length(5),
                Constraint::Fill(2),
                Constraint::Fill(2),
            ],
            shown.map(|at| member_row(model, &model.members[at], wide)).collect(),
        ),
        Tab::Services => (
            vec!["SERVICE", "HEALTH", "INSTANCES"],
            vec![
                Constraint::Length(name_width(model, area.width)),
                Constraint::Length(11),
                Constraint::Fill(1),
            ],
            shown.map(|at| service_row(&model.services[at])).collect(),
        ),
        Tab::Checks => (
            vec!["CHECK", "STATUS", "NODE", "SINCE", "SERVICE", "OUTPUT"],
            vec![
                Constraint::Fill(2),
                Constraint::Length(8),
                Constraint::Fill(1),
                Constraint::Length(5),
                Constraint::Fill(1),
                Constraint::Fill(3),
            ],
            shown.map(|at| check_row(model, &model.checks[at], wide)).collect(),
        ),
        Tab::Events => (
            vec!["AGE", "EVENT"],
            vec![Constraint::Length(6), Constraint::Fill(1)],
            shown
                .map(|at| {
                    let event = &model.events[at];
                    let style = event.status.map_or(Style::new(), of_status);
                    let age = Cell::new(event_age(model, event.at));
                    table_row([age, Cell::new(Span::styled(event.text.clone(), style))], wide)
                })
                .collect(),
        ),
    };
    let kept = if wide { header.len() } else { header.len().min(NARROW_COLUMNS) };
    let header = Row::new(header.into_iter().take(kept)).style(bold());
    let chosen = model.choice.row.checked_sub(first);
    let rows = rows.into_iter().enumerate().map(|(at, row)| {
        if Some(at) == chosen { row.style(Style::new().add_modifier(Modifier::REVERSED)) } else { row }
    });
    frame.render_widget(Table::new(rows, widths.into_iter().take(kept)).header(header), area);
    page
}

/// Number of columns on a narrow terminal.
const NARROW_COLUMNS: usize = 3;

fn table_row<'a>(cells: impl IntoIterator<Item = Cell<'a>>, wide: bool) -> Row<'a> {
    Row::new(cells.into_iter().take(if wide { usize::MAX } else { NARROW_COLUMNS }))
}

fn member_row(model: &Model, member: &Member, wide: bool) -> Row<'static> {
    let style = of_member(member.status);
    let rtt = member.rtt.map_or_else(|| "-".to_owned(), |rtt| short_millis(rtt.as_secs_f64() * 1_000.0));
    let since = member.since_unix_ms.filter(|_| member.status != MemberStatus::Alive);
    let since = since.and_then(|since| model.age(since));
    let tags: Vec<String> = member.tags.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let cells = [
        Cell::new(on_one_line(&member.name)),
        Cell::new(Span::styled(member.shown_status(), style)),
        Cell::new(rtt),
        Cell::new(since.unwrap_or_else(|| "-".to_owned())),
        Cell::new(on_one_line(&member.address)),
        Cell::new(on_one_line(&tags.join(","))),
    ];
    table_row(cells, wide)
}

/// The width of the longest service name, but no more than a third of the table.
fn name_width(model: &Model, table_width: u16) -> u16 {
    let names = model.services.iter().map(|service| service.name.chars().count());
    let longest = names.fold("SERVICE".len(), usize::max);
    u16::try_from(longest).unwrap_or(u16::MAX).min(table_width / 3)
}

fn service_row(service: &ServiceOverview) -> Row<'static> {
    let style = of_status(service_status(service));
    Row::new([
        Span::styled(on_one_line(&service.name), style),
        Span::styled(service.report.as_ref().map_or("-", |report| report.health.as_str()), style),
        Span::raw(on_one_line(&service.returned())),
    ])
}

fn check_row(model: &Model, check: &Check, wide: bool) -> Row<'static> {
    let cells = [
        Cell::new(on_one_line(title(&check.id, &check.name))),
        Cell::new(Span::styled(check.status.as_str(), of_status(check.status))),
        Cell::new(on_one_line(&check.node)),
        Cell::new(model.trouble_age(check).unwrap_or_else(|| "-".to_owned())),
        Cell::new(on_one_line(&check.service_name)),
        Cell::new(check_output::one_line(&check.output, None)),
    ];
    table_row(cells, wide)
}

fn short_count(n: f64) -> String {
    match n {
        n if n < 10.0 => format!("{n:.1}"),
        n if n < 10_000.0 => format!("{n:.0}"),
        n => format!("{:.0}k", n / 1_000.0),
    }
}

fn short_bytes(n: f64) -> String {
    match n {
        n if n < 1_000.0 => format!("{n:.0}B/s"),
        n if n < 1_000_000.0 => format!("{:.1}kB/s", n / 1_000.0),
        n => format!("{:.1}MB/s", n / 1_000_000.0),
    }
}

#[cfg(test)]
mod tests;
