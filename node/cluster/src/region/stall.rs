//! Notices that the group's disk is slow or hangs. A slow leader steps down, and a member whose disk hangs counts as failed.

use std::time::Duration;

use starling_base::{
    clock,
    simulation::{InjectedBug, has_bug},
};

use super::{disk::Disk, member::Member};

/// Checks are counted instead of time, so that a pause of the process is no stall.
const CHECK_EVERY: Duration = Duration::from_millis(500);
const STALLED_CHECKS: u32 = 3;
const HUNG_CHECKS: u32 = 10;

impl Member {
    /// Whether the disk of the group or that of the store has stopped answering.
    pub fn is_stalled(&self) -> bool {
        let is_stalled = self.fitness.lock().is_stalled;
        is_stalled || self.log.is_stalled()
    }

    /// Returns when the disk hangs. An only voter goes on waiting, since nobody could take over.
    pub async fn until_hung(&self, disk: &Disk) {
        let (mut ticks, mut busy_since, mut checks) = (clock::ticks(CHECK_EVERY), None, 0);
        while checks < HUNG_CHECKS || self.voters() == [self.settings.me] {
            ticks.tick().await;
            let before = std::mem::replace(&mut busy_since, disk.busy_since());
            let is_stuck =
                before.is_some() && before == busy_since && !has_bug(InjectedBug::HungDisksAreAwaited);
            checks = if is_stuck { checks + 1 } else { 0 };
            self.fitness.lock().is_stalled = checks >= STALLED_CHECKS;
            if self.is_stalled() {
                self.note_unfit();
            }
        }
    }
}
