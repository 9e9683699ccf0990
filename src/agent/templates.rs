//! Generates files from the configured templates, in the same way as `shoal render`.
//!
//! This runs on a separate thread, because rendering takes time and writing waits for the disk. Neither the
//! protocol nor readers may wait for that. Each template entry connects to the agent's socket like any other
//! client. The entries are independent: one that fails, hangs in a command or panics does not delay the
//! others, and is started again. Errors are logged and counted, and the last good file stays.

use crate::client::{Client, Error};
use crate::follow::render::{self, RenderPlan, RenderReporter};
use crate::host::edge::task::{self, TaskThread};
use crate::view::Exposition;
use nix::sys::signal::Signal;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{Id, JoinSet};
use tokio::time::{Instant, sleep_until, timeout};

/// Pause before a failed entry is started again. It is doubled each time the entry fails soon after its
/// start.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// After this time a failure no longer counts as soon after the start.
const LASTED: Duration = Duration::from_secs(60);
/// How long the agent waits for a running command when an entry must end.
const END_MAX: Duration = Duration::from_secs(2);

/// Counters for all templates since the start.
#[derive(Debug, Default)]
pub(super) struct TemplateStats {
    kept: AtomicU64,
    failing: AtomicU64,
    writes: AtomicU64,
    failures: AtomicU64,
}

impl TemplateStats {
    /// Appends the metrics.
    pub(super) fn expose(&self, out: &mut Exposition) {
        for (name, n) in [
            ("shoal_templates", &self.kept),
            ("shoal_templates_failing", &self.failing),
            ("shoal_template_writes_total", &self.writes),
            ("shoal_template_failures_total", &self.failures),
        ] {
            out.value(name, n.load(Ordering::Relaxed));
        }
    }

    fn count(n: &AtomicU64) {
        n.fetch_add(1, Ordering::Relaxed);
    }
}

/// Whether an entry is currently failing.
#[derive(Debug)]
struct Failing {
    stats: Arc<TemplateStats>,
    is: AtomicBool,
}

