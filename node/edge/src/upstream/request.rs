//! An upstream request, and its forms for peers and origins.

use std::sync::Arc;

use http::{HeaderMap, HeaderValue, header};
use starling_base::tracer::SpanContext;
use starling_proto::{
    FieldList, NodeId,
    cache::range::{ByteRange, RangeRequest, asked},
    purge::Versions,
    ring::Hop,
    wire::{self, HttpRequest, RequestParts},
};
use tokio::sync::mpsc;

use super::super::{
    RoutedRequest, Service, Shared,
    forward::{self, Forward},
    types::{Interim, Scheme},
};

/// The client or peer on whose behalf a fetch is made.
#[derive(Clone, Debug)]
pub struct Requester {
    /// The request's hop at this node.
    pub hop: Hop,
    /// `None` for a client.
    pub node: Option<NodeId>,
    /// The log versions applied by the requesting peer or its own requester; `None` for a client.
    pub versions: Option<Arc<Versions>>,
    /// Names the client's request in the logs of all nodes it passes.
    pub request_id: u64,
    /// The request's span at this node, if it is traced.
    pub span: Option<SpanContext>,
    /// An operator fills the cache, and no visitor waits.
    pub is_prefill: bool,
}

impl Requester {
    /// A client of this node.
    pub fn client(request_id: u64, span: Option<SpanContext>) -> Self {
        Self { hop: Hop::Client, node: None, versions: None, request_id, span, is_prefill: false }
    }
}

/// What the requester does with a response.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// It passes the response on. Clients, and peers that name no purpose, have this one too.
    Pass,
    /// It begins an object, so the response may end with its shard.
    Object,
    /// It adds blocks to an object, and reads ahead by itself.
    Blocks,
}

impl Purpose {
    /// No release sends this field on to an origin.
    const FIELD: &str = "expect";
    /// A further line of it.
    const PREFILL: &str = "starling-prefill";

    /// Whether a peer's request is for a prefill. Call it before [`Self::take`].
    pub fn is_prefill(fields: &FieldList) -> bool {
        fields.all(Self::FIELD).any(|line| line == Self::PREFILL.as_bytes())
    }

    fn mark(self) -> Option<&'static str> {
        match self {
            Self::Pass => None,
            Self::Object => Some("starling-object"),
            Self::Blocks => Some("starling-blocks"),
        }
    }

    /// Takes it out of a peer's request.
    pub fn take(fields: &mut FieldList) -> Self {
        let named = [Self::Object, Self::Blocks]
            .into_iter()
            .find(|purpose| purpose.mark().map(str::as_bytes) == fields.get(Self::FIELD));
        fields.remove(Self::FIELD);
        named.unwrap_or(Self::Pass)
    }
}

pub struct UpstreamRequest<'a> {
    /// The client's request.
    pub request: &'a RoutedRequest,
    /// The request as the origin sees it, with its conditions and its range.
    pub forward: &'a Forward,
    pub purpose: Purpose,
    /// Where 1xx responses of the origin go.
    pub interim: Option<mpsc::Sender<Interim>>,
}

impl UpstreamRequest<'_> {
    /// Builds the peer request: the client's request with this node's conditions.
    pub(super) fn wire(&self, shared: &Shared, service: &Service, requester: &Requester) -> HttpRequest {
        let mut fields = self.request.fields_for_peers(service);
        for name in forward::CONDITIONS {
            match self.forward.headers.get(name) {
                Some(value) => fields.set(name, value),
                None => fields.remove(name),
            }
        }
        match self.purpose.mark() {
            Some(mark) => fields.set(Purpose::FIELD, mark),
            None => fields.remove(Purpose::FIELD),
        }
        if requester.is_prefill {
            fields.add(Purpose::FIELD, Purpose::PREFILL);
        }
        forward::mark(shared, self.request.version, &mut fields);
        if let Some(span) = requester.span {
            let mut headers = fields.to_map();
            span.inject(&mut headers);
            fields = FieldList::from(&headers);
        }
        for_peers(self.request, self.forward.method.clone(), fields)
    }
}

pub fn for_peers(request: &RoutedRequest, method: http::Method, fields: FieldList) -> HttpRequest {
    let head = HttpRequest::of(RequestParts {
        method,
        is_https: request.scheme == Scheme::Https,
        authority: request.authority.clone(),
        path_and_query: request.target_for_peers(),
        version: request.version,
        headers: HeaderMap::new(),
        client: request.peer,
    });
    HttpRequest { headers: wire::to_pairs(fields), ..head }
}

/// Truncates a `Range` that crosses `end`; `None` if it needs no change.
pub fn range_cut(range: &HeaderValue, end: u64) -> Option<HeaderValue> {
    let mut headers = HeaderMap::new();
    headers.insert(header::RANGE, range.clone());
    let (first, last) = match asked(&headers) {
        RangeRequest::One(ByteRange::FromTo(first, last)) => (first, last),
        RangeRequest::One(ByteRange::From(first)) => (first, u64::MAX),
        _ => return None,
    };
    if end == u64::MAX || first >= end || last < end {
        return None;
    }
    HeaderValue::from_str(&format!("bytes={first}-{}", end - 1)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_cut_where_its_shard_ends() {
        let cut = |range: &'static str| {
            let cut = range_cut(&HeaderValue::from_static(range), 100)?;
            Some(cut.to_str().expect("ASCII").to_owned())
        };
        assert_eq!(cut("bytes=90-110").as_deref(), Some("bytes=90-99"));
        assert_eq!(cut("bytes=90-").as_deref(), Some("bytes=90-99"));
        assert_eq!(cut("bytes=90-99"), None);
        assert_eq!(cut("bytes=100-110"), None);
        assert_eq!(cut("bytes=-20"), None);
    }
}
