//! The channel through which a handler sends interim responses.
//!
//! Every request that waits needs one, few use it, and a new one allocates some kilobytes. So each thread keeps spare ones.

use std::{
    cell::RefCell,
    task::{Context, Waker},
};

use starling_base::handler::Interim;
use tokio::sync::mpsc;

/// Interim responses that may wait; more are dropped.
const INTERIM_QUEUE: usize = 8;
const SPARES_MAX: usize = 64;

thread_local! {
    static SPARES: RefCell<Vec<InterimChannel>> = const { RefCell::new(Vec::new()) };
}

pub(super) struct InterimChannel {
    pub sender: mpsc::Sender<Interim>,
    pub receiver: mpsc::Receiver<Interim>,
}

impl InterimChannel {
    pub fn take() -> Self {
        SPARES.with_borrow_mut(Vec::pop).unwrap_or_else(|| {
            let (sender, receiver) = mpsc::channel(INTERIM_QUEUE);
            Self { sender, receiver }
        })
    }

    /// Keeps the channel for another request, or closes it.
    pub fn give_back(mut self) {
        // A fetch may outlive its request, and what it sends must never reach another client.
        // The senders are counted first, because one could otherwise send and leave between the checks.
        if self.sender.strong_count() > 1 || self.sender.weak_count() > 0 || !self.receiver.is_empty() {
            return;
        }
        // The waker of the last poll would keep its task's memory.
        let _ = self.receiver.poll_recv(&mut Context::from_waker(Waker::noop()));
        SPARES.with_borrow_mut(|spares| {
            if spares.len() < SPARES_MAX {
                spares.push(self);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, StatusCode};

    use super::*;

    #[test]
    fn only_an_empty_channel_without_other_senders_is_reused() {
        InterimChannel::take().give_back();
        assert_eq!(SPARES.with_borrow(Vec::len), 1);

        let channel = InterimChannel::take();
        let of_fetch = channel.sender.clone();
        channel.give_back();
        assert!(of_fetch.is_closed());

        let channel = InterimChannel::take();
        let hint = Interim { status: StatusCode::EARLY_HINTS, headers: HeaderMap::new() };
        channel.sender.try_send(hint).unwrap();
        channel.give_back();
        assert!(InterimChannel::take().receiver.is_empty());
    }
}
