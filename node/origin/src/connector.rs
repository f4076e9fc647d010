//! Origins behind a connector. Another crate opens their connections, and all else is as for any origin.

use std::{
    io,
    sync::{Arc, OnceLock},
};

use futures_util::future::BoxFuture;
use http::Method;
use parking_lot::Mutex;
use starling_proto::FieldList;
pub use starling_proto::connector::{SCHEMES, Wanted};
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

pub use super::stream::Carrier;

/// The level of rules from which nodes know connectors.
pub const LEVEL: u8 = 3;

/// A connection that the server behind a connector has accepted.
pub struct Opened {
    pub carrier: Box<dyn Carrier>,
    /// The URL by which the connector knows that server.
    pub target: String,
    pub counter: RequestCounter,
}

/// Connections through one connector that are retired together, with the number of requests in progress on them.
///
/// A connector only copies bytes. This count tells one that stops when its connections carry nothing that is worth waiting for.
#[derive(Clone, Default)]
pub struct ConnectionGroup {
    retired: CancellationToken,
    requests: TaskTracker,
}

/// Counts the requests of one connection in its group.
pub struct RequestCounter {
    group: ConnectionGroup,
    /// The first request counts from the dial on, so that the connector also waits for its handshakes.
    first: Mutex<Option<CountedRequest>>,
}

/// A request counts until this is dropped.
pub struct CountedRequest {
    _token: TaskTrackerToken,
}

impl ConnectionGroup {
    /// Adds a connection, unless the group is closed.
    pub fn join(&self) -> Option<RequestCounter> {
        let first = self.count_request()?;
        Some(RequestCounter { group: self.clone(), first: Mutex::new(Some(first)) })
    }

    /// Keeps the pools from reusing the connections.
    pub fn retire(&self) {
        self.retired.cancel();
    }

    pub async fn retired(&self) {
        self.retired.cancelled().await;
    }

    /// Retires the connections, and admits no further connection or request.
    pub fn close(&self) {
        self.retire();
        self.requests.close();
    }

    /// Waits until the group is closed and has no request in progress.
    pub async fn drained(&self) {
        self.requests.wait().await;
    }

    pub fn is(&self, other: &Self) -> bool {
        TaskTracker::ptr_eq(&self.requests, &other.requests)
    }

    fn count_request(&self) -> Option<CountedRequest> {
        // Counting comes first. Otherwise the group could be closed and found empty between the two steps.
        let request = CountedRequest { _token: self.requests.token() };
        if self.requests.is_closed() { None } else { Some(request) }
    }
}

impl RequestCounter {
    /// Returns `None` if the connection must not take the request, because its connector may exit at any moment.
    pub fn count_request(&self) -> Option<CountedRequest> {
        self.first.lock().take().or_else(|| self.group.count_request())
    }

    pub fn group(&self) -> &ConnectionGroup {
        &self.group
    }

    pub(super) fn is_retired(&self) -> bool {
        self.group.retired.is_cancelled()
    }
}

/// Whether a response is a stream that lasts until one side breaks it off, and that its client then opens again.
///
/// The events that answer a `POST`, as from a language model, end by themselves and cannot be requested twice.
pub(super) fn is_endless(method: &Method, fields: &FieldList) -> bool {
    let content_type = fields.get("content-type").unwrap_or_default();
    let media_type = content_type.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
    let is_stream = media_type.eq_ignore_ascii_case(b"text/event-stream")
        || media_type.eq_ignore_ascii_case(b"multipart/x-mixed-replace");
    is_stream && method == Method::GET && !fields.has("content-length")
}

pub trait Open: Send + Sync {
    /// The caller bounds the time.
    fn open(&self, wanted: Wanted) -> BoxFuture<'static, io::Result<Opened>>;
}

/// A node's way to its connectors. It begins empty, because the node sets up its services first.
#[derive(Clone, Default)]
pub struct Connectors(Arc<OnceLock<Box<dyn Open>>>);

impl Connectors {
    /// Only the first call has an effect.
    pub fn install(&self, opener: Box<dyn Open>) {
        self.0.get_or_init(|| opener);
    }

    pub(super) async fn open(&self, wanted: Wanted) -> io::Result<Opened> {
        self.0.get().ok_or_else(|| io::Error::other("this node takes no connectors"))?.open(wanted).await
    }
}

/// The connector that an origin's URL names.
pub fn name_in(url: &str) -> Option<&str> {
    let (scheme, rest) = url.split_once("://")?;
    scheme_behind(scheme).and(rest.split('/').next())
}

/// Whether a text may name a connector: up to 63 lower-case letters, digits and inner hyphens, beginning with a letter.
pub fn is_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let has_valid_ends = text.starts_with(|first: char| first.is_ascii_lowercase()) && !text.ends_with('-');
    text.len() <= 63 && has_valid_ends && text.bytes().all(is_allowed)
}

pub(super) fn scheme_behind(scheme: &str) -> Option<&'static str> {
    SCHEMES.iter().find(|(written, _)| *written == scheme).map(|(_, behind)| *behind)
}
