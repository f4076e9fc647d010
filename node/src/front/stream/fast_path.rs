//! Serves requests through the edge's fast path.

use http::{Method, Version};

use super::request::Pseudo;
use crate::{
    edge::types::{ClientBody, FieldSink, Handler, PlainGet},
    front::{client::Client, plain, target},
};

/// Tries the edge's fast path for a plain request without a body.
pub(crate) fn find<'a, H: Handler>(
    (method, version): (&Method, Version),
    pseudo: Pseudo<'_>,
    headers: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    client: &Client,
    handler: &H,
    answer: &mut impl FieldSink,
) -> Option<ClientBody> {
    let limits = &client.shared.limits;
    let is_plain = *method == Method::GET && pseudo.scheme == Some(client.scheme.as_str().as_bytes());
    if !is_plain {
        return None;
    }
    let fields = plain::Fields::of(headers, limits.headers_max)?;
    let authority = &*target::authority(pseudo.authority?).ok()?;
    client.check_directed(authority).ok()?;
    target::check(pseudo.path).ok().filter(|()| pseudo.path.len() <= limits.request_line_bytes_max)?;
    let plain = PlainGet {
        scheme: client.scheme,
        version,
        authority,
        target: std::str::from_utf8(pseudo.path).ok()?,
        accept_encoding: fields.accept_encoding,
        logged_headers: fields.logged,
        peer: client.peer,
        takes_file: false,
    };
    handler.fast_path(&plain, answer)
}
