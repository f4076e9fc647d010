//! How the rest of the node supplies and reads the state of rules.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use starling_base::{clock::unix_ms, secret::ClusterSecret};
use starling_proto::{NodeId, wire};
use starling_rules::{challenge::Passes, geo::Geo, list::Lists};

use crate::{
    Edge, Explanation, OverloadSettings, Protection, Services, Simulator,
    function::Functions,
    rules::limiter::{self, Bans},
    types::Request,
};

/// The state of rules, with the functions that its triggers stand for.
#[derive(Clone, Default)]
pub(crate) struct Current {
    pub protection: Arc<Protection>,
    pub functions: Arc<Functions>,
}

impl std::ops::Deref for Current {
    type Target = Protection;

    fn deref(&self) -> &Protection {
        &self.protection
    }
}

impl Edge {
    /// Sets the secret behind passes and the keys of limits, which all nodes must share.
    pub fn protect(&self, secret: &ClusterSecret, overload: OverloadSettings) {
        let (passes, seed) = (Passes(secret.subkey("passes")), u64::from_le_bytes(secret.subkey("limits")));
        self.change_protection(|protection| (protection.passes, protection.seed) = (passes, seed));
        self.0.overload.misses_max.store(overload.misses_max, Relaxed);
    }

    pub fn protection(&self) -> Arc<Protection> {
        Arc::clone(&self.0.protection.load().protection)
    }

    pub fn set_lists(&self, lists: &Lists) {
        self.change_protection(|protection| protection.environment.lists = lists.clone());
    }

    pub fn set_geo(&self, geo: &Geo) {
        self.change_protection(|protection| protection.environment.geo = geo.clone());
    }

    /// [`Geo::locate`] with the current files.
    pub fn locate(&self, address: std::net::IpAddr) -> (Option<(f64, f64)>, u8) {
        self.0.protection.load().environment.geo.locate(address)
    }

    /// Waits until limits have addresses for their lists, and takes them.
    pub async fn bans(&self) -> Bans {
        self.0.limiter.bans().await
    }

    /// Answers [`wire::Call::Counts`].
    pub fn count(&self, counts: &[u8]) -> wire::Reply {
        self.0.limiter.answer(counts, self.0.clock.up_ms())
    }

    /// Whether a node answers, and runs a release that enforces rules.
    pub async fn knows_rules(&self, node: NodeId) -> bool {
        self.rules_level(node).await > 0
    }

    /// The level of the rules that a node enforces; 0 if it does not answer.
    #[doc(hidden)]
    pub async fn rules_level(&self, node: NodeId) -> u8 {
        limiter::rules_level(&self.0, node).await
    }

    /// Caps the body bytes a second that all clients get together. 0 lifts the cap.
    pub fn cap_output(&self, rate: u64) {
        self.0.pacer.output_rate_max.store(rate, Relaxed);
    }

    /// What the rules would do with a request; `None` if no service has its host.
    pub fn explain(&self, request: Request) -> Option<Explanation> {
        Simulator::new(Services::clone(&self.services()), Protection::clone(&self.protection()))
            .explain(request, unix_ms())
    }

    fn change_protection(&self, change: impl Fn(&mut Protection)) {
        self.0.protection.rcu(|known| {
            let mut changed = Current::clone(known);
            change(Arc::make_mut(&mut changed.protection));
            changed
        });
    }
}
