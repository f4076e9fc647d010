//! One node: its `Members`, and what the node does for it.

use std::{collections::BTreeMap, rc::Rc, sync::Arc};

use super::{
    Directory, Greeting, PeerMessage,
    message::{bytes_of, state_bytes, summary_bytes},
};
use crate::{
    NodeId, UnixMs,
    members::{self, Health, Load, Members, NodeState, Output, Own, Status},
    sim::{Effect, Input, Machine, Micros, Node, Rng},
    wire::{Call, Gossip, Hello, Reply},
};

/// A simulated node's behaviour.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerSettings {
    /// Failure detection settings.
    pub members: members::Settings,
    /// Requests that each node sends to others of its PoP, per second: what notices a bad path first.
    pub requests_per_s: u32,
    /// The request timeout.
    pub ack_timeout_ms: u64,
    /// Whether it stores other PoPs' summaries. It relays them either way.
    pub hears_world: bool,
}

impl Default for PeerSettings {
    fn default() -> Self {
        Self {
            members: members::Settings::default(),
            requests_per_s: 10,
            ack_timeout_ms: 1_000,
            hears_world: true,
        }
    }
}

/// A change in a neighbour's status, as one node sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatusChange {
    pub at: Micros,
    pub about: Node,
    pub to: Status,
}

/// A simulated node.
pub struct Peer {
    me: Node,
    directory: Rc<Directory>,
    settings: Rc<PeerSettings>,
    members: Members,
    rng: Rng,
    state_bytes: u32,
    /// Encoded length of summaries with as many roster entries.
    summary_bytes: BTreeMap<usize, u32>,
    next_summary_ms: UnixMs,
    /// The node it greets at startup, like `--peer`.
    seed: Option<Node>,
    /// The nodes of its PoP, as it sees them.
    shown: BTreeMap<Node, Status>,
    turns: Vec<StatusChange>,
    asked: BTreeMap<u32, PendingCall>,
    next_number: u32,
    is_leaving: bool,
}

/// A request in flight.
#[derive(Clone, Copy)]
struct PendingCall {
    to: Node,
    at: Micros,
    why: Purpose,
}

#[derive(Clone, Copy)]
enum Purpose {
    /// Simulates a client request.
    Request,
    /// For `Members`.
    Probe { target: NodeId, via: Option<NodeId> },
    /// For another node, which asked with this number.
    IndirectProbe { requester: Node, number: u32, target: NodeId },
}

/// Roster entries per greeting.
const ROSTER_MAX: usize = 1_000;
const BEAT: u32 = 0;
const REQUEST: u32 = 1;
/// Timer tokens from this value up are request timeouts.
const QUESTIONS: u32 = 16;

type Effects = Vec<Effect<PeerMessage>>;

impl Peer {
    /// A node that starts now, and greets `seed` if it is named one.
    pub fn new(
        me: Node,
        directory: Rc<Directory>,
        settings: Rc<PeerSettings>,
        seed: Option<Node>,
        now: Micros,
    ) -> Self {
        let members =
            Members::new(directory.profile(me, now), settings.members.clone(), Directory::unix_ms(now));
        Self {
            me,
            members,
            rng: Rng::new(u64::from(me) << 32 | now),
            directory,
            settings,
            state_bytes: 0,
            summary_bytes: BTreeMap::new(),
            next_summary_ms: 0,
            seed,
            shown: BTreeMap::new(),
            turns: Vec::new(),
            asked: BTreeMap::new(),
            next_number: QUESTIONS,
            is_leaving: false,
        }
    }

    /// Its view of the mesh.
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// How it sees the nodes of its PoP that it knows.
    pub fn shown(&self) -> &BTreeMap<Node, Status> {
        &self.shown
    }

    /// All status changes of its neighbours, in order.
    pub fn turns(&self) -> &[StatusChange] {
        &self.turns
    }

    /// Announces its departure.
    pub fn leave(&mut self, out: &mut Effects) {
        self.is_leaving = true;
        let state = self.members.leave();
        self.publish_state(state, out);
    }

