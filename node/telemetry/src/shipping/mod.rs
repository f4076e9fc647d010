//! `[[logs]]`: lines go to receivers in batches, at least once.
//!
//! ```text
//! request ──► Batcher: filter, format, queue ──► its thread: compress ──► Spool ──► Sink: POST until it is taken
//! ```
//!
//! A sink and its spool live as long as their name is configured. A reload replaces the batcher, so no batch mixes two
//! formats.

mod batcher;
mod sink;
mod spool;

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use parking_lot::Mutex;
use starling_base::{
    access_log::{AccessLog, Subscriber},
    metrics::{By, Scrape, expose},
};
use tokio::runtime::Handle;
use tokio_util::task::TaskTracker;

use self::{batcher::Batcher, sink::Sink};
use super::{NodeLabels, SinkSettings};

pub(super) struct Shipping {
    dir: PathBuf,
    log: AccessLog,
    labels: Arc<NodeLabels>,
    tasks: TaskTracker,
    runtime: Handle,
    batchers: Mutex<BTreeMap<String, Arc<Batcher>>>,
}

impl Shipping {
    pub fn new(dir: PathBuf, log: AccessLog, labels: Arc<NodeLabels>, tasks: TaskTracker) -> Self {
        Self { dir, log, labels, tasks, runtime: Handle::current(), batchers: Mutex::default() }
    }

    /// Starts, changes and ends sinks, without waiting for disk or network.
    pub fn configure(&self, all: &[SinkSettings]) {
        let mut batchers = self.batchers.lock();
        let mut before = std::mem::take(&mut *batchers);
        for settings in all {
            let old = before.remove(&settings.name);
            let sink = old.as_ref().map_or_else(|| self.start(settings), |old| Arc::clone(&old.sink));
            sink.endpoint.send_replace(settings.endpoint.clone());
            let new = Arc::new(Batcher::new(settings.clone(), Arc::clone(&self.labels), Arc::clone(&sink)));
            self.log.replace_subscriber(old.as_deref().map(|old| old as &dyn Subscriber), Some(new.clone()));
            batchers.insert(settings.name.clone(), Arc::clone(&new));
            sink.batchers.spawn_blocking_on(move || new.run(), &self.runtime);
            old.iter().for_each(|old| old.close());
        }
        for removed in before.into_values() {
            self.log.replace_subscriber(Some(&*removed), None);
            removed.close();
            removed.sink.batchers.close();
        }
    }

    fn start(&self, settings: &SinkSettings) -> Arc<Sink> {
        let sink = Arc::new(Sink::new(settings, self.dir.join(&settings.name), self.labels.node.clone()));
        self.tasks.spawn_on(Arc::clone(&sink).run(), &self.runtime);
        sink
    }

    pub fn problems(&self) -> Vec<String> {
        let batchers = self.batchers.lock();
        let all = batchers.values().flat_map(|batcher| [&batcher.sink.health, &batcher.sink.spool.health]);
        all.filter_map(|health| health.problem()).collect()
    }

    pub fn expose(&self, out: &mut Scrape) {
        for (name, batcher) in self.batchers.lock().iter() {
            let sink = &batcher.sink;
            out.with_label("sink", name, |out| {
                expose! { out;
                    /// Lines that a log receiver accepted.
                    counter starling_log_sink_lines_total = &sink.sent;
                    /// Failed requests to a log receiver.
                    counter starling_log_sink_failures_total = &sink.health.failures;
                    /// Size of the batches waiting for a log receiver.
                    gauge starling_log_sink_spool_bytes = sink.spool.bytes();
                    /// Lines that a log receiver will never get: `queue-full`, `spool-full`, `damaged` or `rejected`.
                    counter starling_log_sink_dropped_lines_total = By("reason", sink.dropped());
                }
            });
        }
    }
}

/// A runtime cannot end while a batcher blocks one of its threads.
impl Drop for Shipping {
    fn drop(&mut self) {
        self.configure(&[]);
    }
}
