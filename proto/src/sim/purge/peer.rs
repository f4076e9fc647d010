//! The driver of a simulated node's replica.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, HashSet},
    rc::Rc,
    sync::Arc,
};

use super::{InjectedBug, MS, Object, PeerMessage, disk::Disk, fills::Fill, oracle::Oracle};
use crate::{
    NodeId,
    members::{Member, Status, View},
    purge::{Batch, Entry, Input, Output, Region, Replica, ReplicaSettings, Version, Versions},
    ring::Ring,
    sim::{Effect, Machine, Micros, Node, REGIONS, Rng, Topic, membership::Directory},
};

/// How long a call, and one that relays, is waited for.
const CALL: Micros = 400 * MS;
const RELAYED: Micros = 200 * MS;
const BEAT: Micros = 250 * MS;
const TICK: Micros = 250 * MS;
const SUSPECT_AFTER: Micros = 800 * MS;
const DEAD_AFTER: Micros = 2_000 * MS;

pub(super) type Effects = Vec<Effect<PeerMessage>>;

/// A simulated node.
pub(super) struct Peer {
    pub me: Node,
    pub directory: Rc<Directory>,
    pub oracle: Rc<RefCell<Oracle>>,
    pub flaw: Option<InjectedBug>,
    pub disk: Disk,
    pub replica: Replica,
    pub rng: Rng,
    pub fills: BTreeMap<Object, Fill>,
    topic: Topic,
    incarnation: u64,
    peer_states: BTreeMap<Node, PeerState>,
    shown: BTreeMap<Node, (Status, u64, Versions)>,
    /// Pending requests by id.
    pub asked: BTreeMap<u32, (Node, Purpose)>,
    next_number: u32,
    /// Peer fetches waiting for this node to catch up with the requester.
    pub waiting: Vec<(Node, u32, Object, u8, Versions)>,
}

struct PeerState {
    at: Micros,
    incarnation: u64,
    versions: Versions,
}

/// Why something was asked, or a timer set.
#[derive(Clone, Debug)]
pub(super) enum Purpose {
    Beat,
    Tick,
    Push(Region),
    /// A relayed push: the outstanding targets and the reply to the requester.
    Relay {
        requester: Node,
        number: u32,
        waits: BTreeSet<Node>,
        nodes: Vec<(Node, Option<Version>)>,
        region: Region,
    },
    /// A push to one target of this relay.
    IndirectPush(u32),
    Compare,
    /// Catching up for waiting peers.
    Level,
    Fetch(Object),
    /// The origin looks at what it has, then its answer arrives.
    Origin(Object),
    Given(Object, u64, u64),
}

impl Peer {
    pub fn new(
        me: Node,
        (directory, oracle): (Rc<Directory>, Rc<RefCell<Oracle>>),
        topic: Topic,
        disk: Disk,
        flaw: Option<InjectedBug>,
        now: Micros,
    ) -> Self {
        let settings = ReplicaSettings { compare_ms: 400, retry_ms: 400, pushes_max: 16, relays_per_pop: 2 };
        let mut replica = Replica::new(directory.id(me), settings);
        let disk = disk.reopened(flaw);
        let mut rng = Rng::new(u64::from(me) << 40 | now);
        replica.handle(Input::Applied(Arc::new(disk.applied().clone())), now / MS);
        Self {
            me,
            replica,
            disk,
            flaw,
            topic,
            oracle,
            incarnation: Directory::unix_ms(now),
            directory,
            peer_states: BTreeMap::new(),
            shown: BTreeMap::new(),
            fills: BTreeMap::new(),
            asked: BTreeMap::new(),
            // A random start keeps replies to an earlier incarnation from matching new requests.
            next_number: rng.below(1 << 31) as u32,
            rng,
            waiting: Vec::new(),
        }
    }

    pub fn region(&self) -> Region {
        region_of(&self.directory, self.me)
    }

    /// Sets whether this node leads its region.
    pub fn lead(&mut self, leads: bool, now: Micros, out: &mut Effects) {
        let region = leads.then(|| self.region());
        self.feed(Input::Leads(region), now, out);
    }

    /// An entry of its region is committed, and this node is one of those who have it.
    pub fn commit(&mut self, entry: &Entry, now: Micros, out: &mut Effects) {
        self.oracle.borrow_mut().applies(self.me, self.disk.applied().get(&entry.region), entry);
        self.disk.write(entry);
        self.applied(now, out);
    }

    pub fn ask(
        &mut self,
        to: Node,
        why: Purpose,
        waits: Micros,
        out: &mut Effects,
        payload: impl FnOnce(u32) -> PeerMessage,
    ) {
        let number = self.timer(to, why, waits, out);
        send(to, payload(number), out);
    }

    pub fn timer(&mut self, to: Node, why: Purpose, after: Micros, out: &mut Effects) -> u32 {
        self.next_number += 1;
        self.asked.insert(self.next_number, (to, why));
        out.push(Effect::Timer { after, token: self.next_number });
        self.next_number
    }

    /// Whether requests go to a node.
    pub fn is_alive(&self, node: Node) -> bool {
        self.shown.get(&node).is_some_and(|(status, ..)| *status == Status::Alive)
    }

