//! Timings and limits of the protocol, and their validation. A [`Config`] that exists is valid.

mod additions;
mod derived;
mod keys;
mod profiles;

pub use derived::Effective;
pub use keys::SettingValue;

use crate::model::OnAgentFailure;
use crate::model::protection::Protection;
use crate::wire::seal::SEAL_BYTES;
use std::sync::Arc;
use std::time::Duration;

/// Why a configuration was refused: the key, the value, and what was expected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{key} = {value}: expected {want}")]
pub struct ConfigError {
    /// The key in the configuration file.
    pub key: &'static str,
    /// The value as it was understood.
    pub value: String,
    /// What was expected.
    pub want: String,
}

impl ConfigError {
    /// The other setting that limits this one, if any.
    pub fn limiting_key(&self) -> Option<&'static str> {
        match self.key {
            "probe_timeout" => Some("probe_interval"),
            "hold_max" => Some("hold_min"),
            "check_hold_max" => Some("check_hold_min"),
            _ => None,
        }
    }
}

/// Timings and limits before they are validated; see [`Config::new`]. Every field is a key of the
/// configuration file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Time between two probes of this agent (SWIM's protocol period).
    pub probe_interval: Duration,
    /// Wait for a direct answer before other members are asked to probe.
    pub probe_timeout: Duration,
    /// Members that are asked to probe on this agent's behalf.
    pub indirect_probes: usize,
    /// Multiplier of the basic suspicion timeout: `suspicion_mult * max(1, log10(n)) * probe_interval`.
    pub suspicion_mult: u32,
    /// The suspicion timeout with a single accuser is this many times the basic one (Lifeguard's beta). An
    /// isolated agent waits for the same time before it fails its suspects.
    pub suspicion_stretch: u32,
    /// The suspicion timeout once enough members confirm. It is a third of this if the kernels of all
    /// accusers report that no process listens at the suspect's address.
    pub suspicion_min: Duration,
    /// Confirmations beyond the first accuser that reduce the suspicion timeout to its minimum (Lifeguard's
    /// K). In a smaller cluster all other members are enough. With `c` of `k` confirmations the timeout is
    /// `max - (max - min) * ln(c + 1) / ln(k + 1)`.
    pub suspicion_confirmations: u32,
    /// Witnesses: members that probe a suspect themselves as soon as they receive the suspicion. They are
    /// chosen by rendezvous hash.
    pub witnesses: usize,
    /// The worst local health score (Lifeguard's S). The probe interval and timeouts of a node are multiplied
    /// by its score plus one. The default is lower than Lifeguard's 8, because small groups that are cut off
    /// together have to notice it in time, and other means prevent false verdicts.
    pub health_max: u32,
    /// How long a member counts as flapping when it returns after a second failure of the same process. The
    /// time doubles with each further failure. 0 shows every return at once.
    pub hold_min: Duration,
    /// The longest such time. After ten times as long without a failure, the member's past is forgotten.
    pub hold_max: Duration,
    /// How long a check of this host must stay better before this is reported to other nodes, once it became
    /// worse for the fourth time. The time doubles with each further fall. 0 reports every improvement at
    /// once.
    pub check_hold_min: Duration,
    /// The longest such time. After ten times as long without becoming worse, the check's past is forgotten.
    pub check_hold_max: Duration,
    /// How long failed and left members are remembered.
    pub reap_after: Duration,
    /// Members that receive each round of gossip.
    pub gossip_fanout: usize,
    /// Limit on gossip bytes per second, averaged over a second.
    pub gossip_bytes_per_s_max: usize,
    /// Largest datagram in bytes, header included.
    pub max_datagram_bytes: usize,
    /// Largest record in bytes.
    pub max_record_bytes: usize,
    /// Limit on the services, checks and values of one node.
    pub max_entries_per_node: usize,
    /// Limit on known members, including failed and left ones.
    pub max_members: usize,
    /// Limit on queued rumours. Anti-entropy repairs what is dropped.
    pub max_rumours: usize,
    /// How long the local table must be unchanged before a differing digest of a peer is followed up.
    pub sync_after: Duration,
    /// Time between two attempts to reach a failed member or an unanswered join address.
    pub heal_interval: Duration,
    /// How long other members keep the instances of this node in use after its agent announced a restart. 0
    /// sends no announcement.
    pub restart_grace: Duration,
    /// How long port checks can keep the instances of a node in use whose agent failed. Without its agent,
    /// nobody runs their health checks. 0 makes them critical at once.
    pub verify_max: Duration,
    /// Longest time that leaving may take.
    pub leave_timeout: Duration,
    /// Members that must confirm before a leaving agent ends (fewer in smaller clusters).
    pub leave_acks: usize,
}

