//! The one memory budget of the process.
//!
//! A reserve of the [limit](machine::memory_bytes) is left to what nobody counts, such as connections and the allocator. The cache
//! takes its size from the rest, and what remains is the room that all other [`Use`]s share by [`Lease`]s.

pub mod patterns;

use std::{
    sync::{
        LazyLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};

use crate::{
    machine,
    metrics::{By, Collector, Counter, Scrape, expose},
};

/// The first waiter of a use looks for room this often, so that returning memory takes no lock.
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// Other uses may keep their memory for good, so a waiter holds up its queue for them only this long.
const WAIT_FOR_OTHERS_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Use {
    /// Caches of a fixed size. They take it with [`Lease::set`], and it is no part of the room.
    Cache,
    /// Bodies in transit, and their encoders.
    Bodies,
    /// The inputs of derived objects.
    Originals,
    /// Codecs that make an image variant or a dictionary delta.
    Codecs,
    /// Compiled patterns, of rules and of the firewall.
    Patterns,
    /// What patterns remember from one search to the next.
    Searches,
    Firewall,
    Functions,
}

const USES: [(Use, &str); 8] = [
    (Use::Cache, "cache"),
    (Use::Bodies, "bodies"),
    (Use::Originals, "originals"),
    (Use::Codecs, "codecs"),
    (Use::Patterns, "patterns"),
    (Use::Searches, "searches"),
    (Use::Firewall, "firewall"),
    (Use::Functions, "functions"),
];

#[derive(Debug)]
pub struct Budget {
    limit_bytes: u64,
    accounts: [Account; USES.len()],
}

#[derive(Debug, Default)]
struct Account {
    bytes: AtomicU64,
    refusals: Counter,
    queue: Mutex<()>,
}

/// Bytes of the budget, which return to it when this is dropped.
#[derive(Debug)]
pub struct Lease {
    budget: &'static Budget,
    purpose: Use,
    bytes: u64,
}

/// The budget of this process. It reads the limit once.
pub fn budget() -> &'static Budget {
    static BUDGET: LazyLock<Budget> = LazyLock::new(|| Budget::new(machine::memory_bytes()));
    &BUDGET
}

impl Budget {
    pub fn new(limit_bytes: u64) -> Self {
        Self { limit_bytes, accounts: Default::default() }
    }

    /// An empty lease.
    pub fn lease(&'static self, purpose: Use) -> Lease {
        Lease { budget: self, purpose, bytes: 0 }
    }

    /// A lease of memory that is taken whether or not it fits.
    pub fn charge(&'static self, purpose: Use, bytes: u64) -> Lease {
        let mut lease = self.lease(purpose);
        lease.set(bytes);
        lease
    }

    pub fn limit_bytes(&self) -> u64 {
        self.limit_bytes
    }

    /// The limit without the reserve.
    pub fn bytes(&self) -> u64 {
        self.limit_bytes - ((96 << 20) + self.limit_bytes / 8).min(self.limit_bytes / 2)
    }

    /// A larger cache would leave too little room.
    pub fn cache_bytes_max(&self) -> u64 {
        self.bytes() - (self.bytes() / 4).min(1 << 30)
    }

    /// The size of a small cache or queue that lives in the reserve: `usual_bytes`, or less on a small machine.
    pub fn fit(&self, usual_bytes: u64) -> u64 {
        usual_bytes.min(self.limit_bytes / 64)
    }

    /// What the cache leaves to the other uses.
    pub fn room_bytes(&self) -> u64 {
        self.bytes() - self.used_bytes(Use::Cache).min(self.cache_bytes_max())
    }

    /// The most that one use gets: the room without what the others are sure of.
    pub fn use_bytes_max(&self) -> u64 {
        self.room_bytes() / 32 * 23
    }

    pub fn used_bytes(&self, purpose: Use) -> u64 {
        self.account(purpose).bytes.load(Relaxed)
    }

    /// The name of each use, and what it holds.
    pub fn uses(&self) -> impl Iterator<Item = (&'static str, u64)> {
        USES.into_iter().map(|(purpose, name)| (name, self.used_bytes(purpose)))
    }

