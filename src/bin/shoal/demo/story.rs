//! Plays a script step by step.

use super::script::{Act, ScriptStep};
use super::stage::DemoStage;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum time of a `settle` step.
pub(super) const SETTLE_MAX: Duration = Duration::from_secs(60);

/// A script that is being played.
#[derive(Debug)]
pub(super) struct Story {
    steps: VecDeque<ScriptStep>,
    /// The latest end of the current step.
    until: Option<Instant>,
    /// A step failed.
    pub(super) failed: bool,
}

/// What the caller has to do next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum StoryAction {
    /// Carry out this action.
    Act(Act),
    /// Ask again at this time, or after an event.
    Wait(Instant),
    /// Report that not all agents agree.
    GiveUp,
    /// Nothing: the story is over.
    End,
}

impl Story {
    pub(super) fn new(steps: Vec<ScriptStep>) -> Self {
        Self { steps: steps.into(), until: None, failed: false }
    }

    pub(super) fn next(&mut self, settled: bool, now: Instant) -> StoryAction {
        loop {
            let Some(step) = self.steps.front() else { return StoryAction::End };
            match step {
                ScriptStep::Act(_) => {
                    let Some(ScriptStep::Act(act)) = self.steps.pop_front() else { return StoryAction::End };
                    return StoryAction::Act(act);
                }
                ScriptStep::Wait(time) => {
                    let until = *self.until.get_or_insert(now + *time);
                    if now < until {
                        return StoryAction::Wait(until);
                    }
                }
                ScriptStep::Settle => {
                    let until = *self.until.get_or_insert(now + SETTLE_MAX);
                    if !settled && now < until {
                        return StoryAction::Wait(until);
                    }
                    if !settled {
                        self.end_step();
                        return StoryAction::GiveUp;
                    }
                }
            }
            self.end_step();
        }
    }

    fn end_step(&mut self) {
        self.until = None;
        self.steps.pop_front();
    }

    /// Performs the next step if it is due. Returns whether the story is over.
    pub(super) async fn advance(&mut self, stage: &mut DemoStage) -> bool {
        stage.follow_outside_commands().await;
        match self.next(stage.board.is_settled(), Instant::now()) {
            StoryAction::Act(act) => self.failed |= !stage.act(&act).await,
            StoryAction::GiveUp => {
                self.failed = true;
                let now = stage.now();
                stage.board.give_up(now);
            }
            StoryAction::Wait(_) => {}
            StoryAction::End => return true,
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::demo::script::parse;

    #[tokio::test(start_paused = true)]
    async fn plays_steps_in_order_and_limits_waiting() {
        let mut story = Story::new(parse("wait 2s; heal; settle; settle").expect("a script"));
        let start = Instant::now();
        assert_eq!(story.next(true, start), StoryAction::Wait(start + Duration::from_secs(2)));
        assert_eq!(story.next(true, start + Duration::from_secs(2)), StoryAction::Act(Act::Heal(None)));
        let later = start + Duration::from_secs(3);
        assert_eq!(story.next(false, later), StoryAction::Wait(later + SETTLE_MAX));
        // The first `settle` step reaches its time limit. The second one is met at once.
        assert_eq!(story.next(false, later + SETTLE_MAX), StoryAction::GiveUp);
        assert_eq!(story.next(true, later + SETTLE_MAX), StoryAction::End);
    }
}
