//! Session tickets (RFC 8446 section 2.2) that work at any node. Their keys derive from the cluster secret and the
//! time, so nodes need not exchange them.

use rustls::server::ProducesTickets;
use starling_base::{clock::Clock, secret::ClusterSecret};

/// The key rotation period. Tickets stay valid for one more period.
const PERIOD_MS: u64 = 12 * 3_600_000;
const PERIOD_BYTES: usize = 8;

/// Encrypts tickets, and decrypts those of any node.
#[derive(Debug)]
pub(super) struct Tickets {
    pub secret: ClusterSecret,
    pub clock: Clock,
}

impl Tickets {
    fn seal(&self, plain: &[u8], now_ms: u64) -> Option<Vec<u8>> {
        let period = now_ms / PERIOD_MS;
        let sealed = self.secret.seal(&purpose(period), plain)?;
        Some([&period.to_be_bytes()[..], &sealed].concat())
    }

    fn open(&self, ticket: &[u8], now_ms: u64) -> Option<Vec<u8>> {
        let (period, sealed) = ticket.split_first_chunk::<PERIOD_BYTES>()?;
        let (period, now) = (u64::from_be_bytes(*period), now_ms / PERIOD_MS);
        // The issuer's clock may be slightly ahead.
        let is_good = (now.saturating_sub(1)..=now.saturating_add(1)).contains(&period);
        is_good.then(|| self.secret.open(&purpose(period), sealed))?
    }
}

fn purpose(period: u64) -> String {
    format!("TLS tickets {period}")
}

impl ProducesTickets for Tickets {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        u32::try_from(PERIOD_MS / 1_000).expect("half a day")
    }

    fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        self.seal(plain, self.clock.now_ms())
    }

    fn decrypt(&self, cipher: &[u8]) -> Option<Vec<u8>> {
        self.open(cipher, self.clock.now_ms())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_opens_at_any_node_until_the_period_after_its_own_ends() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("cluster.secret");
        starling_base::identity::write_secret(&file, &"s".repeat(32)).expect("written");
        let node =
            || Tickets { secret: ClusterSecret::read(&file).expect("a secret"), clock: Clock::start() };
        let made_ms = 7 * PERIOD_MS + 5;
        let ticket = node().seal(b"session", made_ms).expect("sealed");
        for (now_ms, opens) in [
            (made_ms, true),
            (made_ms + PERIOD_MS, true),
            (9 * PERIOD_MS - 1, true),
            (9 * PERIOD_MS, false),
            (7 * PERIOD_MS - 1, true),
            (6 * PERIOD_MS - 1, false),
        ] {
            assert_eq!(node().open(&ticket, now_ms).is_some(), opens, "at {now_ms}");
        }
        assert_eq!(node().decrypt(b"short"), None);
    }
}
