//! The demonstration as a full-screen view.

mod draw;
mod keys;

use super::DemoSignals;
use super::script::ScriptStep;
use super::shop::{DemoHost, HOSTS};
use super::stage::DemoStage;
use super::story::Story;
use crate::screen::Screen;
use crossterm::event::EventStream;
use futures_util::StreamExt;
use keys::DemoAction;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::Instant;

/// Minimum time between two frames. Keys are handled at once.
const FRAME: Duration = Duration::from_millis(100);

/// The state of the view.
#[derive(Debug)]
pub(super) struct DemoView {
    selected: DemoHost,
    /// Whether the first screen is shown.
    help: bool,
    profile: &'static str,
    sockets: [PathBuf; HOSTS],
    http: Option<SocketAddr>,
}

impl DemoView {
    /// Handles a key that concerns only the view. Returns whether it was one.
    fn press(&mut self, key: DemoAction) -> bool {
        if self.help {
            self.help = false;
            return true;
        }
        match key {
            DemoAction::Help => self.help = true,
            DemoAction::Select(host) => self.selected = host,
            DemoAction::Move(by) => {
                let at = self.selected.index().saturating_add_signed(by).min(HOSTS - 1);
                self.selected = DemoHost::all().nth(at).unwrap_or(self.selected);
            }
            _ => return false,
        }
        true
    }
}

/// Shows the shop until the user quits, and plays `steps` meanwhile.
pub(super) async fn show(
    stage: &mut DemoStage,
    steps: Vec<ScriptStep>,
    signals: &mut DemoSignals,
) -> io::Result<()> {
    let mut screen = Screen::open()?;
    let mut typed = EventStream::new();
    let mut view = DemoView {
        selected: DemoHost::all().next().expect("there are hosts"),
        // With a script, show its effects at once.
        help: steps.is_empty(),
        profile: stage.profile(),
        sockets: stage.sockets(),
        http: stage.http(),
    };
    let mut story = Story::new(steps);
    let mut frame = Instant::now();
    loop {
        if Instant::now() >= frame {
            let now = stage.now();
            screen.draw(|frame| draw::draw(frame, &stage.board, &view, now))?;
            frame = Instant::now() + FRAME;
        }
        story.advance(stage).await;
        tokio::select! {
            event = typed.next() => {
                // The terminal was closed.
                let Some(Ok(event)) = event else { return Ok(()) };
                // Draw at once, also because the terminal may have a new size.
                frame = Instant::now();
                let Some(key) = keys::action(&event) else { continue };
                if key == DemoAction::Quit {
                    return Ok(());
                }
                if !view.press(key) && let Some(act) = keys::act(key, view.selected, &stage.board) {
                    stage.act(&act).await;
                }
            }
            () = signals.next() => return Ok(()),
            () = stage.next(frame) => {}
        }
    }
}
