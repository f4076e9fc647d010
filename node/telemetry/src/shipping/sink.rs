//! Sends the batches of one spool to their receiver, one at a time and the oldest first.

use std::{path::PathBuf, sync::Arc};

use starling_base::{metrics::Counter, tasks::spawn_blocking};
use tokio::{sync::watch, time::sleep};
use tokio_util::task::TaskTracker;

use super::{
    SinkSettings,
    spool::{BatchName, Payload, Spool},
};
use crate::endpoint::{CLOSE_TIMEOUT, Endpoint, Health};

/// A batch that is rejected this often is dropped, so that it does not hold up the later ones.
const REJECTIONS_MAX: u32 = 3;

pub(super) struct Sink {
    name: String,
    node: String,
    pub endpoint: watch::Sender<Endpoint>,
    pub spool: Spool,
    /// The threads that fill the spool. The sink ends once this is closed and they have ended.
    pub batchers: TaskTracker,
    pub health: Health,
    pub sent: Counter,
    /// Lines that found the batcher's queue full.
    pub overrun: Counter,
    rejected: Counter,
}

impl Sink {
    pub fn new(settings: &SinkSettings, dir: PathBuf, node: String) -> Self {
        Self {
            name: settings.name.clone(),
            node,
            endpoint: watch::Sender::new(settings.endpoint.clone()),
            spool: Spool::new(dir),
            batchers: TaskTracker::new(),
            health: Health::new(format!("[[logs]] {}", settings.name)),
            sent: Counter::default(),
            overrun: Counter::default(),
            rejected: Counter::default(),
        }
    }

    /// Lost lines by reason.
    pub fn dropped(&self) -> [(&'static str, u64); 4] {
        [
            ("queue-full", self.overrun.get()),
            ("spool-full", self.spool.evicted.get()),
            ("damaged", self.spool.damaged.get()),
            ("rejected", self.rejected.get()),
        ]
    }

    pub async fn run(self: Arc<Self>) {
        tokio::select! {
            _ = self.send_all() => {}
            () = async { self.batchers.wait().await; sleep(CLOSE_TIMEOUT).await } => {}
        }
    }

    fn is_ending(&self) -> bool {
        self.batchers.is_closed() && self.batchers.is_empty()
    }

    async fn send_all(self: &Arc<Self>) -> Option<()> {
        loop {
            let (is_ending, this) = (self.is_ending(), Arc::clone(self));
            match spawn_blocking(move || this.spool.take_oldest()).await.ok()? {
                Some((name, payload)) => {
                    let counter = self.send(name, &payload).await?;
                    let this = Arc::clone(self);
                    spawn_blocking(move || this.spool.finish(name)).await.ok()?;
                    counter.add(name.lines);
                }
                None if is_ending => return None,
                None => tokio::select! {
                    () = self.spool.filled.notified() => {}
                    () = self.batchers.wait() => {}
                },
            }
        }
    }

    /// Returns the counter for the batch's lines; none if the sink ends and the batch stays in the spool.
    async fn send(&self, name: BatchName, payload: &Payload) -> Option<&Counter> {
        let (id, lines) = (format!("{:032x}", name.id), name.lines.to_string());
        let mut fields = vec![
            ("content-type", payload.content_type.as_str()),
            ("starling-batch-id", &id),
            ("starling-batch-lines", &lines),
            ("starling-node", &self.node),
        ];
        fields.extend(payload.gzip.then_some(("content-encoding", "gzip")));
        let (mut endpoints, mut failures, mut rejections) = (self.endpoint.subscribe(), 0, 0);
        loop {
            let (is_last_try, endpoint) = (self.is_ending(), endpoints.borrow_and_update().clone());
            let result = endpoint.post(&fields, payload.body.clone()).await;
            self.health.note(&result);
            let Err(error) = result else { return Some(&self.sent) };
            rejections += u32::from(error.is_rejection());
            if rejections == REJECTIONS_MAX {
                tracing::error!(sink = self.name, batch = id, lines, %error, "a rejected batch of logs is dropped");
                return Some(&self.rejected);
            }
            if is_last_try {
                return None;
            }
            tokio::select! {
                () = sleep(error.pause(failures)) => failures += 1,
                _ = endpoints.changed() => failures = 0,
                () = self.batchers.wait() => {}
            }
        }
    }
}
