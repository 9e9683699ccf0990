//! The selected row, the search, and the details of the selected row.

use super::super::checks::title;
use super::super::support::check_output;
use super::model::{Model, Tab, TopAction};
use crate::console::routing::{evidence, is_expected_exclusion};
use crate::console::table::on_one_line;
use shoal::client::{Check, Health};
use shoal_protocol::model::CheckStatus;
use shoal_types::api::RoutingRow;
use shoal_types::short_age;
use std::time::Duration;

/// Maximum length of a search, in characters.
const SEARCH_CHARS_MAX: usize = 100;

/// The user's position in the current view.
#[derive(Debug, Default)]
pub(super) struct Choice {
    /// The selected row, as an index into the rows that match the search.
    pub(super) row: usize,
    /// The search text in lower case.
    pub(super) search: String,
    /// Whether keys are added to the search.
    pub(super) is_typing: bool,
    /// The first visible line of the details, if they are open.
    pub(super) open: Option<usize>,
}

impl Model {
    /// Returns the indexes of the rows that match the search.
    pub(super) fn matching_rows(&self) -> Vec<usize> {
        let all = 0..match self.tab {
            Tab::Members => self.members.len(),
            Tab::Services => self.services.len(),
            Tab::Checks => self.checks.len(),
            Tab::Events => self.events.len(),
        };
        let search = &self.choice.search;
        if search.is_empty() {
            all.collect()
        } else {
            all.filter(|at| self.words(*at).contains(search)).collect()
        }
    }

    /// Returns the text of a row that the search looks at, in lower case.
    fn words(&self, at: usize) -> String {
        let text = match self.tab {
            Tab::Members => {
                let member = &self.members[at];
                let tags = member.tags.iter().map(|(key, value)| format!("{key}={value}"));
                let own = [member.name.clone(), member.address.clone(), member.status.as_str().to_owned()];
                own.into_iter().chain(tags).collect::<Vec<_>>().join("\n")
            }
            Tab::Services => self.services[at].name.clone(),
            Tab::Checks => {
                let check = &self.checks[at];
                let texts = [&check.id, &check.name, &check.node, &check.service_name, &check.output];
                format!("{}\n{}", texts.map(String::as_str).join("\n"), check.status)
            }
            Tab::Events => self.events[at].text.clone(),
        };
        text.to_lowercase()
    }

    /// Identifies the selected row, so that it can be found after the order has changed.
    pub(super) fn chosen(&self) -> Option<(String, String)> {
        let at = *self.matching_rows().get(self.choice.row)?;
        self.subject(at)
    }

    fn subject(&self, at: usize) -> Option<(String, String)> {
        match self.tab {
            Tab::Members => Some((self.members[at].name.clone(), String::new())),
            Tab::Services => Some((self.services[at].name.clone(), String::new())),
            Tab::Checks => Some((self.checks[at].node.clone(), self.checks[at].id.clone())),
            // Events keep their order. `push_event` adjusts the selection.
            Tab::Events => None,
        }
    }

    /// Selects `chosen` again after the order has changed. If the first row was selected, it stays selected,
    /// because new problems appear there.
    pub(super) fn restore_selection(&mut self, chosen: Option<(String, String)>) {
        if chosen.is_some() && (self.choice.row > 0 || self.choice.open.is_some()) {
            let found = self.matching_rows().into_iter().position(|at| self.subject(at) == chosen);
            match found {
                Some(row) => self.choice.row = row,
                // The row was removed, and its place now has another one.
                None => self.choice.open = None,
            }
        }
        self.follow();
    }

    /// Moves the selection by `rows`, or scrolls the details by as many lines if they are open.
    pub(super) fn move_by(&mut self, rows: isize) {
        if let Some(line) = &mut self.choice.open {
            *line = line.saturating_add_signed(rows);
            return;
        }
        let last = self.rows().saturating_sub(1);
        self.choice.row = self.choice.row.min(last).saturating_add_signed(rows).min(last);
        self.follow();
    }

