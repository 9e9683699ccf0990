//! Keeps files up to date from templates. A template is rendered again whenever the catalog data that it uses
//! changes.
//!
//! A file is replaced only by one that was rendered completely and verified. Otherwise the last good version
//! stays.
//!
//! Each template is rendered in a process of its own ([`worker`]). This process starts it ([`process`]) and
//! sends it the catalog data that the template asks for ([`message`]). Registered text is escaped for the
//! format of the file ([`escape`]).

mod depth;
mod escape;
mod functions;
mod gaps;
mod last_rendered;
mod lists;
mod message;
mod patched_file;
mod pending;
mod presence;
mod process;
mod rendering;
mod rows;
mod seen_names;
mod service_name;
mod source;
mod table;
mod target;
mod template;
#[cfg(test)]
mod testing;
mod work;
mod worker;

use super::debounce::Debounce;
use crate::client::{Client, Error, Status, WatchEvent};
use crate::host::edge::task;
use crate::model::CatalogState;
use nix::sys::signal::Signal;
use presence::TemplatePresence;
use std::collections::BTreeSet;
use std::future::pending;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use work::{RenderMode, Work};

pub use escape::EscapeFormat;
pub(crate) use patched_file::fuzz_patched_file;
pub use process::run_worker;

/// Pause before asking again an agent that has just started and is still catching up.
pub const CATCH_UP_PAUSE: Duration = Duration::from_millis(100);
/// How often lookups are repeated that go to another cluster, or may. The stream of changes covers only this one.
const FAILOVER_POLL: Duration = Duration::from_secs(1);
/// Pause before asking again an agent that did not answer.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Default of `Plan::debounce`: render when nothing changed for this long.
pub(crate) const DEBOUNCE: Duration = Duration::from_millis(200);
/// Default of `Plan::max_wait`: the longest wait for a quiet period.
pub(crate) const MAX_WAIT: Duration = Duration::from_secs(2);
/// Default of `Plan::timeout`: the maximum duration of one command.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// A template and its output file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TemplateFile {
    pub template: PathBuf,
    pub out: PathBuf,
}

impl TemplateFile {
    /// Reads `TEMPLATE:OUT`.
    pub fn parse(text: &str) -> Option<Self> {
        let (template, out) = text.split_once(':')?;
        let both = !template.is_empty() && !out.is_empty();
        both.then(|| Self { template: template.into(), out: out.into() })
    }

    /// Whether all `pairs` have different output files.
    pub fn are_apart(pairs: &[Self]) -> bool {
        let outs: BTreeSet<&Path> = pairs.iter().map(|pair| pair.out.as_path()).collect();
        outs.len() == pairs.len()
    }

    /// Whether the output goes to standard output.
    pub fn is_printed(&self) -> bool {
        self.out == Path::new("-")
    }
}

/// Which files to keep up to date, and how.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RenderPlan {
    pub files: Vec<TemplateFile>,
    /// The format of the files, if their names do not decide it.
    pub escape: Option<EscapeFormat>,
    /// The command that verifies a new file.
    pub verify: Option<String>,
    /// The command that runs once after any of the files was replaced.
    pub exec: Option<String>,
    pub debounce: Duration,
    pub max_wait: Duration,
    /// Also render at this interval.
    pub interval: Option<Duration>,
    pub timeout: Duration,
    /// Each lookup goes to the nearest cluster with usable instances.
    pub fails_over: bool,
}

impl RenderPlan {
    /// The output files, without standard output.
    fn written(&self) -> impl Iterator<Item = &Path> {
        self.files.iter().filter(|pair| !pair.is_printed()).map(|pair| pair.out.as_path())
    }
}

/// Receives reports of what happens, to print or log them.
pub trait RenderReporter {
    /// The error that ends the work early.
    type Stop: From<Error>;
    /// Whether the output of commands is captured and added to error messages. Otherwise it goes where this
    /// process writes.
    const CAPTURES: bool;

    /// A template whose output is standard output was rendered.
    fn printed(&mut self, text: &str) -> Result<(), Self::Stop>;
    /// A file has new content.
    fn wrote(&mut self, out: &Path) -> Result<(), Self::Stop>;
    /// A file was written without this row of the catalog, because its format cannot express the row.
    fn left_out(&mut self, out: &Path, what: &str);
    /// The files are written, but may not be what the user meant.
    fn warn(&mut self, problem: &str);
    /// Something failed; the last good file stays.
    fn failed(&mut self, problem: &str);
    /// A file follows the catalog, but the agent cannot confirm all of it.
    fn incomplete(&mut self, problem: &str);
    /// The agent became unavailable or came back.
    fn remark(&mut self, text: &str);
    /// All templates were processed. `good`: nothing failed.
    fn round_ended(&mut self, good: bool);
}

/// How one pass over all templates ended.
pub enum RenderPass {
    Done,
    /// Something failed and was reported.
    Failed,
    /// A signal ended it.
    Stopped,
    /// The agent did not answer.
    Unanswered(Error),
    /// The agent has just started and is still catching up.
    TooEarly,
    /// The agent still does not have its cluster's catalog, long after its start.
    Unreached,
}

/// Why [`keep`] ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RenderEnd {
    /// A signal asked this process to end.
    Stopped,
    /// The stream of changes ended permanently.
    Over,
}

