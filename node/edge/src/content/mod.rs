//! Content that the edge makes from what the origin sent.
//!
//! | file | what it holds |
//! | --- | --- |
//! | `settings` | the keys |
//! | `recipe` | which derived object a request asks for |
//! | `derive`, `pool` | the source of derived objects, and the threads that make them |
//! | `dictionaries` | differences between two versions of a file |
//! | `pages` | what the source does to a page: rewritten HTML, and the mark of a template |
//! | `esi` | pages from templates and fragments |

mod derive;
pub mod dictionaries;
pub(crate) mod esi;
pub(crate) mod pages;
pub(crate) mod pool;
pub mod recipe;
mod settings;

use async_compression::tokio::bufread::{BrotliDecoder, GzipDecoder, ZstdDecoder};
use bytes::Bytes;
use futures_util::stream::{BoxStream, StreamExt, TryStreamExt};
pub use starling_outcomes::savings::{Feature, Saved};
use tokio::io::AsyncRead;
use tokio_util::io::{ReaderStream, StreamReader};

pub use self::settings::{HtmlSettings, ImageSettings};
pub(crate) use self::{
    derive::{DERIVED, Derivation},
    pool::Pool,
};
use crate::{
    forward::CONDITIONS,
    types::{BodyError, Request},
};

pub(crate) type Stream = BoxStream<'static, Result<Bytes, BodyError>>;

/// A GET for all of `target`, with the other fields of `parent`.
pub(crate) fn subrequest(parent: &Request, target: String) -> Request {
    let mut fields = parent.fields.clone();
    let of_parent = [recipe::RECIPE, "content-length", "content-type", "expect"];
    CONDITIONS.into_iter().chain(of_parent).for_each(|name| fields.remove(name));
    let request = Request::get(parent.scheme, parent.authority.clone(), target, fields, parent.peer);
    Request { version: parent.version, ..request }
}

/// Undoes the `Content-Encoding` of a body. `None` if the node cannot.
pub(crate) fn decoded(coding: Option<&[u8]>, body: Stream) -> Option<Stream> {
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

/// What [`collect`] got of a body.
pub(crate) enum Collected {
    Whole(Bytes),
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
            return Ok(Collected::TooLong(futures_util::stream::iter(chunks).map(Ok).chain(body).boxed()));
        }
    }
    Ok(Collected::Whole(if chunks.len() == 1 { chunks.remove(0) } else { chunks.concat().into() }))
}