    fn beat(&mut self, now: Micros, out: &mut Effects) {
        let now_ms = Directory::unix_ms(now);
        self.feed(members::Input::Tick, now, out);
        if !self.is_leaving {
            let load =
                Load { in_flight: 12, requests_per_s: 900, bytes_per_s: 80_000_000, ..Load::default() };
            let health =
                Health { ready: true, draining: false, origins_ok: true, disk_ok: true, fenced: true };
            let state = self.members.heartbeat(Own { load, health, ..Own::default() }, now_ms);
            if self.members.is_heartbeat_due() {
                self.publish_state(state, out);
            }
        }
        if now_ms >= self.next_summary_ms && self.members.is_speaker() {
            self.next_summary_ms = now_ms + self.settings.members.summary_ms;
            let summary = Arc::new(self.members.summary(false));
            let bytes =
                *self.summary_bytes.entry(summary.roster.len()).or_insert_with(|| summary_bytes(&summary));
            let message = Rc::new(PeerMessage::Summary(self.directory.id(self.me), summary));
            out.push(Effect::Publish { topic: self.directory.world_topic, message, bytes });
        }
        out.push(Effect::Timer { after: self.settings.members.heartbeat_ms * 1_000, token: BEAT });
    }

    fn publish_state(&mut self, state: NodeState, out: &mut Effects) {
        if self.state_bytes == 0 {
            self.state_bytes = state_bytes(&state);
        }
        let topic = self.directory.pop_topic(self.me);
        out.push(Effect::Publish {
            topic,
            message: Rc::new(PeerMessage::State(Box::new(state))),
            bytes: self.state_bytes,
        });
    }

    fn request(&mut self, now: Micros, out: &mut Effects) {
        let there: Vec<Node> = self
            .shown
            .iter()
            .filter(|(_, status)| **status == Status::Alive)
            .map(|(node, _)| *node)
            .collect();
        if !there.is_empty() {
            let to = there[self.rng.below(there.len() as u64) as usize];
            self.ask(to, Call::Ping, Purpose::Request, now, out);
        }
        let after = 1_000_000 / Micros::from(self.settings.requests_per_s.max(1));
        out.push(Effect::Timer { after: after / 2 + self.rng.below(after), token: REQUEST });
    }

    /// Greets a node, with a roster only if `tells_roster`.
    fn greet(&self, to: Node, why: Greeting, tells_roster: bool, now: Micros, out: &mut Effects) {
        let roster = match tells_roster {
            true => self.members.roster(ROSTER_MAX, Directory::unix_ms(now)),
            false => Vec::new(),
        };
        let hello = Hello { state: self.members.state().clone(), roster };
        let bytes = bytes_of(&hello);
        out.push(Effect::Send { to, message: Rc::new(PeerMessage::Hello(Box::new(hello), why)), bytes });
    }

    fn feed(&mut self, input: members::Input, now: Micros, out: &mut Effects) {
        for output in self.members.handle(input, Directory::unix_ms(now)) {
            self.carry_out(output, now, out);
        }
    }

    fn carry_out(&mut self, output: Output, now: Micros, out: &mut Effects) {
        match output {
            Output::Probe { target, via: None } => {
                if let Some(to) = self.directory.node(&target) {
                    self.ask(to, Call::Ping, Purpose::Probe { target, via: None }, now, out);
                }
            }
            Output::Probe { target, via: Some(via) } => {
                if let Some(to) = self.directory.node(&via) {
                    self.ask(to, Call::PingFor(target), Purpose::Probe { target, via: Some(via) }, now, out);
                }
            }
            Output::Greet { node, .. } => {
                if let Some(to) = self.directory.node(&node) {
                    self.greet(to, Greeting::Meeting, false, now, out);
                }
            }
            Output::Turned { node, to, .. } => {
                let about =
                    self.directory.node(&node).filter(|about| self.directory.are_neighbours(self.me, *about));
                if let Some(about) = about {
                    self.shown.insert(about, to);
                    self.turns.push(StatusChange { at: now, about, to });
                }
            }
            Output::Forgotten(node) => {
                self.directory.node(&node).map(|node| self.shown.remove(&node));
            }
            Output::Silent(nodes) => {
                let (topic, bytes) =
                    (self.directory.pop_topic(self.me), bytes_of(&Gossip::Silent(nodes.clone())));
                out.push(Effect::Publish { topic, message: Rc::new(PeerMessage::Silent(nodes)), bytes });
            }
            Output::Changed | Output::Notice(_) => {}
        }
    }

