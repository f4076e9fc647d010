//! Each disk's state and figures, for the status, problems and metrics.

use std::{
    collections::VecDeque,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use starling_api::{report, status::DiskStatus};
use starling_base::{
    metrics::{By, Counter, Scrape, expose},
    problem::Problem,
};

use super::{Disks, Volume, slot::Closed};
use crate::stall::DiskHealth;

const DAY: Duration = Duration::from_secs(24 * 3_600);
const MINUTE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq)]
pub(super) enum State {
    Ok,
    Opening,
    Closing,
    Missing,
    Failed,
    Stalled,
    Full,
}

/// In the order of [`State`].
const STATES: [&str; 7] = ["ok", "opening", "closing", "missing", "failed", "stalled", "full"];

/// The figures of a path, which outlast a failure of its disk.
#[derive(Default)]
pub(crate) struct Meters {
    /// Bytes appended to segments.
    pub written: Counter,
    pub write_errors: Counter,
    pub index_bytes: Counter,
    pub objects: Counter,
    day: Window<1>,
    reads: Window<2>,
    writes: Window<2>,
}

/// Earlier values of some counters, the oldest first.
#[derive(Default)]
struct Window<const N: usize>(Mutex<VecDeque<(Instant, [u64; N])>>);

impl<const N: usize> Window<N> {
    fn sample(&self, now: Instant, length: Duration, values: [u64; N]) {
        let mut samples = self.0.lock();
        // Counters that fell have begun anew.
        samples.retain(|(at, earlier)| now - *at <= length && *earlier <= values);
        if samples.back().is_none_or(|(at, _)| now - *at >= length / 100) {
            samples.push_back((now, values));
        }
    }

    fn growth(&self, values: [u64; N]) -> [u64; N] {
        let oldest = self.0.lock().front().map_or([0; N], |(_, oldest)| *oldest);
        std::array::from_fn(|at| values[at].saturating_sub(oldest[at]))
    }
}

impl Meters {
    pub(super) fn sample(&self, health: &DiskHealth) {
        let now = Instant::now();
        self.day.sample(now, DAY, [self.written.get()]);
        self.reads.sample(now, MINUTE, health.reads.totals());
        self.writes.sample(now, MINUTE, health.writes.totals());
    }
}