/// Smallest datagram that carries every fixed-size frame.
pub(crate) const DATAGRAM_BYTES_MIN: usize = 1_200;
/// Largest datagram: what UDP over IPv4 can carry.
pub const DATAGRAM_BYTES_MAX: usize = 65_507;
/// Largest record that chunked pulls can carry.
pub(crate) const RECORD_BYTES_MAX: usize = 16 * 1024;

/// The membership protocol. Real agents use [`Self::Shoal`]. The others leave out what Shoal adds, and serve
/// for comparison in simulations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Membership {
    /// SWIM with suspicion (Das, Gupta, Motivala 2002), with gossip at a fixed interval as in memberlist.
    /// Each member that receives a suspicion runs its own timer for it.
    Swim,
    /// SWIM with Lifeguard's three extensions (Dadgar, Phillips, Currey 2018). An agent with a bad local
    /// health score probes more slowly. A suspicion ends earlier when more members accuse. Members that talk
    /// to a suspect report the suspicion to it.
    Lifeguard,
    /// The complete protocol.
    #[default]
    Shoal,
}

/// Validated timings and limits. Only [`Config::default`] is stable: the other methods can change in any version.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Config {
    settings: Settings,
    membership: Membership,
    sealed: bool,
    on_agent_failure: OnAgentFailure,
    has_join_program: bool,
    is_transient: bool,
    gossips_only: bool,
    protection: Arc<Protection>,
    /// `None` stands for the version of this package.
    agent_version: Option<Arc<str>>,
}

impl std::ops::Deref for Config {
    type Target = Settings;
    fn deref(&self) -> &Settings {
        &self.settings
    }
}

/// Time between two rounds of gossip at a fixed interval: memberlist's default.
const GOSSIP_TICK: Duration = Duration::from_millis(200);
/// The worst local health score in [`Membership::Lifeguard`], as in its paper.
const LIFEGUARD_HEALTH_MAX: u32 = 8;
/// Probe intervals without any datagram after which an agent considers itself isolated.
const DEAF_INTERVALS: u32 = 2;
/// The shortest delay that counts as a stall of the process.
const STALL_MIN: Duration = Duration::from_millis(400);
/// Round-trip times to wait for a direct answer before others are asked. The wait is at least a fifth of
/// `probe_timeout`, and at most all of it.
const ROUND_TRIPS: u32 = 4;

impl Config {
    /// Validates `settings`. The error names the first invalid key.
    pub fn new(settings: Settings) -> Result<Self, ConfigError> {
        let s = &settings;
        let ms = Duration::from_millis;
        let hour = Duration::from_secs(3_600);
        duration("probe_interval", s.probe_interval, ms(10), hour)?;
        duration("probe_timeout", s.probe_timeout, ms(1), hour)?;
        if s.probe_timeout >= s.probe_interval {
            return Err(ConfigError {
                key: "probe_timeout",
                value: format!("{:?}", s.probe_timeout),
                want: format!("less than probe_interval ({:?})", s.probe_interval),
            });
        }
        duration("reap_after", s.reap_after, Duration::from_secs(10), hour * 24 * 365)?;
        duration("sync_after", s.sync_after, ms(10), hour)?;
        duration("heal_interval", s.heal_interval, ms(100), hour)?;
        duration("restart_grace", s.restart_grace, ms(0), crate::core::members::restarts::GRACE_MAX)?;
        duration("verify_max", s.verify_max, ms(0), hour * 24)?;
        duration("leave_timeout", s.leave_timeout, ms(10), ms(4_500))?;
        number("indirect_probes", s.indirect_probes, 1, 16)?;
        number("suspicion_mult", s.suspicion_mult as usize, 1, 100)?;
        number("suspicion_stretch", s.suspicion_stretch as usize, 1, 100)?;
        duration("suspicion_min", s.suspicion_min, ms(10), hour)?;
        number("suspicion_confirmations", s.suspicion_confirmations as usize, 1, 16)?;
        number("witnesses", s.witnesses, 1, 64)?;
        number("health_max", s.health_max as usize, 0, 100)?;
        duration("hold_min", s.hold_min, ms(0), hour)?;
        duration_from("hold_max", s.hold_max, ("hold_min", s.hold_min), hour * 24)?;
        duration("check_hold_min", s.check_hold_min, ms(0), hour)?;
        duration_from("check_hold_max", s.check_hold_max, ("check_hold_min", s.check_hold_min), hour * 24)?;
        number("gossip_fanout", s.gossip_fanout, 1, 16)?;
        number("gossip_bytes_per_s_max", s.gossip_bytes_per_s_max, 10_000, 1 << 32)?;
        number("max_datagram_bytes", s.max_datagram_bytes, DATAGRAM_BYTES_MIN, DATAGRAM_BYTES_MAX)?;
        number("max_record_bytes", s.max_record_bytes, 256, RECORD_BYTES_MAX)?;
        number("max_entries_per_node", s.max_entries_per_node, 1, 1 << 20)?;
        number("max_members", s.max_members, 2, 1 << 20)?;
        number("max_rumours", s.max_rumours, 64, 1 << 22)?;
        number("leave_acks", s.leave_acks, 1, 16)?;
        Ok(Self {
            settings,
            membership: Membership::Shoal,
            sealed: false,
            on_agent_failure: Default::default(),
            has_join_program: false,
            is_transient: false,
            gossips_only: false,
            protection: Arc::default(),
            agent_version: None,
        })
    }

