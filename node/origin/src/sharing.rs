//! Which requests may share an HTTP/2 connection.
//!
//! Streams share one congestion window, so a large body needs a connection of its own. Its size is unknown when the
//! request leaves. A `GET` therefore shares only while the origin's recent responses were all small.
//!
//! A server that ends a connection, as nginx does at its 1,000th request, drops the requests that have joined since. So a request
//! shares only if its body can be sent again.

use super::{request::AHEAD_BYTES_MAX, target::Outgoing};
use http::{Method, header::RANGE};
use starling_base::handler::is_grpc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A body of this size is large.
pub(super) const LARGE_BYTES: u64 = 256 << 10;
/// Sharing begins after this many small responses in a row.
pub(super) const SMALL_RESPONSES_MIN: u64 = 64;

/// The number of an origin's small responses since its last large one.
#[derive(Default)]
pub(super) struct Sharing(AtomicU64);

impl Sharing {
    pub(super) fn allows(&self, request: &Outgoing) -> bool {
        match request.body_bytes {
            Some(0) if request.method == Method::GET => self.is_on() && !request.headers.has(RANGE),
            Some(bytes) => bytes <= AHEAD_BYTES_MAX,
            // A server of gRPC expects its many calls on few connections.
            None => is_grpc(&request.headers),
        }
    }

    pub(super) fn is_on(&self) -> bool {
        self.0.load(Relaxed) >= SMALL_RESPONSES_MIN
    }

    pub(super) fn note_small(&self) {
        self.0.fetch_add(1, Relaxed);
    }

    pub(super) fn note_large(&self) {
        self.0.store(0, Relaxed);
    }
}
