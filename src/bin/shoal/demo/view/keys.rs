//! Maps keys to actions.

use crate::demo::board::DemoModel;
use crate::demo::script::{Act, MaintenanceTarget};
use crate::demo::shop::DemoHost;
use crossterm::event::{Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers};

/// What a key does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DemoAction {
    Quit,
    /// Shows the first screen, or leaves it.
    Help,
    Select(DemoHost),
    Move(isize),
    Kill,
    Pause,
    Restart,
    Unplug,
    Partition,
    Drain,
    Crash,
    HealHost,
    HealAll,
    /// Any other key.
    Other,
}

/// Returns what an event does, if it is a key press.
pub(super) fn action(event: &Event) -> Option<DemoAction> {
    let Event::Key(KeyEvent { code, modifiers, kind, .. }) = event else { return None };
    if *kind == KeyEventKind::Release {
        return None;
    }
    if modifiers.contains(KeyModifiers::CONTROL) {
        return Some(if matches!(code, KeyCode::Char('c' | 'd')) {
            DemoAction::Quit
        } else {
            DemoAction::Other
        });
    }
    Some(match code {
        KeyCode::Char('q') => DemoAction::Quit,
        KeyCode::Char('?') | KeyCode::Esc | KeyCode::F(1) => DemoAction::Help,
        KeyCode::Char(c @ '1'..='9') => {
            let number = c.to_digit(10).map_or(0, |n| n as usize);
            DemoHost::all().nth(number.wrapping_sub(1)).map_or(DemoAction::Other, DemoAction::Select)
        }
        KeyCode::Up => DemoAction::Move(-1),
        KeyCode::Down | KeyCode::Tab => DemoAction::Move(1),
        KeyCode::Char('k') => DemoAction::Kill,
        KeyCode::Char('p') => DemoAction::Pause,
        KeyCode::Char('a') => DemoAction::Restart,
        KeyCode::Char('u') => DemoAction::Unplug,
        KeyCode::Char('x') => DemoAction::Partition,
        KeyCode::Char('d') => DemoAction::Drain,
        KeyCode::Char('c') => DemoAction::Crash,
        KeyCode::Char('r') => DemoAction::HealHost,
        KeyCode::Char('h') => DemoAction::HealAll,
        _ => DemoAction::Other,
    })
}

/// Returns the action of `key` on the shop, if it has one.
pub(super) fn act(key: DemoAction, selected: DemoHost, board: &DemoModel) -> Option<Act> {
    let truth = board.truth();
    Some(match key {
        DemoAction::Kill => Act::Kill(selected),
        DemoAction::Pause => Act::Pause(selected),
        DemoAction::Restart => Act::Restart(selected),
        DemoAction::Unplug => Act::Unplug(selected),
        DemoAction::Partition => Act::Partition(vec![selected, selected.next()]),
        DemoAction::Drain if truth.is_drained(MaintenanceTarget::Host(selected)) => {
            Act::Undrain(MaintenanceTarget::Host(selected))
        }
        DemoAction::Drain => Act::Drain(MaintenanceTarget::Host(selected)),
        // The first instance that still runs. If there is none, the board reports the error.
        DemoAction::Crash => {
            let running = selected.instances().find(|instance| !truth.is_crashed(*instance));
            Act::Crash(running.or_else(|| selected.instances().next())?)
        }
        DemoAction::HealHost => Act::Heal(Some(selected)),
        DemoAction::HealAll => Act::Heal(None),
        DemoAction::Quit
        | DemoAction::Help
        | DemoAction::Select(_)
        | DemoAction::Move(_)
        | DemoAction::Other => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn keys_act_on_the_selected_host() {
        let key = |c| action(&Event::Key(KeyEvent::new(KeyCode::Char(c), KeyModifiers::NONE)));
        let mut board = DemoModel::new(Duration::ZERO);
        let n5 = DemoHost::named("n5").expect("is there");
        assert_eq!(key('5'), Some(DemoAction::Select(n5)));
        assert_eq!(key('6'), Some(DemoAction::Other));
        let done =
            |c, board: &DemoModel| act(key(c).expect("is a key press"), n5, board).map(|a| a.to_string());
        assert_eq!(done('k', &board).as_deref(), Some("kill n5"));
        assert_eq!(done('x', &board).as_deref(), Some("cut off n5 and n1"));
        assert_eq!(done('c', &board).as_deref(), Some("crash cart-2"));
        assert_eq!(done('z', &board), None);
        assert_eq!(done('d', &board).as_deref(), Some("drain n5"));
        board.act(&Act::Drain(MaintenanceTarget::Host(n5)), Duration::ZERO).expect("makes sense");
        assert_eq!(done('d', &board).as_deref(), Some("undrain n5"));
        let ctrl_c = Event::Key(KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL));
        assert_eq!((action(&ctrl_c), action(&Event::FocusLost)), (Some(DemoAction::Quit), None));
    }
}
