//! Asks clients to reconnect once a drain has moved their routes.
//!
//! A drain withdraws its routes when the traffic has left. Requests on a kept connection would follow the node for ever, since the
//! other nodes pass them on.

use std::{sync::Arc, time::Duration};

use starling_anycast::{Routes, Snapshot};
use starling_base::channels::seen;
use starling_flows::Counters;
use starling_front::GracefulClose;
use starling_proto::traffic::DrainStep;
use tokio::time::sleep;

/// Routers converge within this time.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// Closes the connections gracefully, once in each step of a drain in which other nodes pass packets here. Without that sign that
/// routes have moved, the clients would only return.
pub(super) async fn release_clients(routes: Routes, counters: Arc<Counters>, graceful_close: GracefulClose) {
    let received = || counters.tcp_received.get() + counters.quic_received.get();
    let (mut news, mut released_in) = (routes.news(), Vec::new());
    while let Ok(now) = seen(&mut news, |now| steps(now) != released_in).await {
        let (steps, before) = (steps(&now), received());
        if steps.is_empty() {
            released_in = steps;
            continue;
        }
        sleep(CHECK_EVERY).await;
        if received() > before {
            graceful_close.begin();
            released_in = steps;
        }
    }
}

/// The steps of the node's drain and of its PoP's that send traffic away, but have not withdrawn it.
fn steps(now: &Snapshot) -> Vec<DrainStep> {
    let of_pop = now.decision.pop_decision.iter().flat_map(|pop| pop.drains.iter().copied());
    of_pop.chain([now.decision.drain]).filter(|step| step.is_on() && *step != DrainStep::Withdrawn).collect()
}
