//! Ready questions about a cluster: what happens if a host dies, a zone is cut off, and so on.
//!
//! A [`Question`] and the description of a cluster give a [`Rehearsal`]: the text of a scenario file that includes the
//! description. The caller runs it like any other file, and gets a sentence for its figures. A [`Remedy`] is the same
//! scenario with one change, so its advice is measured too.

mod answer;
mod cluster;
mod scenarios;
#[cfg(test)]
mod tests;

pub use answer::{FigureSource, Rehearsal, Remedy};

use crate::Scenario;
use crate::model::parse_duration;
use std::str::FromStr;
use std::time::Duration;

/// The forms of all questions.
pub(crate) const FORMS: &str = "host-dies, zone-cut[=ZONE], power-loss[=HOSTS], migration[=PAUSE], upgrade[=STEP%], \
                         deployment[=SERVICE] or noisy-rack[=LOSS%]";

/// A question. `None` leaves the choice to the description of the cluster.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Question {
    /// One host loses its power.
    HostDies,
    /// The hosts with this value of the tag `zone` are cut off from the others.
    ZoneCut(Option<String>),
    /// This many hosts lose their power together.
    PowerLoss(Option<usize>),
    /// Virtual machines stop for this time, one after the other.
    Migration(Duration),
    /// All agents restart, this share of them at a time.
    Upgrade(f64),
    /// The programs of this service are replaced.
    Deployment(Option<String>),
    /// The hosts of a rack lose this share of their datagrams.
    NoisyRack(f64),
}

impl FromStr for Question {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (word, value) = text.split_once('=').map_or((text, None), |(word, value)| (word, Some(value)));
        let share = |default: &str| {
            let percent =
                value.unwrap_or(default).strip_suffix('%').and_then(|it| it.trim().parse::<f64>().ok());
            let percent = percent.filter(|percent| (1.0..=100.0).contains(percent));
            percent
                .map(|percent| percent / 100.0)
                .ok_or_else(|| format!("expected 1% to 100%, such as {word}={default}"))
        };
        match word {
            "host-dies" if value.is_none() => Ok(Self::HostDies),
            "zone-cut" => Ok(Self::ZoneCut(value.map(str::to_owned))),
            "power-loss" => {
                let hosts = value.map(|value| value.parse().ok().filter(|hosts| *hosts > 0));
                let hosts = hosts.map(|it| it.ok_or("expected a number of hosts, such as power-loss=30"));
                Ok(Self::PowerLoss(hosts.transpose()?))
            }
            "migration" => {
                let pause = parse_duration(value.unwrap_or("4s"));
                let pause = pause.filter(|pause| (1..=60_000).contains(&pause.as_millis()));
                Ok(Self::Migration(pause.ok_or("expected a pause of 1ms to 60s, such as migration=4s")?))
            }
            "upgrade" => share("5%").map(Self::Upgrade),
            "deployment" => Ok(Self::Deployment(value.map(str::to_owned))),
            "noisy-rack" => share("20%").map(Self::NoisyRack),
            _ => Err(format!("expected {FORMS}")),
        }
    }
}

impl Question {
    /// Applies the question to a cluster. The error says what the question needs.
    pub fn rehearsal(&self, description: &Scenario) -> Result<Rehearsal, String> {
        let service = if let Self::Deployment(service) = self { service.as_deref() } else { None };
        let cluster = cluster::ClusterOutline::of(description, service)?;
        match self {
            Self::HostDies => Ok(scenarios::host_dies(&cluster)),
            Self::ZoneCut(zone) => scenarios::zone_cut(&cluster, zone.as_deref()),
            Self::PowerLoss(hosts) => scenarios::power_loss(&cluster, *hosts),
            Self::Migration(pause) => Ok(scenarios::migration(&cluster, *pause)),
            Self::Upgrade(share) => Ok(scenarios::upgrade(&cluster, *share)),
            Self::Deployment(_) => scenarios::deployment(&cluster),
            Self::NoisyRack(loss) => Ok(scenarios::noisy_rack(&cluster, *loss)),
        }
    }
}
