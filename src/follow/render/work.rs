//! One pass over the templates of a plan: fetches their data, replaces their files and runs the commands.

use super::gaps::CatalogGaps;
use super::rendering::Rendering;
use super::seen_names::{self, SeenNames};
use super::table::TemplateTable;
use super::{
    RETRY_PAUSE, RenderPass, RenderPlan, RenderReporter, last_rendered, pending, stays_unreached, target,
};
use crate::client::{Client, Error, LookupPurpose, Watch};
use crate::follow::command_run::{Attention, CommandCapture, RunEnd, ShellCommand};
use crate::follow::exit::describe_exit;
use crate::host::edge::disk::disk;
use crate::host::edge::task;
use crate::host::os::shell_word;
use nix::sys::signal::Signal;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::Instant;

/// Pause before a failed template or `--exec` command is repeated; doubled each time.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// The result of one template.
pub(super) enum TemplateOutcome {
    Replaced,
    Unchanged,
    Stopped,
    Unanswered(Error),
    /// An error message for people.
    Failed(String),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RenderMode {
    Once,
    Continuous,
}

pub(super) struct Work {
    pub(super) plan: RenderPlan,
    pub(super) client: Client,
    pub(super) table: TemplateTable,
    /// The warnings of the last pass, which are not repeated.
    warned: BTreeSet<String>,
    pub(super) attention: Attention,
    /// The agent has not been asked yet whether it is still catching up.
    pub(super) is_fresh: bool,
    pub(super) gaps: CatalogGaps,
    mode: RenderMode,
    /// Error messages about the files of this pass that were written despite a gap.
    incomplete: Vec<String>,
    /// The files of this pass with their data, which is saved after `--exec` so that it does not delay the command.
    unsaved: Vec<(PathBuf, String)>,
    /// The files that did not exist and were rendered without the whole catalog, by their number in the plan.
    provisional: BTreeSet<usize>,
    /// Whether the last pass rendered every template.
    pub(super) is_rendered: bool,
    /// Whether an earlier process replaced a file and ended before the `--exec` command had succeeded.
    is_exec_pending: bool,
    pub(super) exec_retry: RetrySchedule,
    /// For a pass in which a template failed. The cause, such as a full disk, can end without any change in the catalog.
    pub(super) render_retry: RetrySchedule,
}

/// When a step that has failed is repeated.
#[derive(Default)]
pub(super) struct RetrySchedule {
    pub(super) at: Option<Instant>,
    pause: Duration,
}

impl RetrySchedule {
    fn note_failure(&mut self) {
        self.pause = (self.pause * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
        self.at = Some(Instant::now() + self.pause);
    }
}

impl Work {
    pub(super) fn new(
        plan: RenderPlan,
        mode: RenderMode,
        client: Client,
        signals: UnboundedReceiver<Signal>,
        report: &mut impl RenderReporter,
    ) -> Self {
        let mut seen = SeenNames::default();
        for out in plan.written() {
            if let Err(problem) = seen.load(out) {
                report.warn(&problem);
            }
        }
        Self {
            is_exec_pending: plan.exec.is_some() && plan.written().any(pending::is_marked),
            plan,
            client: client.with_purpose(LookupPurpose::Template),
            table: TemplateTable::new(seen),
            warned: BTreeSet::new(),
            attention: Attention::new(signals),
            is_fresh: true,
            gaps: CatalogGaps::default(),
            mode,
            incomplete: Vec::new(),
            unsaved: Vec::new(),
            provisional: BTreeSet::new(),
            is_rendered: false,
            exec_retry: RetrySchedule::default(),
            render_retry: RetrySchedule::default(),
        }
    }

    /// Opens the stream of changes, and waits while the agent refuses it for now, as before the first contact with a linked
    /// cluster. Returns `None` if a signal ended the wait.
    pub(super) async fn watch<R: RenderReporter>(
        &mut self,
        report: &mut R,
    ) -> Result<Option<Watch>, R::Stop> {
        let mut is_told = false;
        loop {
            // Events only say which responses are outdated, so the content of a snapshot is never used.
            let client = self.client.with_purpose(LookupPurpose::Monitor);
            match self.attention.or_stopped(client.watch_changes()).await.transpose() {
                Err(error) if is_transient(&error) && !error.is_unreachable() => {
                    if !std::mem::replace(&mut is_told, true) {
                        report.remark(&format!("{error}; the files remain unchanged, retrying"));
                    }
                }
                opened => return Ok(opened?),
            }
            if self.attention.or_stopped(tokio::time::sleep(RETRY_PAUSE)).await.is_none() {
                return Ok(None);
            }
        }
    }

