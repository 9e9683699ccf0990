//! Maps keys to actions.

use super::model::{Tab, TopAction};
use crossterm::event::{Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers};

/// Returns the action of a key, if it has one. While the user types a search, most keys are letters of it.
pub(super) fn action(event: &Event, is_typing: bool) -> Option<TopAction> {
    let Event::Key(KeyEvent { code, modifiers, kind, .. }) = event else { return None };
    if *kind == KeyEventKind::Release {
        return None;
    }
    if modifiers.contains(KeyModifiers::CONTROL) {
        return match code {
            KeyCode::Char('c' | 'd') => Some(TopAction::Quit),
            KeyCode::Char('f') => Some(TopAction::Page(1)),
            KeyCode::Char('b') => Some(TopAction::Page(-1)),
            _ => None,
        };
    }
    if is_typing {
        match code {
            KeyCode::Char(letter) => return Some(TopAction::Letter(*letter)),
            KeyCode::Backspace => return Some(TopAction::Erase),
            _ => {}
        }
    }
    Some(match code {
        KeyCode::Char('q') => TopAction::Quit,
        KeyCode::Char('/') => TopAction::Search,
        KeyCode::Enter => TopAction::Enter,
        KeyCode::Esc => TopAction::Back,
        KeyCode::Char('1' | 'm') => TopAction::Show(Tab::Members),
        KeyCode::Char('2' | 'v') => TopAction::Show(Tab::Services),
        KeyCode::Char('3' | 'c') => TopAction::Show(Tab::Checks),
        KeyCode::Char('4' | 'e') => TopAction::Show(Tab::Events),
        KeyCode::Tab | KeyCode::Right => TopAction::NextTab,
        KeyCode::BackTab | KeyCode::Left => TopAction::PreviousTab,
        KeyCode::Char('s') => TopAction::Sort,
        KeyCode::Char('r') => TopAction::Reverse,
        KeyCode::Down | KeyCode::Char('j') => TopAction::Move(1),
        KeyCode::Up | KeyCode::Char('k') => TopAction::Move(-1),
        KeyCode::PageDown | KeyCode::Char(' ') => TopAction::Page(1),
        KeyCode::PageUp => TopAction::Page(-1),
        KeyCode::Home | KeyCode::Char('g') => TopAction::Top,
        KeyCode::End | KeyCode::Char('G') => TopAction::Bottom,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(code: KeyCode, modifiers: KeyModifiers) -> Option<TopAction> {
        action(&Event::Key(KeyEvent::new(code, modifiers)), false)
    }

    #[test]
    fn maps_keys_as_shown_in_the_last_line() {
        for (code, want) in [
            (KeyCode::Char('q'), TopAction::Quit),
            (KeyCode::Char('2'), TopAction::Show(Tab::Services)),
            (KeyCode::Tab, TopAction::NextTab),
            (KeyCode::Char('s'), TopAction::Sort),
            (KeyCode::Char('r'), TopAction::Reverse),
            (KeyCode::Down, TopAction::Move(1)),
            (KeyCode::PageUp, TopAction::Page(-1)),
        ] {
            assert_eq!(key(code, KeyModifiers::NONE), Some(want), "{code:?}");
        }
        assert_eq!(key(KeyCode::Char('c'), KeyModifiers::CONTROL), Some(TopAction::Quit));
        assert_eq!(key(KeyCode::Char('z'), KeyModifiers::NONE), None);
        assert_eq!(action(&Event::Resize(1, 1), false), None);
        let typed = |code| action(&Event::Key(KeyEvent::new(code, KeyModifiers::NONE)), true);
        assert_eq!(typed(KeyCode::Char('q')), Some(TopAction::Letter('q')));
        assert_eq!(
            (typed(KeyCode::Esc), typed(KeyCode::Down)),
            (Some(TopAction::Back), Some(TopAction::Move(1)))
        );
    }
}
