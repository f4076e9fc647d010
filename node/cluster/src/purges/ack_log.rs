//! Step 5: records when each node acknowledged each entry of this region's log.
//!
//! Every node keeps an [`AckLog`]. The leader's is complete, because it receives the responses to its pushes. A time is
//! the moment at which this node learnt of the acknowledgement, in milliseconds of its monotonic clock.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use parking_lot::Mutex;
use starling_proto::{
    NodeId,
    members::{Status, View},
    purge::Version,
    wire::Receipt,
};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

/// Times are kept for this many recent entries.
const ENTRIES_MAX: u64 = 4_096;
/// The limit of times kept per node.
const STEPS_MAX: usize = 1_024;

/// Clones share their state.
#[derive(Clone)]
pub struct AckLog(Arc<Inner>);

struct Inner {
    state: Mutex<Acks>,
    /// The live nodes for which no receipt waits.
    lagging: Mutex<BTreeSet<NodeId>>,
    /// Increases whenever a node advances.
    generation: watch::Sender<u64>,
    view: watch::Receiver<Arc<View>>,
}

/// Each node's progress through the log.
#[derive(Debug, Default)]
struct Acks {
    epoch: u64,
    committed: Progress,
    nodes: BTreeMap<NodeId, Progress>,
}

/// Log positions, and when each was first known to be reached. Both ascend.
#[derive(Debug, Default)]
struct Progress(VecDeque<(u64, u64)>);

impl AckLog {
    pub fn new(view: watch::Receiver<Arc<View>>) -> Self {
        Self(Arc::new(Inner {
            state: Mutex::default(),
            lagging: Mutex::default(),
            generation: watch::Sender::new(0),
            view,
        }))
    }

    /// The log is committed up to here.
    pub fn committed(&self, at: Version, now_ms: u64) {
        self.0.state.lock().commit(at, now_ms);
    }

    /// Records this node's applied position, which implies a commit.
    pub fn applied_here(&self, at: Version, now_ms: u64) {
        let me = self.0.view.borrow().me;
        let mut state = self.0.state.lock();
        state.commit(at, now_ms);
        state.reach(me, at, now_ms);
        drop(state);
        self.notify();
    }

    /// Records the applied positions of these nodes.
    pub fn reached(&self, nodes: impl IntoIterator<Item = (NodeId, Version)>, now_ms: u64) {
        let mut state = self.0.state.lock();
        // Every report must be recorded, so this must not short-circuit.
        let news = nodes.into_iter().fold(false, |news, (node, at)| state.reach(node, at, now_ms) | news);
        let is_crowded = state.nodes.len() > self.0.view.borrow().members.len();
        if is_crowded {
            let view = self.0.view.borrow();
            state.nodes.retain(|node, _| view.members.contains_key(node));
        }
        drop(state);
        if news {
            self.notify();
        }
    }

    /// The local receipt for an entry of this region, or `None` if the log is in another epoch.
    pub fn receipt(&self, of: Version) -> Option<Receipt> {
        let view = Arc::clone(&self.0.view.borrow());
        self.0.state.lock().receipt(of, &view)
    }

    /// Like [`receipt`](Self::receipt), but waits until only dead and lagging nodes are missing, or until the deadline.
    pub async fn when_complete(&self, of: Version, deadline: Instant) -> Option<Receipt> {
        let mut view = self.0.view.clone();
        loop {
            view.borrow_and_update();
            let receipt = self.receipt(of)?;
            if receipt.missing.iter().all(|node| self.is_lagging(node)) {
                return Some(receipt);
            }
            let news = async {
                tokio::select! {
                    () = self.when_acknowledged(of, &receipt.missing) => true,
                    changed = view.changed() => changed.is_ok(),
                }
            };
            if timeout_at(deadline, news).await != Ok(true) {
                return self.receipt(of);
            }
        }
    }

