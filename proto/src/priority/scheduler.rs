//! The order of the responses on one connection (RFC 9218 section 10).
//!
//! 1. The lowest urgency goes first.
//! 2. Within an urgency, responses that are not incremental go first, one after another in the order of their requests.
//! 3. Incremental ones take turns.
//!
//! A response that waits for its origin holds up no other, because only queued ones count. These exceptions protect those whom
//! the strict order would harm:
//!
//! | case | rule | why |
//! | --- | --- | --- |
//! | The client has sent no priority on this connection. | Responses are incremental by default. | gRPC and most libraries expect concurrent calls to advance together. |
//! | A proxy has forwarded the request. | Its response is incremental. | The other requests may be other users' (section 13.1). |
//! | A response has sent [`SEQUENTIAL_BYTES_MAX`]. | It becomes incremental. | It is more likely a download than a script, and may be endless. |
//! | [`OVERTAKEN_BYTES_MAX`] have overtaken the response that has waited longest. | It gets a turn. | A download must end, and its origin must not time out. |

use std::collections::{BTreeMap, VecDeque};

use super::{Priority, field::DEFAULT_URGENCY};
use crate::FieldList;

pub(super) const SEQUENTIAL_BYTES_MAX: u64 = 1 << 20;
pub(super) const OVERTAKEN_BYTES_MAX: u64 = 256 << 10;
/// Each byte of a starved response makes up for this many that overtook it, so the starved share about a sixteenth.
const OVERTAKING_RATIO: u64 = 15;
/// This many updates may wait for their requests. A further one replaces the oldest.
pub(super) const EARLY_UPDATES_MAX: usize = 32;
/// See [`Scheduler::quic_priority`].
pub(super) const GENERATION_BYTES: u64 = 4 << 20;
const PROXY_FIELDS: [&str; 4] = ["via", "forwarded", "x-forwarded-for", "cdn-loop"];

/// Orders the responses of one connection, which it knows by their stream ids.
#[derive(Debug, Default)]
pub struct Scheduler {
    /// A response without an entry has the default priority.
    responses: BTreeMap<u64, Response>,
    /// The responses that have bytes to send. The first has waited longest for a turn.
    queue: VecDeque<(u64, Rank)>,
    early_updates: VecDeque<(u64, Priority)>,
    /// Chromium omits the field where it means the RFC's default, as for a deferred script. Only its other requests tell it from
    /// a client that knows no priorities.
    has_client_priorities: bool,
    /// The bytes that went ahead of the first in the queue, and that nothing has made up for.
    overtaken_bytes: u64,
    sent_bytes: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Response {
    of_client: Priority,
    of_server: Priority,
    is_forwarded: bool,
    sent_bytes: u64,
}

/// The lowest rank sends first, and equal ranks take turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    urgency: u8,
    delivery: Delivery,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Delivery {
    Sequential { id: u64 },
    Incremental,
}

/// The priorities that clients and servers state.
impl Scheduler {
    /// Notes whether the client sends priorities. A request whose response is sent at once needs no other call.
    pub fn observe(&mut self, request: &FieldList) {
        if !self.has_client_priorities && request.has("priority") {
            self.expect_client_priorities();
        }
    }

    /// Keeps a request's priority until [`Self::close`]. An update that came before the request overrides it (section 7).
    pub fn open(&mut self, id: u64, request: &FieldList) {
        self.observe(request);
        let of_client = self.take_early_update(id).unwrap_or_else(|| Priority::of(request));
        let is_forwarded = PROXY_FIELDS.iter().any(|name| request.has(name));
        self.responses.insert(id, Response { of_client, is_forwarded, ..Response::default() });
        self.rank_again(id);
    }

    /// Each parameter in a response's `Priority` overrides the client's, also after an update (section 8).
    pub fn respond(&mut self, id: u64, fields: &FieldList) {
        if let Some(response) = self.responses.get_mut(&id) {
            response.of_server = Priority::of(fields);
            self.rank_again(id);
        }
    }

    /// Applies a PRIORITY_UPDATE, which replaces all parameters of the client.
    pub fn update(&mut self, id: u64, priority: Priority) {
        if !self.has_client_priorities {
            self.expect_client_priorities();
        }
        if let Some(response) = self.responses.get_mut(&id) {
            response.of_client = priority;
            return self.rank_again(id);
        }
        self.take_early_update(id);
        if self.early_updates.len() == EARLY_UPDATES_MAX {
            self.early_updates.pop_front();
        }
        self.early_updates.push_back((id, priority));
    }

    /// Changes only the urgency of an open request, if its client sends priorities at all.
    pub fn update_urgency(&mut self, id: u64, urgency: u8) {
        if self.has_client_priorities
            && let Some(response) = self.responses.get_mut(&id)
        {
            response.of_client.urgency = Some(urgency);
            self.rank_again(id);
        }
    }

    pub fn close(&mut self, id: u64) {
        self.responses.remove(&id);
        self.dequeue(id);
    }

    pub fn urgency(&self, id: u64) -> u8 {
        self.rank(id).urgency
    }

