//! The actions of the demonstration, and scripts of them.

use super::shop::{DemoHost, DemoInstance, listed};
use shoal_protocol::model::parse_duration;
use std::fmt;
use std::time::Duration;

/// Maximum number of steps in a script.
const STEPS_MAX: usize = 1_000;
/// Maximum length of a single wait.
const WAIT_MAX: Duration = Duration::from_secs(3_600);

const EXPECTED: &str = "power-off HOST, power-on HOST, pause HOST, resume HOST, restart-agent HOST, partition HOST[,HOST], drain HOST|INSTANCE, \
    undrain HOST|INSTANCE, crash INSTANCE, heal [HOST], wait DURATION or settle";

/// What is put into maintenance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MaintenanceTarget {
    Host(DemoHost),
    Instance(DemoInstance),
}

impl MaintenanceTarget {
    fn named(name: &str) -> Option<Self> {
        DemoHost::named(name).map(Self::Host).or_else(|| DemoInstance::named(name).map(Self::Instance))
    }

    /// The host whose agent receives the request.
    pub(super) const fn host(self) -> DemoHost {
        match self {
            Self::Host(host) => host,
            Self::Instance(instance) => instance.host(),
        }
    }
}

impl fmt::Display for MaintenanceTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Host(host) => host.fmt(f),
            Self::Instance(instance) => instance.fmt(f),
        }
    }
}

/// An action on the shop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Act {
    /// Ends the agent and the services, like `kill -9`. The host's kernel keeps running.
    Kill(DemoHost),
    /// Pauses the agent, like SIGSTOP. The services keep running.
    Pause(DemoHost),
    /// Restarts the agent as in an upgrade. The services keep running.
    Restart(DemoHost),
    /// Kills everything on the host, which then sends nothing.
    PowerOff(DemoHost),
    /// Cuts the host off from all others.
    Unplug(DemoHost),
    /// Splits the network: these hosts can reach only each other, and so can the others.
    Partition(Vec<DemoHost>),
    /// Puts the target into maintenance.
    Drain(MaintenanceTarget),
    /// Takes the target out of maintenance.
    Undrain(MaintenanceTarget),
    /// Stops the instance. Its agent has to detect that.
    Crash(DemoInstance),
    /// Repairs one host, or all: killed agents and crashed instances start again, paused agents continue, and
    /// the network is connected.
    Heal(Option<DemoHost>),
}

impl fmt::Display for Act {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill(host) => write!(f, "kill {host}"),
            Self::PowerOff(host) => write!(f, "power-off {host}"),
            Self::Pause(host) => write!(f, "pause {host}"),
            Self::Restart(host) => write!(f, "restart-agent {host}"),
            Self::Unplug(host) => write!(f, "unplug {host}"),
            Self::Partition(hosts) => write!(f, "cut off {}", listed(hosts)),
            Self::Drain(target) => write!(f, "drain {target}"),
            Self::Undrain(target) => write!(f, "undrain {target}"),
            Self::Crash(instance) => write!(f, "crash {instance}"),
            Self::Heal(Some(host)) => write!(f, "heal {host}"),
            Self::Heal(None) => write!(f, "heal"),
        }
    }
}

/// A step of a script.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ScriptStep {
    Act(Act),
    Wait(Duration),
    /// Waits until all agents know the effects of all actions.
    Settle,
}

/// The script that runs without a terminal. One instance of each service always stays reachable, so requests
/// fail only until a failure is known. No host fails twice while its process is alive, because the agents
/// would delay its second return.
pub(super) const STORY: &str = "settle; wait 2s; drain n2; settle; undrain n2; settle; restart n1; settle; \
    crash payment-1; settle; heal; settle; unplug n2; settle; heal; settle; partition n4,n5; settle; heal; settle; \
    kill n3; settle; heal n3; settle";

/// Parses steps that are separated by `;` or line ends.
pub(super) fn parse(text: &str) -> Result<Vec<ScriptStep>, String> {
    let words = text.split([';', '\n']).map(str::trim).filter(|step| !step.is_empty());
    let steps: Vec<ScriptStep> = (1..)
        .zip(words)
        .map(|(number, step)| {
            parse_step(step).ok_or_else(|| format!("step {number}, {step:?}: expected {}", wanted(step)))
        })
        .collect::<Result<_, _>>()?;
    match steps.len() {
        0 => Err(format!("no step: expected {EXPECTED}, separated by semicolons")),
        1..=STEPS_MAX => Ok(steps),
        n => Err(format!("{n} steps: expected at most {STEPS_MAX}")),
    }
}