    /// Whether the next pass would find other gaps than the last one did. Returns `None` if a signal ended the request.
    pub(super) async fn have_gaps_changed(&mut self) -> Option<bool> {
        let status = self.attention.or_stopped(self.client.status()).await?;
        Some(status.is_ok_and(|status| CatalogGaps::of(&status, self.mode) != self.gaps))
    }

    /// Renders every template, and runs the `--exec` command if a file was replaced.
    pub(super) async fn render_all<R: RenderReporter>(
        &mut self,
        report: &mut R,
    ) -> Result<RenderPass, R::Stop> {
        if self.is_fresh || self.gaps.may_change() {
            let earlier_gaps = std::mem::take(&mut self.gaps);
            self.is_fresh = true;
            match self.attention.or_stopped(self.client.status()).await {
                Some(Ok(status)) if stays_unreached(&status) => return Ok(RenderPass::Unreached),
                Some(Ok(status)) if status.catching_up => return Ok(RenderPass::TooEarly),
                Some(Ok(status)) => {
                    self.is_fresh = false;
                    self.gaps = CatalogGaps::of(&status, self.mode);
                    if !std::mem::take(&mut self.provisional).is_empty() || self.gaps != earlier_gaps {
                        self.table.forget_all();
                    }
                }
                Some(Err(error)) if is_transient(&error) => return Ok(RenderPass::Unanswered(error)),
                Some(Err(error)) => return Err(error.into()),
                None => return Ok(RenderPass::Stopped),
            }
        }
        let before = self.table.take_used();
        let (mut replaced, mut failed, mut ended) = (false, false, None);
        for at in 0..self.plan.files.len() {
            match self.render_one(at, report).await? {
                TemplateOutcome::Replaced => replaced = true,
                TemplateOutcome::Unchanged => {}
                TemplateOutcome::Failed(problem) => {
                    report.failed(&problem);
                    failed = true;
                }
                TemplateOutcome::Stopped => ended = Some(RenderPass::Stopped),
                TemplateOutcome::Unanswered(error) => ended = Some(RenderPass::Unanswered(error)),
            }
            // One cluster that cannot be read does not hold up the templates that do not need it.
            if !matches!(ended, None | Some(RenderPass::Unanswered(Error::Api { .. }))) {
                break;
            }
        }
        let whole = !failed && ended.is_none();
        self.table.keep_used(if whole { BTreeSet::new() } else { before });
        let mut warnings: BTreeSet<String> = self.table.warnings().collect();
        if whole && !self.gaps.cut_off && self.client.incomplete_catalog().is_some() {
            warnings.insert(
                "the agent has only a part of the catalog, so services that it does not know are empty"
                    .to_owned(),
            );
        }
        warnings.difference(&self.warned).for_each(|problem| report.warn(problem));
        let has_gaps = !self.incomplete.is_empty();
        for problem in self.incomplete.drain(..) {
            if !self.warned.contains(&problem) {
                report.incomplete(&problem);
            }
            warnings.insert(problem);
        }
        self.is_rendered = whole && !has_gaps;
        if failed {
            self.render_retry.note_failure();
        } else {
            self.render_retry = RetrySchedule::default();
        }
        // Even if other templates have to wait: the replaced files must take effect.
        if std::mem::take(&mut self.is_exec_pending) || replaced {
            self.exec_retry = RetrySchedule::default();
            match self.exec(report).await {
                Some(good) => failed |= !good,
                None => ended = Some(RenderPass::Stopped),
            }
        }
        warnings.extend(self.save_data(report).await);
        self.warned = warnings;
        failed |= has_gaps;
        if ended.is_none() {
            // The command may have failed in an earlier pass and not have run since.
            report.round_ended(!failed && self.exec_retry.at.is_none());
        }
        Ok(ended.unwrap_or(if failed { RenderPass::Failed } else { RenderPass::Done }))
    }

