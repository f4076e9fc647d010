//! The paths between machines: their delays, capacity, loss and cuts, in each direction.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

use crate::plan::{Plan, Site};

/// A lost packet is sent again after this time.
const RETRANSMIT_MS: u64 = 200;
const JITTER_MS_MAX: i64 = 25;

pub struct Network {
    /// By sender and receiver.
    paths: Mutex<Vec<Vec<Path>>>,
    pub traffic: Mutex<Vec<Traffic>>,
    trace: Mutex<DefaultHasher>,
}

/// Incidents overlap, so each adds its part, and takes it away again.
#[derive(Clone, Copy, Default)]
pub struct Path {
    pub cuts: i64,
    /// These refuse only new connections.
    pub firewalls: i64,
    pub delay_ms: i64,
    pub loss_percent: i64,
    bytes_per_ms: Option<u64>,
    /// When it will have carried the calls that wait for it.
    free_at: Option<Instant>,
}

/// What a node has sent and received, without the bytes of TLS and below.
#[derive(Clone, Copy, Default)]
pub struct Traffic {
    pub calls: u64,
    /// The gossip messages that it has received.
    pub messages: u64,
    pub bytes: u64,
}

impl Network {
    pub fn new(Plan { sites, geography, .. }: &Plan) -> Self {
        let path = |from: &Site, to: &Site| {
            let near =
                Path { delay_ms: geography.round_trip_ms(from, to).cast_signed() / 2, ..Path::default() };
            match from.pop == to.pop {
                true => near,
                false => Path {
                    loss_percent: geography.loss_percent.into(),
                    bytes_per_ms: geography.bytes_per_ms,
                    ..near
                },
            }
        };
        let paths = sites.iter().map(|from| sites.iter().map(|to| path(from, to)).collect()).collect();
        Self {
            paths: Mutex::new(paths),
            traffic: Mutex::new(vec![Traffic::default(); sites.len()]),
            trace: Mutex::default(),
        }
    }

    pub fn change(&self, from: &[usize], to: &[usize], change: impl Fn(&mut Path)) {
        let mut paths = self.paths.lock();
        from.iter().for_each(|from| to.iter().for_each(|to| change(&mut paths[*from][*to])));
    }

    pub fn is_open_both_ways(&self, one: usize, other: usize) -> bool {
        let paths = self.paths.lock();
        paths[one][other].cuts == 0 && paths[other][one].cuts == 0
    }

    pub fn has_firewall(&self, from: usize, to: usize) -> bool {
        self.paths.lock()[from][to].firewalls > 0
    }

    /// The time that a message takes now, or `None` if the path is cut.
    pub fn delay(&self, from: usize, to: usize) -> Option<Duration> {
        let Path { cuts, delay_ms, loss_percent, .. } = self.paths.lock()[from][to];
        let mut delay_ms = rand::random_range(delay_ms..=delay_ms + (delay_ms / 4).min(JITTER_MS_MAX)) as u64;
        while loss_percent > 0 && rand::random_range(0..100) < loss_percent {
            delay_ms += RETRANSMIT_MS;
        }
        (cuts == 0).then(|| Duration::from_millis(delay_ms))
    }

    /// Waits until a message has arrived. It is `None` if the path is still cut when the sender gives up.
    pub async fn travel(&self, from: usize, to: usize, give_up: Instant) -> Option<()> {
        let mut pause = Duration::from_millis(RETRANSMIT_MS);
        loop {
            if let Some(delay) = self.delay(from, to) {
                sleep(delay).await;
                return Some(());
            }
            (Instant::now() + pause < give_up).then_some(())?;
            sleep(pause).await;
            pause *= 2;
        }
    }

    /// Waits until the path has had room for these bytes. It carries them even if their sender gives up.
    pub async fn queue(&self, from: usize, to: usize, bytes: usize) {
        let free_at = {
            let path = &mut self.paths.lock()[from][to];
            let Some(bytes_per_ms) = path.bytes_per_ms else { return };
            let begins = path.free_at.unwrap_or_else(Instant::now).max(Instant::now());
            *path.free_at.insert(begins + Duration::from_micros(bytes as u64 * 1_000 / bytes_per_ms))
        };
        sleep_until(free_at).await;
    }

    pub fn count(&self, from: usize, to: usize, calls: u64, message: &[u8]) {
        (from, to, message).hash(&mut *self.trace.lock());
        self.count_at(from, calls, message);
        self.count_at(to, calls, message);
    }

    pub fn count_at(&self, node: usize, calls: u64, message: &[u8]) {
        let traffic = &mut self.traffic.lock()[node];
        traffic.calls += calls;
        traffic.bytes += message.len() as u64;
    }

    /// A hash of all messages so far, in their order.
    pub fn trace(&self) -> u64 {
        self.trace.lock().finish()
    }
}
