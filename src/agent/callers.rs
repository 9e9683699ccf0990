//! The agent's record of callers: restores it at the start, and saves it until the end.

use super::config::AgentConfig;
use crate::node::clock;
use crate::node::start::ReadyNode;
use crate::serve::callers::{CallerFile, CallerRecorder, CallerStore, CallerSurveyor, RestoredCallers};
use tokio::runtime::Handle;

pub(super) struct AgentCallers {
    pub(super) surveyor: CallerSurveyor,
    file: Option<CallerFile>,
    store: Option<CallerStore>,
}

impl AgentCallers {
    pub(super) fn restore(config: &AgentConfig, node: &mut ReadyNode) -> Self {
        let file = config.data_dir().map(|directory| CallerFile::new(directory, config.node().as_str()));
        let (_, clock) = node.agent_mut();
        let recorder = config.on_call().record_callers.then(|| {
            let saved = file.as_ref().map(|file| file.load(clock::unix_millis(), clock.now()));
            CallerRecorder::new(
                saved.unwrap_or_else(|| RestoredCallers::none(clock.now())),
                node.view.clone(),
                clock,
            )
        });
        Self {
            surveyor: CallerSurveyor::new(node.identity.name.key(), recorder, node.steps()),
            file,
            store: None,
        }
    }

    /// Begins to save. An agent that does not record deletes the file, which would hide the gap from a later run.
    pub(super) fn start(&mut self, runtime: &Handle) {
        match (self.file.take(), self.surveyor.recorder()) {
            (Some(file), Some(recorder)) => {
                self.store = Some(CallerStore::start(recorder.clone(), file, runtime))
            }
            (Some(file), None) => file.remove(),
            (None, _) => {}
        }
    }

    pub(super) async fn close(self) {
        if let Some(store) = self.store {
            store.close().await;
        }
    }
}