    /// Renders the files that do not exist from what the agent knows, because a program may not start without them. Unless
    /// `is_unchanged`, also renders those again that were written so. Returns false if a signal ended it.
    pub(super) async fn render_provisional<R: RenderReporter>(
        &mut self,
        is_unchanged: bool,
        report: &mut R,
    ) -> Result<bool, R::Stop> {
        let monitor = self.client.with_purpose(LookupPurpose::Monitor);
        let strict = std::mem::replace(&mut self.client, monitor);
        let mut replaced = false;
        for at in 0..self.plan.files.len() {
            let file = &self.plan.files[at];
            let is_new = (file.is_printed() || !disk().exists(&file.out)) && self.provisional.insert(at);
            if !is_new && (is_unchanged || !self.provisional.contains(&at)) {
                continue;
            }
            match self.render_one(at, report).await? {
                TemplateOutcome::Replaced => replaced = true,
                TemplateOutcome::Failed(problem) => {
                    report.failed(&problem);
                    self.render_retry.note_failure();
                }
                TemplateOutcome::Stopped => return Ok(false),
                TemplateOutcome::Unanswered(_) if is_new => drop(self.provisional.remove(&at)),
                TemplateOutcome::Unchanged | TemplateOutcome::Unanswered(_) => {}
            }
        }
        self.client = strict;
        let goes_on = !replaced || self.exec(report).await.is_some();
        let problems = self.save_data(report).await;
        self.warned.extend(problems);
        Ok(goes_on)
    }

    /// Saves the data behind the files of this pass. Returns the warnings.
    async fn save_data(&mut self, report: &mut impl RenderReporter) -> Vec<String> {
        let mut problems = Vec::new();
        for (out, data) in std::mem::take(&mut self.unsaved) {
            // A script that renders to temporary files would never remove the data.
            if self.mode == RenderMode::Once && !last_rendered::exists(&out) {
                continue;
            }
            if let Err(problem) = task::block(|| last_rendered::save(&out, &data)).await {
                if !self.warned.contains(&problem) {
                    report.warn(&problem);
                }
                problems.push(problem);
            }
        }
        problems
    }

    /// Runs the `--exec` command, if there is one, and schedules a retry if it fails. Returns `None` if a
    /// signal ended it.
    pub(super) async fn exec<R: RenderReporter>(&mut self, report: &mut R) -> Option<bool> {
        self.exec_retry.at = None;
        let Some(line) = &self.plan.exec else { return Some(true) };
        match self.run::<R>("exec", ShellCommand::new(line)).await {
            TemplateOutcome::Failed(problem) => {
                report.failed(&problem);
                self.exec_retry.note_failure();
                Some(false)
            }
            TemplateOutcome::Stopped => None,
            TemplateOutcome::Replaced | TemplateOutcome::Unchanged | TemplateOutcome::Unanswered(_) => {
                for out in self.plan.written() {
                    if let Err(error) = pending::unmark(out) {
                        let out = out.display();
                        report.remark(&format!(
                            "the marker file next to {out} cannot be removed, so --exec runs again at the next start: {error}"
                        ));
                    }
                }
                Some(true)
            }
        }
    }

    async fn render_one<R: RenderReporter>(
        &mut self,
        at: usize,
        report: &mut R,
    ) -> Result<TemplateOutcome, R::Stop> {
        let file = self.plan.files[at].clone();
        let out = &file.out;
        let rendering = Rendering::new(&file, &self.plan, &mut self.table, &self.client, &self.gaps);
        let Some(rendering) = self.attention.or_stopped(rendering).await else {
            return Ok(TemplateOutcome::Stopped);
        };
        self.is_fresh |= matches!(rendering, Err(TemplateOutcome::Unanswered(_)));
        let unchanged =
            |why: &str| Ok(TemplateOutcome::Failed(format!("{} remains unchanged: {why}", out.display())));
        let exists = !file.is_printed() && disk().exists(out);
        // Version 0.3.0 saved nothing next to its files, so only the text shows that it had seen a link.
        let is_inherited = exists && !seen_names::exists(out) && !last_rendered::exists(out);
        let has_meanings = match &rendering {
            Ok(Rendering { awaited_link: Some(name), text, .. }) => {
                if is_inherited && seen_names::would_lose_addresses(out, text) {
                    return unchanged(&format!(
                        "it may list instances of {name}, but the agent has no link with that cluster; if this is the \
                         service's own name, add literal=true"
                    ));
                }
                true
            }
            Err(_) if is_inherited && self.table.awaits_link() => false,
            Ok(_) | Err(_) => !self.table.seen().is_empty(),
        };
        // The meanings are saved before the file that depends on them.
        if has_meanings
            && !file.is_printed()
            && let Err(problem) = task::block(|| self.table.seen().save(out)).await
        {
            report.warn(&problem);
        }
        let rendering = match rendering {
            Ok(rendering) => rendering,
            Err(outcome) => return Ok(outcome),
        };
        if let Some(gap) = rendering.gap() {
            // A missing file is written even with holes, because a program may not start without it.
            if rendering.has_holes() && (exists || self.mode == RenderMode::Once) {
                return unchanged(&gap);
            }
            self.incomplete.push(format!("{}: {gap}", out.display()));
        }
        rendering.left_out.iter().for_each(|what| report.left_out(out, what));
        if file.is_printed() {
            report.printed(&rendering.text)?;
            return Ok(TemplateOutcome::Replaced);
        }
        let outcome = self.replace(out, &rendering.text, report).await?;
        if matches!(outcome, TemplateOutcome::Replaced | TemplateOutcome::Unchanged) {
            self.unsaved.push((file.out, rendering.data));
        }
        Ok(outcome)
    }