    /// Waits for one node after another, so that an acknowledgement costs a waiter one look, and not a whole receipt.
    async fn when_acknowledged(&self, of: Version, nodes: &[NodeId]) {
        let mut generation = self.0.generation.subscribe();
        let is_awaited = |node: &NodeId| !self.is_lagging(node) && self.0.state.lock().lacks(node, of);
        for node in nodes {
            while is_awaited(node) {
                generation.changed().await.expect("the log holds the sender");
            }
        }
    }

    pub fn is_lagging(&self, node: &NodeId) -> bool {
        self.0.lagging.lock().contains(node)
    }

    pub fn set_lagging(&self, nodes: BTreeSet<NodeId>) {
        if std::mem::replace(&mut *self.0.lagging.lock(), nodes.clone()) != nodes {
            self.notify();
        }
    }

    fn notify(&self) {
        self.0.generation.send_modify(|generation| *generation += 1);
    }
}

impl Acks {
    fn commit(&mut self, at: Version, now_ms: u64) {
        if self.enter_epoch(at.epoch) && at.index > self.committed.last() {
            self.committed.add(at.index, now_ms);
        }
    }

    /// Returns whether the position is new.
    fn reach(&mut self, node: NodeId, at: Version, now_ms: u64) -> bool {
        if !self.enter_epoch(at.epoch) {
            return false;
        }
        let progress = self.nodes.entry(node).or_default();
        match at.index.cmp(&progress.last()) {
            std::cmp::Ordering::Equal => false,
            std::cmp::Ordering::Less => {
                // The node's disk was rolled back, so the lost entries no longer count as applied.
                progress.roll_back(at.index);
                false
            }
            std::cmp::Ordering::Greater => {
                progress.add(at.index, now_ms);
                true
            }
        }
    }

    /// Returns whether this is the current epoch. A later epoch resets the record.
    fn enter_epoch(&mut self, epoch: u64) -> bool {
        if epoch > self.epoch {
            *self = Self { epoch, ..Self::default() };
        }
        epoch == self.epoch
    }

    /// Whether a node has yet to acknowledge an entry. No node acknowledges one of another epoch.
    fn lacks(&self, node: &NodeId, of: Version) -> bool {
        of.epoch == self.epoch && self.applied_ms(node, of).is_none()
    }

    fn applied_ms(&self, node: &NodeId, of: Version) -> Option<u64> {
        self.nodes.get(node)?.when(of.index)
    }

    fn receipt(&self, of: Version, view: &View) -> Option<Receipt> {
        if of.epoch != self.epoch {
            return None;
        }
        let committed_ms = self.committed.when(of.index);
        let mut receipt = Receipt::default();
        for (node, member) in &view.members {
            match (self.applied_ms(node, of), member.status) {
                (Some(when_ms), _) => {
                    let after_ms =
                        committed_ms.map_or(0, |committed_ms| when_ms.saturating_sub(committed_ms));
                    receipt.applied.push((*node, after_ms));
                }
                (None, Status::Alive | Status::Suspect) => receipt.missing.push(*node),
                (None, Status::Dead | Status::Left) => {}
            }
        }
        Some(receipt)
    }
}

impl Progress {
    fn last(&self) -> u64 {
        self.0.back().map_or(0, |(index, _)| *index)
    }

    fn add(&mut self, index: u64, now_ms: u64) {
        self.0.push_back((index, now_ms));
        let oldest = index.saturating_sub(ENTRIES_MAX);
        while self.0.len() > STEPS_MAX || self.0.front().is_some_and(|(index, _)| *index < oldest) {
            self.0.pop_front();
        }
    }

    fn roll_back(&mut self, to: u64) {
        // The first step past this position bounds the time at which the node reached it.
        let mut when_ms = None;
        while self.last() > to {
            when_ms = self.0.pop_back().map(|(_, at_ms)| at_ms);
        }
        if let Some(when_ms) = when_ms.filter(|_| self.last() < to) {
            self.0.push_back((to, when_ms));
        }
    }

    /// The earliest retained time at which this position was reached, if it was.
    fn when(&self, index: u64) -> Option<u64> {
        let first = self.0.partition_point(|(reached, _)| *reached < index);
        self.0.get(first).map(|(_, at_ms)| *at_ms)
    }
}

#[cfg(test)]
mod tests;
