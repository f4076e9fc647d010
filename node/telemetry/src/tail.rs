//! Collects this node's lines for `starling logs`.
//!
//! A follower's first poll begins a subscription, and each later one takes what has matched since. A subscription that
//! is not polled ends, so that requests pay nothing once the follower is gone.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use starling_base::access_log::{AccessLog, Record, Subscriber};

use super::{Filter, Format, NodeLabels, filter::is_of, places::check_share};

/// Subscriptions at one node, with those whose lease has yet to run out.
const SUBSCRIPTIONS_MAX: usize = 64;
/// Lines that wait for one poll. More are counted and skipped.
const BUFFER_BYTES_MAX: usize = 512 << 10;
const LEASE: Duration = Duration::from_secs(10);

/// A follower asks for lines.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Poll {
    pub follower: u64,
    pub filter: String,
    /// The services that its token is limited to.
    pub services: Option<BTreeSet<String>>,
}

/// The answer to a poll.
#[derive(Serialize, Deserialize)]
pub(super) struct Lines {
    pub text: String,
    /// All matches since the subscription began. The follower computes from it what it has missed.
    pub matched: u64,
    /// The subscription began with this poll.
    pub is_new: bool,
}

pub(super) struct Tails {
    log: AccessLog,
    labels: Arc<NodeLabels>,
    /// By follower, with the time of the last poll.
    subscriptions: Mutex<HashMap<u64, (Arc<Subscription>, Instant)>>,
}

struct Subscription {
    filter: Filter,
    services: Option<BTreeSet<String>>,
    format: Format,
    labels: Arc<NodeLabels>,
    /// The lines that wait, and the number of all matches.
    collected: Mutex<(Vec<u8>, u64)>,
}

impl Tails {
    pub fn new(log: AccessLog, labels: Arc<NodeLabels>) -> Self {
        Self { log, labels, subscriptions: Mutex::default() }
    }

    pub fn poll(&self, poll: &Poll) -> Result<Lines, String> {
        let mut subscriptions = self.subscriptions.lock();
        if let Some((subscription, polled)) = subscriptions.get_mut(&poll.follower) {
            *polled = Instant::now();
            let mut collected = subscription.collected.lock();
            let (text, matched) = (std::mem::take(&mut collected.0), collected.1);
            drop(collected);
            return Ok(Lines { text: String::from_utf8(text).unwrap_or_default(), matched, is_new: false });
        }
        if subscriptions.len() >= SUBSCRIPTIONS_MAX {
            return Err(format!("it has {SUBSCRIPTIONS_MAX} followers already"));
        }
        // A subscription outlasts its stream, and may come from any node, so the share of streams does not bound these.
        for service in poll.services.iter().flatten() {
            let limited = subscriptions.values().filter_map(|(other, _)| other.services.as_ref());
            let held = limited.filter(|services| services.contains(service)).count();
            check_share(&format!("the service {service}"), held, SUBSCRIPTIONS_MAX - subscriptions.len())?;
        }
        let subscription = Arc::new(Subscription {
            filter: poll.filter.parse()?,
            services: poll.services.clone(),
            format: Format::default(),
            labels: Arc::clone(&self.labels),
            collected: Mutex::default(),
        });
        subscriptions.insert(poll.follower, (Arc::clone(&subscription), Instant::now()));
        self.log.replace_subscriber(None, Some(subscription));
        Ok(Lines { text: String::new(), matched: 0, is_new: true })
    }

    /// Ends subscriptions whose lease has run out, for ever.
    pub async fn expire(&self) {
        loop {
            tokio::time::sleep(LEASE / 2).await;
            self.expire_at(Instant::now());
        }
    }

    fn expire_at(&self, now: Instant) {
        for (_, (ended, _)) in self.subscriptions.lock().extract_if(|_, (_, polled)| *polled + LEASE <= now) {
            self.log.replace_subscriber(Some(&*ended), None);
        }
    }
}

impl Subscriber for Subscription {
    fn offer(&self, record: &Record, _: &mut Vec<u8>) {
        if !is_of(self.services.as_ref(), record) || !self.filter.matches(record, &self.labels) {
            return;
        }
        let (text, matched) = &mut *self.collected.lock();
        *matched += 1;
        if text.len() < BUFFER_BYTES_MAX {
            self.format.write(record, &self.labels, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscription_is_bounded_in_size_and_time() {
        let log = AccessLog::default();
        let tails = Tails::new(log.clone(), Arc::default());
        let poll = Poll { follower: 1, filter: String::new(), services: None };
        assert!(tails.poll(&poll).unwrap().is_new && log.is_on());
        (0..5_000).for_each(|_| log.write(&mut Record::example("/")));
        let lines = tails.poll(&poll).unwrap();
        assert_eq!(lines.matched, 5_000);
        assert!((BUFFER_BYTES_MAX..BUFFER_BYTES_MAX + 1_000).contains(&lines.text.len()));
        tails.expire_at(Instant::now() + LEASE);
        assert!(!log.is_on());
    }
}
