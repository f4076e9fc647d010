//! Released items that the node does not use. Programs that name them still compile.

#![allow(deprecated)]

use std::{fs::File, net::SocketAddr, sync::Arc};

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, HeaderName, HeaderValue, Version};
use starling_proto::{FieldList, http3::fields::Writer};

use super::{ClientBody, Scheme};
use crate::access_log;

/// Receives response fields one at a time.
#[deprecated(note = "a `Response` has a `FieldList`")]
pub trait FieldSink: Send {
    /// Writes a field. The name must be lower case and the value valid.
    fn put(&mut self, name: &[u8], value: &[u8]) {
        self.put_joined(name, [value, b""]);
    }

    /// Writes a field whose value comes in two parts.
    fn put_joined(&mut self, name: &[u8], value: [&[u8]; 2]);
}

/// HTTP/1.1 field lines (RFC 9112 section 5).
impl FieldSink for BytesMut {
    fn put_joined(&mut self, name: &[u8], [value, rest]: [&[u8]; 2]) {
        self.extend_from_slice(name);
        self.extend_from_slice(b": ");
        self.extend_from_slice(value);
        self.extend_from_slice(rest);
        self.extend_from_slice(b"\r\n");
    }
}

impl FieldSink for FieldList {
    fn put(&mut self, name: &[u8], value: &[u8]) {
        self.push(name, &[value]);
    }

    fn put_joined(&mut self, name: &[u8], parts: [&[u8]; 2]) {
        self.push(name, &parts);
    }
}

impl FieldSink for Writer {
    fn put(&mut self, name: &[u8], value: &[u8]) {
        self.field(name, value);
    }

    fn put_joined(&mut self, name: &[u8], value: [&[u8]; 2]) {
        self.field(name, &value.concat());
    }
}

impl FieldSink for HeaderMap {
    fn put_joined(&mut self, name: &[u8], value: [&[u8]; 2]) {
        let value = HeaderValue::from_maybe_shared(Bytes::from(value.concat())).expect("the value is valid");
        self.append(HeaderName::from_bytes(name).expect("the name is valid"), value);
    }
}

/// A GET whose other fields are irrelevant, unless the service or the stored response depends on them.
#[deprecated(note = "use `Request`")]
pub struct PlainGet<'a> {
    pub scheme: Scheme,
    pub version: Version,
    pub authority: &'a str,
    /// Origin-form, checked.
    pub target: &'a str,
    pub accept_encoding: Option<&'a [u8]>,
    pub logged_headers: access_log::Headers<'a>,
    /// The client's address.
    pub peer: SocketAddr,
    /// Whether the connection can send a body that is a [file](ClientBody::file).
    pub takes_file: bool,
}

impl ClientBody {
    #[doc(hidden)]
    pub fn file(file: Arc<File>, bytes: u64) -> Self {
        Self::file_part(file, 0..bytes)
    }

    #[doc(hidden)]
    pub fn as_file(&self) -> Option<(Arc<File>, u64)> {
        self.as_file_part().and_then(|(file, part)| (part.start == 0).then_some((file, part.end)))
    }
}
