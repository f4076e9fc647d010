//! Moves the edge's counts into the database. Counts that cannot be written are kept and retried.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use starling_base::tasks::spawn_blocking;
use starling_edge::{Edge, ServiceCounters, Services};
use starling_proto::UnixMs;

use super::{
    Analytics, Error, Inner, blocking,
    cookies::Cookies,
    counts::{Block, ByService, Counts},
    places::{Places, TopAndPlaces},
    reasons::Reasons,
    table::{self, HOUR, TABLES},
};

/// A node that is killed loses the counts of about this time.
const TICK_MS: u64 = 250;
/// Everything is written at the end of each interval of the finest table.
const INTERVAL_MS: u64 = TABLES[0].step * 1_000;
/// Within an interval, a node with many busy services writes less often, to stay near this rate.
const BYTES_PER_MS: u64 = 64;
/// The service of requests that belong to none.
pub(super) const NO_SERVICE: &str = "(none)";

pub(super) struct Collector {
    edge: Edge,
    /// The table that `tallies` was made from, so that a tick does not walk through all services.
    services: Weak<Services>,
    service_counters: Vec<(String, Arc<ServiceCounters>)>,
    traffic: ByService,
    top: TopAndPlaces,
    /// The time of the last reading. It never goes back, since replicas follow a history in order.
    read_ms: UnixMs,
    next_write_ms: UnixMs,
    is_failing: bool,
}

impl Analytics {
    pub(super) async fn keep_collecting(&self) {
        let mut next_expiry = 0;
        let mut tick_ms = self.0.clock.now_ms();
        loop {
            let (before_ms, now_ms) = (tick_ms, self.0.clock.now_ms());
            tick_ms = (now_ms + 1).next_multiple_of(TICK_MS);
            tokio::time::sleep(Duration::from_millis(tick_ms - now_ms)).await;
            self.collect(tick_ms - 1, tick_ms / INTERVAL_MS > before_ms / INTERVAL_MS).await;
            let now = tick_ms / 1_000;
            if now >= next_expiry {
                next_expiry = now + HOUR / 4;
                let inner = Arc::clone(&self.0);
                if let Err(error) = blocking(&self.0.copy_threads, move || inner.database.expire(now)).await {
                    tracing::warn!(%error, "this node cannot delete old analytics");
                }
            }
        }
    }

    /// Writes all that was counted until now.
    pub(super) async fn flush(&self) {
        self.collect(self.0.clock.now_ms(), true).await;
    }

    async fn collect(&self, at_ms: UnixMs, writes_all: bool) {
        let mut collector = Arc::clone(&self.0.collector).lock_owned().await;
        // A task of its own loses no samples when the caller gives up.
        #[allow(clippy::disallowed_methods, reason = "`close` waits for its lock")]
        let reading = tokio::spawn(async move {
            collector.read(at_ms);
            collector.read_samples(at_ms).await;
            collector
        });
        let Ok(mut collector) = reading.await else { return };
        let is_due = writes_all || at_ms >= collector.next_write_ms;
        let TopAndPlaces { top, places, timings, cookies, .. } = &collector.top;
        let with_top =
            writes_all && (top.weight + places.weight + cookies.weight > 0 || !timings.0.is_empty());
        if !with_top && (!is_due || collector.traffic.0.is_empty()) {
            return;
        }
        let inner = Arc::clone(&self.0);
        // The thread owns the lock, so a caller that gives up neither loses nor repeats a write.
        let writing = spawn_blocking(move || {
            let written = collector.write(&inner, with_top);
            if let (Err(error), false) = (&written, collector.is_failing) {
                tracing::warn!(%error, "this node keeps its analytics in memory until it can write them");
            }
            collector.is_failing = written.is_err();
            inner.written.notify_one();
        });
        let _ = writing.await;
    }
}

impl Collector {
    pub fn new(edge: Edge) -> Self {
        let mut collector = Self {
            edge,
            services: Weak::new(),
            service_counters: Vec::new(),
            traffic: ByService::default(),
            top: TopAndPlaces::default(),
            read_ms: 0,
            next_write_ms: 0,
            is_failing: false,
        };
        // A service may be deleted before the first tick, and only known ones are read once more.
        collector.read(0);
        collector
    }

    fn read(&mut self, at_ms: UnixMs) {
        self.read_ms = self.read_ms.max(at_ms);
        let services = self.edge.current_services();
        if self.services.as_ptr() != Arc::as_ptr(&services) {
            // A deleted service is read once more.
            self.read_counters();
            let all = services.service_counters().chain([(NO_SERVICE, self.edge.counters_without_service())]);
            self.service_counters =
                all.map(|(name, counters)| (name.to_owned(), Arc::clone(counters))).collect();
            self.services = Arc::downgrade(&services);
        }
        self.read_counters();
    }

    async fn read_samples(&mut self, at_ms: UnixMs) {
        let (places, timings) = (Places::of(&self.edge.take_places()), self.edge.monitor().take());
        let reasons = Reasons::of(self.edge.take_miss_reasons());
        let cookies = Cookies::of(self.edge.take_costly_cookies(), &self.edge.take_set_cookies());
        self.top.merge(&TopAndPlaces { places, reasons, timings, cookies, ..TopAndPlaces::default() });
        self.top.top.add_samples(self.edge.take_samples(), at_ms).await;
    }

    fn read_counters(&mut self) {
        for (service, counters) in &self.service_counters {
            if let Some(increase) = counters.take_increase() {
                self.traffic.add(service, &Counts::from(&increase));
            }
        }
    }

    fn write(&mut self, inner: &Inner, with_top: bool) -> Result<(), Error> {
        let (me, time) = ((inner.peers.me, &inner.peers.source), self.read_ms / 1_000);
        if !self.traffic.0.is_empty() {
            let bytes = inner.database.add(me, table::TRAFFIC, time, &self.traffic)?;
            self.next_write_ms = self.read_ms + bytes as u64 / BYTES_PER_MS;
            self.traffic = ByService::default();
        }
        if with_top {
            inner.database.add(me, table::TOP, time, &self.top)?;
            self.top = TopAndPlaces::default();
        }
        Ok(())
    }
}
