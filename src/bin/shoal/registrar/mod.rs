//! The daemons [`containers`], [`pods`] and [`consul`]: each derives instances from another program, and keeps them registered.
//!
//! [`settings`] reads labels and annotations, [`instance`] turns them into a definition, and [`registrations`] changes an agent
//! until it has the wanted instances. [`Registrar`] tells the user what happens, and each problem once.

pub(crate) mod consul;
pub(crate) mod containers;
mod definition;
pub(crate) mod instance;
pub(crate) mod pods;
mod registrations;
pub(crate) mod settings;

use crate::console::failure::CliFailure;
use crate::console::output::Output;
use instance::WantedInstance;
use registrations::{OwnInstances, RegistrarNotice, Registry};
use shoal_protocol::model::RegistrarKind;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::Duration;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep_until};

/// Pause before asking a program again that did not answer.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How often to check that the agent still has the registrations.
const VERIFY_INTERVAL: Duration = Duration::from_secs(5);
/// How often to tell the agent that the command runs.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The instances that should be registered, by id, and what is left out, with the reason.
#[derive(Debug, Default)]
pub(crate) struct RegistrarPlan {
    pub(crate) wanted: BTreeMap<String, WantedInstance>,
    pub(crate) left_out: BTreeMap<String, String>,
    pub(crate) warnings: BTreeSet<String>,
}

/// Call [`Self::update`] after each change, and when [`Self::due`] returns.
pub(crate) struct Registrar<'a, R> {
    pub(crate) registrations: OwnInstances<'a, R>,
    left_out: BTreeMap<String, String>,
    warnings: BTreeSet<String>,
    agent: Outage,
    verify_at: Instant,
    /// As what it reports to the agent, and when next.
    reports: Option<(RegistrarKind, Instant)>,
}

impl<'a, R: Registry> Registrar<'a, R> {
    /// Instances with this key and value in their metadata are its own.
    pub(crate) fn new(agent: &'a R, mark: (&'a str, &'a str)) -> Self {
        Self {
            registrations: OwnInstances::new(agent, mark),
            left_out: BTreeMap::new(),
            agent: Outage::new(R::NAME),
            verify_at: Instant::now(),
            warnings: BTreeSet::new(),
            reports: None,
        }
    }

    /// Own instances also have this key. For a mark that others may use by chance.
    pub(crate) fn also_marked_by(mut self, key: &'a str) -> Self {
        self.registrations.second_key = Some(key);
        self
    }

    /// The agent watches this command, which then has to call [`Self::report`] too when [`Self::due`] returns.
    pub(crate) fn reporting_as(self, kind: RegistrarKind) -> Self {
        Self { reports: Some((kind, Instant::now())), ..self }
    }

    pub(crate) async fn due(&self) {
        sleep_until(self.reports.map_or(self.verify_at, |(_, at)| at.min(self.verify_at))).await;
    }

    /// Call this in place of [`Self::update`] while there is no plan.
    pub(crate) fn postpone(&mut self) {
        self.verify_at = Instant::now() + RETRY_PAUSE;
    }

    /// Tells the agent, if it is time, that the command runs and whether it can read from its source.
    pub(crate) async fn report(&mut self, is_following: bool) {
        let Some((kind, at)) = self.reports.as_mut().filter(|(_, at)| *at <= Instant::now()) else { return };
        *at = Instant::now() + REPORT_INTERVAL;
        if self.registrations.agent.report_running(*kind, self.registrations.mark.1, is_following).await
            && !self.registrations.is_doubted()
        {
            self.registrations.distrust();
        }
    }

    /// Brings the agent up to date. Fails only if the output is closed.
    pub(crate) async fn update(
        &mut self,
        plan: &RegistrarPlan,
        output: &mut Output<'_>,
    ) -> Result<(), CliFailure> {
        for (what, why) in plan.left_out.iter().filter(|(what, why)| self.left_out.get(*what) != Some(why)) {
            output.note(format_args!("left out {what}: {why}"));
        }
        self.left_out.clone_from(&plan.left_out);
        plan.warnings.difference(&self.warnings).for_each(|warning| output.error(warning));
        self.warnings.clone_from(&plan.warnings);
        if self.verify_at <= Instant::now() {
            self.registrations.distrust();
            self.verify_at = Instant::now() + VERIFY_INTERVAL;
        }
        let result = self.registrations.apply(&plan.wanted).await;
        self.print_notices(output)?;
        match result {
            Ok(()) => self.agent.end(output),
            Err(error) => {
                self.registrations.distrust();
                self.verify_at = Instant::now() + RETRY_PAUSE;
                self.agent.begin(format_args!("{error}; retrying"), output);
            }
        }
        Ok(())
    }

