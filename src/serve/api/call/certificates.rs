//! The certificates that the agent shows to others, for the doctor and the metrics.

use crate::host::edge::task;
use crate::host::outbound::{OwnCertificate, ValidityPeriod};
use crate::view::Exposition;
use arc_swap::ArcSwap;
use std::sync::Arc;
use tokio::sync::Mutex;

#[derive(Debug, Default)]
pub(crate) struct WatchedCertificates {
    files: Vec<OwnCertificate>,
    /// What [`Self::defects`] returned when the configuration was read.
    pub(crate) first_defects: Vec<String>,
    /// By setting, as of the last read.
    periods: ArcSwap<Vec<(&'static str, ValidityPeriod)>>,
    /// Keeps a file system that hangs from taking a thread at each scrape.
    reading: Arc<Mutex<()>>,
}

impl WatchedCertificates {
    /// Reads the files. Blocks.
    pub(crate) fn new(files: Vec<OwnCertificate>) -> Self {
        let watched = Self { files, ..Self::default() };
        Self { first_defects: watched.defects(), ..watched }
    }

    fn read(&self) {
        self.periods.store(Arc::new(
            self.files.iter().filter_map(|file| Some((file.key, file.validity()?))).collect(),
        ));
    }

    /// Why peers refuse the certificates, as their files are now. Blocks.
    pub(crate) fn defects(&self) -> Vec<String> {
        self.read();
        self.files.iter().filter_map(OwnCertificate::defect).collect()
    }

    /// The setting of a certificate that has expired or is dated ahead.
    pub(crate) fn not_valid_now(&self) -> Option<&'static str> {
        self.periods.load().iter().find(|(_, period)| !period.includes_now()).map(|(key, _)| *key)
    }

    /// A scrape must not wait for the disk, so it reports what the previous scrape has read.
    pub(crate) fn expose(self: Arc<Self>, out: &mut Exposition) {
        let periods = self.periods.load_full();
        for (key, period) in periods.iter() {
            out.labelled("shoal_certificate_remaining_seconds", &[("setting", key)], period.remaining_s());
        }
        for (key, period) in periods.iter() {
            out.labelled("shoal_certificate_lifetime_seconds", &[("setting", key)], period.lifetime_s());
        }
        if !self.files.is_empty()
            && let Ok(reading) = Arc::clone(&self.reading).try_lock_owned()
        {
            let read = move || {
                self.read();
                drop(reading);
            };
            tokio::spawn(task::inherit(async { task::spawn_blocking(read).await.ok() }));
        }
    }
}
