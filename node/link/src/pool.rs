//! The idle TCP connections to one peer.
//!
//! The one that carried the latest request goes first, because its congestion window is still open. Surplus ones thus
//! age and are closed.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::frame::Framed;

pub(super) struct Pool {
    /// Sorted by `used`.
    idle: Mutex<Vec<Idle>>,
    idle_max: usize,
}

pub(super) struct Idle {
    pub(super) framed: Framed,
    address: SocketAddr,
    /// The end of its last request, if it has carried one.
    used: Option<Instant>,
    /// The time of its last frame, from which both sides count the idle timeout.
    since: Instant,
}

impl Idle {
    pub(super) fn unused(framed: Framed, address: SocketAddr) -> Self {
        Self { framed, address, used: None, since: Instant::now() }
    }
}

impl Pool {
    pub(super) fn new(idle_max: usize) -> Self {
        Self { idle: Mutex::default(), idle_max }
    }

    pub(super) fn len(&self) -> usize {
        self.idle.lock().len()
    }

    /// Takes a usable connection, and discards expired or closed ones.
    pub(super) fn take(&self, address: SocketAddr, idle_timeout: Duration) -> Option<Framed> {
        loop {
            let mut idle = self.idle.lock().pop()?;
            if idle.address == address && idle.since.elapsed() < idle_timeout && idle.framed.is_reusable() {
                return Some(idle.framed);
            }
        }
    }

    /// Takes the one of the next `count` connections that has been quiet longest, if that is at least `quiet`.
    pub(super) fn take_quiet(&self, count: usize, quiet: Duration) -> Option<Idle> {
        let mut idle = self.idle.lock();
        let at = (0..idle.len()).rev().take(count).min_by_key(|at| idle[*at].since)?;
        (idle[at].since.elapsed() >= quiet).then(|| idle.remove(at))
    }

    /// Keeps a connection whose request has ended.
    pub(super) fn keep(&self, framed: Framed, address: SocketAddr) {
        let now = Instant::now();
        self.store(Idle { framed, address, used: Some(now), since: now });
    }

    /// Keeps a connection on which the peer has just answered.
    pub(super) fn insert(&self, new: Idle) {
        self.store(Idle { since: Instant::now(), ..new });
    }

    fn store(&self, mut new: Idle) {
        new.framed.rest();
        let mut idle = self.idle.lock();
        if idle.len() < self.idle_max {
            let at = idle.partition_point(|idle| idle.used <= new.used);
            idle.insert(at, new);
        }
    }

    pub(super) fn clear(&self) {
        self.prune(Duration::ZERO);
    }

    /// Discards the connections that have expired, or that the peer has closed.
    pub(super) fn prune(&self, idle_timeout: Duration) {
        let is_over = |idle: &mut Idle| idle.since.elapsed() >= idle_timeout || !idle.framed.is_reusable();
        // Each close is a system call, so it happens outside the lock.
        let over: Vec<Idle> = self.idle.lock().extract_if(.., is_over).collect();
        drop(over);
    }
}
