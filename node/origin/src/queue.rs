//! One origin's fair queue. It limits running requests, waiting requests and waiting time.
//!
//! No client can starve the others. A client is admitted while it holds fewer than [`SHARE`] times the free permits, so
//! alone it gets nearly all, but some always remain. The waiter whose client holds the fewest permits goes first, with
//! ties in arrival order.

use super::error::FetchErrorKind;
use parking_lot::Mutex;
use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};
use tokio::{sync::oneshot, time::timeout};

/// A client may hold up to this multiple of the free permits or queue slots.
const SHARE: usize = 8;

/// Bounds the requests at one origin.
#[derive(Debug)]
pub(super) struct FairQueue {
    state: Arc<Mutex<State>>,
    places_max: usize,
    wait_max: Duration,
}

#[derive(Debug)]
struct State {
    free: usize,
    waiting: usize,
    waiting_max: usize,
    /// The sequence counter for waiters.
    turns: u64,
    /// Clients with running or waiting requests.
    clients: HashMap<IpAddr, Client>,
    /// The clients with waiting requests, in the order of admission. A flood has thousands of them.
    order: BTreeSet<(Rank, IpAddr)>,
}

/// The permits that a client holds, and the turn of its first waiter.
type Rank = (usize, u64);

#[derive(Debug, Default)]
struct Client {
    inside: usize,
    waiting: VecDeque<(u64, oneshot::Sender<Permit>)>,
}

/// Dropping the permit admits the next waiter.
#[derive(Debug)]
pub(super) struct Permit {
    state: Arc<Mutex<State>>,
    client: IpAddr,
}

/// Removes a waiter from the queue when dropped.
struct Waiting<'a> {
    queue: &'a FairQueue,
    client: IpAddr,
    turn: u64,
}

impl FairQueue {
    pub(super) fn new(places_max: usize, waiting_max: usize, wait_max: Duration) -> Self {
        let places_max = places_max.max(1);
        let state = State {
            free: places_max,
            waiting: 0,
            waiting_max,
            turns: 0,
            clients: HashMap::new(),
            order: BTreeSet::new(),
        };
        Self { state: Arc::new(Mutex::new(state)), places_max, wait_max }
    }

    /// Acquires a permit for `client`. Dropping the future gives up the queue position.
    pub(super) async fn enter(&self, client: IpAddr) -> Result<Permit, FetchErrorKind> {
        let (turn, admitted) = {
            let mut state = self.state.lock();
            // If all clients together are within the share of one, this one need not be looked up.
            let has_ample_room = self.places_max - state.free < state.free.saturating_mul(SHARE);
            if has_ample_room || state.may_enter(client) {
                state.enter(client);
                return Ok(Permit { state: self.state.clone(), client });
            }
            state.wait(client).ok_or(FetchErrorKind::QueueFull)?
        };
        let _waiting = Waiting { queue: self, client, turn };
        match Box::pin(timeout(self.wait_max, admitted)).await {
            Ok(place) => Ok(place.expect("who waits is let in, or leaves by itself")),
            Err(_) => Err(FetchErrorKind::QueueTimeout),
        }
    }

    /// The number of running requests.
    pub(super) fn inside(&self) -> usize {
        self.places_max - self.state.lock().free
    }

    pub(super) fn percent(&self) -> u64 {
        let state = self.state.lock();
        (100 * state.waiting).checked_div(state.waiting_max).unwrap_or(0) as u64
    }

    pub(super) fn is_saturated(&self) -> bool {
        let state = self.state.lock();
        state.free == 0 || state.waiting > 0
    }

    pub(super) fn waiting(&self) -> usize {
        self.state.lock().waiting
    }
}

impl State {
    fn may_enter(&self, client: IpAddr) -> bool {
        let inside = self.clients.get(&client).map_or(0, |client| client.inside);
        inside < self.free.saturating_mul(SHARE)
    }

    fn enter(&mut self, client: IpAddr) {
        self.free -= 1;
        self.change(client, |client| client.inside += 1);
    }

    /// Enqueues a request, unless the queue is full or the client has used its share.
    fn wait(&mut self, client: IpAddr) -> Option<(u64, oneshot::Receiver<Permit>)> {
        let left = self.waiting_max.saturating_sub(self.waiting);
        let here = self.clients.get(&client).map_or(0, |client| client.waiting.len());
        if here >= left.saturating_mul(SHARE) {
            return None;
        }
        let (admit, admitted) = oneshot::channel();
        self.waiting += 1;
        self.turns += 1;
        let turn = self.turns;
        self.change(client, |client| client.waiting.push_back((turn, admit)));
        Some((turn, admitted))
    }