    /// Deregisters all its own instances.
    pub(crate) async fn clear(&mut self, output: &mut Output<'_>) -> Result<(), CliFailure> {
        let result = self.registrations.apply(&BTreeMap::new()).await;
        self.print_notices(output)?;
        Ok(result?)
    }

    fn print_notices(&mut self, output: &mut Output<'_>) -> Result<(), CliFailure> {
        for notice in self.registrations.take_notices() {
            match notice {
                RegistrarNotice::Registered(id) => output.done(format_args!("registered {id}"))?,
                RegistrarNotice::Deregistered(id) => output.done(format_args!("deregistered {id}"))?,
                RegistrarNotice::Problem(text) => output.error(text),
            }
        }
        output.flush()
    }
}

/// Maximum number of different errors that are logged for one outage.
const CAUSES_MAX: usize = 4;

/// Says once for each cause that a program does not answer, and once that it is back.
pub(crate) struct Outage {
    program: &'static str,
    since: Option<Instant>,
    causes: Vec<String>,
}

impl Outage {
    pub(crate) const fn new(program: &'static str) -> Self {
        Self { program, since: None, causes: Vec::new() }
    }

    /// Returns how long the outage has lasted.
    pub(crate) fn begin(&mut self, error: impl Display, output: &mut Output<'_>) -> Duration {
        let cause = error.to_string();
        if self.causes.len() < CAUSES_MAX && !self.causes.contains(&cause) {
            output.error(&cause);
            self.causes.push(cause);
        }
        self.since.get_or_insert_with(Instant::now).elapsed()
    }

    pub(crate) fn end(&mut self, output: &mut Output<'_>) {
        self.causes.clear();
        if self.since.take().is_some() {
            output.note(format_args!("{} is back", self.program));
        }
    }
}

pub(crate) fn ticks(every: Duration) -> Interval {
    let mut ticks = interval_at(Instant::now() + every, every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Runs `work` until a signal ends the command. SIGHUP starts it again, so that it reads everything anew.
pub(crate) async fn until_signal(
    mut work: impl AsyncFnMut() -> Result<std::convert::Infallible, CliFailure>,
) -> Result<crate::console::Exit, CliFailure> {
    let mut signals = crate::console::signals::signals()
        .map_err(|e| CliFailure::no(format!("cannot receive signals: {e}")))?;
    loop {
        tokio::select! {
            Err(failure) = work() => return Err(failure),
            signal = signals.recv() => if signal != Some(nix::sys::signal::Signal::SIGHUP) {
                return Ok(crate::console::Exit::Done);
            },
        }
    }
}

/// Reads a token. Its issuer may replace the file at any time, so call this for each request.
pub(crate) async fn read_token(path: &std::path::Path) -> Result<String, String> {
    use tokio::io::AsyncReadExt as _;
    let read = async {
        let mut bytes = Vec::new();
        tokio::fs::File::open(path).await?.take(64 << 10).read_to_end(&mut bytes).await?;
        Ok(bytes)
    };
    let bytes = read.await.map_err(|e: std::io::Error| format!("cannot read {}: {e}", path.display()))?;
    let text =
        shoal_protocol::model::read_text(bytes).map_err(|error| format!("{}: {error}", path.display()))?;
    let token = text.trim();
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(format!("{}: expected a token of visible ASCII characters on one line", path.display()));
    }
    Ok(token.to_owned())
}

pub(crate) fn server_url(text: &str) -> Result<shoal::host::outbound::ServerUrl, String> {
    shoal::host::outbound::ServerUrl::parse(text)
        .ok_or_else(|| format!("expected {}", shoal::host::outbound::ServerUrl::WANT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reads_a_token_in_utf_16_only_with_a_byte_order_mark() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let read = async |text: &str| {
            let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            std::fs::write(file.path(), bytes).expect("writes");
            read_token(file.path()).await
        };
        assert_eq!(read("\u{feff}secret\r\n").await.as_deref(), Ok("secret"));
        let error = read("secret\r\n").await.expect_err("has no mark");
        assert!(error.starts_with(&file.path().display().to_string()), "{error}");
        assert!(error.contains("UTF-16 without a byte-order mark"), "{error}");
    }
}
