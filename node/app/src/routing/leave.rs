//! Moves traffic away before shutdown.

use std::time::Duration;

use starling_anycast::{self as anycast, DrainScope};
use starling_proto::{
    members::{Member, Status},
    traffic::{Drain, PopName},
};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::{CONVERGENCE, Routing, clients, is_near};

/// The longest wait for traffic to stop, without DNS routing.
const STOP_LIMIT: Duration = Duration::from_secs(10);
/// A stopping node signals graceful shutdown, and withdraws after this fraction of its time limit.
const GRACEFUL_SHUTDOWN_DIVISOR: u32 = 4;
/// The time for a PoP's withdrawal to reach the other PoPs.
const GOSSIP_DELAY: Duration = Duration::from_secs(1);
/// The interval for checking the remaining traffic.
const POLL_EVERY: Duration = Duration::from_millis(500);
/// A health-check sidecar has seen the latest routes after this many poll intervals.
const SIDECAR_POLLS: u32 = 3;

/// The durations of the shutdown's steps.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DrainTiming {
    /// The total limit.
    stop_limit: Duration,
    /// The time from the graceful-shutdown community to the withdrawal.
    graceful_shutdown: Duration,
    /// The time until a sidecar has polled.
    pub(super) sidecar_poll: Duration,
    /// The time until cached DNS answers expire, if DNS routes to this PoP.
    dns_ttl: Option<Duration>,
    /// DNS names this node rather than an address of its whole PoP.
    pub(super) has_own_address: bool,
}

impl DrainTiming {
    pub(super) fn new(settings: &anycast::Settings, pop: &PopName, ttl: Duration) -> Self {
        let has_sidecar = settings.bird.is_some() || settings.exabgp.is_some();
        let pause = Duration::from_millis(settings.ask.every_ms);
        let dns_ttl = settings.routes.places.contains_key(pop).then_some(GOSSIP_DELAY + ttl);
        let stop_limit = settings.stop_limit.unwrap_or(STOP_LIMIT + dns_ttl.unwrap_or_default());
        Self {
            stop_limit,
            graceful_shutdown: Duration::from_millis(settings.routes.drain.step_ms)
                .min(stop_limit / GRACEFUL_SHUTDOWN_DIVISOR),
            sidecar_poll: if has_sidecar { pause * SIDECAR_POLLS } else { Duration::ZERO },
            dns_ttl,
            has_own_address: false,
        }
    }
}

impl Routing {
    /// The longest that [`leave`](Self::leave) takes.
    pub fn stop_limit(&self) -> Duration {
        self.routes().map(|_| self.reloader.timing.lock().stop_limit).unwrap_or_default()
    }

    /// Drains within `anycast.stop_limit_ms`. The node signals graceful shutdown, withdraws all routes, and waits for
    /// routers, resolvers and the remaining traffic. It serves requests throughout.
    pub async fn leave(&self) {
        let Some(routes) = self.routes() else { return };
        let timing = *self.reloader.timing.lock();
        let limit = Instant::now() + timing.stop_limit;
        let was_announced = routes.now().is_some_and(|news| news.decision.is_announced);
        if was_announced {
            let asked = routes.drain(DrainScope::Node, Some(Drain { force: true }));
            if timeout_at(limit, asked).await.is_ok() {
                sleep_until(limit.min(Instant::now() + timing.graceful_shutdown)).await;
            }
        } else if timing.dns_ttl.is_some() {
            // Nodes that stop at the same time have announced it by then.
            sleep_until(limit.min(Instant::now() + GOSSIP_DELAY)).await;
        }
        let dns_ttl = timing.dns_ttl.filter(|_| self.changes_answers(timing.has_own_address));
        if timeout_at(limit, routes.leave()).await.is_err() || (!was_announced && dns_ttl.is_none()) {
            return;
        }
        let told = async {
            if let Some(bgp) = &self.reloader.bgp {
                bgp.withdrawn().await;
            }
            // Until then a reconnecting client would return here.
            sleep(timing.sidecar_poll.max(CONVERGENCE).max(dns_ttl.unwrap_or_default())).await;
            self.graceful_close.begin();
            // Requests in flight at the withdrawal still arrive.
            let mut before = None;
            loop {
                let clients = clients(&self.edge);
                if clients.in_flight == 0 && before == Some(clients.requests) {
                    break;
                }
                before = Some(clients.requests);
                sleep(POLL_EVERY).await;
            }
        };
        match timeout_at(limit, told).await {
            Ok(()) => tracing::info!("routes are withdrawn, and traffic is gone"),
            Err(_) => {
                tracing::warn!("routes are withdrawn; traffic still arrives, but the time limit has passed")
            }
        }
    }

    /// Whether DNS sends clients to other addresses when this node goes.
    fn changes_answers(&self, has_own_address: bool) -> bool {
        let view = (self.reloader.view)();
        let Some(me) = view.members.get(&view.me) else { return false };
        let serves = |other: &Member| other.status == Status::Alive && !other.health.draining;
        let is_left =
            view.members.iter().any(|(id, other)| *id != view.me && is_near(me, other) && serves(other));
        let own = PopName::of(&me.profile.ticket.claim);
        if is_left {
            has_own_address
        } else {
            self.weights.borrow().pops.iter().any(|pop| pop.name != own && pop.is_usable())
        }
    }
}