    /// Admits the next eligible waiter, if any.
    fn admit(&mut self) -> Option<(IpAddr, oneshot::Sender<Permit>)> {
        // If the first client holds too many permits, so do all others.
        let address =
            self.order.first().map(|(_, address)| *address).filter(|first| self.may_enter(*first))?;
        let (_, admit) = self.change(address, |client| client.waiting.pop_front())?;
        self.waiting -= 1;
        self.enter(address);
        Some((address, admit))
    }

    /// Changes a client, and keeps the order. A client without requests is removed.
    fn change<T>(&mut self, address: IpAddr, change: impl FnOnce(&mut Client) -> T) -> T {
        let client = self.clients.entry(address).or_default();
        if let Some(rank) = client.rank() {
            self.order.remove(&(rank, address));
        }
        let result = change(client);
        match client.rank() {
            Some(rank) => _ = self.order.insert((rank, address)),
            None if client.inside == 0 => drop(self.clients.remove(&address)),
            None => {}
        }
        result
    }
}

impl Client {
    fn rank(&self) -> Option<Rank> {
        self.waiting.front().map(|(turn, _)| (self.inside, *turn))
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        state.free += 1;
        state.change(self.client, |client| client.inside -= 1);
        while let Some((client, admit)) = state.admit() {
            drop(state);
            // If the waiter has just given up, this releases the permit.
            drop(admit.send(Permit { state: self.state.clone(), client }));
            state = self.state.lock();
        }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let mut state = self.queue.state.lock();
        let left = state.change(self.client, |client| {
            let at = client.waiting.binary_search_by_key(&self.turn, |(turn, _)| *turn).ok()?;
            client.waiting.remove(at)
        });
        state.waiting -= usize::from(left.is_some());
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test's tasks end with its runtime")]
mod tests {
    use super::*;
    use tokio::task::{JoinHandle, yield_now};

    const LONG: Duration = Duration::from_secs(60);

    fn client(nth: u8) -> IpAddr {
        IpAddr::from([192, 0, 2, nth])
    }

    /// A request that waits.
    async fn waits(queue: &Arc<FairQueue>, nth: u8) -> JoinHandle<Result<Permit, FetchErrorKind>> {
        let (queue, before) = (queue.clone(), queue.waiting());
        let waits = tokio::spawn({
            let queue = queue.clone();
            async move { queue.enter(client(nth)).await }
        });
        while queue.waiting() == before {
            yield_now().await;
        }
        waits
    }

    #[tokio::test]
    async fn one_inside_one_waiting_the_third_refused() {
        let queue = Arc::new(FairQueue::new(1, 1, LONG));
        let place = queue.enter(client(1)).await.expect("free");
        let second = waits(&queue, 1).await;
        assert_eq!((queue.inside(), queue.waiting()), (1, 1));
        assert_eq!(queue.enter(client(1)).await.map(drop), Err(FetchErrorKind::QueueFull));
        drop(place);
        assert!(second.await.expect("joined").is_ok());
        assert_eq!((queue.inside(), queue.waiting()), (0, 0));
        assert!(queue.state.lock().clients.is_empty(), "nothing is left of who is gone");
    }

    #[tokio::test]
    async fn a_wait_ends_in_time() {
        let queue = FairQueue::new(1, 1, Duration::from_millis(1));
        let _place = queue.enter(client(1)).await.expect("free");
        assert_eq!(queue.enter(client(1)).await.map(drop), Err(FetchErrorKind::QueueTimeout));
        assert_eq!(queue.waiting(), 0);
    }

    #[tokio::test]
    async fn a_cancelled_request_frees_its_place_in_the_queue() {
        let queue = Arc::new(FairQueue::new(1, 1, LONG));
        let place = queue.enter(client(1)).await.expect("free");
        let waits = waits(&queue, 1).await;
        waits.abort();
        assert!(waits.await.is_err());
        assert_eq!(queue.waiting(), 0);
        drop(place);
        assert!(queue.enter(client(1)).await.is_ok());
    }

    #[tokio::test]
    async fn a_client_that_takes_all_it_can_get_leaves_room_for_others() {
        let queue = Arc::new(FairQueue::new(90, 90, Duration::ZERO));
        let mut places = Vec::new();
        while let Ok(place) = queue.enter(client(1)).await {
            places.push(place);
        }
        assert_eq!(places.len(), 80, "eight times what is left");
        for nth in 2..5 {
            places.push(queue.enter(client(nth)).await.expect("room"));
        }
    }

    #[tokio::test]
    async fn the_client_with_the_fewest_permits_is_admitted_first() {
        let queue = Arc::new(FairQueue::new(2, 9, LONG));
        let first = queue.enter(client(1)).await.expect("free");
        let _second = queue.enter(client(1)).await.expect("free");
        let greedy = waits(&queue, 1).await;
        let modest = waits(&queue, 2).await;
        drop(first);
        let place = modest.await.expect("joined").expect("let in");
        assert!(!greedy.is_finished());
        drop(place);
        assert!(greedy.await.expect("joined").is_ok());
    }
}