    /// Scrolls so that the selected row is visible.
    fn follow(&mut self) {
        let (row, page) = (self.choice.row, self.page.max(1));
        let last = self.rows().saturating_sub(page);
        self.offset =
            self.offset.min(last).clamp((row + 1).saturating_sub(page), row.max(self.offset.min(row)));
    }

    /// Handles a key for the search or the details. Returns `false` if Esc was pressed and nothing is open.
    pub(super) fn press_choice(&mut self, key: TopAction) -> bool {
        let choice = &mut self.choice;
        match key {
            TopAction::Search => (choice.is_typing, choice.open) = (true, None),
            TopAction::Letter(letter) if choice.search.chars().count() < SEARCH_CHARS_MAX => {
                choice.search.extend(letter.to_lowercase());
                choice.row = 0;
            }
            TopAction::Erase => {
                choice.search.pop();
                choice.row = 0;
            }
            TopAction::Enter if choice.is_typing => choice.is_typing = false,
            TopAction::Enter => choice.open = if choice.open.is_some() { None } else { Some(0) },
            TopAction::Back if choice.open.is_some() => choice.open = None,
            TopAction::Back if choice.is_typing || !choice.search.is_empty() => *choice = Choice::default(),
            TopAction::Back => return false,
            _ => {}
        }
        if self.rows() == 0 {
            self.choice.open = None;
        }
        self.follow();
        true
    }

    /// Formats how long a check has not passed.
    pub(super) fn trouble_age(&self, check: &Check) -> Option<String> {
        self.age(self.troubles.as_ref()?.since(&check.node, &check.id)?)
    }

    /// Formats the time from `since_unix_ms` to the last answer.
    pub(super) fn age(&self, since_unix_ms: u64) -> Option<String> {
        let now = self.unix_ms.filter(|now| *now >= since_unix_ms)?;
        Some(short_age(Duration::from_millis(now - since_unix_ms)))
    }

    /// Returns the details of the selected row, line by line.
    pub(super) fn details(&self) -> Vec<(String, Option<CheckStatus>)> {
        let Some(at) = self.matching_rows().get(self.choice.row).copied() else { return Vec::new() };
        match self.tab {
            Tab::Members => {
                let member = &self.members[at];
                let since = member.since_unix_ms.and_then(|since| self.age(since));
                let since = since.map_or_else(String::new, |age| format!(" for {age}"));
                let mut lines = vec![(
                    format!("{} at {}: {}{since}", member.name, member.address, member.shown_status()),
                    None,
                )];
                lines.extend(member.tags.iter().map(|(key, value)| (format!("tag {key}={value}"), None)));
                let bad = self
                    .checks
                    .iter()
                    .filter(|c| c.node == member.name && Health::of([*c]) != Health::Passing);
                lines.extend(bad.flat_map(|check| self.check_details(check)));
                lines
            }
            Tab::Services => {
                let service = &self.services[at];
                let mut lines =
                    vec![(on_one_line(&format!("{}: {}", service.name, service.returned())), None)];
                lines.extend(service.instances.iter().flat_map(|row| self.instance_details(row)));
                lines
            }
            Tab::Checks => self.check_details(&self.checks[at]),
            Tab::Events => vec![(self.events[at].text.clone(), self.events[at].status)],
        }
    }

    fn instance_details(&self, row: &RoutingRow) -> Vec<(String, Option<CheckStatus>)> {
        let head = on_one_line(&format!("{} on {}: {}", row.id, row.node, row.routing.summary()));
        if is_expected_exclusion(&row.routing) && !row.routing.problem {
            // Its checks would make planned work look like a failure.
            let detail = evidence(row).map(|text| (format!("  {}", on_one_line(&text)), None));
            return [(head, None)].into_iter().chain(detail).collect();
        }
        let mut lines = vec![match &row.routing.label {
            None => (head, Some(CheckStatus::Passing)),
            Some(label) if row.routing.returned => (format!("{head}, {label}"), Some(CheckStatus::Warning)),
            Some(_) if row.status.is_usable() => (head, Some(CheckStatus::Warning)),
            Some(_) => (head, Some(CheckStatus::Critical)),
        }];
        for check in &self.checks {
            let applies =
                check.node == row.node && (check.service_id.is_empty() || check.service_id == row.id);
            if applies && check.status != CheckStatus::Passing {
                lines.extend(self.check_details(check));
            }
        }
        lines
    }

