//! Prints the story as lines of text, for pipes and tests. It ends by itself.

use super::board::{StoryLine, Tone};
use super::script::ScriptStep;
use super::shop::DemoHost;
use super::stage::DemoStage;
use super::story::Story;
use std::io::{self, Write};
use std::time::Duration;
use tokio::time::Instant;

/// How often the board is updated while nothing happens.
const TICK: Duration = Duration::from_millis(50);

/// Plays `steps` and returns whether all steps succeeded. Ends early when `out` is closed.
pub(super) async fn play(
    stage: &mut DemoStage,
    steps: Vec<ScriptStep>,
    out: &mut dyn Write,
) -> io::Result<bool> {
    welcome(stage, out)?;
    let mut story = Story::new(steps);
    let mut seen = 0;
    loop {
        let over = story.advance(stage).await;
        let (lines, written) = stage.board.lines_after(seen);
        for line in lines {
            writeln!(out, "{}", text(line))?;
        }
        out.flush()?;
        seen = written;
        if over {
            break;
        }
        stage.next(Instant::now() + TICK).await;
    }
    let total = stage.board.sales.total();
    let all = total.ok + total.failed;
    writeln!(out, "{:>7}  the end: {all} requests, {} failed", clock(stage.now()), total.failed)?;
    out.flush()?;
    Ok(!story.failed && !stage.board.unsettled)
}

fn welcome(stage: &DemoStage, out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "shoal demo: a shop on five agents in this process, profile {}", stage.profile())?;
    for (host, socket) in DemoHost::all().zip(stage.sockets()) {
        let instances: Vec<&str> = host.instances().map(super::shop::DemoInstance::id).collect();
        writeln!(out, "  {host}  {}  --socket {}", instances.join(" "), socket.display())?;
    }
    writeln!(out, "try from another terminal, while the demonstration runs:")?;
    for line in super::commands(&stage.sockets(), stage.http()) {
        writeln!(out, "  {line}")?;
    }
    Ok(())
}

fn text(line: &StoryLine) -> String {
    let indent = if line.tone == Tone::News { "  " } else { "" };
    format!("{:>7}  {indent}{}", clock(line.at), line.text)
}

/// Formats the time since the start, for the beginning of a line.
pub(super) fn clock(time: Duration) -> String {
    format!("{:.1}s", time.as_secs_f64())
}
