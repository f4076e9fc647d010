//! Remembers who has sent `CONNECT`.
//!
//! An application that takes the node for its proxy sends `CONNECT` to purge an `https://` URL, and MediaWiki ignores the
//! refusal. Scanners for open proxies send it all day, so the table and the lines in the log are bounded.

use std::{collections::HashMap, net::IpAddr, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::Counters;

const CLIENTS_MAX: usize = 1_024;
/// A client is remembered for this long after its latest `CONNECT`.
const RETENTION: Duration = Duration::from_secs(3_600);
/// The log gets at most one line in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct RefusedConnects(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    latest: HashMap<IpAddr, Instant>,
    logged: Option<Instant>,
}

impl RefusedConnects {
    pub(crate) fn record(&self, client: IpAddr) {
        let client = client.to_canonical();
        let is_logged = self.0.lock().insert(client, Instant::now());
        if is_logged {
            tracing::info!(%client, "refused a CONNECT request, because the node is no forward proxy");
        }
    }
}

impl Table {
    /// Returns whether the log has room for a line.
    fn insert(&mut self, client: IpAddr, now: Instant) -> bool {
        self.latest.insert(client, now);
        if self.latest.len() > CLIENTS_MAX
            && let Some((&oldest, _)) = self.latest.iter().min_by_key(|(_, at)| **at)
        {
            self.latest.remove(&oldest);
        }

        let has_room = self.logged.is_none_or(|at| now.duration_since(at) >= LOG_INTERVAL);
        if has_room {
            self.logged = Some(now);
        }
        has_room
    }

    fn recent(&self, now: Instant) -> Vec<IpAddr> {
        let recent = self.latest.iter().filter(|(_, at)| now.duration_since(**at) < RETENTION);
        let mut clients: Vec<_> = recent.map(|(client, _)| *client).collect();
        clients.sort_unstable();
        clients
    }
}

impl Counters {
    /// The clients whose `CONNECT` was refused within the last hour, sorted.
    #[doc(hidden)]
    pub fn clients_of_refused_connects(&self) -> Vec<IpAddr> {
        self.refused_connects.0.lock().recent(Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn a_flood_fills_neither_the_table_nor_the_log_and_is_forgotten() {
        let mut table = Table::default();
        let start = Instant::now();
        let client = |number: u32| IpAddr::from(Ipv4Addr::from(number));
        let at = |number: u32| start + Duration::from_millis(10) * number;

        let lines = (0..3_000).filter(|number| table.insert(client(*number), at(*number))).count();
        assert_eq!(lines, 3);
        assert_eq!(table.recent(at(3_000)), Vec::from_iter((3_000 - CLIENTS_MAX as u32..3_000).map(client)));
        assert_eq!(table.recent(at(2_998) + RETENTION), [client(2_999)]);
    }
}
