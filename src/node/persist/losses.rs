//! The [cache](super::caches) `losses`, which keeps the health of services as it is across a restart.
//!
//! Each row is the JSON of one service's [`SavedLosses`]. So a later version can add a field, and this one can still read the file.
//! Releases up to 0.7.0 wrote four files instead. They are read for good, and removed once `losses` has their content.

use super::caches::{CacheFile, CachedRows, read};
use crate::model::CrashReport;
use crate::view::{
    CrashState, Folded, InstanceCrash, LossLedger, LostPrimary, OutageOrigin, ServiceLosses, VanishedService,
    fold,
};
use serde::{Deserialize, Serialize};
use std::path::Path;
use tokio::runtime::Handle;

/// The names of the fields are stored.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct SavedLosses {
    service: String,
    /// The spelling of the name, the time and the reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    vanished: Option<(String, u64, String)>,
    /// The time and the priority.
    #[serde(skip_serializing_if = "Option::is_none")]
    primary: Option<(u64, u16)>,
    /// Absent unless the service is in an outage.
    #[serde(skip_serializing_if = "Option::is_none")]
    began_with_drain: Option<bool>,
    needed: u32,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    stops: Vec<(Folded, usize)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    unnamed: Option<(usize, u64)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    crashes: Vec<SavedCrash>,
}

#[derive(Serialize, Deserialize)]
struct SavedCrash {
    #[serde(flatten)]
    report: CrashReport,
    #[serde(with = "SavedCrashState")]
    state: CrashState,
    recent_ms: Vec<u64>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "CrashState", rename_all = "snake_case")]
enum SavedCrashState {
    Open,
    Retired,
    Closed,
}

const fn origin_of(began_with_drain: bool) -> OutageOrigin {
    if began_with_drain { OutageOrigin::Drain } else { OutageOrigin::Loss }
}

impl SavedLosses {
    fn new(service: &str, ServiceLosses { vanished, primary, crashes, origin }: &ServiceLosses) -> Self {
        let saved = |InstanceCrash { report, state, recent_ms }| SavedCrash { report, state, recent_ms };
        Self {
            service: service.to_owned(),
            vanished: vanished.clone().map(|lost| (lost.name, lost.since_unix_ms, lost.reason)),
            primary: primary.map(|lost| (lost.since_unix_ms, lost.priority)),
            began_with_drain: origin.map(|origin| origin == OutageOrigin::Drain),
            needed: crashes.needed,
            stops: crashes.stops.clone(),
            unnamed: crashes.unnamed,
            crashes: crashes.instances().cloned().map(saved).collect(),
        }
    }

    /// Replaces what `ledger` has of the service, as far as this record has anything.
    fn add_to(self, ledger: &mut LossLedger) {
        let service = fold(&self.service);
        let mut losses = ledger.copy_of(&service);
        if let Some((name, since_unix_ms, reason)) = self.vanished {
            losses.vanished = Some(VanishedService { name, since_unix_ms, reason });
        }
        if let Some((since_unix_ms, priority)) = self.primary {
            losses.primary = Some(LostPrimary { priority, since_unix_ms });
        }
        losses.origin = self.began_with_drain.map(origin_of).or(losses.origin);
        if !self.crashes.is_empty() || self.unnamed.is_some() {
            let crashes = &mut losses.crashes;
            *crashes = Default::default();
            (crashes.needed, crashes.stops, crashes.unnamed) = (self.needed, self.stops, self.unnamed);
            for SavedCrash { report, state, recent_ms } in self.crashes {
                crashes.push(InstanceCrash { report, state, recent_ms });
            }
        }
        ledger.set(&service, losses);
    }
}

impl CachedRows for LossLedger {
    const FILE: &str = "losses";
    const REPLACES: &[&str] = &["vanished", "lost-primaries", "outages", "crashes"];
    type Row = String;

    fn from_rows(rows: Vec<String>) -> Self {
        let mut ledger = Self::default();
        let saved = rows.iter().filter_map(|row| serde_json::from_str::<SavedLosses>(row).ok());
        saved.for_each(|losses| losses.add_to(&mut ledger));
        ledger
    }

    fn to_rows(&self) -> Vec<String> {
        let row = |losses| serde_json::to_string(&losses).expect("it has only texts, numbers and lists");
        self.iter().map(|(service, losses)| row(SavedLosses::new(service, losses))).collect()
    }