    fn expect_client_priorities(&mut self) {
        self.has_client_priorities = true;
        self.queue = self.queue.iter().map(|(id, _)| (*id, self.rank(*id))).collect();
    }

    fn take_early_update(&mut self, id: u64) -> Option<Priority> {
        let index = self.early_updates.iter().position(|(updated, _)| *updated == id)?;
        self.early_updates.remove(index).map(|(_, priority)| priority)
    }

    fn rank(&self, id: u64) -> Rank {
        let response = self.responses.get(&id).copied().unwrap_or_default();
        let stated = response.of_server.or(response.of_client);
        let is_incremental = stated.is_incremental.unwrap_or(!self.has_client_priorities)
            || response.is_forwarded
            || response.sent_bytes >= SEQUENTIAL_BYTES_MAX;
        Rank {
            urgency: stated.urgency.unwrap_or(DEFAULT_URGENCY),
            delivery: if is_incremental { Delivery::Incremental } else { Delivery::Sequential { id } },
        }
    }

    fn rank_again(&mut self, id: u64) {
        if let Some(index) = self.position(id) {
            self.queue[index] = (id, self.rank(id));
        }
    }
}

/// The queue of responses that have bytes to send.
impl Scheduler {
    /// Adds a response that is not in the queue.
    pub fn enqueue(&mut self, id: u64) {
        debug_assert_eq!(self.position(id), None);
        self.queue.push_back((id, self.rank(id)));
    }

    pub fn dequeue(&mut self, id: u64) {
        if let Some(index) = self.position(id) {
            self.queue.remove(index);
        }
    }

    pub fn has_queue(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Whether the queue holds this response and no other.
    pub fn is_alone(&self, id: u64) -> bool {
        self.queue.len() == 1 && self.queue[0].0 == id
    }

    /// The response whose turn it is.
    pub fn first(&self) -> Option<u64> {
        let first = if self.is_starving() {
            self.queue.front()
        } else {
            self.queue.iter().min_by_key(|(_, rank)| *rank)
        };
        first.map(|(id, _)| *id)
    }

    /// The whole queue from [`Self::first`] on, for a caller that learns only by trying whether a stream has a window.
    pub fn order(&self) -> Vec<u64> {
        let mut order = Vec::from(self.queue.clone());
        order[usize::from(self.is_starving())..].sort_by_key(|(_, rank)| *rank);
        order.into_iter().map(|(id, _)| id).collect()
    }

    /// Whether a response outside the queue goes before all that are in it.
    pub fn precedes_queue(&self, id: u64) -> bool {
        !self.is_starving() && self.best_rank().is_none_or(|best| self.rank(id) < best)
    }

    /// Whether a response in the queue goes before this one, and does not only take turns with it.
    pub fn is_outranked(&self, id: u64) -> bool {
        self.is_starving() || self.best_rank().is_some_and(|best| best < self.rank(id))
    }

    /// Records that a response has sent `bytes`. If it is in the queue, it moves to the end.
    pub fn end_turn(&mut self, id: u64, bytes: usize) {
        let bytes = bytes as u64;
        self.sent_bytes += bytes;
        if let Some(response) = self.responses.get_mut(&id) {
            response.sent_bytes += bytes;
        }

        if self.queue.front().is_some_and(|(longest_waiting, _)| *longest_waiting != id) {
            self.overtaken_bytes = (self.overtaken_bytes + bytes).min(2 * OVERTAKEN_BYTES_MAX);
        } else if self.queue.len() <= 1 {
            self.overtaken_bytes = 0;
        } else if self.is_starving() {
            self.overtaken_bytes = self.overtaken_bytes.saturating_sub(bytes * OVERTAKING_RATIO);
        }

        if let Some(index) = self.position(id) {
            self.queue.remove(index);
            self.enqueue(id);
        }
    }

    /// A response's rank as one number, for a QUIC library that sends the buffered bytes of the highest number first.
    ///
    /// All numbers fall after each [`GENERATION_BYTES`] of the connection. Otherwise the last bytes of a download would stay in
    /// that buffer for as long as a more urgent response lasts.
    pub fn quic_priority(&self, id: u64) -> i32 {
        const PLACES: u64 = 1 << 10;
        const URGENCIES: u64 = 8;
        const GENERATION_MAX: u64 = i32::MAX as u64 / (PLACES * URGENCIES);
        let Rank { urgency, delivery } = self.rank(id);
        let place = match delivery {
            // Every fourth id is a request's. Where the places wrap around, only bytes that are buffered together swap.
            Delivery::Sequential { id } => id / 4 % (PLACES - 1),
            Delivery::Incremental => PLACES - 1,
        };
        let generation = (self.sent_bytes / GENERATION_BYTES).min(GENERATION_MAX);
        -(((generation * URGENCIES + u64::from(urgency)) * PLACES + place) as i32)
    }

    fn is_starving(&self) -> bool {
        self.has_queue() && self.overtaken_bytes >= OVERTAKEN_BYTES_MAX
    }

    fn best_rank(&self) -> Option<Rank> {
        self.queue.iter().map(|(_, rank)| *rank).min()
    }

    fn position(&self, id: u64) -> Option<usize> {
        self.queue.iter().position(|(queued, _)| *queued == id)
    }
}
