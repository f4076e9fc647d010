//! The spares of one session. The stock grows with each dial that finds it empty, and shrinks again when bursts are over.

use std::{collections::VecDeque, time::Duration};

use tokio::{sync::oneshot, time::Instant};

const READY_MAX: usize = 64;
/// The handshakes that one agent is asked for at a time.
const ORDERED_MAX: usize = 256;
/// A spare that has not arrived after this time is ordered again.
const ORDER_TIMEOUT: Duration = Duration::from_secs(3);
/// A grown stock keeps its size for this long after it was last empty.
const GROWN_FOR: Duration = Duration::from_secs(600);

pub(super) struct Stock<T> {
    pub(super) ready: VecDeque<T>,
    /// The origins' limits on concurrency bound this queue.
    waiting: VecDeque<oneshot::Sender<T>>,
    ordered: VecDeque<Instant>,
    wanted: usize,
    ran_out: Option<Instant>,
}

impl<T> Stock<T> {
    pub(super) fn new() -> Self {
        Self {
            ready: VecDeque::new(),
            waiting: VecDeque::new(),
            ordered: VecDeque::new(),
            wanted: 0,
            ran_out: None,
        }
    }

    /// Asks for a spare. Dials get theirs in order.
    pub(super) fn take(&mut self, now: Instant) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        if let Some(spare) = self.ready.pop_front() {
            drop(sender.send(spare));
        } else {
            self.waiting.push_back(sender);
            self.wanted = (self.wanted + 1).min(READY_MAX);
            self.ran_out = Some(now);
        }
        receiver
    }

    pub(super) fn add(&mut self, mut spare: T) {
        self.ordered.pop_front();
        while let Some(dial) = self.waiting.pop_front() {
            match dial.send(spare) {
                Ok(()) => return,
                Err(unwanted) => spare = unwanted,
            }
        }
        if self.ready.len() < self.wanted {
            self.ready.push_back(spare);
        }
    }

    /// The number of spares to order now, which count as ordered from here on.
    pub(super) fn order(&mut self, ready_min: usize, now: Instant) -> usize {
        let is_grown = self.ran_out.is_some_and(|at| now < at + GROWN_FOR);
        self.wanted = if is_grown { self.wanted.max(ready_min) } else { ready_min };
        self.ready.truncate(self.wanted);
        self.waiting.retain(|dial| !dial.is_closed());
        self.ordered.retain(|at| now < *at + ORDER_TIMEOUT);

        let lacking = self.wanted + self.waiting.len() - self.ready.len();
        let count = lacking.min(ORDERED_MAX).saturating_sub(self.ordered.len());
        self.ordered.extend(std::iter::repeat_n(now, count));
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_served_in_order_and_the_next_one_from_the_stock() {
        let now = Instant::now();
        let mut stock = Stock::new();
        (0..stock.order(2, now)).for_each(|spare| stock.add(spare));
        let dials = [(); 5].map(|()| stock.take(now));
        (0..stock.order(2, now)).for_each(|spare| stock.add(2 + spare));
        assert_eq!(dials.map(|mut dial| dial.try_recv().unwrap()), [0, 1, 2, 3, 4]);
        assert_eq!(stock.ready.len(), 5);

        assert_eq!(stock.order(2, now + GROWN_FOR), 0);
        stock.add(99);
        assert_eq!(stock.ready.len(), 2, "it shrinks, and keeps nothing that it has not ordered");
    }

    #[test]
    fn an_order_is_repeated_only_after_its_timeout() {
        let now = Instant::now();
        let mut stock = Stock::<()>::new();
        assert_eq!([now, now, now + ORDER_TIMEOUT].map(|at| stock.order(4, at)), [4, 0, 4]);
    }
}
