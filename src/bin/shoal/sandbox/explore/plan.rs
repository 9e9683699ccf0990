//! Decides which faults to try, and which of several hosts that are alike each one hits.

use crate::sandbox::system::file::SystemFile;
use crate::sandbox::system::running::Traffic;
use anyhow::Context as _;
use std::collections::BTreeSet;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FaultKind {
    Stop,
    Crash,
    PowerOff,
    Hang,
    Partition,
    Slow,
    Lose,
    KillAgent,
    /// Of the link from this host to the target.
    Cut(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PlannedFault {
    pub(super) kind: FaultKind,
    pub(super) target: usize,
}

pub(super) const DELAY_MS: u32 = 300;
pub(super) const LOSS_PERCENT: u32 = 20;

impl PlannedFault {
    /// In the words of the sandbox's subcommands.
    pub(super) fn label(self, application: &SystemFile) -> String {
        let target = application.name(self.target);
        match self.kind {
            FaultKind::Stop => format!("stop {target}"),
            FaultKind::Crash => format!("crash {target}"),
            FaultKind::PowerOff => format!("power-off {target}"),
            FaultKind::Hang => format!("hang {target}"),
            FaultKind::Partition => format!("partition {target}"),
            FaultKind::Slow => format!("slow {target} {DELAY_MS}ms"),
            FaultKind::Lose => format!("lose {target} {LOSS_PERCENT}%"),
            FaultKind::KillAgent => format!("kill-agent {target}"),
            FaultKind::Cut(from) => format!("cut {} {target}", application.name(from)),
        }
    }

    /// A client with one connection picks its server at random, so each trial aims at the busiest of the hosts that are alike.
    pub(super) fn aimed(self, application: &SystemFile, traffic: &Traffic) -> Self {
        // A worker that only fetches its jobs is nobody's server, so links count in both directions, but served ones first.
        let ends = probed_links(application, traffic).into_iter().flat_map(|(from, to)| {
            let frames = traffic[&(from, to)];
            [((true, frames), (from, to)), ((false, frames), (to, from))]
        });
        let fits = |(other, target): (usize, usize)| {
            application.kind(target) == application.kind(self.target)
                && !matches!(self.kind, FaultKind::Cut(caller) if application.kind(caller) != application.kind(other))
        };
        let busiest = ends.filter(|(_, link)| fits(*link)).max().map(|(_, link)| link);
        match (busiest, self.kind) {
            (Some((from, target)), FaultKind::Cut(_)) => Self { kind: FaultKind::Cut(from), target },
            (Some((_, target)), kind) => Self { kind, target },
            (None, _) => self,
        }
    }
}

/// The links that the probe may depend on: those that connect to its host, in either direction.
pub(super) fn probed_links(application: &SystemFile, traffic: &Traffic) -> BTreeSet<(usize, usize)> {
    let (mut reached, mut links) = (vec![application.probe_host], BTreeSet::new());
    while let Some(host) = reached.pop() {
        let own = traffic.keys().filter(|(from, to)| *from == host || *to == host);
        reached.extend(own.filter(|link| links.insert(**link)).flat_map(|(from, to)| [*from, *to]));
    }
    links
}

pub(super) fn faults(application: &SystemFile, traffic: &Traffic) -> Vec<PlannedFault> {
    use FaultKind::{Crash, Cut, Hang, KillAgent, Lose, Partition, PowerOff, Slow, Stop};
    let kinds = |(from, to)| (application.kind(from), application.kind(to));
    let links = probed_links(application, traffic).into_iter().map(kinds);
    // A cut aims at the link's server, unless the probe cannot do without that.
    let links: BTreeSet<_> =
        links.map(|(from, to)| if application.is_entrance(to) { (to, from) } else { (from, to) }).collect();
    let targets =
        links.iter().flat_map(|(from, to)| [*from, *to]).filter(|host| !application.is_entrance(*host));
    let mut faults = Vec::new();
    for target in targets.collect::<BTreeSet<_>>() {
        let cuts =
            links.iter().filter(|(from, to)| *to == target && *from != target).map(|(from, _)| Cut(*from));
        let kinds =
            [PowerOff, Hang, Partition].into_iter().chain(cuts).chain([Crash, Stop, Slow, Lose, KillAgent]);
        faults.extend(kinds.map(|kind| PlannedFault { kind, target }));
    }
    let entrances = (0..application.hosts.len()).filter(|host| application.is_entrance(*host));
    faults.extend(entrances.map(|target| PlannedFault { kind: KillAgent, target }));
    faults
}

/// The faults that `only` names, or all. Amounts may be omitted.
pub(super) fn select(
    all: Vec<PlannedFault>,
    only: &[String],
    application: &SystemFile,
) -> anyhow::Result<Vec<PlannedFault>> {
    if only.is_empty() {
        return Ok(all);
    }
    let labels: Vec<String> = all.iter().map(|fault| fault.label(application)).collect();
    let standing_for = |word| match application.hosts.iter().position(|host| host.name == word) {
        Some(host) => application.name(application.kind(host)),
        None => word,
    };
    let mut selected = Vec::new();
    for text in only {
        let words: Vec<&str> = text.split_whitespace().map(standing_for).collect();
        let is_meant =
            |label: &String| words.len() > 1 && label.split(' ').collect::<Vec<_>>().starts_with(&words);
        let position = labels.iter().position(is_meant);
        let mut fault = all
            [position.with_context(|| format!("--only {text:?}: expected one of {}", labels.join(", ")))?];
        let mut named = text.split_whitespace().skip(1).filter_map(|word| application.number_of(word).ok());
        if let FaultKind::Cut(from) = &mut fault.kind {
            *from = named.next().unwrap_or(*from);
        }
        fault.target = named.next().unwrap_or(fault.target);
        selected.push(fault);
    }
    Ok(selected)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shop() -> SystemFile {
        let groups = "[{ names = ['web'] }, { names = ['c1', 'c2'] }, { names = ['db'] }, { names = ['worker'] }, { names = ['idle'] }]";
        SystemFile::parse(&format!("probe.url = 'http://web/'\nhosts = {groups}"), "/".as_ref()).unwrap()
    }

    #[test]
    fn faults_hit_only_the_hosts_and_links_that_connect_to_the_probe() {
        let traffic = Traffic::from([((0, 2), 9), ((2, 3), 9), ((4, 3), 9)]);
        let labels = Vec::from_iter(faults(&shop(), &traffic).iter().map(|fault| fault.label(&shop())));
        let with = |word| Vec::from_iter(labels.iter().filter(|label| label.starts_with(word)));
        assert_eq!(with("power-off"), ["power-off c1", "power-off db", "power-off worker"]);
        assert_eq!(with("cut"), ["cut web c1", "cut c1 db", "cut worker db"]);
        assert_eq!(
            with("kill-agent"),
            ["kill-agent c1", "kill-agent db", "kill-agent worker", "kill-agent web"]
        );
    }

    #[test]
    fn each_trial_aims_at_the_replica_that_its_client_uses() {
        let all = faults(&shop(), &Traffic::from([((0, 1), 9)]));
        let traffic = Traffic::from([((0, 1), 1), ((0, 2), 9)]);
        let selected = select(all, &["cut web c2".to_owned(), "slow c1".to_owned()], &shop()).unwrap();
        assert_eq!(
            Vec::from_iter(selected.iter().map(|fault| fault.label(&shop()))),
            ["cut web c2", "slow c1 300ms"]
        );
        let labels = selected.iter().map(|fault| fault.aimed(&shop(), &traffic).label(&shop()));
        assert_eq!(Vec::from_iter(labels), ["cut web c2", "slow c2 300ms"]);
    }
}
