//! Finds the moment at which an agent can exit without breaking a request, and keeps the site up until then.
//!
//! ```text
//!            the earlier requests have ended         all requests have ended
//! serving ------------------------------------> paused ------------------------> exit
//!    ^                                            |
//!    +--------------------------------------------+
//!            some still run after PAUSE_MAX
//! ```
//!
//! While it serves, the nodes use it only if they have no other agent. During a pause they hold the dials that no other agent
//! takes. The nodes say when requests have ended, because only they can tell those from idle connections and endless streams.

use std::{collections::BTreeMap, time::Duration};

use starling_portable::channels::seen;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout, timeout_at},
};

use crate::wire::Round;

/// The requests in progress get at least this long to finish.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// A pause and the start of the next process must fit into the default of `origin.connect_timeout`.
const PAUSE_MAX: Duration = Duration::from_secs(4);
/// The dials that were held during a pause get this long to go through before the next one.
const SERVING_MIN: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Stop {
    pub(super) round: watch::Sender<Round>,
    /// The last drained round of each session. A session stays here after its end, until its last connection has closed.
    drained: watch::Sender<BTreeMap<u64, u32>>,
}

impl Stop {
    pub(super) fn has_begun(&self) -> bool {
        *self.round.borrow() != Round::default()
    }

    pub(super) fn set_drained(&self, session: u64, round: u32) {
        self.drained.send_modify(|drained| {
            drained.insert(session, round);
        });
    }

    pub(super) fn forget(&self, session: u64) {
        self.drained.send_modify(|drained| {
            drained.remove(&session);
        });
    }

    /// Returns when the agent should exit.
    pub(super) async fn drain(&self) {
        let last_pause = Instant::now() + DRAIN_TIMEOUT - PAUSE_MAX;
        let mut number = 1;
        self.round.send_replace(Round { number, is_paused: false });
        loop {
            let _ = timeout_at(last_pause, self.all_drained(number)).await;

            let is_last = Instant::now() >= last_pause;
            number += 1;
            self.round.send_replace(Round { number, is_paused: true });
            if timeout(PAUSE_MAX, self.all_drained(number)).await.is_ok() {
                return;
            }
            if is_last {
                return tracing::warn!("the time for the requests in progress is over");
            }

            self.round.send_replace(Round { number, is_paused: false });
            sleep(SERVING_MIN).await;
        }
    }

    async fn all_drained(&self, round: u32) {
        let mut drained = self.drained.subscribe();
        let _ = seen(&mut drained, |drained| drained.values().all(|last| *last >= round)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stops an agent whose node drains round 1, 2, … at these seconds, and never a later one.
    async fn timeline(drained_at_s: &[u64]) -> String {
        let stop = Stop::default();
        stop.set_drained(7, 0);
        let began = Instant::now();
        let mut steps = Vec::new();
        let node = async {
            for (round, at_s) in (1..).zip(drained_at_s) {
                tokio::time::sleep_until(began + Duration::from_secs(*at_s)).await;
                stop.set_drained(7, round);
            }
        };
        let mut rounds = stop.round.subscribe();
        let record = async {
            while rounds.changed().await.is_ok() {
                let step = if rounds.borrow().is_paused { "pause" } else { "serve" };
                steps.push(format!("{step} {}", began.elapsed().as_secs()));
            }
        };
        tokio::select! {
            () = stop.drain() => {}
            _ = async { tokio::join!(node, record) } => {}
        }
        format!("{}, exit {}", steps.join(", "), began.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn an_agent_serves_while_a_download_runs_and_exits_only_from_a_pause() {
        assert_eq!(timeline(&[20, 21]).await, "serve 0, pause 20, exit 21");
    }

    #[tokio::test(start_paused = true)]
    async fn a_download_that_began_after_the_signal_makes_it_serve_again() {
        assert_eq!(timeline(&[1, 15, 16]).await, "serve 0, pause 1, serve 5, pause 15, exit 16");
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_never_ends_gets_thirty_seconds() {
        assert_eq!(timeline(&[]).await, "serve 0, pause 26, exit 30");
    }
}
