//! Limits on bytes: a token bucket and a count of downloads for each key, in a table of fixed size.
//!
//! A bucket is the time until which its key has used up the rate. Each download reserves one piece at a time, so the
//! downloads of a key take turns, and one that is not read takes nothing from the others.

use std::{sync::Arc, time::Duration};

use crate::rate::{State, Table};

pub const PIECE_BYTES_MAX: usize = 64 << 10;
const PIECE_BYTES_MIN: u64 = 512;
/// A download may last for any time, so keys never expire. Idle ones make room.
const MEMORY_MS: u64 = u64::MAX / 2;
/// A smaller bucket would lose what a late timer leaves unused.
const BURST_MIN_NS: u64 = 100_000_000;

#[derive(Clone, Copy, Debug, Default)]
pub struct Allowance {
    /// Bytes a second.
    pub rate: Option<u64>,
    pub burst_bytes: u64,
    pub parallel: Option<u32>,
}

#[derive(Default)]
pub struct Meters(Arc<Table<Meter>>);

/// One download of a key. It counts until it is dropped.
pub struct Download {
    table: Arc<Table<Meter>>,
    key: u64,
    allowance: Allowance,
    /// How many downloads the key had when this one last looked.
    downloads: u32,
    /// The cost of a piece that is not sent yet. A client that leaves must not make the others wait for it.
    reserved_ns: u64,
}

#[derive(Clone, Copy, Default)]
struct Meter {
    used_until_ns: u64,
    downloads: u32,
}

impl Meters {
    /// `None` if the key has all the downloads that it may have.
    pub fn begin(&self, key: u64, allowance: Allowance, now: Duration) -> Option<Download> {
        let downloads = self.0.update(key, now.as_millis() as u64, MEMORY_MS, |meter| {
            allowance.parallel.is_none_or(|max| meter.downloads < max).then(|| {
                meter.downloads += 1;
                meter.downloads
            })
        })?;
        Some(Download { table: Arc::clone(&self.0), key, allowance, downloads, reserved_ns: 0 })
    }
}

impl Download {
    /// With pieces of this size, each download of the key has several turns a second.
    pub fn piece_bytes(&self) -> usize {
        let turns = (4 * u64::from(self.downloads)).max(20);
        (self.allowance.rate.unwrap_or(u64::MAX) / turns).clamp(PIECE_BYTES_MIN, PIECE_BYTES_MAX as u64)
            as usize
    }

    /// Returns how long these bytes must wait. It replaces a reservation that was not [sent](Self::sent).
    pub fn reserve(&mut self, bytes: usize, now: Duration) -> Duration {
        let Some(rate) = self.allowance.rate else { return Duration::ZERO };
        let cost_ns = |bytes: u64| (bytes as f64 * 1e9 / rate as f64) as u64;
        let (now_ns, unused_ns) =
            (now.as_nanos() as u64, std::mem::replace(&mut self.reserved_ns, cost_ns(bytes as u64)));
        let meter = self.table.update(self.key, now.as_millis() as u64, MEMORY_MS, |meter| {
            meter.used_until_ns =
                meter.used_until_ns.saturating_sub(unused_ns).max(now_ns) + self.reserved_ns;
            *meter
        });
        self.downloads = meter.downloads;
        let burst_ns = cost_ns(self.allowance.burst_bytes).max(BURST_MIN_NS);
        Duration::from_nanos((meter.used_until_ns - now_ns).saturating_sub(burst_ns))
    }

    pub fn sent(&mut self) {
        self.reserved_ns = 0;
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        self.table.update(self.key, 0, MEMORY_MS, |meter| {
            meter.downloads = meter.downloads.saturating_sub(1);
            meter.used_until_ns = meter.used_until_ns.saturating_sub(self.reserved_ns);
        });
    }
}

impl State for Meter {
    fn weight(&self, now_ms: u64) -> u32 {
        let debt_ms = (self.used_until_ns / 1_000_000).saturating_sub(now_ms);
        if self.downloads > 0 { u32::MAX } else { debt_ms.min(u64::from(u32::MAX - 1)) as u32 }
    }
}
