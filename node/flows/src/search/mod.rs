//! Finds the node that has a TCP connection, and decides where its packets go. It does no I/O.
//!
//! ```text
//!                      ┌─ a node claims it ─► Owned ── that node is gone ─┐
//!  a packet ─► Sought ─┤                                                  ▼
//!                      ├─ all nodes deny it or stay silent ─────────► Unclaimed
//!                      └─ the budget ends ─► forgotten, and its packets are dropped
//! ```

mod budget;
mod question;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    time::{Duration, Instant},
};

use bytes::Bytes;

use self::{budget::Budget, question::Question};
use crate::{
    message::{Claims, FLOWS_PER_QUESTION},
    packet::Flow,
    peers::{Peers, Tag},
};

/// The interval of [`Search::step`] while a search runs. Connections that arrive within it share a question.
pub(crate) const STEP_EVERY: Duration = Duration::from_millis(10);
/// An owner is forgotten after this time without a packet. The client may then use its port for a connection to another node.
const OWNED_KEPT: Duration = Duration::from_secs(10);
const UNCLAIMED_KEPT: Duration = Duration::from_secs(1);
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// A node that has claimed a connection is asked first for this long.
const LIKELY_KEPT: Duration = Duration::from_secs(5);
/// A connection waits this long for the budget to allow its question.
const QUEUE_TIMEOUT: Duration = Duration::from_millis(500);
const QUEUED_MAX: usize = 16_384;
/// Each takes about 130 bytes.
const FLOWS_MAX: usize = 200_000;
const HELD_BYTES_MAX: usize = 16 << 20;
const HELD_PACKETS_PER_FLOW_MAX: usize = 256;

/// What the caller is to do.
#[derive(Debug, PartialEq)]
pub(crate) enum Action {
    Pass {
        to: Tag,
        packet: Bytes,
    },
    /// Give the packet to this machine's stack, which resets the client.
    Return(Bytes),
    /// Count packets that were dropped.
    Dropped(usize),
    /// Send a question, which costs `bytes` with its answer.
    Ask {
        to: Tag,
        number: u32,
        flows: Vec<Flow>,
        bytes: usize,
    },
}

enum State {
    Sought { held: Vec<Bytes> },
    Owned { owner: Tag, used: Instant },
    Unclaimed { since: Instant },
}

pub(crate) struct Search {
    flows: HashMap<Flow, State>,
    held_bytes: usize,
    /// The sought connections that are in no question yet, each with its arrival.
    queue: VecDeque<(Flow, Instant)>,
    questions: BTreeMap<u32, Question>,
    last_number: u32,
    /// The last claim of each node.
    claims: HashMap<Tag, Instant>,
    budget: Budget,
    swept: Instant,
    owned_count: usize,
    actions: Vec<Action>,
}

impl Search {
    /// Questions are numbered from `first_number`, so that an answer to another process matches none.
    pub fn new(search_rate: u64, first_number: u32, now: Instant) -> Self {
        Self {
            flows: HashMap::new(),
            held_bytes: 0,
            queue: VecDeque::new(),
            questions: BTreeMap::new(),
            last_number: first_number,
            claims: HashMap::new(),
            budget: Budget::new(search_rate, now),
            swept: now,
            owned_count: 0,
            actions: Vec::new(),
        }
    }

    /// What the calls since the last one have decided, in order.
    pub fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    pub fn is_searching(&self) -> bool {
        !self.queue.is_empty() || !self.questions.is_empty()
    }

    /// The connections with a known owner, as of the last second.
    pub fn owned_count(&self) -> usize {
        self.owned_count
    }

    /// Takes a packet for which this machine has no connection.
    pub fn add_packet(&mut self, flow: Flow, packet: Bytes, peers: &Peers, now: Instant) {
        let has_room = self.held_bytes + packet.len() <= HELD_BYTES_MAX;
        let may_seek = has_room && self.queue.len() < QUEUED_MAX && self.flows.len() < FLOWS_MAX;
        match self.flows.get_mut(&flow) {
            Some(State::Owned { owner, used }) if peers.0.get(owner).is_some_and(|peer| !peer.is_gone()) => {
                *used = now;
                self.actions.push(Action::Pass { to: *owner, packet });
            }
            Some(state @ State::Owned { .. }) => {
                *state = State::Unclaimed { since: now };
                self.actions.push(Action::Return(packet));
            }
            Some(State::Unclaimed { .. }) => self.actions.push(Action::Return(packet)),
            Some(State::Sought { held }) if has_room && held.len() < HELD_PACKETS_PER_FLOW_MAX => {
                self.budget.note_stray(packet.len());
                self.held_bytes += packet.len();
                held.push(packet);
            }
            None if may_seek => {
                self.budget.note_stray(packet.len());
                self.held_bytes += packet.len();
                self.flows.insert(flow, State::Sought { held: vec![packet] });
                self.queue.push_back((flow, now));
            }
            Some(State::Sought { .. }) | None => {
                self.budget.note_stray(packet.len());
                self.actions.push(Action::Dropped(1));
            }
        }
    }

