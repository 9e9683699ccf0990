//! The catalog data behind an output file, saved next to it as `.NAME.instances`.
//!
//! An agent that is cut off after a reboot knows little more than its own host. With the saved data, the renderer keeps the
//! instances of the unknown services, and still updates the rest of the file.
//!
//! The data counts only while the output file has the text that was rendered from it. So after a crash between the two writes,
//! a downgrade or an operator's edit, the data is missing rather than wrong, and the whole output file stays.
//!
//! The data is about twelve times as large as a typical output, so a large file is [patched](super::patched_file) instead of
//! rewritten.
//!
//! The file has mode 0600. A running renderer creates it, whereas `--once` only updates an existing one. Without the data, a running
//! renderer still creates a missing output file, in which unknown services are empty.

use super::gaps::CatalogGaps;
use super::patched_file;
use super::table::{TemplateData, TemplateInstance, TemplateTopic};
use super::target::{self, beside, place_of};
use crate::host::edge::disk::disk;
use crate::model::SINGLE_WRITER_KEY;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::xxh3_64;

/// Its JSON is the format of the file, so new fields of topics and rows need a default.
#[derive(Serialize, Deserialize)]
struct SavedRendering<T> {
    text_hash: u64,
    topics: T,
}

/// The saved data of one output file.
#[derive(Debug, Default)]
pub(super) struct LastRendered(BTreeMap<TemplateTopic, TemplateData>);

impl LastRendered {
    /// Empty if nothing usable was saved.
    pub(super) fn load(out: &Path) -> Self {
        let read = || -> io::Result<Self> {
            let saved: SavedRendering<Vec<(TemplateTopic, TemplateData)>> =
                serde_json::from_str(&patched_file::read(&file_of(out))?)?;
            let mut topics = BTreeMap::new();
            if saved.text_hash == xxh3_64(&target::read(out)?) {
                topics.extend(saved.topics);
            }
            Ok(Self(topics))
        };
        read().unwrap_or_default()
    }

    /// The saved rows of `topic`, if the agent is about to confirm their single writer.
    pub(super) fn keep_writer(
        &mut self,
        topic: &TemplateTopic,
        known: &TemplateData,
        gaps: &CatalogGaps,
    ) -> Option<TemplateData> {
        let saved = self.0.remove(topic).filter(|_| gaps.hides_writer(known))?;
        let (TemplateData::Instances(before, _), TemplateData::Instances(rows, _)) = (&saved, known) else {
            return None;
        };
        let writer = rows.iter().find(|row| gaps.presumes_writer(row))?;
        let usable = before.iter().filter(|row| row.is_usable()).map(|row| &row.endpoint);
        usable.eq([&writer.endpoint]).then_some(saved)
    }

    /// Adds the saved rows of `topic` to the part that the agent knows. Returns `None` if the topic was not saved.
    ///
    /// The agent knows that the saved instances of `own_node` are gone. A single writer may have been replaced since.
    pub(super) fn complete(
        &mut self,
        topic: &TemplateTopic,
        known: &TemplateData,
        own_node: Option<&str>,
    ) -> Option<TemplateData> {
        Some(match (self.0.remove(topic)?, known) {
            (TemplateData::Instances(mut rows, health), TemplateData::Instances(..)) => {
                if rows.iter().any(has_single_writer) {
                    rows.clear();
                }
                rows.retain(|row| Some(row.node.as_str()) != own_node);
                TemplateData::Instances(rows, health)
            }
            (TemplateData::Services(mut rows), TemplateData::Services(known)) => {
                for service in known {
                    match rows.binary_search_by(|row| row.name.cmp(&service.name)) {
                        Ok(at) => {
                            let tags = &mut rows[at].tags;
                            tags.extend_from_slice(&service.tags);
                            tags.sort();
                            tags.dedup();
                        }
                        Err(at) => rows.insert(at, service.clone()),
                    }
                }
                TemplateData::Services(rows)
            }
            (TemplateData::Nodes(mut rows), TemplateData::Nodes(known)) => {
                for node in known {
                    match rows.binary_search_by(|row| row.name.cmp(&node.name)) {
                        Ok(at) => rows[at] = node.clone(),
                        Err(at) => rows.insert(at, node.clone()),
                    }
                }
                TemplateData::Nodes(rows)
            }
            _ => return None,
        })
    }
}

fn has_single_writer(row: &TemplateInstance) -> bool {
    row.meta.get(SINGLE_WRITER_KEY).is_some_and(|value| value == "true")
}

/// The content to [`save`] for a `text` that was rendered from `topics`.
pub(super) fn encode(text: &str, topics: &[(&TemplateTopic, &TemplateData)]) -> String {
    serde_json::to_string(&SavedRendering { text_hash: xxh3_64(text.as_bytes()), topics })
        .expect("all keys of maps are strings")
}

pub(super) fn exists(out: &Path) -> bool {
    disk().exists(&file_of(out))
}

/// Saves `content` durably, unless it is unchanged. The file is private, because it has metadata that the output may omit.
pub(super) fn save(out: &Path, content: &str) -> Result<(), String> {
    let path = file_of(out);
    patched_file::save(&path, content).map_err(|error| {
        format!(
            "{} cannot be written, so {} will stay unchanged whenever the agent is cut off: {error}",
            path.display(),
            out.display()
        )
    })
}

fn file_of(out: &Path) -> PathBuf {
    beside(place_of(out).as_deref().unwrap_or(out), "instances")
}
