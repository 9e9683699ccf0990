//! `top`: a live full-screen view of the cluster.
//!
//! Unlike other commands, it takes over the terminal. It restores the terminal when it ends by a key, a
//! signal, an error or a panic. Events from the agent and keys change a model ([`model`]), and [`draw`]
//! renders that model without side effects.

mod choice;
mod draw;
mod feed;
mod keys;
mod model;
#[cfg(test)]
mod testing;

use super::Exit;
use super::support::args::{self, Common};
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::console::table::on_one_line;
use crate::screen::{Screen, as_text};
use crossterm::event::EventStream;
use feed::RefreshChecks;
use futures_util::StreamExt;
use model::Model;
use shoal::client::{Client, WatchEvent};
use std::io::{IsTerminal, stdin, stdout};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval};

/// Minimum time between two frames. A key causes a frame at once.
const FRAME: Duration = Duration::from_millis(100);

/// Flags of `shoal top`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Shows the cluster's members, services, checks and events, worst status first, along with\n\
    the agent's health and traffic.\n\n\
    Keys: q or Ctrl-C quits. 1 to 4 or Tab switches views. The arrow keys, PageUp, PageDown, Home\n\
    and End select a row, and Enter shows its details, such as a check's full output. / searches,\n\
    and Esc goes back. s sorts by the next column, and r reverses the order.\n\n\
    The header shows member counts by status, the agent's local health from 0 (good) to 2 (poor),\n\
    and the agent's traffic during the last interval. An agent in poor health waits longer before\n\
    it suspects a member.\n\n\
    Examples:\n  shoal top\n  shoal top --interval 5s --socket /run/shoal/agent.sock\n  shoal top --once"
)]
pub(crate) struct Top {
    /// How often to poll the agent
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = args::duration)]
    interval: Duration,

    /// Print the view once as plain text (80 columns by 24 lines) and exit
    #[arg(long)]
    once: bool,

    #[command(flatten)]
    common: Common,
}

pub(super) async fn top(args: Top, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let client = args.common.reader(output)?;
    if output.is_json() {
        return Err(CliFailure::usage(
            "--format json: top prints no JSON: expected shoal members, services, checks, info or watch",
        ));
    }
    if args.once {
        return print_once(&client, output).await;
    }
    if !stdout().is_terminal() || !stdin().is_terminal() {
        return Err(CliFailure::usage("top needs a terminal: pass --once to print the view as text"));
    }
    // Send the first requests before the screen opens, so that their errors stay visible.
    let mut model = Model::new();
    let began = Instant::now();
    model.apply_poll(feed::poll_once(&client, began, true).await?);
    let events = client.watch_with_routing(None).await?;
    let signals = crate::console::signals::signals()
        .map_err(|e| CliFailure::no(format!("cannot receive signals: {e}")))?;
    let screen = Screen::open()
        .map_err(|e| CliFailure::no(format!("cannot open a full-screen view on this terminal: {e}")))?;
    show(model, began, args.interval, &client, events, signals, screen).await
}

async fn print_once(client: &Client, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let mut model = Model::new();
    model.apply_poll(feed::poll_once(client, Instant::now(), true).await?);
    let picture = as_text(80, 24, |frame| {
        draw::draw(frame, &model);
    });
    for line in picture {
        output.line(line)?;
    }
    Ok(Exit::Done)
}

async fn show(
    mut model: Model,
    began: Instant,
    every: Duration,
    client: &Client,
    mut events: shoal::client::Watch,
    mut signals: mpsc::UnboundedReceiver<nix::sys::signal::Signal>,
    mut screen: Screen,
) -> Result<Exit, CliFailure> {
    let refresh_checks: RefreshChecks = Arc::new(AtomicBool::new(false));
    let (answer, mut answers) = mpsc::channel(1);
    // The task ends at the next answer after the receiver is dropped, or with the runtime.
    tokio::spawn(feed::poll(client.clone(), began, every, Arc::clone(&refresh_checks), answer));
    let mut key_events = EventStream::new();
    let mut frames = interval(FRAME);
    frames.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let draw = |screen: &mut Screen, model: &mut Model| {
        model.now = began.elapsed();
        model.page = screen
            .draw(|frame| draw::draw(frame, model))
            .map_err(|e| CliFailure::no(format!("cannot write to the terminal: {e}")))?;
        Ok::<(), CliFailure>(())
    };
    let mut needs_redraw = true;
    loop {
        tokio::select! {
            key = key_events.next() => {
                // The terminal was closed.
                let Some(Ok(event)) = key else { return Ok(Exit::Done) };
                if let Some(key) = keys::action(&event, model.choice.is_typing)
                    && !model.press(key)
                {
                    return Ok(Exit::Done);
                }
                draw(&mut screen, &mut model)?;
            }
            Some(_) = signals.recv() => return Ok(Exit::Done),
            event = events.next() => {
                let Some(event) = event else { return Ok(Exit::No) };
                model.now = began.elapsed();
                let event: WatchEvent = event?;
                if model.apply_event(&event) {
                    refresh_checks.store(true, Ordering::Relaxed);
                }
                needs_redraw = true;
            }
            Some(polled) = answers.recv() => {
                match polled {
                    Ok(polled) => model.apply_poll(polled),
                    Err(error) => model.trouble = Some(on_one_line(&error.to_string())),
                }
                needs_redraw = true;
            }
            _ = frames.tick(), if needs_redraw => {
                draw(&mut screen, &mut model)?;
                needs_redraw = false;
            }
        }
    }
}
