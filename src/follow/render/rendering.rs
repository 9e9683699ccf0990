//! Renders one template to text, and fills the agent's gaps from the [last rendering](super::last_rendered).

use super::gaps::{CatalogGaps, GAP_ADVICE};
use super::last_rendered::{self, LastRendered};
use super::message::{NewTemplateData, RenderJob, WorkerOutcome};
use super::process::Worker;
use super::table::{TemplateData, TemplateTable, TemplateTopic};
use super::work::{TemplateOutcome, is_transient};
use super::{EscapeFormat, RenderPlan, TemplateFile, source};
use crate::client::Client;
use crate::host::edge::task;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// A template may ask about services that earlier answers named. This limits the number of such rounds.
const ROUNDS_MAX: usize = 16;
/// Topics that a message names.
const NAMED_MAX: usize = 5;

/// The text of a template, and how much of it the agent could confirm.
#[derive(Default)]
pub(super) struct Rendering {
    pub(super) text: String,
    /// The rows of the catalog that are not in the text, with the reasons.
    pub(super) left_out: Vec<String>,
    /// For [`last_rendered::save`].
    pub(super) data: String,
    /// A name such as `web@eu` that is empty only because no such link has been seen.
    pub(super) awaited_link: Option<String>,
    /// The topics that the agent does not know, with and without saved rows.
    kept: Vec<String>,
    unsaved: Vec<String>,
    unconfirmed_writers: Vec<String>,
}

impl Rendering {
    /// Renders `file` with the current catalog.
    pub(super) async fn new(
        file: &TemplateFile,
        plan: &RenderPlan,
        table: &mut TemplateTable,
        client: &Client,
        gaps: &CatalogGaps,
    ) -> Result<Self, TemplateOutcome> {
        let name = file.template.display().to_string();
        let failed = |problem: String| TemplateOutcome::Failed(format!("{name}: {problem}"));
        let cannot = |what: &str, error: io::Error| failed(format!("cannot {what}: {error}"));
        let format = plan.escape.unwrap_or_else(|| EscapeFormat::of_files(&file.out, &file.template));
        let source = source::read(&file.template).await.map_err(|error| cannot("be read", error))?;
        let job = RenderJob { name: name.clone(), source, format };
        let mut worker =
            Worker::start(&job).await.map_err(|error| cannot("start a process to render it", error))?;
        let mut last = LastRendered::default();
        if gaps.needs_last_rendering() && !file.is_printed() {
            last = task::block(|| LastRendered::load(&file.out)).await;
        }
        let mut completed = BTreeMap::new();
        // The template will ask the same questions as last time, so send these answers at once.
        let mut answers: NewTemplateData<'_> =
            table.known().filter(|(_, data)| !gaps.hides_writer(data)).collect();
        for _ in 0..=ROUNDS_MAX {
            let (reply, text) = worker.render(&answers).await;
            table.note_used(&reply.asked).map_err(failed)?;
            let missing = match reply.outcome {
                WorkerOutcome::Missing(missing) => missing,
                WorkerOutcome::Rendered { left_out } => {
                    return Ok(Self {
                        left_out,
                        ..Self::assess(text, &reply.asked, &completed, table, gaps)
                    });
                }
                WorkerOutcome::Failed(problem) => {
                    // A template that needs an instance fails because of the gap.
                    let gap = Self::assess(text, &reply.asked, &completed, table, gaps).gap();
                    let cause = gap.map(|gap| format!("\n{gap}")).unwrap_or_default();
                    return Err(TemplateOutcome::Failed(problem + &cause));
                }
            };
            for topic in &missing {
                match table.fetch(client, topic, plan.fails_over, gaps.cut_off).await {
                    Ok(()) => {}
                    Err(error) if is_transient(&error) => return Err(TemplateOutcome::Unanswered(error)),
                    Err(error) => return Err(failed(error.to_string())),
                }
                let own_node =
                    if topic.names_cluster(table.seen()) { None } else { Some(gaps.node.as_str()) };
                let saved = match table.partial(topic) {
                    Some(known) => last.complete(topic, known, own_node),
                    None => {
                        table.get_entry(topic).and_then(|(_, known)| last.keep_writer(topic, known, gaps))
                    }
                };
                completed.extend(saved.map(|data| (topic.clone(), data)));
            }
            answers = data_of(&missing, &completed, table);
        }
        Err(failed(format!("its requests depend on each other in more than {ROUNDS_MAX} rounds")))
    }

    fn assess(
        text: String,
        asked: &BTreeSet<TemplateTopic>,
        completed: &BTreeMap<TemplateTopic, TemplateData>,
        table: &TemplateTable,
        gaps: &CatalogGaps,
    ) -> Self {
        let used = data_of(asked, completed, table);
        let mut rendering = Self { data: last_rendered::encode(&text, &used), text, ..Self::default() };
        for (topic, data) in used {
            if table.partial(topic).is_some() {
                let topics =
                    if completed.contains_key(topic) { &mut rendering.kept } else { &mut rendering.unsaved };
                topics.push(topic.to_string());
            } else if gaps.hides_writer(data) {
                rendering.unconfirmed_writers.push(topic.to_string());
            }
            // A number, as in `worker@1`, is far more likely the instance of a systemd unit than a cluster.
            let cluster = topic.ambiguous_name().and_then(|name| table.seen().awaited_cluster(name));
            if cluster.is_some_and(|cluster| cluster.contains(char::is_alphabetic)) {
                rendering.awaited_link = Some(topic.to_string());
            }
        }
        rendering
    }

    /// Whether the text shows something as empty that is merely unknown.
    pub(super) const fn has_holes(&self) -> bool {
        !self.unsaved.is_empty()
    }

    /// What the agent could not tell, as an error message.
    pub(super) fn gap(&self) -> Option<String> {
        let mut parts = Vec::new();
        if self.has_holes() {
            parts.push(format!("does not know {}, and no earlier result was saved", named(&self.unsaved)));
        } else {
            if !self.kept.is_empty() {
                parts.push(format!(
                    "does not know {}, so the last rendered instances stay, except for single writers",
                    named(&self.kept)
                ));
            }
            if !self.unconfirmed_writers.is_empty() {
                parts.push(format!(
                    "cannot confirm the single writer of {}, which is rendered as absent",
                    named(&self.unconfirmed_writers)
                ));
            }
        }
        if parts.is_empty() {
            return None;
        }
        Some(format!("without its cluster's catalog, the agent {}; {GAP_ADVICE}", parts.join("; it ")))
    }
}

fn data_of<'a>(
    topics: &BTreeSet<TemplateTopic>,
    completed: &'a BTreeMap<TemplateTopic, TemplateData>,
    table: &'a TemplateTable,
) -> NewTemplateData<'a> {
    topics
        .iter()
        .filter_map(|topic| completed.get_key_value(topic).or_else(|| table.get_entry(topic)))
        .collect()
}

fn named(topics: &[String]) -> String {
    match topics.split_at_checked(NAMED_MAX) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => topics.join(", "),
    }
}
