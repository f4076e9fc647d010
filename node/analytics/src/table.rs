//! The resolutions that are stored, and which of them answers a query. Times are Unix seconds.

use std::ops::Range;

use serde::{Deserialize, Serialize};

const MINUTE: u64 = 60;
pub(super) const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// Blocks of one kind and resolution. Its place in [`TABLES`] is part of the stored keys.
#[derive(Clone, Copy)]
pub(super) struct Table {
    pub step: u64,
    pub retention: u64,
}

pub(super) const TABLES: [Table; 7] = [
    Table { step: 5, retention: HOUR + 5 * MINUTE },
    Table { step: MINUTE, retention: DAY + HOUR },
    Table { step: HOUR, retention: 367 * DAY },
    Table { step: DAY, retention: 367 * DAY },
    Table { step: MINUTE, retention: 2 * HOUR },
    Table { step: HOUR, retention: 2 * DAY },
    Table { step: DAY, retention: 367 * DAY },
];
/// The tables of counters, the finest first.
pub(super) const TRAFFIC: Range<usize> = 0..4;
/// The tables of top lists, the finest first.
pub(super) const TOP: Range<usize> = 4..7;

/// The steps that are chosen for a query without one.
const STEPS: [u64; 7] = [5, 15, MINUTE, 5 * MINUTE, HOUR, 3 * HOUR, DAY];
const POINTS_DEFAULT: u64 = 300;
/// A year by the hour fits.
const POINTS_MAX: u64 = 9_000;

/// The time that a query covers, widened to whole steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window {
    pub(super) table: usize,
    pub(super) from: u64,
    /// Exclusive.
    pub(super) to: u64,
    pub(super) step: u64,
}

impl Table {
    pub fn start_of(self, time: u64) -> u64 {
        time - time % self.step
    }
}

impl Window {
    /// The window of a time series. The error says what is wrong with the step.
    pub fn of_traffic(time: Range<u64>, step: Option<u64>, now: u64) -> Result<Self, String> {
        let (finest, time) = retained(TRAFFIC, time, now);
        let (least, span) = (TABLES[finest].step, time.end - time.start);
        let fits = |step: &u64| *step >= least && span / step <= POINTS_DEFAULT;
        let step = step.or_else(|| STEPS.into_iter().find(fits)).unwrap_or(DAY);
        let table = (finest..TRAFFIC.end).rfind(|table| step.is_multiple_of(TABLES[*table].step));
        let Some(table) = table.filter(|_| (1..=366 * DAY).contains(&step)) else {
            return Err(format!(
                "for a range that begins there, the step is a multiple of {least}s, up to 366d"
            ));
        };
        match span / step {
            0..=POINTS_MAX => Ok(Self::new(table, time, step)),
            points => Err(format!("this step gives {points} points, and the limit is {POINTS_MAX}")),
        }
    }

    /// The window of the traffic of whole days.
    pub(super) fn of_days(time: Range<u64>) -> Self {
        Self::new(TRAFFIC.end - 1, time, DAY)
    }

    /// The window of top lists.
    pub fn of_top(time: Range<u64>, now: u64) -> Self {
        let (table, time) = retained(TOP, time, now);
        Self::new(table, time, TABLES[table].step)
    }

    fn new(table: usize, time: Range<u64>, step: u64) -> Self {
        Self { table, from: time.start - time.start % step, to: time.end.next_multiple_of(step), step }
    }
}

/// The finest of `tables` that reaches back far enough, and the part of `time` that can have data.
fn retained(mut tables: Range<usize>, time: Range<u64>, now: u64) -> (usize, Range<u64>) {
    let oldest = |table: usize| now.saturating_sub(TABLES[table].retention);
    let coarsest = tables.end - 1;
    let start = time.start.clamp(oldest(coarsest), now);
    let table = tables.find(|table| oldest(*table) <= start).unwrap_or(coarsest);
    (table, start..time.end.clamp(start, now + 1))
}
