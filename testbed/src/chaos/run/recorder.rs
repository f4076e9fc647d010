//! One task writes the history, so that events appear in the order of recording.

use std::{
    fs::File,
    io::{BufWriter, Write},
    path::Path,
};

use anyhow::{Context, bail};
use tokio::{sync::mpsc, task::JoinHandle};
use tokio_util::sync::CancellationToken;

use crate::chaos::history::Event;

/// Senders wait when this many events are queued.
const WAITING_MAX: usize = 4096;
/// A history that is longer is not held in memory.
const EVENTS_MAX: usize = 3_000_000;

#[derive(Clone)]
pub(super) struct Recorder(mpsc::Sender<Event>);

pub(super) struct Writer {
    task: JoinHandle<anyhow::Result<Vec<Event>>>,
    end: CancellationToken,
}

impl Recorder {
    pub async fn record(&self, event: Event) {
        // Events after the end are dropped. A failed writer reports its own error.
        let _ = self.0.send(event).await;
    }
}

pub(super) fn begin(path: &Path) -> anyhow::Result<(Recorder, Writer)> {
    let file = File::create(path).with_context(|| format!("the history {}", path.display()))?;
    let (sender, receiver) = mpsc::channel(WAITING_MAX);
    let end = CancellationToken::new();
    let path = path.to_owned();
    let told = end.clone();
    let task = tokio::spawn(async move {
        write(BufWriter::new(file), receiver, told)
            .await
            .with_context(|| format!("the history {}", path.display()))
    });
    Ok((Recorder(sender), Writer { task, end }))
}

impl Writer {
    pub async fn finish(self) -> anyhow::Result<Vec<Event>> {
        self.end.cancel();
        self.task.await.context("the writer of the history ended")?
    }
}

async fn write(
    mut file: BufWriter<File>,
    mut lines: mpsc::Receiver<Event>,
    end: CancellationToken,
) -> anyhow::Result<Vec<Event>> {
    let mut events = Vec::new();
    loop {
        let event = tokio::select! {
            event = lines.recv() => event,
            () = end.cancelled(), if !lines.is_closed() => {
                // Queued events are still written.
                lines.close();
                continue;
            }
        };
        let Some(event) = event else { break };
        serde_json::to_writer(&mut file, &event)?;
        file.write_all(b"\n")?;
        if lines.is_empty() {
            // The file stays complete during a run and after an interrupt.
            file.flush()?;
        }
        events.push(event);
        if events.len() > EVENTS_MAX {
            bail!("more than {EVENTS_MAX} lines: ask for less, or for a shorter time");
        }
    }
    file.flush()?;
    Ok(events)
}
