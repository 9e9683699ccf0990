//! Judges the preferred group of one service, which is what callers get, by the rule in `docs/reference/preference.md`.
//!
//! These rules hold at every moment, because they compare the group with what the agent itself shows. Whether that is true
//! is judged next to them.

use super::GivenOut;
use crate::calls::own_zone;
use crate::model::{Member, ServiceLocality};
use crate::view::View;

/// The load of a zone's instances, over the mean, up to which its hosts stay in it.
const LOAD_MAX: f64 = 1.2;

/// Where an agent is.
#[derive(Debug, Clone)]
pub(super) struct CallerZone {
    zone: ServiceLocality,
    /// Its zone's share of the live hosts that have one.
    share: f64,
}

impl CallerZone {
    pub(super) fn of(view: &View) -> Option<Self> {
        let zone = Some(own_zone(view)).filter(ServiceLocality::is_known)?;
        let own = view.own_member()?.member.key;
        let runs = |it: &Member| {
            it.status.is_live() || it.open_ports.as_ref().is_some_and(|ports| !ports.is_empty())
        };
        let live = view.members().filter(|it| runs(&it.member) || it.member.key == own);
        let zones: Vec<_> =
            live.map(|it| ServiceLocality::of_node(&it.record)).filter(ServiceLocality::is_known).collect();
        let share = zones.iter().filter(|it| **it == zone).count() as f64 / zones.len() as f64;
        Some(Self { zone, share })
    }
}

/// Fails if an agent prefers the wrong ones among `all` instances of a service. All have the same weight.
pub(super) fn follows_preference(all: &[GivenOut], caller: Option<&CallerZone>) -> Result<(), String> {
    let Some(best) = all.iter().map(|it| it.priority).min() else { return Ok(()) };
    let (primaries, standbys): (Vec<_>, Vec<_>) = all.iter().partition(|it| it.priority == best);
    if !primaries.iter().any(|primary| primary.is_listed) {
        return Err(format!("lists no primary as passing, although {} passes", primaries[0]));
    }
    if let Some(standby) = standbys.iter().find(|it| it.is_preferred) {
        return Err(format!("prefers the standby {standby}, although {} passes", primaries[0]));
    }
    let preferred: Vec<_> = all.iter().filter(|it| it.is_preferred).collect();
    if preferred.is_empty() {
        return Err(format!("prefers no instance, although {} passes", primaries[0]));
    }
    if let Some(responding) =
        primaries.iter().find(|it| !it.is_silent).filter(|_| preferred.iter().all(|it| it.is_silent))
    {
        return Err(format!("prefers only silent hosts, although {responding} responds"));
    }
    let trusted: Vec<_> = primaries.iter().filter(|it| !it.is_silent && !it.is_doubted).collect();
    let has_its_zone =
        |it: &GivenOut| caller.is_none() || preferred.iter().any(|other| other.zone == it.zone);
    if let Some(excluded) = trusted.iter().find(|it| !it.is_preferred && has_its_zone(it)) {
        return Err(format!("excludes {excluded}, although it is as good as {}", preferred[0]));
    }
    // With fewer than these, the others may be needed.
    if trusted.len() * 2 < primaries.len() {
        return Ok(());
    }
    if let Some(doubted) = preferred.iter().find(|it| it.is_silent || it.is_doubted) {
        return Err(format!(
            "prefers {doubted} on a silent, flapping or unchecked host, although enough others pass"
        ));
    }
    let Some(caller) = caller else { return Ok(()) };
    let instances = trusted.iter().filter(|it| it.zone == caller.zone).count() as f64 / trusted.len() as f64;
    match preferred.iter().find(|it| it.zone != caller.zone) {
        Some(far) if caller.share <= instances * LOAD_MAX => {
            Err(format!("prefers {far}, although its own zone has enough instances"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::NodeKey;

    fn zone(name: &str) -> ServiceLocality {
        ServiceLocality { region: String::new(), zone: name.to_owned() }
    }

    /// Each word is an instance: its zone, then `*` if it is preferred, `s` if silent, `f` if flapping, `1` for a standby,
    /// `-` if `?passing` omits it.
    fn verdict(words: &str, share: Option<f64>) -> String {
        let instance = |(port, word): (u16, &str)| GivenOut {
            service: "web".to_owned(),
            addr: ([10, 0, 0, 1], port).into(),
            owner: NodeKey(port.into()),
            id: word.to_owned(),
            priority: word.contains('1').into(),
            is_doubted: word.contains('f'),
            is_silent: word.contains('s'),
            zone: zone(&word[..1]),
            is_preferred: word.contains('*'),
            is_listed: !word.contains('-'),
            has_checks: true,
        };
        let all: Vec<_> = (1..).zip(words.split(' ')).map(instance).collect();
        let caller = share.map(|share| CallerZone { zone: zone("a"), share });
        follows_preference(&all, caller.as_ref()).err().unwrap_or_default()
    }

    #[test]
    fn wrong_groups_are_caught() {
        for (words, share, expected) in [
            ("a* a1*", None, "prefers the standby"),
            ("as*- a1", None, "lists no primary"),
            ("a b", None, "prefers no instance"),
            ("as* as* b", Some(0.5), "prefers only silent hosts"),
            ("a* b", None, "excludes"),
            ("a b* b", Some(0.9), "excludes"),
            ("a* a af", Some(0.5), "excludes"),
            ("a* af*", None, "on a silent, flapping or unchecked host"),
            ("a* b*", Some(0.6), "its own zone has enough"),
            ("a b* bf", Some(0.5), "its own zone has enough"),
        ] {
            assert!(verdict(words, share).contains(expected), "{words}: {}", verdict(words, share));
        }
    }

    #[test]
    fn right_groups_pass() {
        for (words, share) in
            [("a* b* a1", None), ("a* b", Some(0.5)), ("a b* b*", Some(0.9)), ("as* as* b*", Some(0.5))]
        {
            assert_eq!(verdict(words, share), "", "{words}");
        }
    }
}
