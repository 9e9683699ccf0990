//! The worker of a simulated host: a task instead of a process.

use super::message::{self, RenderJob};
use super::template::Renderer;
use crate::host::edge::task;
use std::io;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

pub(super) fn start_worker(job: &RenderJob) -> DuplexStream {
    let (ours, theirs) = tokio::io::duplex(1 << 16);
    tokio::spawn(task::inherit(serve(theirs, Renderer::new(job.clone()))));
    ours
}

async fn serve(mut stream: DuplexStream, mut renderer: Renderer) -> io::Result<()> {
    loop {
        let mut answers = vec![0; stream.read_u64_le().await? as usize];
        stream.read_exact(&mut answers).await?;
        renderer.add_answers(&answers)?;
        let (reply, text) = renderer.render();
        let mut messages = Vec::new();
        message::write(&mut messages, &serde_json::to_vec(&reply)?)?;
        if let Some(text) = text {
            message::write(&mut messages, text.as_bytes())?;
        }
        stream.write_all(&messages).await?;
    }
}