    /// Verifies `text` and writes it to `out`, unless the file has that text already.
    async fn replace<R: RenderReporter>(
        &mut self,
        out: &Path,
        text: &str,
        report: &mut R,
    ) -> Result<TemplateOutcome, R::Stop> {
        let failed =
            |e: io::Error| TemplateOutcome::Failed(format!("{}: cannot be written: {e}", out.display()));
        let prepared = match task::block(|| target::prepare(out, text.as_bytes())).await {
            Ok(Some(prepared)) => prepared,
            Ok(None) => return Ok(TemplateOutcome::Unchanged),
            Err(error) => return Ok(failed(error)),
        };
        if let Some(line) = &self.plan.verify {
            let line = line.replace("{}", &quoted(prepared.path()));
            let command =
                ShellCommand::new(&line).env("SHOAL_FILE", Some(prepared.path())).env("SHOAL_OUT", Some(out));
            match self.run::<R>("verify", command).await {
                TemplateOutcome::Failed(problem) => {
                    return Ok(TemplateOutcome::Failed(format!(
                        "{} remains unchanged: {problem}",
                        out.display()
                    )));
                }
                TemplateOutcome::Stopped => return Ok(TemplateOutcome::Stopped),
                TemplateOutcome::Replaced | TemplateOutcome::Unchanged | TemplateOutcome::Unanswered(_) => {}
            }
        }
        let marked = if self.plan.exec.is_some() { pending::mark(out) } else { Ok(()) };
        if let Err(error) = task::block(|| marked.and_then(|()| prepared.replace())).await {
            return Ok(failed(error));
        }
        report.wrote(out)?;
        Ok(TemplateOutcome::Replaced)
    }

    /// Runs the command of `--NAME`. [`TemplateOutcome::Unchanged`] means that it succeeded.
    async fn run<R: RenderReporter>(&mut self, name: &str, command: ShellCommand) -> TemplateOutcome {
        let capture = CommandCapture::default();
        let command = if R::CAPTURES { command.captured(&capture) } else { command };
        let output = || match capture.text() {
            text if text.is_empty() => text,
            text => format!(": {text}"),
        };
        let command = command.env("SHOAL_SOCKET", Some(self.client.address().to_string()));
        match self.attention.run(command, self.plan.timeout).await {
            Ok(RunEnd::Ended(status)) if status.success() => TemplateOutcome::Unchanged,
            Ok(RunEnd::Ended(status)) => TemplateOutcome::Failed(format!(
                "the command of --{name} failed: {}{}",
                describe_exit(status),
                output()
            )),
            Ok(RunEnd::Late) => {
                let timeout = crate::client::format_duration(self.plan.timeout);
                TemplateOutcome::Failed(format!(
                    "the command of --{name} was killed: it took more than {timeout}{}",
                    output()
                ))
            }
            Ok(RunEnd::Stopped) => TemplateOutcome::Stopped,
            Err(error) => TemplateOutcome::Failed(format!("cannot run /bin/sh for --{name}: {error}")),
        }
    }
}

/// Whether a retry may succeed, because the agent is unreachable or busy. Other errors would repeat.
pub(super) fn is_transient(error: &Error) -> bool {
    error.is_unreachable() || matches!(error, Error::Api { status: 429 | 500.., .. })
}

/// Quotes `path` as one shell word, even if it needs no quotes: a command can use `{}` as a string in another language.
fn quoted(path: &Path) -> String {
    let path = path.to_string_lossy();
    let word = shell_word(&path);
    if word == path { format!("'{word}'") } else { word }
}