    fn feed(&mut self, input: Input, now: Micros, out: &mut Effects) {
        let outputs = self.replica.handle(input, now / MS);
        for output in outputs {
            match output {
                Output::Push { to, region, after, relay } => {
                    let Some(to) = self.directory.node(&to) else { continue };
                    let batch = match after {
                        Some(_) => self.disk.after(&region, after),
                        None => None,
                    };
                    let here = self.disk.applied().get(&region).unwrap_or_default();
                    let nothing = Version { index: 0, ..here };
                    let ask = Batch {
                        region: region.clone(),
                        since: 0,
                        after: nothing,
                        base: None,
                        entries: Vec::new(),
                    };
                    let relay = relay.iter().filter_map(|id| self.directory.node(id)).collect();
                    let batch = batch.unwrap_or(ask);
                    self.ask(to, Purpose::Push(region), CALL, out, |number| PeerMessage::Push {
                        number,
                        batch,
                        relay,
                    });
                }
                Output::Compare { with } if self.flaw != Some(InjectedBug::NobodyCompares) => {
                    let Some(with) = self.directory.node(&with) else { continue };
                    self.compare(with, Purpose::Compare, out);
                }
                Output::Compare { .. } => {}
            }
        }
    }

    pub fn compare(&mut self, with: Node, why: Purpose, out: &mut Effects) {
        let versions = self.disk.applied().clone();
        self.ask(with, why, CALL, out, |number| PeerMessage::Missing { number, versions });
    }

    fn apply(&mut self, batch: &Batch, now: Micros, out: &mut Effects) -> bool {
        let news = self.disk.apply(self.me, batch, self.flaw, &mut self.oracle.borrow_mut());
        if news {
            self.applied(now, out);
        }
        news
    }

    fn applied(&mut self, now: Micros, out: &mut Effects) {
        self.feed(Input::Applied(Arc::new(self.disk.applied().clone())), now, out);
        self.answer_waiting(out);
    }

    fn beat(&mut self, out: &mut Effects) {
        let versions = self.disk.applied().clone();
        let message = Rc::new(PeerMessage::State { node: self.me, incarnation: self.incarnation, versions });
        out.push(Effect::Publish { topic: self.topic, message, bytes: 200 });
        self.timer(self.me, Purpose::Beat, BEAT, out);
    }

    /// Passes the view to the replica if it changed.
    fn look(&mut self, now: Micros, out: &mut Effects) {
        let status = |heard: &PeerState| match now - heard.at {
            silent if silent >= DEAD_AFTER => Status::Dead,
            silent if silent >= SUSPECT_AFTER => Status::Suspect,
            _ => Status::Alive,
        };
        let shown = |(node, heard): (&Node, &PeerState)| {
            (*node, (status(heard), heard.incarnation, heard.versions.clone()))
        };
        let shown: BTreeMap<_, _> = self.peer_states.iter().map(shown).collect();
        if shown == self.shown {
            return self.feed(Input::Tick, now, out);
        }
        self.shown = shown;
        let mut members: BTreeMap<NodeId, Member> = BTreeMap::new();
        let me = (Status::Alive, self.incarnation, self.disk.applied().clone());
        for (node, (status, incarnation, versions)) in self.shown.iter().chain([(&self.me, &me)]) {
            let mut profile = self.directory.profile(*node, 0);
            profile.incarnation = *incarnation;
            let member = Member { versions: versions.clone(), ..Member::new(profile, *status) };
            members.insert(self.directory.id(*node), member);
        }
        let view = View {
            me: self.directory.id(self.me),
            members,
            ring: Arc::new(Ring::new(&[])),
            previous: None,
            hot: Arc::new(HashSet::new()),
            pops: Default::default(),
        };
        self.feed(Input::View(Arc::new(view)), now, out);
    }

    fn record_position(
        &mut self,
        node: Node,
        region: &Region,
        at: Option<Version>,
        now: Micros,
        out: &mut Effects,
    ) {
        let node = self.directory.id(node);
        self.feed(Input::Told { node, region: region.clone(), at }, now, out);
    }

    /// Handles a relay target's acknowledgement or timeout.
    fn relayed(&mut self, relay: u32, by: Option<(Node, Option<Version>)>, out: &mut Effects) {
        let Some((_, Purpose::Relay { requester, number, waits, nodes, region })) =
            self.asked.get_mut(&relay)
        else {
            return;
        };
        if let Some((node, at)) = by {
            waits.remove(&node);
            nodes.push((node, at));
        }
        if by.is_none() || waits.is_empty() {
            nodes.push((self.me, self.disk.applied().get(region)));
            let (requester, reached) =
                (*requester, PeerMessage::Reached { number: *number, nodes: std::mem::take(nodes) });
            self.asked.remove(&relay);
            send(requester, reached, out);
        }
    }