    /// The same configuration with another membership protocol.
    #[must_use]
    pub fn with_membership(self, membership: Membership) -> Self {
        Self { membership, ..self }
    }

    /// The same configuration with another [`OnAgentFailure`]. It applies to the services of this node. With
    /// `critical` this agent also runs no port checks for others.
    #[must_use]
    pub fn with_on_agent_failure(self, on_agent_failure: OnAgentFailure) -> Self {
        Self { on_agent_failure, ..self }
    }

    /// What happens to the services of this node when its agent fails.
    pub const fn on_agent_failure(&self) -> OnAgentFailure {
        self.on_agent_failure
    }

    /// Sets the rules and keys for protected services.
    #[must_use]
    pub fn with_protection(self, protection: Arc<Protection>) -> Self {
        Self { protection, ..self }
    }

    /// The rules and keys for protected services.
    pub const fn protection(&self) -> &Arc<Protection> {
        &self.protection
    }

    /// The same configuration for a node that has a join program; see
    /// [`Agent::poll_join_program`](crate::core::Agent::poll_join_program).
    #[must_use]
    pub fn with_join_program(self, has_join_program: bool) -> Self {
        Self { has_join_program, ..self }
    }

    /// The same configuration for a node that cannot come back as it is, so that nobody waits for it after a restart.
    #[must_use]
    pub fn with_transient(self, is_transient: bool) -> Self {
        Self { is_transient, ..self }
    }

    pub(crate) const fn is_transient(&self) -> bool {
        self.is_transient
    }

    /// Whether the node has a join program.
    pub const fn has_join_program(&self) -> bool {
        self.has_join_program
    }

    /// The same configuration with another version in the node's record.
    #[must_use]
    pub fn with_agent_version(self, version: &str) -> Self {
        Self { agent_version: Some(Arc::from(version)), ..self }
    }

    /// The version in the node's record. The default has no build name, so that simulations do not depend on the build.
    pub fn agent_version(&self) -> &str {
        self.agent_version.as_deref().unwrap_or(env!("CARGO_PKG_VERSION"))
    }

    /// The same configuration for a node that takes no part in trees, so that its whole cluster gossips. Simulations
    /// compare trees with that.
    #[must_use]
    pub fn without_trees(self) -> Self {
        Self { gossips_only: true, ..self }
    }

    /// Whether the node's record says that it relays records along trees.
    pub(crate) const fn is_relay(&self) -> bool {
        self.spreads_along_trees() && !self.gossips_only
    }

    /// The same configuration for an agent that encrypts its datagrams.
    #[must_use]
    pub(crate) fn sealed(self) -> Self {
        Self { sealed: true, ..self }
    }

    /// The size in bytes of the largest datagram, without its seal.
    pub(crate) fn plain_bytes_max(&self) -> usize {
        self.plain_bytes(self.max_datagram_bytes)
    }

    /// The size of a datagram of `bytes` bytes without its seal.
    pub(crate) fn plain_bytes(&self, bytes: usize) -> usize {
        bytes - if self.sealed { SEAL_BYTES } else { 0 }
    }

    /// The membership protocol.
    pub const fn membership(&self) -> Membership {
        self.membership
    }

    /// The time between rounds of gossip, or `None` if rumours are sent at once.
    pub(crate) fn gossip_tick(&self) -> Option<Duration> {
        (!self.gossips_at_once()).then_some(GOSSIP_TICK)
    }

    /// Whether suspicions name their accusers.
    pub(crate) fn names_accusers(&self) -> bool {
        self.membership != Membership::Swim
    }

    /// Confirmations beyond the first accuser that reduce the suspicion timeout to its minimum.
    pub(crate) fn confirmations(&self) -> u32 {
        if self.names_accusers() { self.suspicion_confirmations } else { 0 }
    }