/// Renders all templates once.
pub async fn once<R: RenderReporter>(
    plan: RenderPlan,
    client: Client,
    signals: UnboundedReceiver<Signal>,
    report: &mut R,
) -> Result<RenderPass, R::Stop> {
    let mut work = Work::new(plan, RenderMode::Once, client, signals, report);
    loop {
        match work.render_all(report).await? {
            RenderPass::TooEarly => match work.attention.or_stopped(tokio::time::sleep(CATCH_UP_PAUSE)).await
            {
                Some(()) => {}
                None => return Ok(RenderPass::Stopped),
            },
            RenderPass::Unreached => {
                report.failed(&format!(
                    "the agent does not have its cluster's catalog, so no file was written; {}",
                    gaps::GAP_ADVICE
                ));
                return Ok(RenderPass::Failed);
            }
            outcome => return Ok(outcome),
        }
    }
}

/// Renders whenever something changes. SIGHUP among `signals` renders again; any other signal ends this.
pub async fn keep<R: RenderReporter>(
    plan: RenderPlan,
    client: Client,
    signals: UnboundedReceiver<Signal>,
    report: &mut R,
) -> Result<RenderEnd, R::Stop> {
    let every = plan.interval.into_iter().chain(plan.fails_over.then_some(FAILOVER_POLL)).min();
    let mut debounce = Debounce::new(plan.debounce, plan.max_wait);
    let mut work = Work::new(plan, RenderMode::Continuous, client, signals, report);
    let Some(mut events) = work.watch(report).await? else { return Ok(RenderEnd::Stopped) };
    let mut ticks = every.map(|every| {
        let mut ticks = interval_at(Instant::now() + every, every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks
    });
    let (mut retry, mut poll_at, mut presence) = (None, None, TemplatePresence::default());
    let mut was_unreached = false;
    let mut gaps_due = None;
    debounce.touch();
    loop {
        let mut is_retry = false;
        if gaps_due.is_none() && work.gaps.may_change() {
            gaps_due = Some(Instant::now() + RETRY_PAUSE);
        }
        task::select! {
            event = events.next() => {
                let Some(event) = event else { return Ok(RenderEnd::Over) };
                let event = event?;
                match &event {
                    WatchEvent::Interrupted(error) => report.remark(&format!("{error}; waiting for the agent")),
                    WatchEvent::Resumed => report.remark("the agent is back"),
                    _ => {}
                }
                // The next answer may come from a restarted agent that is still catching up.
                work.is_fresh |= !matches!(event, WatchEvent::Change(_) | WatchEvent::Other { .. });
                if work.table.take_event(&event) {
                    debounce.touch();
                }
                continue;
            }
            () = debounce.ready() => {}
            () = until(retry) => is_retry = !debounce.is_pending(),
            () = until(work.render_retry.at) => work.render_retry.at = None,
            () = until(poll_at) => {
                poll_at = None;
                work.table.forget_named_clusters();
            }
            () = until(gaps_due) => {
                gaps_due = None;
                match work.have_gaps_changed().await {
                    Some(true) => {}
                    Some(false) => continue,
                    None => return Ok(RenderEnd::Stopped),
                }
            }
            () = until(work.exec_retry.at) => {
                match work.exec(report).await {
                    Some(good) => report.round_ended(good && work.is_rendered),
                    None => return Ok(RenderEnd::Stopped),
                }
                continue;
            }
            () = tick(&mut ticks) => work.table.forget_all(),
            again = work.attention.is_again() => {
                if !again {
                    return Ok(RenderEnd::Stopped);
                }
                work.table.forget_all();
            }
        }
        debounce.clear();
        let again = retry.take().is_some();
        let pass = work.render_all(report).await?;
        if poll_at.is_none() && work.table.names_clusters() {
            poll_at = Some(Instant::now() + FAILOVER_POLL);
        }
        match pass {
            RenderPass::Done | RenderPass::Failed => {
                presence.set(work.table.used_services(), &work.client, work.plan.fails_over);
            }
            RenderPass::Stopped => return Ok(RenderEnd::Stopped),
            RenderPass::Unanswered(error) => {
                if !again {
                    report.remark(&format!("{error}; the files remain unchanged, retrying"));
                }
                retry = Some(Instant::now() + RETRY_PAUSE);
            }
            RenderPass::TooEarly => {
                if !again {
                    report.remark("the agent has just started and is still catching up; the files remain unchanged until then");
                }
                retry = Some(Instant::now() + CATCH_UP_PAUSE);
            }
            RenderPass::Unreached => {
                if !std::mem::replace(&mut was_unreached, true) {
                    report.remark(
                        "the agent does not have its cluster's catalog; until the catalog arrives, \
                        only missing files are written",
                    );
                }
                if !work.render_provisional(is_retry, report).await? {
                    return Ok(RenderEnd::Stopped);
                }
                retry = Some(Instant::now() + RETRY_PAUSE);
            }
        }
    }
}

async fn until(moment: Option<Instant>) {
    match moment {
        Some(moment) => tokio::time::sleep_until(moment).await,
        None => pending().await,
    }
}

async fn tick(ticks: &mut Option<tokio::time::Interval>) {
    match ticks {
        Some(ticks) => drop(ticks.tick().await),
        None => pending().await,
    }
}

/// Whether the agent lacks its cluster's catalog although hosts that booted with it have had the time to start.
pub fn stays_unreached(status: &Status) -> bool {
    status.catching_up
        && status.all["catalog_state"] == CatalogState::Unreached.as_str()
        && status.all["uptime_s"].as_f64() >= Some(CatalogState::BOOT_TIME.as_secs_f64())
}