    fn is_same(&self, other: &Self) -> bool {
        Self::is_same(self, other)
    }
}

/// Opens `losses`, and adds the files of earlier releases.
pub(in crate::node) fn open_losses(dir: &Path, cluster: &str, runtime: &Handle) -> CacheFile<LossLedger> {
    let file = CacheFile::open(dir, cluster, runtime);
    let mut ledger = file.content();
    read_earlier_files(dir, cluster).into_iter().for_each(|losses| losses.add_to(&mut ledger));
    file.follow(&ledger);
    file
}

fn read_earlier_files(dir: &Path, cluster: &str) -> Vec<SavedLosses> {
    /// A node, an ID, a cause and a time.
    type CrashRows = Vec<(String, String, String, u64)>;
    let mut all = Vec::new();
    let of = |service: String| SavedLosses { service, ..SavedLosses::default() };
    for (name, at_ms, reason) in read::<(String, u64, String)>(&dir.join("vanished"), cluster) {
        all.push(SavedLosses { vanished: Some((name.clone(), at_ms, reason)), ..of(name) });
    }
    for (service, at_ms, priority) in read(&dir.join("lost-primaries"), cluster) {
        all.push(SavedLosses { primary: Some((at_ms, priority)), ..of(service) });
    }
    for (service, is_drain) in read(&dir.join("outages"), cluster) {
        all.push(SavedLosses { began_with_drain: Some(is_drain), ..of(service) });
    }
    for (service, needed, [open, retired]) in
        read::<(String, u32, [CrashRows; 2])>(&dir.join("crashes"), cluster)
    {
        let with_state = |rows: CrashRows, state| {
            rows.into_iter().map(move |(node, id, cause, since_unix_ms)| SavedCrash {
                report: CrashReport { node, id, cause, since_unix_ms },
                state,
                recent_ms: Vec::new(),
            })
        };
        let crashes =
            with_state(retired, CrashState::Retired).chain(with_state(open, CrashState::Open)).collect();
        all.push(SavedLosses { needed, crashes, ..of(service) });
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::persist::format;
    use std::time::Duration;

    const ROW: &str = r#"{"service":"web","vanished":["Web",5,"n2 left"],"primary":[4,10],"began_with_drain":true,"needed":3,"stops":[["n3",1]],"unnamed":[2,1],"crashes":[{"node":"N2","id":"b","cause":"failed","since_unix_ms":3,"state":"open","recent_ms":[1,2,3]},{"node":"n1","id":"a","cause":"failed","since_unix_ms":4,"state":"retired","recent_ms":[]}]}"#;

    #[test]
    fn row_is_saved_as_it_was_read_and_may_have_further_fields() {
        let later = ROW.replacen('{', r#"{"later":1,"#, 1);
        assert_eq!(LossLedger::from_rows(vec![later, "damaged".to_owned()]).to_rows(), [ROW]);
    }

    /// `tests/releases/outage.rs` checks their effect on a running agent, which shows only some of the fields.
    #[test]
    fn rows_that_releases_saved_keep_every_field() {
        let releases = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/releases")).unwrap();
        let mut files: Vec<_> =
            releases.map(|release| release.unwrap().path().join("outage/losses")).collect();
        files.retain(|file| file.exists());
        assert!(!files.is_empty(), "no release has the file");
        for file in files {
            let rows: Vec<String> = read(&file, "prod");
            assert!(rows.iter().any(|row| row.contains("exited with status 3")), "{}", file.display());

            assert_eq!(LossLedger::from_rows(rows.clone()).to_rows(), rows, "{}", file.display());
        }
    }

    #[tokio::test]
    async fn earlier_files_are_added_and_removed_once_they_are_saved() {
        let dir = tempfile::tempdir().unwrap();
        let (path, old) = (dir.path().join("losses"), dir.path().join("vanished"));
        std::fs::write(&path, format::encode(&("dc1", vec![ROW])).unwrap()).unwrap();
        std::fs::write(&old, format::encode(&("dc1", vec![("DB", 7_u64, "n4 left")])).unwrap()).unwrap();

        let file = open_losses(dir.path(), "dc1", &Handle::current());

        assert!(file.content().vanished().map(|(_, service)| &*service.name).eq(["DB", "Web"]));
        let removed = async {
            while old.exists() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(20), removed).await.unwrap();
        assert_eq!(LossLedger::from_rows(read(&path, "dc1")), file.content());
    }
}
