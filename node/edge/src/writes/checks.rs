//! Whether a write has outdated a stored object, a peer's response, or what a fill is about to store.

use std::{borrow::Cow, time::Duration};

use starling_proto::{
    UnixMs,
    cache::encoding::Coding,
    purge::{Purged, Subject},
};
use starling_store::Object;

use crate::{RoutedRequest, Service, Shared, pipeline::Exchange, upstream::Reply};

/// For this long after a write, a peer may not have received its notice. Later the peer judges its own objects, whose
/// times it knows exactly.
const SPREAD_MS: u64 = 2_000;

/// What is known of the age of a peer's response, on this node's clock.
#[derive(Clone, Copy)]
pub(crate) struct PeerTimes {
    /// When the origin was asked for it, at the earliest.
    pub asked_ms: UnixMs,
    /// When this node asked the peer. The peer may have answered at once, however late the answer arrives.
    pub sent_ms: UnixMs,
}

impl Shared {
    /// What writes to a URL mean for a stored object that was requested from the origin at `asked_ms`.
    #[inline]
    pub(crate) fn written(&self, service: &str, url: &str, asked_ms: UnixMs) -> Purged {
        self.writes.marks.judge(&self.store, service, url, asked_ms)
    }

    /// What writes to the parts of a stored object mean for it.
    pub(crate) fn parts_written(&self, subject: Subject<'_>, asked_ms: UnixMs) -> Purged {
        let of_parts = subject.part_urls().map(|url| self.written(subject.service, &url, asked_ms));
        of_parts.max().unwrap_or(Purged::No)
    }

    /// Lets later writes to the URLs of a function's visitor count as writes to stored URLs.
    pub(crate) fn note_other_names(&self, service: &Service, request: &RoutedRequest) {
        for url in &request.notes.urls {
            self.writes.marks.note_other_name(&service.name, url);
        }
    }

    /// Whether a peer's stored response may precede a write that the peer did not know of when it answered.
    pub(crate) fn is_written_after_peers(&self, service: &str, url: &str, times: PeerTimes) -> bool {
        let written_ms = self.writes.marks.recent_since(service, url, times.asked_ms);
        written_ms.is_some_and(|written_ms| times.sent_ms <= written_ms + SPREAD_MS)
            || self.written(service, url, times.asked_ms) == Purged::Hard
    }

    /// Whether a write may have followed a request that this node sent at `asked_ms`.
    pub(crate) fn is_written_since(&self, subject: Subject<'_>, asked_ms: UnixMs) -> bool {
        let marks = &self.writes.marks;
        let mut urls = subject.part_urls().chain([Cow::Borrowed(subject.url)]);
        urls.any(|url| marks.recent_since(subject.service, &url, asked_ms).is_some())
    }

    /// Whether the recent writes no longer reach back to this time.
    pub(crate) fn has_forgotten_writes_since(&self, asked_ms: UnixMs) -> bool {
        self.writes.marks.has_forgotten_since(asked_ms)
    }
}

impl Exchange<'_> {
    /// Whether a write may have followed the origin's request for this object, under any name of this request.
    pub(crate) fn is_written_since(&self, object: &Object) -> bool {
        let asked_ms = object.head.request_ms;
        let is_written = |url: Cow<'_, str>| {
            self.shared.is_written_since(Subject { service: &object.service, url: &url, tags: &[] }, asked_ms)
        };
        self.shared.is_written_since(object.subject(), asked_ms)
            || self.request.other_urls(self.service).any(is_written)
    }

    /// Whether the object that a fill has made of `reply` must not stay stored, since a write overtook it. The fill asks
    /// again after its commit, because a notice before the commit has not found the object.
    pub(crate) fn is_overtaken_by_write(&self, object: &Object, reply: &Reply) -> bool {
        let asked_ms = object.head.request_ms;
        match reply.shared() {
            Some(peers) if !peers.fetched => {
                let mut urls = self.request.other_urls(self.service).chain([Cow::Borrowed(&*object.url)]);
                let times = PeerTimes { asked_ms, sent_ms: peers.sent_ms };
                urls.any(|url| self.shared.is_written_after_peers(&object.service, &url, times))
            }
            // A derived object has the time of its original, which may be old.
            None if reply.is_of_cache() => self.is_written_since(object),
            _ => self.is_written_since(object) || self.shared.has_forgotten_writes_since(asked_ms),
        }
    }

    /// Whether memory has a usable response that this object would replace, although the origin was asked for it later.
    pub(crate) fn has_newer_than(&self, object: &Object) -> bool {
        let Some(variants) = self.shared.store.peek(&object.key) else { return false };
        // A time in the future comes from a clock that was wrong before a restart.
        let later = object.head.request_ms + 1..=self.shared.clock.now_ms();
        variants.objects.iter().any(|other| {
            let is_same_variant = other.coding == Coding::Identity
                && other.key_text == object.key_text
                && other.head.vary == object.head.vary;
            is_same_variant
                && later.contains(&other.head.request_ms)
                && other.body.is_intact()
                && self.purged(other) == Purged::No
        })
    }

    /// Waits out the millisecond of a write to the request's URLs, in which a fetch would count as preceding it.
    pub(crate) async fn settle_writes(self) {
        let now = self.shared.clock.now_ms();
        let is_written = |url: Cow<'_, str>| {
            self.shared.writes.marks.recent_since(&self.service.name, &url, now).is_some()
                || self.shared.changes.outdate(&url, now)
        };
        if self.request.other_urls(self.service).chain([Cow::Borrowed(&*self.key.url)]).any(is_written) {
            Box::pin(tokio::time::sleep(Duration::from_millis(1))).await;
        }
    }
}

impl Reply {
    /// Whether this is a peer's stored response which the origin sent before it was asked for `stored`. The request to
    /// the peer left at `sent_ms`.
    pub(crate) fn is_older_than(&self, stored: &Object, sent_ms: UnixMs, now: UnixMs) -> bool {
        // `response_ms` is the earliest time that the peer's durations allow, and the round trip is its uncertainty.
        let latest_ms = self.response_ms + now.saturating_sub(sent_ms);
        self.shared().is_some_and(|peers| !peers.fetched)
            && (latest_ms + 1..=now).contains(&stored.head.request_ms)
    }
}