/// What an invalid step has to look like, given its first word.
fn wanted(step: &str) -> String {
    let hosts = "a host from n1 to n5";
    let instances = || DemoInstance::all().map(DemoInstance::id).collect::<Vec<_>>().join(", ");
    match step.split_whitespace().next().unwrap_or_default() {
        verb @ ("power-off" | "power-on" | "kill" | "pause" | "resume" | "restart-agent" | "restart"
        | "unplug" | "heal") => format!("{verb} and {hosts}"),
        "partition" => "partition and one to four hosts from n1 to n5, such as partition n4,n5".to_owned(),
        verb @ ("drain" | "undrain") => format!("{verb} and {hosts}, or one of {}", instances()),
        "crash" => format!("crash and one of {}", instances()),
        "hang" | "freeze" | "kill-agent" | "start-agent" | "cut" | "slow" | "lose" => {
            format!("a fault of the demo, because only `shoal sandbox` has this one: {EXPECTED}")
        }
        "wait" => "wait and a duration of at most 1h, such as wait 5s".to_owned(),
        _ => format!("{EXPECTED}, separated by semicolons"),
    }
}

fn parse_step(step: &str) -> Option<ScriptStep> {
    let mut words = step.split_whitespace();
    let (verb, what) = (words.next()?, words.next());
    if words.next().is_some() {
        return None;
    }
    let host = || what.and_then(DemoHost::named);
    Some(ScriptStep::Act(match (verb, what) {
        ("power-off", _) => Act::PowerOff(host()?),
        ("kill", _) => Act::Kill(host()?),
        ("pause", _) => Act::Pause(host()?),
        ("restart-agent" | "restart", _) => Act::Restart(host()?),
        ("unplug", _) => Act::Unplug(host()?),
        ("partition", Some(hosts)) => Act::Partition(side(hosts)?),
        ("drain", Some(target)) => Act::Drain(MaintenanceTarget::named(target)?),
        ("undrain", Some(target)) => Act::Undrain(MaintenanceTarget::named(target)?),
        ("crash", Some(id)) => Act::Crash(DemoInstance::named(id)?),
        ("heal" | "power-on" | "resume", Some(name)) => Act::Heal(Some(DemoHost::named(name)?)),
        ("heal", None) => Act::Heal(None),
        ("wait", Some(time)) => {
            return parse_duration(time).filter(|time| *time <= WAIT_MAX).map(ScriptStep::Wait);
        }
        ("settle", None) => return Some(ScriptStep::Settle),
        _ => return None,
    }))
}

/// Parses a list of hosts, which must not contain all of them.
fn side(names: &str) -> Option<Vec<DemoHost>> {
    let mut hosts: Vec<DemoHost> = names.split(',').map(DemoHost::named).collect::<Option<_>>()?;
    hosts.sort_unstable();
    hosts.dedup();
    (hosts.len() < DemoHost::all().count()).then_some(hosts)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(name: &str) -> DemoHost {
        DemoHost::named(name).expect("is there")
    }

    #[test]
    fn parses_scripts() {
        let steps =
            parse("kill n3; wait 5s;\n heal ; partition n5,n4; drain cart-1;;settle").expect("is one");
        let cart = DemoInstance::named("cart-1").expect("is there");
        assert_eq!(
            steps,
            [
                ScriptStep::Act(Act::Kill(host("n3"))),
                ScriptStep::Wait(Duration::from_secs(5)),
                ScriptStep::Act(Act::Heal(None)),
                ScriptStep::Act(Act::Partition(vec![host("n4"), host("n5")])),
                ScriptStep::Act(Act::Drain(MaintenanceTarget::Instance(cart))),
                ScriptStep::Settle,
            ]
        );
        assert!(parse(STORY).is_ok_and(|story| story.len() > 10));
    }

    #[test]
    fn invalid_step_error_names_the_accepted_steps() {
        for (text, said) in [
            ("kill n3; kil n4", "step 2, \"kil n4\": expected power-off HOST"),
            ("kill n9", "step 1, \"kill n9\": expected kill and a host from n1 to n5"),
            ("kill", "step 1"),
            ("wait long", "step 1"),
            ("wait 2h", "at most 1h"),
            ("crash n1", "step 1"),
            ("partition n1,n2,n3,n4,n5", "step 1"),
            ("heal n1 n2", "step 1"),
            (" ; ", "no step"),
        ] {
            let error = parse(text).expect_err(text);
            assert!(error.contains(said), "{text}: {error}");
        }
        assert!(parse(&"settle;".repeat(STEPS_MAX + 1)).expect_err("too long").contains("at most 1000"));
    }
}
