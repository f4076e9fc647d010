//! Congestion control for QUIC: Cubic, shielded from losses that congestion did not cause.
//!
//! Cubic takes every loss for a full queue, so 1 % of random loss holds it at a dozen packets for each round trip. Here it
//! learns of a loss only if there is a second sign of congestion:
//!
//! | sign | what it finds |
//! | --- | --- |
//! | All packets of a round trip were delayed. | a deep queue |
//! | More than 2 % of the bytes are lost. | a shallow queue, or a policer |
//! | A router marked a packet (ECN), or nothing arrives any more. | congestion beyond doubt |
//!
//! The BBR of `quinn` is no alternative: the pacer ignores its rate, and a narrow link drops a third of its packets or more.

#[cfg(test)]
mod tests;

use std::{
    any::Any,
    sync::Arc,
    time::{Duration, Instant},
};

use quinn_proto::{
    RttEstimator,
    congestion::{Controller, ControllerFactory, ControllerMetrics, Cubic, CubicConfig},
};

use crate::flight::{FlightLimit, Sample};

/// This many delivered bytes excuse one lost byte. It is the 2 % that BBRv3 tolerates.
const DELIVERED_PER_LOST: u64 = 50;
/// Random losses cluster, so about eight packets are excused beyond that share of a window.
const CLUSTER_BYTES: u64 = 12_000;
/// A shorter delay is noise (RFC 9406 section 4.3).
const QUEUE_DELAY_MIN: Duration = Duration::from_millis(4);
/// Slow start is this much slower while a queue builds, so that it overshoots less (RFC 9406 section 4.2).
const GROWTH_DIVISOR: u64 = 4;
/// In a window up to this size, a late acknowledgement was most likely held back by the receiver.
const SMALL_WINDOW_BYTES: u64 = 192_000;
/// 32 packets, as in Google's QUIC. The ten of RFC 9002 cost a page's style sheet a second round trip.
const VISITORS_FIRST_WINDOW_BYTES: u64 = 32 * 1_200;
/// Acknowledgements come in bursts, so a rate needs those of half a round trip, and at least of this time.
const RATE_INTERVAL_MIN: Duration = Duration::from_millis(25);

/// The argument for `quinn::TransportConfig::congestion_controller_factory`.
pub fn controller() -> Arc<dyn ControllerFactory + Send + Sync> {
    Arc::new(Factory { config: Arc::default(), limits_flight: false })
}

/// The same with a larger first window, since most connections of visitors are short. `quinn` spreads it over the round trip.
/// The window also obeys a [`FlightLimit`].
#[doc(hidden)]
pub fn controller_for_visitors() -> Arc<dyn ControllerFactory + Send + Sync> {
    let mut config = CubicConfig::default();
    config.initial_window(VISITORS_FIRST_WINDOW_BYTES);
    Arc::new(Factory { config: Arc::new(config), limits_flight: true })
}

struct Factory {
    config: Arc<CubicConfig>,
    limits_flight: bool,
}

impl ControllerFactory for Factory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let cubic = Cubic::new(Arc::clone(&self.config), now, mtu);
        let flight = self.limits_flight.then(|| Flight {
            limit: FlightLimit::default(),
            acknowledged_bytes: 0,
            rate: 0,
            measured: (now, 0),
        });
        Box::new(TolerantCubic { cubic, queue: Queue::Empty, excess_loss: 0, flight })
    }
}

#[derive(Clone)]
struct TolerantCubic {
    cubic: Cubic,
    queue: Queue,
    /// A leaky bucket of lost bytes, which deliveries drain.
    excess_loss: u64,
    flight: Option<Flight>,
}

/// Measures a connection for its limit.
#[derive(Clone)]
struct Flight {
    limit: FlightLimit,
    acknowledged_bytes: u64,
    /// In bytes a second.
    rate: u64,
    /// When that was measured, and the bytes that had been acknowledged by then.
    measured: (Instant, u64),
}

impl Flight {
    fn on_ack(&mut self, now: Instant, bytes: u64, rtt: &RttEstimator) {
        let (since, bytes_before) = self.measured;
        let elapsed = now.duration_since(since);
        if elapsed >= RATE_INTERVAL_MIN.max(rtt.min() / 2) {
            self.rate = ((self.acknowledged_bytes - bytes_before) as f64 / elapsed.as_secs_f64()) as u64;
            self.measured = (now, self.acknowledged_bytes);
        }
        self.limit
            .observe(Sample { total_bytes: self.acknowledged_bytes, rate: self.rate, rtt: rtt.get() }, now);
        self.acknowledged_bytes += bytes;
    }
}

/// What the round trips show of the queue at the bottleneck.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Queue {
    Empty,
    /// Every acknowledgement since then was late. A pause of the receiver or of a radio link looks the same.
    Suspected(Instant),
    /// Packets that were sent after that are late too.
    Standing,
}

impl Controller for TolerantCubic {
    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        let is_late = now.duration_since(sent) > rtt.min() + (rtt.min() / 4).max(QUEUE_DELAY_MIN);
        self.queue = match self.queue {
            _ if !is_late => Queue::Empty,
            Queue::Empty => Queue::Suspected(now),
            Queue::Suspected(since) if sent > since => Queue::Standing,
            unchanged => unchanged,
        };
        self.excess_loss = self.excess_loss.saturating_sub(bytes / DELIVERED_PER_LOST);
        let is_slowed = is_late && self.window() > SMALL_WINDOW_BYTES;
        // Cubic uses the number of bytes only in slow start.
        let growth = if is_slowed { bytes / GROWTH_DIVISOR } else { bytes };
        if let Some(flight) = &mut self.flight {
            flight.on_ack(now, bytes, rtt);
        }
        self.flight.take_if(|flight| flight.limit.has_ended());
        // A window that grew while it is not used would flood the link when the limit ends. The margin is what one loss takes.
        let is_held_back = self.window() * 3 / 2 < self.cubic.window();
        self.cubic.on_ack(now, sent, growth, app_limited || is_held_back, rtt);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        let tolerated = CLUSTER_BYTES + self.window() / DELIVERED_PER_LOST;
        // The margin keeps lasting losses above the threshold, and the cap lets a single burst be forgotten soon.
        self.excess_loss = (self.excess_loss + lost_bytes).min(tolerated + CLUSTER_BYTES / 4);
        let is_marked = lost_bytes == 0;
        if is_persistent || is_marked || self.queue == Queue::Standing || self.excess_loss > tolerated {
            self.cubic.on_congestion_event(now, sent, is_persistent, lost_bytes);
        }
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        let limit = self.flight.as_ref().and_then(|flight| flight.limit.bytes());
        self.cubic.window().min(limit.unwrap_or(u64::MAX))
    }

    fn metrics(&self) -> ControllerMetrics {
        self.cubic.metrics()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}
