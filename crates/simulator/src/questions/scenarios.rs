//! The scenario of each question, and the change that may help.

use super::answer::{FAULT_AT, Harm, Rehearsal, Remedy};
use super::cluster::{ClusterOutline, list};
use crate::NodeSpec;
use crate::core::Settings;
use crate::file::quoted;
use crate::model::{ServiceDefinition, ServiceLocality, visible_line};
use crate::report::format::seconds;
use std::collections::BTreeSet;
use std::time::Duration;

const AT: u64 = FAULT_AT.as_secs();
/// Seconds for which a zone is cut off, or a rack is noisy.
const OUTAGE: u64 = 30;
/// Seconds between the steps of an upgrade or a deployment.
const STEP: u64 = 5;
/// Largest number of hosts that migrate, and of steps in a deployment.
const STEPS_MAX: usize = 10;
/// Other agents honour no longer `suspicion_min`.
const SUSPICION_MIN_MAX: Duration = Duration::from_secs(10);

fn rehearsal(
    cluster: &ClusterOutline<'_>,
    premise: String,
    lasts: u64,
    faults: String,
    harm: Harm,
) -> Rehearsal {
    let seeds = (600 / cluster.hosts.len()).clamp(1, 5) | 1;
    let head = format!("about = {}\nlasts = \"{lasts}s\"\nseeds = {seeds}\n", quoted(&premise));
    Rehearsal {
        premise,
        head: head + &cluster.added_callers(),
        faults,
        called: cluster.called(),
        rate: cluster.rate,
        assumption: cluster.assumption(),
        harm,
        remark: String::new(),
        remedy: None,
    }
}

fn fault(at_ms: u64, kind: &str, nodes: &str, more: &str) -> String {
    format!("\n[[faults]]\nat = \"{at_ms}ms\"\ndo = \"{kind}\"\nnodes = {nodes}\n{more}")
}

fn picked(count: usize, of: Vec<&str>) -> String {
    format!("{{ pick = {count}, of = {} }}", list(of))
}

fn with_setting(setting: &str, price: String, faults: &str) -> Remedy {
    Remedy {
        change: format!("with {}", setting.replace('\n', " and ")),
        price,
        faults: format!("{faults}\n[settings]\n{setting}\n"),
    }
}

/// The profile `fast`, for clusters that do not have it and whose hosts are close to each other.
fn faster(cluster: &ClusterOutline<'_>, faults: &str) -> Option<Remedy> {
    let fast = Settings::profile("fast")?.probe_interval;
    let is_slower = cluster.hosts.iter().any(|host| host.config.probe_interval > fast);
    let price = "The profile does not suit virtual machines that pause.".to_owned();
    (is_slower && cluster.latency <= Duration::from_millis(10))
        .then(|| with_setting("profile = \"fast\"", price, faults))
}

/// A longer `suspicion_min`, if the cluster has a shorter one.
fn more_patient(cluster: &ClusterOutline<'_>, time: Duration, faults: &str) -> Option<Remedy> {
    let time = Duration::from_secs(time.as_secs_f64().ceil() as u64).min(SUSPICION_MIN_MAX);
    let present = cluster.hosts.iter().map(|host| host.config.suspicion_min).min()?;
    let more = time.checked_sub(present).filter(|more| !more.is_zero())?;
    let price = format!("A dead host is then marked failed up to {} later.", seconds(more.as_secs_f64()));
    let mut setting = format!("suspicion_min = \"{}s\"", time.as_secs());
    // The unit of the suspicion timeout limits `suspicion_min`.
    let config = &cluster.hosts[0].config;
    let unit = config.probe_interval.as_secs_f64() * (cluster.hosts.len() as f64).log10().max(1.0);
    let needed = (time.as_secs_f64() / unit).ceil();
    if needed > f64::from(config.suspicion_mult) {
        setting.push_str(&format!("\nsuspicion_mult = {needed}"));
    }
    Some(with_setting(&setting, price, faults))
}

/// A sentence about the services all of whose hosts are lost; empty if there are none.
fn lost_services(cluster: &ClusterOutline<'_>, place: &str, is_lost: impl Fn(&[&str]) -> bool) -> String {
    let services = cluster.services().into_iter();
    let lost: Vec<&str> =
        services.filter(|(_, hosts)| is_lost(&Vec::from_iter(hosts.clone()))).map(|it| it.0).collect();
    match lost[..] {
        [] => String::new(),
        [service] => format!("The service {service} runs {place}."),
        [_, _] | [_, _, _] => format!("The services {} run {place}.", lost.join(", ")),
        _ => format!("{} services run {place}, such as {}.", lost.len(), lost[..3].join(", ")),
    }
}