    pub fn add_answer(&mut self, from: Tag, number: u32, claims: Claims, now: Instant) {
        let Some(question) = self.questions.get_mut(&number) else { return };
        let overruled = question.select(claims.open & question.only_closing);
        for flow in question.take_answer(from, claims, now) {
            self.claims.insert(from, now);
            let held = self.settle(flow, Some(State::Owned { owner: from, used: now }));
            self.actions.extend(held.into_iter().map(|packet| Action::Pass { to: from, packet }));
        }
        for flow in overruled {
            if let Some(State::Owned { owner, .. }) = self.flows.get_mut(&flow) {
                *owner = from;
            }
        }
    }

    /// Ends, repeats and begins questions.
    pub fn step(&mut self, peers: &Peers, now: Instant) {
        self.budget.fill(now);
        if now - self.swept >= SWEEP_EVERY {
            self.sweep(now);
        }
        let over = Vec::from_iter(self.questions.extract_if(.., |_, question| question.is_over(peers, now)));
        for (_, question) in over {
            self.end(&question, peers, now);
        }
        while let Some((flow, _)) = self.queue.pop_front_if(|(_, arrived)| now - *arrived >= QUEUE_TIMEOUT) {
            self.forget(flow);
        }

        // Running questions come first, since an unfinished one has wasted its bytes.
        let numbers = Vec::from_iter(self.questions.keys().copied());
        let mut has_budget = numbers.into_iter().all(|number| self.ask(number, now));
        let likely = Vec::from_iter(self.claims.keys().copied());
        while has_budget && !self.queue.is_empty() {
            let count = self.queue.len().min(FLOWS_PER_QUESTION);
            let flows = self.queue.drain(..count).map(|(flow, _)| flow).collect();
            self.last_number = self.last_number.wrapping_add(1);
            self.questions.insert(self.last_number, Question::new(flows, peers, &likely, now));
            has_budget = self.ask(self.last_number, now);
        }
    }

    /// Sends a question to the nodes that are due. Returns whether the budget allowed all.
    fn ask(&mut self, number: u32, now: Instant) -> bool {
        let question = self.questions.get_mut(&number).expect("the question runs");
        let bytes = question.exchange_bytes();
        for awaited in question.awaited.iter_mut().filter(|one| one.is_due(now)) {
            if !self.budget.take(bytes) {
                return false;
            }
            awaited.note_asked(now);
            question.spent_bytes += bytes;
            self.actions.push(Action::Ask { to: awaited.node, number, flows: question.flows.clone(), bytes });
        }
        true
    }

    fn end(&mut self, question: &Question, peers: &Peers, now: Instant) {
        let was_thorough = question.was_thorough(peers);
        if question.unowned != 0 && was_thorough {
            for peer in question.awaited.iter().filter_map(|silent| peers.0.get(&silent.node)) {
                peer.note_no_answer();
            }
        }
        let unowned = question.select(question.unowned);
        let count = question.flows.len();
        self.budget.refund(question.spent_bytes * (count - unowned.len()) / count);
        for flow in unowned {
            if was_thorough {
                let held = self.settle(flow, Some(State::Unclaimed { since: now }));
                self.actions.extend(held.into_iter().map(Action::Return));
            } else {
                self.forget(flow);
            }
        }
    }

    /// Gives up a search without a verdict. A real client sends its packets again.
    fn forget(&mut self, flow: Flow) {
        let held = self.settle(flow, None);
        self.actions.push(Action::Dropped(held.len()));
    }

    /// Ends the search for a connection, and returns its packets.
    fn settle(&mut self, flow: Flow, state: Option<State>) -> Vec<Bytes> {
        let former = match state {
            Some(state) => self.flows.insert(flow, state),
            None => self.flows.remove(&flow),
        };
        let Some(State::Sought { held }) = former else { unreachable!("only this function ends a search") };
        self.held_bytes -= held.iter().map(Bytes::len).sum::<usize>();
        held
    }

    fn sweep(&mut self, now: Instant) {
        self.swept = now;
        self.claims.retain(|_, claimed| now - *claimed < LIKELY_KEPT);
        self.flows.retain(|_, state| match state {
            State::Sought { .. } => true,
            State::Owned { used, .. } => now - *used < OWNED_KEPT,
            State::Unclaimed { since } => now - *since < UNCLAIMED_KEPT,
        });
        self.flows.shrink_to(2 * self.flows.len());
        self.owned_count = self.flows.values().filter(|state| matches!(state, State::Owned { .. })).count();
    }
}
