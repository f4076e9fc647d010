//! Content that the edge makes from what the origin sent.
//!
//! | file | what it holds |
//! | --- | --- |
//! | `derive`, `work`, `variants` | the source of derived objects, their memory and threads, and their number |
//! | `pages` | what the source does to a page: rewritten HTML, and the mark of a template |
//! | `esi` | pages from templates and fragments |

mod derive;
pub mod dictionaries {
    pub use starling_service::content::dictionaries::VersionedPath;
    pub(crate) use starling_service::content::dictionaries::{BYTES_MAX, Dictionary};
}
pub(crate) mod esi;
pub(crate) mod pages;
pub(crate) mod variants;
mod work;
pub mod recipe {
    pub(crate) use starling_service::content::recipe::*;
    pub use starling_service::content::recipe::{RECIPE, original_target};
}

use async_compression::tokio::bufread::{BrotliDecoder, GzipDecoder, ZstdDecoder};
use bytes::Bytes;
use futures_util::stream::{BoxStream, StreamExt, TryStreamExt};
use starling_base::memory::Lease;
pub use starling_outcomes::savings::{Feature, Saved};
use starling_proto::{FieldList, cache::encoding::DIGESTS};
use tokio::io::AsyncRead;
use tokio_util::io::{ReaderStream, StreamReader};

pub(crate) use self::{derive::Derivation, recipe::DERIVED, variants::Variants};
use crate::{
    forward::CONDITIONS,
    types::{BodyError, Request},
};
pub use starling_service::content::settings::{HtmlSettings, ImageSettings};

pub type Stream = BoxStream<'static, Result<Bytes, BodyError>>;

/// A GET for all of `target`, with the other fields of `parent`.
pub(crate) fn subrequest(parent: &Request, target: String) -> Request {
    let mut fields = parent.fields.clone();
    let of_parent = ["content-length", "content-type", "expect"];
    CONDITIONS.into_iter().chain(of_parent).for_each(|name| fields.remove(name));
    let request = Request::get(parent.scheme, parent.authority.clone(), target, fields, parent.peer);
    Request { version: parent.version, ..request }
}

/// Undoes the `Content-Encoding` of a body. `None` if the node cannot.
pub fn decoded(coding: Option<&[u8]>, body: Stream) -> Option<Stream> {
    fn chunks(reader: impl AsyncRead + Send + 'static) -> Stream {
        let failed = |error| BodyError(format!("decoding failed: {error}").into());
        ReaderStream::with_capacity(reader, 32 << 10).map_err(failed).boxed()
    }
    let reader = |body: Stream| StreamReader::new(body.map_err(std::io::Error::other));
    Some(match &coding.unwrap_or_default().trim_ascii().to_ascii_lowercase()[..] {
        b"" | b"identity" => body,
        b"gzip" | b"x-gzip" => {
            let mut decoder = GzipDecoder::new(reader(body));
            decoder.multiple_members(true);
            chunks(decoder)
        }
        b"br" => chunks(BrotliDecoder::new(reader(body))),
        b"zstd" => {
            let mut decoder = ZstdDecoder::new(reader(body));
            decoder.multiple_members(true);
            chunks(decoder)
        }
        _ => return None,
    })
}

/// Holds a lease for as long as the body exists.
pub(crate) fn leased(body: Stream, lease: Lease) -> Stream {
    body.inspect(move |_| {
        let _held = &lease;
    })
    .boxed()
}

/// Removes the fields that no longer hold once a body is decoded or changed.
fn remove_fields_of_bytes(head: &mut FieldList) {
    DIGESTS
        .into_iter()
        .chain(["accept-ranges", "content-encoding", "content-length"])
        .for_each(|name| head.remove(name));
}

/// A body in memory. Joining a long one would delay the hits of its thread.
#[derive(Clone)]
pub(crate) struct Chunks(Vec<Bytes>);

impl Chunks {
    fn bytes(&self) -> usize {
        self.0.iter().map(Bytes::len).sum()
    }

    pub fn join(mut self) -> Bytes {
        if self.0.len() == 1 { self.0.remove(0) } else { self.0.concat().into() }
    }

    fn into_stream(self) -> Stream {
        futures_util::stream::iter(self.0).map(Ok).boxed()
    }
}

/// What [`collect`] got of a body.
pub(crate) enum Collected {
    Whole(Chunks),
    /// All of the body, which is longer than was allowed.
    TooLong(Stream),
}

/// Reads a body into memory, for as long as `allows` agrees to each total length.
pub(crate) async fn collect(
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
