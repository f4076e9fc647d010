//! Messages in flight. Each is stored once, however many copies travel.

use std::rc::Rc;

use super::{Micros, Topic};

/// An id is reused after its message is freed.
pub(super) type MessageId = u32;

pub(super) struct Messages<T>(Vec<Envelope<T>>, Vec<MessageId>);

pub(super) struct Envelope<T> {
    /// None when the slot is free.
    body: Option<Rc<T>>,
    pub bytes: u32,
    /// When it was published.
    pub at: Micros,
    /// Copies and requests in flight that refer to it.
    in_flight: u32,
    /// One bit per subscriber that has seen the message, modelling their seen caches. A node reads only its own bit,
    /// except to model another's IHAVE.
    seen: Vec<u64>,
    /// The topic that retains it for later requests.
    topic: Option<Topic>,
}

impl<T> Messages<T> {
    pub fn new() -> Self {
        Self(Vec::new(), Vec::new())
    }

    /// Takes a message in. One with a topic and its number of subscribers stays until [`Messages::let_go`].
    pub fn put(&mut self, body: Rc<T>, bytes: u32, at: Micros, topic: Option<(Topic, usize)>) -> MessageId {
        let id = self.1.pop().unwrap_or_else(|| {
            self.0.push(Envelope {
                body: None,
                bytes: 0,
                at: 0,
                in_flight: 0,
                seen: Vec::new(),
                topic: None,
            });
            (self.0.len() - 1) as MessageId
        });
        let envelope = &mut self.0[id as usize];
        envelope.seen.clear();
        envelope.seen.resize(topic.map_or(0, |(_, subscribers)| subscribers.div_ceil(64)), 0);
        (envelope.body, envelope.bytes, envelope.at) = (Some(body), bytes, at);
        (envelope.in_flight, envelope.topic) = (0, topic.map(|(topic, _)| topic));
        id
    }

    pub fn get(&self, id: MessageId) -> &Envelope<T> {
        &self.0[id as usize]
    }

    pub fn sent(&mut self, id: MessageId) {
        self.0[id as usize].in_flight += 1;
    }

    pub fn arrived(&mut self, id: MessageId) {
        self.0[id as usize].in_flight -= 1;
        self.free_if_unused(id);
    }

    /// Frees a message that is neither in flight nor retained by a topic.
    pub fn free_if_unused(&mut self, id: MessageId) {
        let envelope = &mut self.0[id as usize];
        if envelope.in_flight == 0 && envelope.topic.is_none() && envelope.body.take().is_some() {
            self.1.push(id);
        }
    }

    /// Releases the topic's hold, and returns whether the message was freed. It stays while copies are in flight, or
    /// they would seem new.
    pub fn let_go(&mut self, id: MessageId) -> bool {
        let envelope = &mut self.0[id as usize];
        if envelope.in_flight == 0 {
            envelope.topic = None;
            self.free_if_unused(id);
            return true;
        }
        false
    }

    /// Marks it seen by a subscriber; false if it was before.
    pub fn see(&mut self, id: MessageId, subscriber: u32) -> bool {
        let word = &mut self.0[id as usize].seen[subscriber as usize / 64];
        let bit = 1 << (subscriber % 64);
        let is_first = *word & bit == 0;
        *word |= bit;
        is_first
    }

    pub fn forget(&mut self, id: MessageId, subscriber: u32) {
        self.0[id as usize].seen[subscriber as usize / 64] &= !(1 << (subscriber % 64));
    }

    pub fn has_seen(&self, id: MessageId, subscriber: u32) -> bool {
        self.0[id as usize].seen[subscriber as usize / 64] & (1 << (subscriber % 64)) != 0
    }
}

impl<T> Envelope<T> {
    pub fn body(&self) -> Rc<T> {
        self.body.clone().expect("what an event names is not freed: it is counted as in flight")
    }

    pub fn topic(&self) -> Topic {
        self.topic.expect("gossip has a topic, which it keeps while it is in flight")
    }
}