    /// How long an isolated agent in a cluster of `live` members waits before it fails its suspects. With two
    /// members every failure of one isolates the other, so it waits no longer than for any suspect.
    pub(crate) fn isolation_timeout(&self, live: usize) -> Duration {
        let units = if live > 2 { self.suspicion_stretch } else { 1 };
        self.suspicion_timeout(live) * units
    }

    /// Time without any datagram after which an agent considers itself isolated.
    pub(crate) fn isolated_after(&self) -> Duration {
        self.probe_interval * DEAF_INTERVALS
    }

    /// Whether a timeout that is handled this late means that the process did not run in between. For heartbeats the caller
    /// measures stalls itself; see [`Agent::handle_trouble`](crate::core::Agent::handle_trouble).
    pub(crate) fn is_stall(&self, late: Duration) -> bool {
        late >= STALL_MIN.max(self.probe_timeout)
    }

    /// How long to wait for a direct answer of a member with this round-trip time before others are asked.
    pub(crate) fn direct_wait(&self, rtt: Option<Duration>) -> Duration {
        let timeout = self.probe_timeout;
        rtt.map_or(timeout, |rtt| (rtt * ROUND_TRIPS).clamp(timeout / 5, timeout))
    }

    /// The worst local health score, or 0 if local health is not used.
    pub(crate) fn health_max(&self) -> u32 {
        match self.membership {
            Membership::Swim => 0,
            Membership::Lifeguard => LIFEGUARD_HEALTH_MAX,
            Membership::Shoal => self.settings.health_max,
        }
    }

    /// Whether members that probe on behalf of others send a nack when they receive no answer.
    pub(crate) fn sends_nacks(&self) -> bool {
        self.health_max() > 0
    }

    /// When such a member sends its nack: while the member that asked still waits, assuming that it is in
    /// good health.
    pub(crate) fn nack_after(&self) -> Duration {
        let waits = self.probe_timeout.min(self.probe_interval.saturating_sub(self.probe_timeout));
        waits.mul_f64(0.8)
    }

    /// Whether members that talk to a suspect report the suspicion to it.
    pub(crate) fn tells_suspects(&self) -> bool {
        self.membership != Membership::Swim
    }

    /// The basic suspicion timeout in a cluster of `live` members.
    pub fn suspicion_timeout(&self, live: usize) -> Duration {
        let scale = (live.max(1) as f64).log10().max(1.0);
        self.probe_interval.mul_f64(f64::from(self.suspicion_mult) * scale)
    }

    /// How often a rumour is sent in a cluster of `live` members: `4 * ceil(log10(n + 1))`, and at least 12.
    /// With fewer, small clusters lose rumours.
    pub(crate) fn transmissions(&self, live: usize) -> u32 {
        let log = ((live + 1) as f64).log10().ceil() as u32;
        (4 * log).max(12)
    }
}

fn duration(key: &'static str, v: Duration, min: Duration, max: Duration) -> Result<(), ConfigError> {
    if v >= min && v <= max {
        return Ok(());
    }
    let show = crate::model::show_duration;
    Err(ConfigError { key, value: show(v), want: format!("{} to {}", show(min), show(max)) })
}

/// Checks a duration whose lower limit is another setting. That may be the one that the user has changed.
fn duration_from(
    key: &'static str,
    v: Duration,
    min: (&str, Duration),
    max: Duration,
) -> Result<(), ConfigError> {
    duration(key, v, min.1, max).map_err(|mut error| {
        if v < min.1 {
            error.want = format!("at least {} ({})", min.0, crate::model::show_duration(min.1));
        }
        error
    })
}

fn number(key: &'static str, v: usize, min: usize, max: usize) -> Result<(), ConfigError> {
    if v >= min && v <= max {
        return Ok(());
    }
    Err(ConfigError { key, value: v.to_string(), want: format!("{min} to {max}") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_key_value_and_expectation() {
        let s = Settings { probe_timeout: Duration::from_secs(2), ..Settings::lan() };
        let e = Config::new(s).expect_err("timeout over interval").to_string();
        assert_eq!(e, "probe_timeout = 2s: expected less than probe_interval (1s)");
        let s = Settings { gossip_fanout: 0, ..Settings::lan() };
        let e = Config::new(s).expect_err("no fanout").to_string();
        assert_eq!(e, "gossip_fanout = 0: expected 1 to 16");
    }

    #[test]
    fn small_clusters_still_send_each_rumour_twelve_times() {
        let c = Config::default();
        assert_eq!(c.transmissions(2), 12);
        assert_eq!(c.transmissions(100), 12);
        assert_eq!(c.transmissions(1_000), 16);
        assert_eq!(c.transmissions(10_000), 20);
    }
}
