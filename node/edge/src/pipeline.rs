//! The whole state of an edge: the node, and what routes requests to its functions.

use std::{
    any::Any,
    sync::{Arc, OnceLock, atomic::AtomicBool},
};

use arc_swap::ArcSwap;
use starling_outcomes::demand::Demand;
use starling_proto::Key;
use starling_service::rules::Protection;
use tokio::sync::Semaphore;

use crate::{function::call::Functions, node::Node, wanted::Wanted};

pub(crate) struct Pipeline {
    pub node: Node,
    pub current: ArcSwap<Current>,
    pub demand: Demand<Wanted>,
    pub demand_observer: OnceLock<Box<dyn DemandObserver>>,
    /// Limits the concurrent requests of peers.
    pub peer_places: Arc<Semaphore>,
    /// It is set while the node drains, and refuses the requests of peers.
    pub is_leaving: AtomicBool,
}

/// Counts the same requests as [`Pipeline::demand`], for a program that embeds the edge.
pub(crate) trait DemandObserver: Any + Send + Sync {
    fn observe(&self, key: &Key, example: &dyn Fn() -> Option<Wanted>);
    fn forget_examples(&self);
}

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
