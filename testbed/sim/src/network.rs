//! The paths between machines: their delays, loss and cuts, in each direction.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::plan::Site;

/// A lost packet is sent again after this time.
const RETRANSMIT_MS: u64 = 200;
/// A connection, with its handshake, may take this long.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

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
    pub fn new(sites: &[Site]) -> Self {
        let path = |from: &Site, to: &Site| {
            let delay_ms = match (from.pop == to.pop, from.region == to.region) {
                (true, _) => 1,
                (false, true) => 8,
                (false, false) => 50,
            };
            Path { delay_ms, ..Path::default() }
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
        let mut delay_ms = rand::random_range(delay_ms..=delay_ms * 5 / 4) as u64;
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
