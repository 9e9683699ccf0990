//! Reads when a fault begins, ends and repeats.
//!
//! Each fault has `at`. `for` sets its duration; without it, the fault does not end by itself. `repeat = { pause, until }`
//! starts it again `pause` after each end. With `apart`, it affects one node after the other.

use super::error::ScenarioFault;
use super::reader::{Span, TableReader};
use super::target::Draw;
use super::tree::TomlValue;
use crate::scenario::Stimulus;
use crate::{Action, seed};
use rand::rngs::SmallRng;
use std::time::Duration;

/// Largest number of actions in one file, with all repetitions.
const ACTIONS_MAX: usize = 2_000_000;

/// The actions at the beginning and at the end of a fault. Both list its nodes in the same order, once or several times.
pub(super) struct Effect {
    pub(super) begin: Vec<Action>,
    pub(super) end: Vec<Action>,
}

impl Effect {
    /// Does the fault take no time? One without nodes may.
    pub(super) const fn is_instant(&self) -> bool {
        self.end.is_empty() && !self.begin.is_empty()
    }
}

/// Actions with their times. Those that begin a fault name it.
pub(super) type Timeline = Vec<(Duration, Action, Option<Stimulus>)>;

/// The nodes of a repetition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RepeatedNodes {
    Same,
    /// Drawn again from all.
    Anew,
    /// Drawn from those that no earlier repetition had.
    Others,
}

struct Repetition {
    pause: Span,
    until: Duration,
    times: usize,
    nodes: RepeatedNodes,
}

/// The times of one fault.
pub(super) struct FaultSchedule {
    /// The earliest time at which it can begin.
    pub(super) earliest: Duration,
    /// The latest time at which it can begin.
    latest: Duration,
    /// When it begins the next time.
    at: Duration,
    lasts: Option<Span>,
    pub(super) apart: Option<Span>,
    repeat: Option<Repetition>,
    /// How often it has begun.
    round: usize,
    run_lasts: Duration,
    seed: u64,
    number: u64,
    rng: SmallRng,
}

impl FaultSchedule {
    /// Reads the fault with this number in its file.
    pub(super) fn read(
        reader: &mut TableReader<'_>,
        run_lasts: Duration,
        seed: u64,
        number: u64,
    ) -> Result<Self, ScenarioFault> {
        let mut rng = seed::stream(seed, "file spans", number);
        let at = reader.need_span("at")?;
        if at.max > run_lasts {
            return Err(reader.fault("at", format!("at most lasts ({run_lasts:?})")));
        }
        let (lasts, apart) = (reader.span("for")?, reader.span("apart")?);
        let repeat = repetition(reader, at.max, run_lasts)?;
        Ok(Self {
            earliest: at.min,
            latest: at.max,
            at: at.draw(&mut rng),
            lasts,
            apart,
            repeat,
            round: 0,
            run_lasts,
            seed,
            number,
            rng,
        })
    }

    /// Checks that the times suit this kind of fault, and that its actions fit behind the `earlier` ones.
    pub(super) fn check(
        &mut self,
        reader: &TableReader<'_>,
        kind: &str,
        effect: &Effect,
        earlier: usize,
    ) -> Result<(), ScenarioFault> {
        if effect.is_instant() && self.lasts.is_some() {
            return Err(reader.fault("for", format!("no duration, because {kind} takes no time")));
        }
        if matches!(kind, "restart" | "readdress" | "step_clock") {
            self.lasts.get_or_insert_default();
        }
        let Some(repeat) = &self.repeat else { return Ok(()) };
        if self.lasts.is_none() && !effect.end.is_empty() && repeat.nodes != RepeatedNodes::Others {
            return Err(reader.fault("for", "the duration of each repetition"));
        }
        let period = self.lasts.unwrap_or_default().min + repeat.pause.min;
        if period.is_zero() {
            return Err(reader.fault("repeat", "a pause of more than zero"));
        }
        let actions = effect.begin.len() + effect.end.len();
        let fits = (repeat.until.saturating_sub(self.at).as_nanos() / period.as_nanos()) as usize + 1;
        let count = fits.min(repeat.times);
        if earlier + count.saturating_mul(actions.max(1)) > ACTIONS_MAX {
            let before =
                if earlier > 0 { format!(" plus {earlier} of earlier faults") } else { String::new() };
            let want = format!("at most {ACTIONS_MAX} actions in all, not {count} times {actions}{before}");
            return Err(reader.fault("repeat", want));
        }
        Ok(())
    }

