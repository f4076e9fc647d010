//! The CPU of a process. Work that exceeds its share delays all its tasks, so their timers become late by themselves.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// What each side spends with a whole core.
pub const HANDSHAKE: Duration = Duration::from_micros(1_500);
pub const CALL: Duration = Duration::from_micros(40);
/// It includes the check of a signature.
pub const GOSSIP_MESSAGE: Duration = Duration::from_micros(120);
/// A node that answers nothing for so long has stalled.
pub const STALL_MIN: Duration = Duration::from_secs(1);
/// Timers are no finer, so less work than this delays nothing.
const UNNOTICED: Duration = Duration::from_millis(1);

#[derive(Default)]
pub struct Cpu {
    busy_until: Mutex<Option<Instant>>,
}

impl Cpu {
    /// Takes the time of this work on a core that so many share.
    pub fn spend(&self, work: Duration, sharers: u32) {
        let busy_until = &mut *self.busy_until.lock();
        *busy_until = (*busy_until).max(Some(Instant::now())).map(|begins| begins + work * sharers);
    }

    /// When the next task can run, if not now.
    pub fn busy_until(&self) -> Option<Instant> {
        self.busy_until.lock().filter(|until| *until > Instant::now() + UNNOTICED)
    }
}
