//! Scrapes the agents, and records the truth as further series, whose names begin with `truth_`.

use super::super::machine::machine;
use super::super::requests::{get, get_json};
use super::HOSTS;
use super::episodes::{AlertEpisode, CLIENT_HOST};
use crate::sim::HostId;
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{interval, timeout};

pub(super) const SCRAPE_EVERY: Duration = Duration::from_secs(15);
const CALL_EVERY: Duration = Duration::from_secs(5);
/// No episode can make the other services unusable, so any page about them is wrong.
const CALLED: [&str; 2] = ["solo", "pod"];

pub(super) struct ScrapeRecorder {
    /// Metrics that this text does not name are dropped.
    rules: &'static str,
    pub(super) episode: Cell<Option<AlertEpisode>>,
    scrapes: Cell<u32>,
    /// The values of each series, by the number of the scrape.
    series: RefCell<BTreeMap<String, BTreeMap<u32, String>>>,
}

impl ScrapeRecorder {
    pub(super) fn new(rules: &'static str) -> Self {
        Self { rules, episode: Cell::default(), scrapes: Cell::default(), series: RefCell::default() }
    }

    pub(super) fn lasted(&self) -> Duration {
        SCRAPE_EVERY * self.scrapes.get().saturating_sub(1)
    }

    pub(super) fn series(&self) -> Vec<Value> {
        let input = |(series, values): (&String, &BTreeMap<u32, String>)| {
            let values: Vec<&str> = (0..self.scrapes.get())
                .map(|scrape| values.get(&scrape).map_or("stale", String::as_str))
                .collect();
            json!({"series": series, "values": values.join(" ")})
        };
        self.series.borrow().iter().map(input).collect()
    }

    /// Never returns.
    pub(super) async fn run(&self) {
        let mut ticks = interval(CALL_EVERY);
        let mut down = CALLED.map(|service| (service, Duration::ZERO));
        let mut targets = Vec::new();
        loop {
            for _ in 0..SCRAPE_EVERY.as_secs() / CALL_EVERY.as_secs() {
                ticks.tick().await;
                for (service, total) in &mut down {
                    let is_drained =
                        *service == "solo" && self.episode.get().is_some_and(AlertEpisode::drains_solo);
                    if !is_drained && !can_most_hosts_use(service).await {
                        *total += CALL_EVERY;
                    }
                }
            }
            targets = discover().await.unwrap_or(targets);
            for host in &targets {
                self.scrape(*host).await;
            }
            for (service, total) in down {
                self.add(format!("truth_down_seconds{{service='{service}'}}"), total.as_secs());
            }
            self.add_episode();
            self.scrapes.update(|scrapes| scrapes + 1);
        }
    }

    fn add(&self, series: String, value: impl ToString) {
        self.series.borrow_mut().entry(series).or_default().insert(self.scrapes.get(), value.to_string());
    }

    fn add_episode(&self) {
        let episode = self.episode.get();
        let client = format!("instance='h{}'", CLIENT_HOST.index());
        for (series, holds) in [
            ("truth_episode".to_owned(), episode.is_some()),
            ("truth_fault".to_owned(), episode.is_some_and(AlertEpisode::is_fault)),
            ("truth_drained{service='solo'}".to_owned(), episode.is_some_and(AlertEpisode::drains_solo)),
            ("truth_crashed{service='cart'}".to_owned(), episode == Some(AlertEpisode::UnreplacedCrash)),
            (format!("truth_lossy{{{client}}}"), episode == Some(AlertEpisode::PacketLoss)),
            (
                format!("truth_lossy_one_way{{{client}}}"),
                matches!(episode, Some(AlertEpisode::OneWayLoss { .. })),
            ),
            (format!("truth_misconfigured{{{client}}}"), episode == Some(AlertEpisode::FailedReload)),
        ] {
            self.add(series, u8::from(holds));
        }
    }

    /// Prometheus has a network of its own, so it also reaches an isolated host.
    async fn scrape(&self, host: HostId) {
        let target = format!("job='shoal',instance='h{}'", host.index());
        let response = get(host, "/metrics").await.filter(|response| response.status == 200);
        self.add(format!("up{{{target}}}"), u8::from(response.is_some()));
        let Some(response) = response else { return };
        for line in str::from_utf8(&response.body).unwrap().lines().filter(|line| line.starts_with("shoal_"))
        {
            let (series, value) = line.rsplit_once(' ').unwrap();
            let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
            if self.rules.contains(name) {
                self.add(format!("{name}{{{target},{labels}"), value);
            }
        }
    }
}

fn host_named(name: &Value) -> HostId {
    HostId(name.as_str().unwrap()[1..].parse().unwrap())
}

/// The members that have not left, as target discovery lists them.
async fn discover() -> Option<Vec<HostId>> {
    let nodes = get_json(HostId(0), "/v1/catalog/nodes").await?;
    Some(nodes.as_array()?.iter().map(|node| host_named(&node["Node"])).collect())
}

/// A host can use a service if its lookup returns an instance that listens.
async fn can_most_hosts_use(service: &str) -> bool {
    let path = format!("/v1/shoal/resolve/{service}");
    let listens = |instance: &Value| {
        let port = u16::try_from(instance["port"].as_u64().unwrap()).unwrap();
        machine(host_named(&instance["node"]), |machine| machine.listens(port))
    };
    let mut served = 0;
    for host in (0..HOSTS).map(HostId) {
        let found = timeout(Duration::from_secs(1), get_json(host, &path)).await.ok().flatten();
        served += usize::from(found.is_some_and(|found| found.as_array().unwrap().iter().any(listens)));
        if 2 * served > HOSTS {
            return true;
        }
    }
    false
}
