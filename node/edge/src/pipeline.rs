//! The whole state of an edge: the node, and what routes requests to its functions.

use std::sync::{Arc, atomic::AtomicBool};

use arc_swap::ArcSwap;
use starling_outcomes::demand::Demand;
use starling_service::rules::Protection;
use tokio::sync::Semaphore;

use crate::{function::call::Functions, node::Node, released::ReleasedDemand, wanted::Wanted};

pub(crate) struct Pipeline {
    pub node: Node,
    pub current: ArcSwap<Current>,
    pub demand: Demand<Wanted>,
    pub released_demand: ReleasedDemand,
    /// Limits the concurrent requests of peers.
    pub peer_places: Arc<Semaphore>,
    /// It is set while the node drains, and refuses the requests of peers.
    pub is_leaving: AtomicBool,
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
