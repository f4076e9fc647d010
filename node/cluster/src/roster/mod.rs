//! Keeps the [`Roster`] true, and reports where the mesh differs from it.
//!
//! | file | what it does |
//! | --- | --- |
//! | `maintain` | enrols this node; as a leader, records departures and removes nodes by rule |
//! | `commands` | what an operator asks for: remove, revoke, retire, recover |
//! | `lag` | records the live nodes that do not keep up |
//! | `order` | the region that orders changes, and those that are too slow for it |
//! | `orphans` | commits the purges of a group again that was given up |
//! | `shields` | adds learners to the shields while those are busy |
//! | `problems` | the states that need an operator, each with its remedy |

mod commands;
mod lag;
mod maintain;
mod order;
mod orphans;
mod problems;
mod released;
mod shields;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
pub use starling_api::regions::{Order, RegionReport, RegionState};
use starling_base::{clock::next_tick, records::Records};
use starling_proto::{
    NodeId,
    members::{Status, View},
    roster::{Public, Roster},
};
use tokio::{sync::watch, time::Instant};

pub use self::{commands::CommandError, released::Problem};
use crate::{
    gossip::Gossip,
    purges::{Purges, Replication},
    region,
};

const TICK: Duration = Duration::from_secs(1);

pub struct Parts {
    pub replication: Replication,
    pub gossip: Gossip,
    pub purges: Purges,
    pub records: Records,
    pub settings: region::Settings,
    /// The configured peers.
    pub seeds: Vec<String>,
    /// A hash of the services in this node's configuration.
    pub services: watch::Receiver<u64>,
}

/// Clones share their state.
#[derive(Clone)]
pub struct RosterManager(Arc<Inner>);

struct Inner {
    parts: Parts,
    public: Mutex<Option<Public>>,
    /// Since when this node has seen each absent member in its present status.
    absent: Mutex<BTreeMap<NodeId, (Status, Instant)>>,
    /// The problems of the last tick, and when each began.
    problems: Mutex<Vec<(starling_base::problem::Problem, Instant)>>,
}

impl RosterManager {
    pub fn new(parts: Parts) -> Self {
        Self(Arc::new(Inner {
            parts,
            public: Mutex::default(),
            absent: Mutex::default(),
            problems: Mutex::default(),
        }))
    }

    /// Sets what this node's record says about its addresses and listeners.
    pub fn publish(&self, public: Public) {
        *self.0.public.lock() = Some(public);
    }

    /// Runs until it is dropped.
    #[starling_base::boxed]
    pub async fn run(self) {
        let observe = async {
            loop {
                self.note_absences();
                self.0.parts.replication.acks.set_lagging(self.lagging(&self.view()).into_keys().collect());
                self.find_problems().await;
                next_tick(TICK).await;
            }
        };
        tokio::join!(
            observe,
            self.maintain(),
            self.watch_lag(),
            self.watch_speed(),
            self.carry_orphans(),
            self.size_shields()
        );
    }

    /// For how long this node has seen a member dead or stopped.
    pub fn absent_for(&self, node: &NodeId) -> Option<Duration> {
        self.0.absent.lock().get(node).map(|(_, since)| since.elapsed())
    }

    fn note_absences(&self) {
        let (view, mut absent) = (self.view(), self.0.absent.lock());
        absent.retain(|node, (status, _)| view.members.get(node).is_some_and(|now| now.status == *status));
        for (node, member) in view.members.absent() {
            absent.entry(*node).or_insert_with(|| (member.status, Instant::now()));
        }
    }

    fn leads(&self) -> bool {
        self.0.parts.purges.leader() == Some(self.view().me)
    }

    fn view(&self) -> Arc<View> {
        Arc::clone(&self.0.parts.replication.view.borrow())
    }

    fn roster(&self) -> Arc<Roster> {
        Arc::clone(&self.0.parts.replication.roster.borrow())
    }
}

/// Whether a live durable node belongs to the region.
fn has_live_node(view: &View, region: &str) -> bool {
    view.members.of_region(region).any(|(_, member)| member.status.is_in_ring() && member.is_durable())
}