    fn ask(&mut self, to: Node, call: Call, why: Purpose, now: Micros, out: &mut Effects) {
        let number = self.next_number;
        self.next_number = self.next_number.checked_add(1).unwrap_or(QUESTIONS);
        self.asked.insert(number, PendingCall { to, at: now, why });
        // An indirect probe takes two round trips.
        let waits = if matches!(call, Call::PingFor(_)) { 2 } else { 1 };
        let bytes = bytes_of(&call);
        out.push(Effect::Send { to, message: Rc::new(PeerMessage::Call(number, call)), bytes });
        out.push(Effect::Timer { after: waits * self.settings.ack_timeout_ms * 1_000, token: number });
    }

    /// Completes a request that was answered, refused or timed out.
    fn asked(&mut self, number: u32, answer: Option<&Reply>, refused: bool, now: Micros, out: &mut Effects) {
        let Some(PendingCall { to, at, why }) = self.asked.remove(&number) else { return };
        let took_us = answer.map(|_| (now - at) as u32);
        let input = match why {
            Purpose::Request => match took_us {
                Some(took_us) => members::Input::LinkOk { node: self.directory.id(to), took_us },
                None => members::Input::LinkFailed { node: self.directory.id(to), refused },
            },
            Purpose::Probe { target, via } => {
                let was_there = via.is_none() || matches!(answer, Some(Reply::PongOf(_, true)));
                members::Input::Probed { target, via, took_us: took_us.filter(|_| was_there) }
            }
            Purpose::IndirectProbe { requester, number, target } => {
                return reply(requester, number, Reply::PongOf(target, answer.is_some()), out);
            }
        };
        self.feed(input, now, out);
    }

    fn on_message(&mut self, from: Node, payload: &PeerMessage, now: Micros, out: &mut Effects) {
        match payload {
            PeerMessage::State(state) => self.feed(members::Input::Heard(state.clone()), now, out),
            PeerMessage::Silent(nodes) => self.feed(members::Input::Silent(nodes.clone()), now, out),
            PeerMessage::Summary(by, summary) => {
                if self.settings.hears_world {
                    self.feed(members::Input::Summary { from: *by, summary: summary.clone() }, now, out);
                }
            }
            PeerMessage::Hello(hello, why) => {
                self.feed(members::Input::Greeted(Box::new(hello.state.clone())), now, out);
                if !hello.roster.is_empty() {
                    self.feed(members::Input::Roster(hello.roster.clone()), now, out);
                }
                if *why != Greeting::Answer {
                    self.greet(from, Greeting::Answer, *why == Greeting::Joining, now, out);
                }
            }
            PeerMessage::Call(number, Call::PingFor(target)) => {
                if let Some(to) = self.directory.node(target) {
                    let why = Purpose::IndirectProbe { requester: from, number: *number, target: *target };
                    self.ask(to, Call::Ping, why, now, out);
                }
            }
            PeerMessage::Call(number, _) => reply(from, *number, Reply::Pong, out),
            PeerMessage::Reply(number, answer) => self.asked(*number, Some(answer), false, now, out),
        }
    }
}

fn reply(to: Node, number: u32, reply: Reply, out: &mut Effects) {
    let bytes = bytes_of(&reply);
    out.push(Effect::Send { to, message: Rc::new(PeerMessage::Reply(number, reply)), bytes });
}

impl Machine for Peer {
    type Message = PeerMessage;

    fn handle(&mut self, input: Input<PeerMessage>, now: Micros, out: &mut Effects) {
        match input {
            Input::Start => {
                let heartbeat = self.settings.members.heartbeat_ms * 1_000;
                out.push(Effect::Timer { after: self.rng.below(heartbeat), token: BEAT });
                if self.settings.requests_per_s > 0 {
                    out.push(Effect::Timer { after: heartbeat, token: REQUEST });
                }
                if let Some(seed) = self.seed {
                    self.greet(seed, Greeting::Joining, false, now, out);
                }
            }
            Input::Timer { token: BEAT } => self.beat(now, out),
            Input::Timer { token: REQUEST } => self.request(now, out),
            Input::Timer { token } => self.asked(token, None, false, now, out),
            Input::Refused { by } => {
                let refused: Vec<u32> = self
                    .asked
                    .iter()
                    .filter(|(_, asked)| asked.to == by)
                    .map(|(number, _)| *number)
                    .collect();
                refused.into_iter().for_each(|number| self.asked(number, None, true, now, out));
            }
            Input::Direct { from, message } => self.on_message(from, &message, now, out),
            Input::Gossip { message, .. } => self.on_message(self.me, &message, now, out),
        }
    }
}
