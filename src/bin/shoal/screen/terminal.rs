use ratatui::backend::TestBackend;
use ratatui::{DefaultTerminal, Frame, Terminal};
use std::io::{self, IsTerminal};

/// The full terminal. Dropping this restores its earlier state, also after an error or a panic.
pub(crate) struct Screen(DefaultTerminal);

impl Screen {
    /// Takes over the terminal.
    pub(crate) fn open() -> io::Result<Self> {
        match ratatui::try_init() {
            Ok(terminal) => Ok(Self(terminal)),
            Err(error) => {
                // Raw mode may already be on. An error here does not matter.
                ratatui::try_restore().ok();
                Err(error)
            }
        }
    }

    /// Shows what `draw` draws, and returns the result of `draw`.
    pub(crate) fn draw<T>(&mut self, draw: impl FnOnce(&mut Frame<'_>) -> T) -> io::Result<T> {
        let mut answer = None;
        self.0.draw(|frame| answer = Some(draw(frame)))?;
        Ok(answer.expect("the terminal has called the closure"))
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // A closed terminal cannot be restored, and need not be.
        ratatui::try_restore().ok();
        self.0.show_cursor().ok();
    }
}

/// Returns the width of the terminal in columns, if standard output is a terminal.
pub(crate) fn width() -> Option<usize> {
    if !io::stdout().is_terminal() {
        return None;
    }
    let (columns, _rows) = crossterm::terminal::size().ok()?;
    (columns > 0).then_some(usize::from(columns))
}

/// Draws on a terminal of the given size and returns the content as lines of text.
pub(crate) fn as_text(width: u16, height: u16, draw: impl FnOnce(&mut Frame<'_>)) -> Vec<String> {
    let Ok(mut terminal) = Terminal::new(TestBackend::new(width, height));
    let Ok(frame) = terminal.draw(draw);
    let cells = frame.buffer.content().chunks(usize::from(width.max(1)));
    cells
        .map(|line| line.iter().map(ratatui::buffer::Cell::symbol).collect::<String>().trim_end().to_owned())
        .collect()
}
