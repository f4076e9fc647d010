//! Bodies and heads on their way between the edge and a worker.

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use http_body::Frame;
use http_body_util::{BodyExt, Empty, StreamBody};
use starling_cache::coding::{self, decoded};
use starling_edge::types::{BodyError, ClientBody, RequestBody};
use starling_proto::{
    FieldList,
    cache::encoding,
    field_list::{is_name, is_value},
};
use starling_worker::{FIELDS_BYTES_MAX, Fields, Stream};

/// A body that the node holds for a function. It is decoded only if the function reads it, or the client cannot.
pub struct Content {
    pub body: ClientBody,
    coding: Option<Vec<u8>>,
}

impl Content {
    pub fn plain(body: ClientBody) -> Self {
        Self { body, coding: None }
    }

    pub fn of_stream(chunks: Stream, length: Option<u64>) -> Self {
        Self::plain(ClientBody::stream(chunks.map_err(|why| BodyError(why.into())).boxed(), length))
    }

    pub fn of_request(body: RequestBody, length: Option<u64>) -> Self {
        Self::of_stream(body.into_data_stream().map_err(|error| error.to_string()).boxed(), length)
    }

    /// Takes the coding out of the head, so that the function sees the plain response.
    pub fn of_response(fields: &mut FieldList, body: ClientBody) -> Self {
        let can_decode =
            |coding: &&[u8]| matches!(*coding, b"gzip" | b"br" | b"zstd") && !fields.has("content-range");
        let coding = fields.get("content-encoding").filter(can_decode).map(<[u8]>::to_vec);
        if coding.is_some() {
            fields.retain(|name| !matches!(name, b"content-encoding" | b"content-length"));
        }
        Self { coding: coding.filter(|_| body.bytes() != Some(0)), body }
    }

    /// The length as the function would read it.
    pub fn length(&self) -> Option<u64> {
        self.body.bytes().filter(|_| self.coding.is_none())
    }

    pub fn into_response(self, fields: &mut FieldList, request: &FieldList) -> ClientBody {
        let Some(coding) = &self.coding else { return self.body };
        fields.set("content-encoding", coding);
        if encoding::is_acceptable(fields, request) {
            encoding::vary_by_coding(fields);
            return self.body;
        }
        fields.remove("content-encoding");
        ClientBody::stream(self.into_chunks(), None)
    }

    pub fn into_request(self) -> RequestBody {
        match self.length() {
            Some(0) => Empty::new().map_err(|never| match never {}).boxed_unsync(),
            _ => StreamBody::new(self.into_chunks().map_ok(Frame::data).map_err(Into::into)).boxed_unsync(),
        }
    }

    pub fn into_chunks(self) -> coding::Stream {
        let chunks = stream::unfold(self.body, |mut body| async move { Some((body.next().await?, body)) });
        decoded(self.coding.as_deref(), chunks.fuse().boxed()).expect("only known codings are taken")
    }
}

impl From<Bytes> for Content {
    fn from(bytes: Bytes) -> Self {
        Self::plain(ClientBody::full(bytes))
    }
}

impl From<Content> for Stream {
    fn from(content: Content) -> Self {
        content.into_chunks().map_err(|error| error.to_string()).boxed()
    }
}

/// Checks the lines of a worker.
pub fn checked(fields: &Fields) -> Result<FieldList, String> {
    if fields.0.len() > FIELDS_BYTES_MAX {
        return Err(format!("headers may have at most {FIELDS_BYTES_MAX} bytes"));
    }
    let mut list = FieldList::default();
    for (name, value) in fields.iter() {
        if !is_name(name.as_bytes())
            || name.bytes().any(|byte| byte.is_ascii_uppercase())
            || !is_value(value.as_bytes())
        {
            return Err(format!("the header {name:.64?} is invalid"));
        }
        list.add(name, value.trim_ascii());
    }
    Ok(list)
}
