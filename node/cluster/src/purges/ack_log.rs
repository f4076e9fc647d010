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
    members::{PopMembers, View},
    purge::Version,
    wire::{PopReceipt, Receipt},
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
    /// The PoPs that have acknowledged as a whole, by their digests. A node is in one at most.
    pops: BTreeMap<u64, (Arc<PopMembers>, Progress)>,
    digest_of: BTreeMap<NodeId, u64>,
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
        state.forget_strangers(&self.0.view.borrow());
        drop(state);
        if news {
            self.notify();
        }
    }

    /// Records a position that all live nodes of a PoP have acknowledged.
    pub fn pop_reached(&self, pop: &Arc<PopMembers>, at: Version, now_ms: u64) {
        self.0.state.lock().pop_reached(pop, at, now_ms);
        self.notify();
    }

    /// The local receipt for an entry of this region, or `None` if the log is in another epoch.
    pub fn receipt(&self, of: Version) -> Option<Receipt> {
        let view = Arc::clone(&self.0.view.borrow());
        self.0.state.lock().receipt(of, &view)
    }

    /// The same by PoP.
    pub fn pop_receipt(&self, of: Version) -> Option<PopReceipt> {
        let view = Arc::clone(&self.0.view.borrow());
        self.0.state.lock().pop_receipt(of, &view)
    }

    /// Waits until only dead and lagging nodes lack an entry, or until the deadline.
    pub async fn until_complete(&self, of: Version, deadline: Instant) {
        let mut views = self.0.view.clone();
        let complete = async {
            loop {
                let view = Arc::clone(&views.borrow_and_update());
                tokio::select! {
                    biased;
                    () = self.until_acknowledged(of, &view) => return,
                    Ok(()) = views.changed() => {}
                }
            }
        };
        // The receipt shows whether the time ran out.
        let _ = timeout_at(deadline, complete).await;
    }

    /// Waits for one PoP after another, so that an acknowledgement costs a waiter one look, and not a whole receipt.
    async fn until_acknowledged(&self, of: Version, view: &View) {
        let mut generation = self.0.generation.subscribe();
        let is_awaited = |pop: &PopMembers| {
            let state = self.0.state.lock();
            state.pop_applied_ms(pop, of).is_none()
                && pop.live.iter().any(|node| state.lacks(node, of) && !self.is_lagging(node))
        };
        for pop in view.members.pops() {
            while is_awaited(pop) {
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
        if let Some(digest) = self.digest_of.get(&node).copied() {
            match at.index.cmp(&self.pops[&digest].1.last()) {
                std::cmp::Ordering::Less => self.split(digest),
                // A node's own position may be later than its PoP's, and is then rolled back below.
                _ if self.nodes.get(&node).is_some_and(|own| own.last() > at.index) => {}
                std::cmp::Ordering::Equal => return false,
                std::cmp::Ordering::Greater => {}
            }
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

    fn pop_reached(&mut self, pop: &Arc<PopMembers>, at: Version, now_ms: u64) {
        if !self.enter_epoch(at.epoch) {
            return;
        }
        if !self.pops.contains_key(&pop.digest) {
            for node in &pop.live {
                if let Some(earlier) = self.digest_of.get(node).copied() {
                    self.split(earlier);
                }
                self.digest_of.insert(*node, pop.digest);
            }
        }
        let (_, progress) =
            self.pops.entry(pop.digest).or_insert_with(|| (Arc::clone(pop), Progress::default()));
        if at.index > progress.last() {
            progress.add(at.index, now_ms);
        }
    }

    /// Gives the last position of a PoP to each of its nodes.
    fn split(&mut self, digest: u64) {
        let Some((pop, Progress(mut steps))) = self.pops.remove(&digest) else { return };
        let (index, at_ms) = steps.pop_back().unwrap_or_default();
        for node in &pop.live {
            self.digest_of.remove(node);
            let progress = self.nodes.entry(*node).or_default();
            if index > progress.last() {
                progress.add(index, at_ms);
            }
        }
    }

    /// Keeps the record within the size of the view.
    fn forget_strangers(&mut self, view: &View) {
        if self.digest_of.len() > view.members.len() {
            Vec::from_iter(self.pops.keys().copied()).into_iter().for_each(|digest| self.split(digest));
        }
        if self.nodes.len() > view.members.len() {
            self.nodes.retain(|node, _| view.members.contains_key(node));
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
        let with_pop = self.digest_of.get(node).and_then(|digest| self.pops[digest].1.when(of.index));
        self.nodes.get(node).and_then(|own| own.when(of.index)).into_iter().chain(with_pop).min()
    }

    /// When exactly these live nodes acknowledged an entry as a whole.
    fn pop_applied_ms(&self, pop: &PopMembers, of: Version) -> Option<u64> {
        self.pops.get(&pop.digest)?.1.when(of.index)
    }

    fn receipt(&self, of: Version, view: &View) -> Option<Receipt> {
        self.pop_receipt(of, view)?.expand(&view.members)
    }

    fn pop_receipt(&self, of: Version, view: &View) -> Option<PopReceipt> {
        if of.epoch != self.epoch {
            return None;
        }
        let committed_ms = self.committed.when(of.index);
        let after_ms =
            |when_ms: u64| committed_ms.map_or(0, |committed_ms| when_ms.saturating_sub(committed_ms));
        let mut receipt = PopReceipt::default();
        for pop in view.members.pops() {
            let whole_ms = self.pop_applied_ms(pop, of);
            receipt.pops.extend(whole_ms.map(|when_ms| (pop.digest, after_ms(when_ms))));
            if whole_ms.is_some() && pop.live.len() == pop.all.len() {
                continue;
            }
            for node in &pop.all {
                match (self.applied_ms(node, of), pop.live.binary_search(node).is_ok()) {
                    (_, true) if whole_ms.is_some() => {}
                    (Some(when_ms), _) => receipt.nodes.applied.push((*node, after_ms(when_ms))),
                    (None, true) => receipt.nodes.missing.push(*node),
                    (None, false) => {}
                }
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
