//! Bodies that are read into memory, and the requests for them.

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use starling_base::handler::{BodyError, Request};
use starling_cache::coding::Stream;
use starling_proto::{FieldList, cache::encoding::DIGESTS};
use starling_service::forward::CONDITIONS;

/// A GET for all of `target`, with the other fields of `parent`.
pub fn subrequest(parent: &Request, target: String) -> Request {
    let mut fields = parent.fields.clone();
    let of_parent = ["content-length", "content-type", "expect"];
    for name in CONDITIONS.into_iter().chain(of_parent) {
        fields.remove(name);
    }
    let request = Request::get(parent.scheme, parent.authority.clone(), target, fields, parent.peer);
    Request { version: parent.version, ..request }
}

/// Removes the fields that no longer hold once a body is decoded or changed.
pub fn remove_fields_of_bytes(head: &mut FieldList) {
    for name in DIGESTS.into_iter().chain(["accept-ranges", "content-encoding", "content-length"]) {
        head.remove(name);
    }
}

/// A body in memory. Joining a long one would delay the hits of its thread.
#[derive(Clone)]
pub struct Chunks(pub Vec<Bytes>);

impl Chunks {
    pub fn bytes(&self) -> usize {
        self.0.iter().map(Bytes::len).sum()
    }

    pub fn join(mut self) -> Bytes {
        if self.0.len() == 1 { self.0.remove(0) } else { self.0.concat().into() }
    }

    pub fn into_stream(self) -> Stream {
        futures_util::stream::iter(self.0).map(Ok).boxed()
    }
}

/// What [`collect`] got of a body.
pub enum Collected {
    Whole(Chunks),
    /// All of the body, which is longer than was allowed.
    TooLong(Stream),
}

/// Reads a body into memory, for as long as `allows` agrees to each total length.
pub async fn collect(
    mut body: Stream,
    mut allows: impl FnMut(usize) -> bool,
) -> Result<Collected, BodyError> {
    let (mut chunks, mut bytes) = (Vec::new(), 0);
    while let Some(chunk) = body.try_next().await? {
        bytes += chunk.len();
        chunks.push(chunk);
        if !allows(bytes) {
            return Ok(Collected::TooLong(Chunks(chunks).into_stream().chain(body).boxed()));
        }
    }
    Ok(Collected::Whole(Chunks(chunks)))
}