    fn on_message(&mut self, from: Node, payload: &PeerMessage, now: Micros, out: &mut Effects) {
        match payload {
            PeerMessage::State { .. } => {}
            PeerMessage::Push { number, batch, relay } => {
                self.apply(batch, now, out);
                let waits = relay.iter().copied().collect();
                let why = Purpose::Relay {
                    requester: from,
                    number: *number,
                    waits,
                    nodes: Vec::new(),
                    region: batch.region.clone(),
                };
                let indirect = self.timer(self.me, why, RELAYED, out);
                for to in relay {
                    let batch = batch.clone();
                    let push = |number| PeerMessage::Push { number, batch, relay: Vec::new() };
                    self.ask(*to, Purpose::IndirectPush(indirect), RELAYED, out, push);
                }
                if relay.is_empty() {
                    self.relayed(indirect, None, out);
                }
            }
            PeerMessage::Reached { number, nodes } => match self.asked.remove(number) {
                Some((to, Purpose::Push(region))) => {
                    nodes.iter().for_each(|(node, at)| self.record_position(*node, &region, *at, now, out));
                    let to = self.directory.id(to);
                    self.feed(Input::Pushed { to, region, answered: true }, now, out);
                }
                Some((_, Purpose::IndirectPush(indirect))) => {
                    nodes.iter().for_each(|(node, at)| self.relayed(indirect, Some((*node, *at)), out));
                }
                _ => {}
            },
            PeerMessage::Missing { number, versions } => {
                let batches = self.disk.missing(versions);
                send(from, PeerMessage::Batches { number: *number, batches }, out);
            }
            PeerMessage::Batches { number, batches } => {
                let Some((with, why)) = self.asked.remove(number) else { return };
                let mut news = false;
                for batch in batches {
                    news |= self.apply(batch, now, out);
                }
                if news {
                    self.compare(with, why, out);
                } else if matches!(why, Purpose::Compare) {
                    let with = self.directory.id(with);
                    self.feed(Input::Compared { with, level: batches.is_empty() }, now, out);
                }
            }
            PeerMessage::Fetch { number, object, hop, versions } => {
                self.fetched_by((from, *number, *object, *hop, versions.clone()), out);
            }
            PeerMessage::Fetched { number, body } => {
                if let Some((_, Purpose::Fetch(object))) = self.asked.remove(number) {
                    self.fetched(object, body.clone(), out);
                }
            }
        }
    }

    /// Handles a failed request or an expired timer.
    fn over(&mut self, number: u32, now: Micros, out: &mut Effects) {
        if let Some((_, Purpose::Relay { .. })) = self.asked.get(&number) {
            return self.relayed(number, None, out);
        }
        let Some((to, why)) = self.asked.remove(&number) else { return };
        let id = self.directory.id(to);
        match why {
            Purpose::Beat => self.beat(out),
            Purpose::Tick => {
                self.look(now, out);
                self.timer(self.me, Purpose::Tick, TICK, out);
            }
            Purpose::Push(region) => self.feed(Input::Pushed { to: id, region, answered: false }, now, out),
            Purpose::Compare => self.feed(Input::Compared { with: id, level: false }, now, out),
            Purpose::Fetch(object) => self.ask_origin(object, out),
            Purpose::Origin(object) => self.origin_answers(object, out),
            Purpose::Given(object, content, given) => self.given(object, content, given, out),
            Purpose::Relay { .. } | Purpose::IndirectPush(_) | Purpose::Level => {}
        }
    }
}

impl Machine for Peer {
    type Message = PeerMessage;

    fn handle(&mut self, input: crate::sim::Input<PeerMessage>, now: Micros, out: &mut Effects) {
        match input {
            crate::sim::Input::Start => {
                self.beat(out);
                self.timer(self.me, Purpose::Tick, TICK, out);
            }
            crate::sim::Input::Timer { token } => self.over(token, now, out),
            crate::sim::Input::Refused { by } => {
                let waits = |(_, (to, why)): &(&u32, &(Node, Purpose))| {
                    let is_call = matches!(
                        why,
                        Purpose::Push(_)
                            | Purpose::IndirectPush(_)
                            | Purpose::Compare
                            | Purpose::Level
                            | Purpose::Fetch(_)
                    );
                    *to == by && is_call
                };
                let refused: Vec<u32> = self.asked.iter().filter(waits).map(|(number, _)| *number).collect();
                refused.into_iter().for_each(|number| self.over(number, now, out));
            }
            crate::sim::Input::Direct { from, message } => self.on_message(from, &message, now, out),
            crate::sim::Input::Gossip { message, .. } => {
                if let PeerMessage::State { node, incarnation, versions } = &*message {
                    let known = self.peer_states.get(node).map_or(0, |heard| heard.incarnation);
                    if known <= *incarnation && *node != self.me {
                        let heard =
                            PeerState { at: now, incarnation: *incarnation, versions: versions.clone() };
                        self.peer_states.insert(*node, heard);
                    }
                }
            }
        }
    }
}

pub(super) fn send(to: Node, payload: PeerMessage, out: &mut Effects) {
    out.push(Effect::Send { to, message: Rc::new(payload), bytes: 200 });
}

pub(super) fn region_of(directory: &Directory, node: Node) -> Region {
    Region::new(REGIONS[directory.world().sites()[node as usize].region as usize])
}
