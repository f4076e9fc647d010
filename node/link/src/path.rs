//! Measures the round trip, loss and rate of the path to a peer, from what TCP and QUIC count anyway.

use std::time::{Duration, Instant};

use starling_base::tcp;

/// A QUIC connection is sampled at this interval.
pub(super) const SAMPLE_EVERY: Duration = Duration::from_secs(1);
/// The time constants of the moving averages, in seconds.
const RATE_S: f64 = 3.0;
const LOSS_S: f64 = 60.0;
/// Loss is a share of at least this many packets, so that one lost ping does not look like an outage.
const PACKETS_MIN: f64 = 100.0;

/// The path to a peer, as this node sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct PathStats {
    pub rtt: Option<Duration>,
    /// The share of this node's packets that were lost, over about a minute.
    pub loss: f64,
    /// The rates of the last few seconds.
    pub in_bytes_per_s: u64,
    pub out_bytes_per_s: u64,
    /// Whether fetches take QUIC because TCP fails.
    pub is_fallback: bool,
}

/// The totals of one connection, which wrap around.
#[derive(Clone, Copy, Default)]
pub(super) struct Sample {
    rtt: Duration,
    sent: u32,
    lost: u32,
}

impl Sample {
    pub(super) fn of_tcp(info: tcp::Info) -> Self {
        Self { rtt: info.rtt, sent: info.sent, lost: info.repeated }
    }

    pub(super) fn of_quic(connection: &quinn::Connection) -> Self {
        let path = connection.stats().path;
        Self { rtt: path.rtt, sent: path.sent_packets as u32, lost: path.lost_packets as u32 }
    }
}

#[derive(Default)]
pub(super) struct Path {
    rtt: Option<Duration>,
    sent: f64,
    lost: f64,
    /// Inbound and outbound.
    bytes: [u64; 2],
    rates: [f64; 2],
    ticked: Option<Instant>,
}

impl Path {
    /// Adds what a connection has sent since its `last` sample.
    pub(super) fn add(&mut self, last: &mut Sample, now: Sample) {
        if now.sent != last.sent {
            self.rtt = Some(self.rtt.map_or(now.rtt, |rtt| (3 * rtt + now.rtt) / 4));
        }
        self.sent += f64::from(now.sent.wrapping_sub(last.sent));
        self.lost += f64::from(now.lost.wrapping_sub(last.lost));
        *last = now;
    }

    /// Advances the averages, given the totals of bytes received and sent.
    pub(super) fn tick(&mut self, now: Instant, bytes: [u64; 2]) {
        let passed = self.ticked.replace(now).map_or(SAMPLE_EVERY, |before| now - before);
        let seconds = passed.as_secs_f64().max(0.001);
        for ((rate, before), bytes) in self.rates.iter_mut().zip(self.bytes).zip(bytes) {
            *rate += ((bytes - before) as f64 / seconds - *rate) * (1.0 - (-seconds / RATE_S).exp());
        }
        self.bytes = bytes;
        let kept = (-seconds / LOSS_S).exp();
        self.sent *= kept;
        self.lost *= kept;
    }

    pub(super) fn rtt(&self) -> Option<Duration> {
        self.rtt
    }

    pub(super) fn stats(&self, is_fallback: bool) -> PathStats {
        let [in_bytes_per_s, out_bytes_per_s] = self.rates.map(|rate| rate.round() as u64);
        let loss = (self.lost / self.sent.max(PACKETS_MIN)).min(1.0);
        PathStats { rtt: self.rtt, loss, in_bytes_per_s, out_bytes_per_s, is_fallback }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_averages_follow_the_traffic_and_fade_after_it() {
        let (mut path, mut last, start) = (Path::default(), Sample::default(), Instant::now());
        let rtt = Duration::from_millis(100);
        for second in 1..=60 {
            path.add(&mut last, Sample { rtt, sent: 1_000 * second, lost: 10 * second });
            path.tick(start + second * SAMPLE_EVERY, [0, 5_000 * u64::from(second)]);
        }
        let stats = path.stats(false);
        assert_eq!((stats.rtt, stats.in_bytes_per_s, stats.out_bytes_per_s), (Some(rtt), 0, 5_000));
        assert!((stats.loss - 0.01).abs() < 1e-6);
        path.tick(start + 1_000 * SAMPLE_EVERY, path.bytes);
        assert!(path.stats(false).loss < 1e-4 && path.stats(false).out_bytes_per_s == 0);
    }
}