    /// Whether the fault ends at the moment at which it begins.
    pub(super) fn has_no_duration(&self) -> bool {
        self.lasts.is_some_and(|span| span.max.is_zero())
    }

    /// The latest time at which its first occurrence can reach the last of so many nodes.
    pub(super) fn reaches_last_by(&self, nodes: usize) -> Duration {
        let steps = u32::try_from(nodes.saturating_sub(1)).unwrap_or(u32::MAX);
        self.latest.saturating_add(self.apart.unwrap_or_default().max.saturating_mul(steps))
    }

    /// Whether repetitions have other nodes than the first time.
    pub(super) fn draws_again(&self) -> bool {
        self.repeat.as_ref().is_some_and(|repeat| repeat.nodes != RepeatedNodes::Same)
    }

    /// The source of the nodes for the next time.
    pub(super) fn draw(&self) -> Draw {
        let is_anew = self.repeat.as_ref().is_some_and(|repeat| repeat.nodes == RepeatedNodes::Anew);
        let (shift, round) = if is_anew { ((self.round as u64) << 32, 0) } else { (0, self.round) };
        let mut draw = Draw::new(self.seed, "file picks", self.number + shift);
        draw.round = round;
        draw
    }

    /// Adds the next occurrence, in which each of `nodes` has times of its own. Returns whether another follows.
    pub(super) fn put(
        &mut self,
        effect: &Effect,
        nodes: usize,
        stimulus: Option<&Stimulus>,
        timeline: &mut Timeline,
    ) -> bool {
        let (mut begins, mut ends) = (Vec::new(), Vec::new());
        let (mut at, mut longest) = (self.at, Duration::ZERO);
        for _ in 0..nodes {
            begins.push(at);
            if let Some(lasts) = self.lasts.map(|span| span.draw(&mut self.rng)) {
                ends.push(at.saturating_add(lasts));
                longest = longest.max(lasts);
            }
            at = at.saturating_add(self.apart.unwrap_or_default().draw(&mut self.rng));
        }
        let begin =
            begins.iter().cycle().zip(&effect.begin).map(|(at, it)| (*at, it.clone(), stimulus.cloned()));
        let end = ends.iter().cycle().zip(&effect.end).map(|(at, it)| (*at, it.clone(), None));
        timeline.extend(begin.chain(end).filter(|(at, ..)| *at <= self.run_lasts));
        self.round += 1;
        let Some(repeat) = &self.repeat else { return false };
        self.at = self.at.saturating_add(longest).saturating_add(repeat.pause.draw(&mut self.rng));
        self.at <= repeat.until && self.round < repeat.times
    }
}

fn repetition(
    reader: &mut TableReader<'_>,
    at: Duration,
    run_lasts: Duration,
) -> Result<Option<Repetition>, ScenarioFault> {
    let Some(mut repeat) = reader.table("repeat")? else { return Ok(None) };
    let pause = repeat.need_span("pause")?;
    let until = repeat.duration("until")?.unwrap_or(run_lasts);
    if until < at || until > run_lasts {
        return Err(repeat.fault("until", format!("from {at:?}, when it begins, to {run_lasts:?}, the end")));
    }
    let times = repeat.whole("times", 1, ACTIONS_MAX as u64)?;
    let nodes = match repeat.word("draw", &["same", "anew", "others"])? {
        Some("anew") => RepeatedNodes::Anew,
        Some("others") => RepeatedNodes::Others,
        _ => RepeatedNodes::Same,
    };
    repeat.finish()?;
    let is_drawn = |value: &TomlValue| match value {
        TomlValue::Table(table) => table.get("pick").or(table.get("share")).is_some(),
        _ => false,
    };
    if nodes != RepeatedNodes::Same && !reader.peek("nodes").is_some_and(is_drawn) {
        return Err(repeat.fault("draw", "nodes that are drawn, such as nodes = { share = 0.05 }"));
    }
    let times = times.and_then(|times| usize::try_from(times).ok()).unwrap_or(usize::MAX);
    Ok(Some(Repetition { pause, until, times, nodes }))
}