/// A sentence about instances whose `locality` is on the other side of a cut than their host; empty if there are none.
fn located_elsewhere(cluster: &ClusterOutline<'_>, cut: &[&str]) -> String {
    let is_cut = |host: &NodeSpec| cut.contains(&host.name.as_str());
    let zone = cluster.hosts.iter().find(|host| is_cut(host)).and_then(|host| host.tags.get("zone"));
    let differs = |host: &NodeSpec, instance: &ServiceDefinition| {
        let locality = ServiceLocality::of(&instance.service.extensions).filter(|it| !it.zone.is_empty());
        locality.is_some_and(|it| (Some(&it.zone) == zone) != is_cut(host))
    };
    let instances =
        cluster.hosts.iter().flat_map(|host| host.services.iter().filter(move |it| differs(host, it)));
    let services: BTreeSet<&str> = instances.map(|it| it.service.name.as_str()).collect();
    if services.is_empty() {
        return String::new();
    }
    format!(
        "This is not reliable for {}: its instances are simulated on the host that registers them, which is on the \
         other side of the cut than their locality.",
        Vec::from_iter(services.into_iter().take(3)).join(", ")
    )
}

pub(super) fn host_dies(cluster: &ClusterOutline<'_>) -> Rehearsal {
    let faults = fault(AT * 1_000, "power_off", &picked(1, cluster.primaries()), "");
    Rehearsal {
        remedy: faster(cluster, &faults),
        remark: lost_services(cluster, "on one host only", |hosts| hosts.len() == 1),
        ..rehearsal(cluster, "A host dies".to_owned(), AT + OUTAGE, faults, Harm::Outage { lasts: None })
    }
}

pub(super) fn power_loss(cluster: &ClusterOutline<'_>, count: Option<usize>) -> Result<Rehearsal, String> {
    let count = count.unwrap_or((cluster.hosts.len() / 3).min(30));
    if count >= cluster.hosts.len() {
        return Err(format!("fewer hosts than the {} of the cluster", cluster.hosts.len()));
    }
    let faults = fault(AT * 1_000, "power_off", &picked(count, cluster.names()), "");
    let verb = if count == 1 { "loses its power" } else { "lose their power together" };
    let premise = format!("{count} of {} hosts {verb}", cluster.hosts.len());
    let remedy = faster(cluster, &faults);
    Ok(Rehearsal { remedy, ..rehearsal(cluster, premise, AT + OUTAGE, faults, Harm::Outage { lasts: None }) })
}

pub(super) fn zone_cut(cluster: &ClusterOutline<'_>, zone: Option<&str>) -> Result<Rehearsal, String> {
    let zones = cluster.by_tag("zone");
    let (name, hosts) = match (zone, zones.len()) {
        (None, 0 | 1) => ("The first third".to_owned(), cluster.names()[..cluster.hosts.len() / 3].to_vec()),
        (Some(_), 0 | 1) => {
            return Err("a cluster whose hosts have different values of the tag zone".to_owned());
        }
        _ => {
            let found = zones.iter().find(|(name, _)| zone.is_none_or(|zone| zone == **name));
            let (name, hosts) = found.ok_or_else(|| {
                format!(
                    "one of the zones {}",
                    visible_line(&Vec::from_iter(zones.keys().copied()).join(", "))
                )
            })?;
            (format!("Zone {name}"), hosts.clone())
        }
    };
    let faults = fault(AT * 1_000, "partition", &list(hosts.clone()), &format!("for = \"{OUTAGE}s\"\n"));
    let premise =
        format!("{name}, {} of {} hosts, is cut off for {OUTAGE} s", hosts.len(), cluster.hosts.len());
    let harm = Harm::Outage { lasts: Some(Duration::from_secs(OUTAGE)) };
    let lost = lost_services(cluster, "only there", |all| all.iter().all(|host| hosts.contains(host)));
    Ok(Rehearsal {
        remedy: faster(cluster, &faults),
        remark: format!("{lost} {}", located_elsewhere(cluster, &hosts)).trim().to_owned(),
        ..rehearsal(cluster, premise, AT + 2 * OUTAGE, faults, harm)
    })
}