impl Failing {
    fn set(&self, failing: bool) {
        if self.is.swap(failing, Ordering::Relaxed) == failing {
            return;
        }
        if failing {
            self.stats.failing.fetch_add(1, Ordering::Relaxed);
        } else {
            self.stats.failing.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Drop for Failing {
    fn drop(&mut self) {
        self.set(false);
    }
}

enum TemplateCommand {
    /// Keep these entries and end all others. Entries that already run are rendered again.
    Keep(Vec<RenderPlan>),
    /// End all entries. No file is written after this was handled.
    End(oneshot::Sender<()>),
}

/// Controls the thread that generates the files.
#[derive(Debug)]
pub(super) struct Templates {
    socket: PathBuf,
    orders: Option<mpsc::UnboundedSender<TemplateCommand>>,
    ending: Option<oneshot::Receiver<()>>,
    stats: Arc<TemplateStats>,
}

impl Templates {
    /// Creates the handle without starting anything. `socket` is the agent's own socket.
    pub(super) fn new(socket: &Path) -> Self {
        let stats = Arc::default();
        Self { socket: socket.to_owned(), orders: None, ending: None, stats }
    }

    /// Replaces the entries with `plans` and renders all of them.
    pub(super) fn keep(&mut self, plans: &[RenderPlan]) {
        self.stats.kept.store(plans.len() as u64, Ordering::Relaxed);
        if self.ending.is_some() || (plans.is_empty() && self.orders.is_none()) {
            return;
        }
        if self.orders.is_none() {
            match start(self.socket.clone(), Arc::clone(&self.stats)) {
                Ok(orders) => self.orders = Some(orders),
                Err(error) => {
                    tracing::error!(%error, "cannot start the thread that generates files from templates");
                    return;
                }
            }
        }
        if let Some(orders) = &self.orders {
            orders.send(TemplateCommand::Keep(plans.to_vec())).ok();
        }
    }

    /// Whether [`Self::keep`] has failed to start the thread, and has to be called again.
    pub(super) fn lacks_thread(&self) -> bool {
        self.orders.is_none() && self.stats.kept.load(Ordering::Relaxed) > 0
    }

    /// Starts to end all entries. Files must not change because this agent is leaving.
    pub(super) fn end(&mut self) {
        if self.lacks_thread() {
            self.keep(&[]);
        }
        if let (Some(orders), None) = (&self.orders, &self.ending) {
            let (done, ending) = oneshot::channel();
            orders.send(TemplateCommand::End(done)).ok();
            self.ending = Some(ending);
        }
    }

    /// Ends all entries. The returned future waits until they have ended.
    pub(super) fn ended(&mut self) -> impl Future<Output = ()> + use<> {
        self.end();
        let ending = self.ending.take();
        async move {
            if let Some(ending) = ending {
                ending.await.ok();
            }
        }
    }

    /// The counters for metrics.
    pub(super) fn stats(&self) -> Arc<TemplateStats> {
        Arc::clone(&self.stats)
    }
}

fn start(
    socket: PathBuf,
    stats: Arc<TemplateStats>,
) -> std::io::Result<mpsc::UnboundedSender<TemplateCommand>> {
    // The channel needs no limit: it holds one order per reload, and reloads run one at a time.
    let (orders, inbox) = mpsc::unbounded_channel();
    let supervisor = Supervisor { socket, stats, kept: Vec::new(), running: JoinSet::new() };
    TaskThread::with_sockets("shoal-templates")?.start(supervisor.run(inbox), drop)?;
    Ok(orders)
}

/// A template entry.
struct TemplateTask {
    plan: RenderPlan,
    signals: mpsc::UnboundedSender<Signal>,
    running: Option<Id>,
    began: Instant,
    again_at: Option<Instant>,
    pause: Duration,
    failing: Arc<Failing>,
}

impl TemplateTask {
    fn new(plan: RenderPlan, stats: &Arc<TemplateStats>) -> Self {
        let now = Instant::now();
        Self {
            plan,
            signals: mpsc::unbounded_channel().0,
            running: None,
            began: now,
            again_at: Some(now),
            pause: PAUSE_MIN,
            failing: Arc::new(Failing { stats: Arc::clone(stats), is: AtomicBool::new(false) }),
        }
    }

    fn out(&self) -> String {
        self.plan.files.first().map(|pair| pair.out.display().to_string()).unwrap_or_default()
    }
}

struct Supervisor {
    socket: PathBuf,
    stats: Arc<TemplateStats>,
    kept: Vec<TemplateTask>,
    running: JoinSet<Result<render::RenderEnd, Error>>,
}

type TemplateTaskResult = Result<(Id, Result<render::RenderEnd, Error>), tokio::task::JoinError>;

impl Supervisor {
    async fn run(mut self, mut orders: mpsc::UnboundedReceiver<TemplateCommand>) {
        loop {
            let again_at = self.kept.iter().filter_map(|kept| kept.again_at).min();
            let again = async {
                match again_at {
                    Some(at) => sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            task::select! {
                order = orders.recv() => match order {
                    Some(TemplateCommand::Keep(plans)) => self.keep(plans).await,
                    Some(TemplateCommand::End(done)) => {
                        self.finish(Vec::new()).await;
                        done.send(()).ok();
                        return;
                    }
                    None => return,
                },
                Some(ended) = self.running.join_next_with_id() => Self::handle_end(&mut self.kept, ended),
                () = again => self.start_due_entries(),
            }
        }
    }

    async fn keep(&mut self, plans: Vec<RenderPlan>) {
        // End removed entries before new ones start, because both may write the same files.
        self.finish(plans.clone()).await;
        for plan in plans {
            match self.kept.iter_mut().find(|kept| kept.plan == plan) {
                Some(kept) => {
                    kept.signals.send(Signal::SIGHUP).ok();
                    kept.again_at = kept.again_at.map(|_| Instant::now());
                }
                None => self.kept.push(TemplateTask::new(plan, &self.stats)),
            }
        }
        self.start_due_entries();
    }

    /// Ends all entries that are not in `staying`.
    async fn finish(&mut self, staying: Vec<RenderPlan>) {
        let (stay, go): (Vec<TemplateTask>, Vec<TemplateTask>) =
            std::mem::take(&mut self.kept).into_iter().partition(|kept| staying.contains(&kept.plan));
        self.kept = stay;
        let mut going: Vec<Id> = go.iter().filter_map(|kept| kept.running).collect();
        for kept in &go {
            kept.signals.send(Signal::SIGTERM).ok();
        }
        let all_ended = async {
            while !going.is_empty()
                && let Some(ended) = self.running.join_next_with_id().await
            {
                let id = ended.as_ref().map_or_else(tokio::task::JoinError::id, |(id, _)| *id);
                if going.contains(&id) {
                    going.retain(|other| *other != id);
                } else {
                    Self::handle_end(&mut self.kept, ended);
                }
            }
        };
        if timeout(END_MAX, all_ended).await.is_err() {
            tracing::warn!("a template's command is still running after it was told to end");
        }
    }

    fn start_due_entries(&mut self) {
        let now = Instant::now();
        for kept in &mut self.kept {
            if kept.again_at.is_none_or(|again| again > now) {
                continue;
            }
            let (signals, inbox) = mpsc::unbounded_channel();
            let reporter = Reporter { out: kept.out(), failing: Arc::clone(&kept.failing) };
            let task = self.running.spawn(task::inherit(run_entry(
                self.socket.clone(),
                kept.plan.clone(),
                inbox,
                reporter,
            )));
            (kept.signals, kept.running, kept.began, kept.again_at) = (signals, Some(task.id()), now, None);
        }
    }

    /// Handles the unexpected end of an entry.
    fn handle_end(kept: &mut [TemplateTask], ended: TemplateTaskResult) {
        let id = ended.as_ref().map_or_else(tokio::task::JoinError::id, |(id, _)| *id);
        let Some(kept) = kept.iter_mut().find(|kept| kept.running == Some(id)) else { return };
        let error = match ended {
            Ok((_, Ok(_))) => "the stream of changes has ended".to_owned(),
            Ok((_, Err(error))) => error.to_string(),
            Err(error) => error.to_string(),
        };
        kept.running = None;
        if kept.began.elapsed() >= LASTED {
            kept.pause = PAUSE_MIN;
        }
        TemplateStats::count(&kept.failing.stats.failures);
        kept.failing.set(true);
        tracing::error!(out = kept.out(), error, again_in = ?kept.pause, "a template entry ended unexpectedly and will be started again");
        kept.again_at = Some(Instant::now() + kept.pause);
        kept.pause = (kept.pause * 2).min(PAUSE_MAX);
    }
}

async fn run_entry(
    socket: PathBuf,
    plan: RenderPlan,
    signals: mpsc::UnboundedReceiver<Signal>,
    mut reporter: Reporter,
) -> Result<render::RenderEnd, Error> {
    let client = Client::connect(&socket)?;
    #[cfg(test)]
    let client = match crate::host::edge::simulated() {
        Some(_) => client.with_dialer(crate::virtual_time::dial_own_agent),
        None => client,
    };
    render::keep(plan, client, signals, &mut reporter).await
}

/// Logs and counts the results of an entry.
struct Reporter {
    /// One of its files, which identifies it in the log.
    out: String,
    failing: Arc<Failing>,
}

impl RenderReporter for Reporter {
    type Stop = Error;
    const CAPTURES: bool = true;

    fn printed(&mut self, _: &str) -> Result<(), Error> {
        // Never called, because the configuration requires paths as outputs.
        Ok(())
    }

    fn wrote(&mut self, out: &Path) -> Result<(), Error> {
        TemplateStats::count(&self.failing.stats.writes);
        tracing::info!(out = %out.display(), "wrote a file from its template");
        Ok(())
    }

    fn left_out(&mut self, out: &Path, what: &str) {
        tracing::warn!(out = %out.display(), what, "omitted an entry of the catalog from a file");
    }

    fn warn(&mut self, problem: &str) {
        tracing::warn!(out = self.out, problem, "a template may not select the intended service");
    }

    fn failed(&mut self, problem: &str) {
        TemplateStats::count(&self.failing.stats.failures);
        tracing::error!(out = self.out, problem, "a template failed; the last good file stays");
    }

    fn incomplete(&mut self, problem: &str) {
        TemplateStats::count(&self.failing.stats.failures);
        tracing::error!(out = self.out, problem, "a template failed to get all of its data");
    }

    fn remark(&mut self, text: &str) {
        tracing::warn!(out = self.out, text, "a template is waiting");
    }

    fn round_ended(&mut self, good: bool) {
        self.failing.set(!good);
    }
}