struct Row {
    status: DiskStatus,
    state: State,
    meters: Arc<Meters>,
    /// The count and the microseconds of each kind of operation.
    operations: [(&'static str, [u64; 2]); 2],
}

impl Row {
    fn new(path: &Path, meters: Arc<Meters>, volume: Result<Arc<Volume>, Closed>) -> Self {
        let (state, cause) = match &volume {
            Ok(volume) => state_of(volume),
            Err(closed) => (closed.state, closed.cause.clone()),
        };
        let totals = |volume: &Arc<Volume>| [volume.health.reads.totals(), volume.health.writes.totals()];
        let [reads, writes] = volume.as_ref().map(totals).unwrap_or_default();
        let mean = |[count, micros]: [u64; 2]| micros.checked_div(count);
        let status = report!(DiskStatus {
            path: path.display().to_string(),
            state: STATES[state as usize].to_owned(),
            cause,
            objects: volume.as_ref().map_or(0, |_| meters.objects.get()),
            bytes: volume
                .as_ref()
                .map_or(0, |volume| volume.disk.segments.bytes() + meters.index_bytes.get()),
            bytes_max: volume.as_ref().map_or(0, |volume| volume.capacity),
            written_bytes_day: meters.day.growth([meters.written.get()])[0],
            read_latency_us: mean(meters.reads.growth(reads)),
            write_latency_us: mean(meters.writes.growth(writes)),
        });
        Self { status, state, meters, operations: [("read", reads), ("write", writes)] }
    }

    fn problem(self) -> Option<Problem> {
        let (what, remedy) = match self.state {
            State::Ok | State::Opening | State::Closing => return None,
            State::Missing => {
                ("is missing", "mount its disk, or set `own_disk = false` for a plain directory")
            }
            State::Failed => {
                ("has failed", "check its permissions and the kernel's log, or replace the disk")
            }
            State::Stalled => ("does not answer", "check the kernel's log, or replace the disk"),
            State::Full => ("is full", "delete other files there"),
        };
        let DiskStatus { path, cause, .. } = self.status;
        let cause = cause.map(|cause| format!(" ({cause})")).unwrap_or_default();
        let text = format!("the cache volume {path} {what}{cause}, so the node works without it");
        Some(Problem::failure("VolumeDown", text, remedy).about("volume", path))
    }
}

fn state_of(volume: &Volume) -> (State, Option<String>) {
    let failure = volume.index.failure().borrow().clone();
    if volume.health.stalled().is_some() {
        (State::Stalled, None)
    } else if volume.is_full() {
        (State::Full, None)
    } else if failure.is_some() || volume.disk.is_resting() {
        (
            State::Failed,
            Some(failure.map_or_else(|| "a write has failed".to_owned(), |failure| failure.error)),
        )
    } else {
        (State::Ok, None)
    }
}

impl Disks {
    pub fn status(&self) -> Vec<DiskStatus> {
        self.rows().into_iter().map(|row| row.status).collect()
    }

    /// The data directory has problems of its own.
    pub fn diagnosis(&self) -> Vec<Problem> {
        self.slot_rows().into_iter().filter_map(Row::problem).collect()
    }

    pub fn expose(&self, out: &mut Scrape) {
        fn each<S>(rows: &[Row], value: impl Fn(&Row) -> S) -> By<Vec<(&str, S)>> {
            By("volume", rows.iter().map(|row| (row.status.path.as_str(), value(row))).collect())
        }
        let rows = &self.rows();
        expose! { out;
            /// 1 for the state that a volume is in, and 0 for the others.
            gauge starling_volume_state = each(rows, |row| By("state", STATES.map(|state| (state, state == row.status.state))));
            /// Size of the cache on a volume, index included.
            gauge starling_volume_bytes = each(rows, |row| row.status.bytes);
            /// Size that the cache on a volume may reach.
            gauge starling_volume_capacity_bytes = each(rows, |row| row.status.bytes_max);
            /// Estimated number of objects on a volume.
            gauge starling_volume_objects = each(rows, |row| row.status.objects);
            /// Body bytes written to a volume.
            counter starling_volume_written_bytes_total = each(rows, |row| row.meters.written.get());
            /// Failed writes to a volume.
            counter starling_volume_write_errors_total = each(rows, |row| row.meters.write_errors.get());
            /// Operations on a volume (`read`, `write`).
            counter starling_volume_operations_total =
                each(rows, |row| By("operation", row.operations.map(|(kind, [count, _])| (kind, count))));
            /// Time that the operations on a volume took. Divide it by their number for the latency.
            counter starling_volume_operation_seconds_total =
                each(rows, |row| By("operation", row.operations.map(|(kind, [_, micros])| (kind, micros as f64 / 1e6))));
        }
    }

    fn rows(&self) -> Vec<Row> {
        let row = |volume: Arc<Volume>| Row::new(&self.tiers.settings.dir, volume.meters.clone(), Ok(volume));
        self.tiers.volumes.first().map(row).into_iter().chain(self.slot_rows()).collect()
    }

    fn slot_rows(&self) -> Vec<Row> {
        let slots = self.slots.lock();
        let rows = slots.iter().filter(|slot| !slot.closed.is_cancelled()).map(|slot| {
            let closing = Err(Closed { state: State::Closing, cause: None });
            let volume = if slot.stop.is_cancelled() { closing } else { slot.volume.lock().clone() };
            Row::new(&slot.settings.path, slot.meters.clone(), volume)
        });
        rows.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_count_for_one_day() {
        let (window, begun) = (Window::default(), Instant::now());
        for hour in 0..=30 {
            window.sample(begun + 60 * hour * MINUTE, DAY, [hour.into()]);
            assert_eq!(window.growth([hour.into()]), [u64::from(hour.min(24))]);
        }
    }
}