    /// How much a use may hold in all, beside what the others hold now. Each is sure of a small part, so none can starve another.
    pub fn allowed_bytes(&self, purpose: Use) -> u64 {
        let room = self.room_bytes();
        let others = USES.iter().filter(|(other, _)| ![Use::Cache, purpose].contains(other));
        // Load on other services must not blind the firewall.
        let sure = |purpose| if purpose == Use::Firewall { room / 8 } else { room / 32 };
        let taken = others.map(|(other, _)| self.used_bytes(*other).max(sure(*other))).sum();
        // Searches keep what they get, and only save time with it.
        let bytes_max = if purpose == Use::Searches { room / 8 } else { self.use_bytes_max() };
        room.saturating_sub(taken).max(sure(purpose)).min(bytes_max)
    }

    /// Counts work that was refused or ended for lack of memory. Leases count their own refusals.
    pub fn note_refusal(&self, purpose: Use) {
        self.account(purpose).refusals.increment();
    }

    fn account(&self, purpose: Use) -> &Account {
        &self.accounts[purpose as usize]
    }
}

impl Lease {
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Holds exactly so much, whether or not it fits.
    pub fn set(&mut self, bytes: u64) {
        if bytes != self.bytes {
            self.budget.account(self.purpose).bytes.fetch_add(bytes.wrapping_sub(self.bytes), Relaxed);
            self.bytes = bytes;
        }
    }

    /// Returns whether it holds at least so much now.
    #[must_use]
    pub fn grow_to(&mut self, bytes: u64) -> bool {
        let fits = self.take(bytes, u64::MAX);
        if !fits {
            self.budget.note_refusal(self.purpose);
        }
        fits
    }

    /// Like [`grow_to`](Self::grow_to), but waits behind the earlier waiters of its use. It also waits while it would take its
    /// use beyond `sum_max`, unless it is alone.
    #[must_use]
    pub async fn wait_for(&mut self, bytes: u64, sum_max: u64, deadline: Instant) -> bool {
        let (budget, purpose) = (self.budget, self.purpose);
        let wait = async {
            let _first = budget.account(purpose).queue.lock().await;
            let mut alone_since = Instant::now();
            while !self.take(bytes, sum_max.max(bytes)) {
                if budget.used_bytes(purpose) > self.bytes {
                    alone_since = Instant::now();
                } else if alone_since.elapsed() >= WAIT_FOR_OTHERS_MAX {
                    return false;
                }
                sleep(LOOK_EVERY).await;
            }
            true
        };
        let fits =
            bytes <= budget.use_bytes_max() && tokio::time::timeout_at(deadline, wait).await == Ok(true);
        if !fits {
            budget.note_refusal(purpose);
        }
        fits
    }

    /// Two uses that grow in the same instant may both get the last bytes, which the reserve then covers.
    fn take(&mut self, bytes: u64, sum_max: u64) -> bool {
        if bytes > self.bytes {
            let allowed = self.budget.allowed_bytes(self.purpose).min(sum_max);
            let grown = |sum: u64| sum.checked_add(bytes - self.bytes).filter(|sum| *sum <= allowed);
            if self.budget.account(self.purpose).bytes.try_update(Relaxed, Relaxed, grown).is_err() {
                return false;
            }
            self.bytes = bytes;
        }
        true
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl Collector for Budget {
    fn collect(&self, out: &mut Scrape) {
        expose! { out;
            /// The [memory budget](memory.md#the-budget), which the cache shares with all other work.
            gauge starling_memory_budget_bytes = self.bytes();
            /// Bytes of the memory budget that are taken, by purpose. `cache` has its full size from the start.
            gauge starling_memory_leased_bytes = By("use", self.uses());
            /// Times that the memory budget had no room, by the purpose that needed it.
            counter starling_memory_refusals_total =
                By("use", USES.map(|(purpose, name)| (name, &self.account(purpose).refusals)));
        }
    }
}

#[cfg(test)]
mod tests;