pub(super) fn migration(cluster: &ClusterOutline<'_>, pause: Duration) -> Rehearsal {
    let count = (cluster.hosts.len() / 2).min(STEPS_MAX);
    let apart = pause.as_secs() + STEP;
    let serving = Some(cluster.serving()).filter(|hosts| hosts.len() >= 2 * count);
    let nodes = picked(count, serving.unwrap_or_else(|| cluster.names()));
    let times = format!("for = \"{}ms\"\napart = \"{apart}s\"\n", pause.as_millis());
    let faults = fault(AT * 1_000, "freeze", &nodes, &times);
    let who = if count == 1 {
        "A machine migrates, and".to_owned()
    } else {
        format!("{count} machines migrate in turn, and each")
    };
    let premise = format!("{who} stops for {}", seconds(pause.as_secs_f64()));
    let remedy = more_patient(cluster, pause, &faults);
    let lasts = AT + apart * count as u64 + 2 * STEP;
    Rehearsal { remedy, ..rehearsal(cluster, premise, lasts, faults, Harm::FalseFailures) }
}

pub(super) fn noisy_rack(cluster: &ClusterOutline<'_>, loss: f64) -> Rehearsal {
    let rack = cluster.by_tag("rack").pop_first().filter(|(_, hosts)| hosts.len() < cluster.hosts.len());
    let (name, count, nodes) = match rack {
        Some((name, hosts)) => (format!("Rack {name}"), hosts.len(), list(hosts)),
        None => {
            let count = cluster.hosts.len().div_ceil(10).min(40);
            ("A rack".to_owned(), count, picked(count, cluster.names()))
        }
    };
    let faults = fault(AT * 1_000, "loss", &nodes, &format!("loss = {loss:?}\nfor = \"{}s\"\n", 2 * OUTAGE));
    let (hosts, percent) = (cluster.hosts.len(), loss * 100.0);
    let premise =
        format!("{name}, {count} of {hosts} hosts, loses {percent:.0} % of its datagrams for a minute");
    let remedy = more_patient(cluster, Duration::from_secs(6), &faults);
    let remark = "The loss itself does not slow simulated calls.".to_owned();
    Rehearsal { remedy, remark, ..rehearsal(cluster, premise, AT + 3 * OUTAGE, faults, Harm::FalseFailures) }
}

pub(super) fn upgrade(cluster: &ClusterOutline<'_>, share: f64) -> Rehearsal {
    let count = ((cluster.hosts.len() as f64 * share).round() as usize).max(1);
    let steps = cluster.hosts.len().div_ceil(count);
    let times =
        format!("for = \"500ms\"\nrepeat = {{ pause = \"{}ms\", draw = \"others\" }}\n", STEP * 1_000 - 500);
    let faults = fault(AT * 1_000, "restart", &format!("{{ pick = {count} }}"), &times);
    let premise = format!("All {} agents are upgraded, {count} every {STEP} s", cluster.hosts.len());
    let grace = Settings::default().restart_grace;
    let remedy = cluster.hosts.iter().any(|host| host.config.restart_grace < grace).then(|| {
        let price = "An agent that does not return is then marked failed that much later.".to_owned();
        with_setting(&format!("restart_grace = \"{}s\"", grace.as_secs()), price, &faults)
    });
    Rehearsal {
        remedy,
        ..rehearsal(cluster, premise, AT + STEP * (steps as u64 + 2), faults, Harm::Withdrawals)
    }
}

pub(super) fn deployment(cluster: &ClusterOutline<'_>) -> Result<Rehearsal, String> {
    let service = cluster.service.ok_or("a cluster with a service")?;
    let hosts = cluster.serving();
    let count = hosts.len().div_ceil(STEPS_MAX);
    // A program is down for three seconds. `lead_ms` before it ends, it tells its agent.
    let faults = |lead_ms: u64| -> String {
        let step = |(number, hosts): (u64, &[&str])| {
            let (at, nodes) = ((AT + number * STEP) * 1_000, list(hosts.iter().copied()));
            let more = |lasts_ms: u64| format!("service = {}\nfor = \"{lasts_ms}ms\"\n", quoted(service));
            fault(at - lead_ms, "drain", &nodes, &more(3_100 + lead_ms))
                + &fault(at, "end_program", &nodes, &more(3_000))
        };
        (0..).zip(hosts.chunks(count)).map(step).collect()
    };
    let premise = match hosts.len() {
        1 => format!("{service} is deployed to its only host"),
        all => format!("{service} is deployed to its {all} hosts, {count} at a time"),
    };
    let remedy = Remedy {
        change: "if each program is drained a second before it ends".to_owned(),
        price: "Each stop then takes a second longer; `shoal run --drain` does that.".to_owned(),
        faults: faults(1_000),
    };
    let lasts = AT + STEP * (STEPS_MAX as u64 + 1);
    Ok(Rehearsal { remedy: Some(remedy), ..rehearsal(cluster, premise, lasts, faults(0), Harm::FailedCalls) })
}