    fn check_details(&self, check: &Check) -> Vec<(String, Option<CheckStatus>)> {
        let since = self.trouble_age(check).map_or_else(String::new, |age| format!(" for {age}"));
        let of =
            if check.service_name.is_empty() { String::new() } else { format!(" of {}", check.service_name) };
        let name = title(&check.id, &check.name);
        let id = if name == check.id { String::new() } else { format!(" ({})", check.id) };
        let head = format!("{name}{id}{of} on {}: {}{since}", check.node, check.status);
        let mut lines = vec![(head, Some(check.status))];
        let first = check_output::one_line(&check.output, None);
        lines.extend((!first.is_empty()).then_some((format!("  {first}"), None)));
        // An output of one line is already complete.
        let text = check.output.lines().skip(usize::from(check.output.lines().count() < 2));
        lines.extend(text.map(|line| (format!("  | {line}"), None)));
        lines.extend((!check.notes.is_empty()).then(|| (format!("  notes: {}", check.notes), None)));
        lines.into_iter().map(|(line, status)| (clean_line(&line), status)).collect()
    }
}

/// Removes control characters and keeps the indentation.
fn clean_line(line: &str) -> String {
    let indent = line.len() - line.trim_start_matches(' ').len();
    format!("{}{}", &line[..indent], on_one_line(line))
}

#[cfg(test)]
mod tests {
    use super::super::testing::busy;
    use super::*;

    fn type_in(model: &mut Model, text: &str) {
        model.press(TopAction::Search);
        for letter in text.chars() {
            model.press(TopAction::Letter(letter));
        }
    }

    #[test]
    fn search_filters_rows_and_esc_goes_back_one_step_at_a_time() {
        let mut model = busy();
        type_in(&mut model, "RACK=r3");
        assert_eq!((model.rows(), model.chosen()), (1, Some(("n3".to_owned(), String::new()))));
        model.press(TopAction::Enter);
        model.press(TopAction::Enter);
        assert!(!model.choice.is_typing && model.choice.open == Some(0));
        assert!(model.press(TopAction::Back) && model.choice.open.is_none() && model.rows() == 1);
        assert!(model.press(TopAction::Back) && model.rows() == 4);
        assert!(!model.press(TopAction::Back), "nothing is open, so Esc ends the view");
        type_in(&mut model, "nobody");
        assert_eq!(model.rows(), 0);
        model.press(TopAction::Enter);
        model.press(TopAction::Enter);
        assert_eq!(model.choice.open, None, "there is no row to open");
    }

    #[test]
    fn details_of_a_check_include_its_whole_output() {
        let mut model = busy();
        model.press(TopAction::Show(Tab::Checks));
        model.press(TopAction::Move(1));
        let lines: Vec<String> = model.details().into_iter().map(|(line, _)| line).collect();
        assert_eq!(
            lines,
            ["service:web of web on n2: critical for 2m", "  because of this", "  | because", "  | of this"]
        );
        model.press(TopAction::Show(Tab::Services));
        let lines: Vec<String> = model.details().into_iter().map(|(line, _)| line).collect();
        assert_eq!(
            lines[..2],
            ["web: 1 of 3 returned, 1 critical, 1 on a failed host", "web on n1: returned (zone a)"]
        );
        assert!(
            lines.iter().any(|line| line == "web on n3: not returned: its node has failed (priority 1)"),
            "{lines:?}"
        );
    }

    #[test]
    fn selection_survives_sorting() {
        let mut model = busy();
        model.press(TopAction::Move(2));
        let chosen = model.chosen();
        assert_eq!(chosen, Some(("n1".to_owned(), String::new())));
        model.press(TopAction::Sort);
        assert_eq!((model.chosen(), model.choice.row), (chosen, 0));
    }
}
