//! What a client gets of a stored response: preconditions, content coding and ranges.
//!
//! These steps only decide and edit the head. The caller supplies the bytes, from memory or by waiting for them.

use std::ops::Range;

use http::{HeaderValue, Method, StatusCode};
use starling_proto::{
    FieldList, UnixMs,
    cache::{
        StoredHead,
        encoding::{self, Coding},
        fields,
        packed::Lines,
        precondition::{self, Precondition},
        range::{self, ByteRange, ContentRange, Multipart, RangeRequest, Selected},
    },
};
use starling_store::Body;

use super::{Delivery, Exchange};
use crate::{RoutedRequest, cache_result::CacheResult, compress, content::esi, types::ClientBody};

/// The bytes that follow a head.
pub enum Content {
    None,
    /// An end of `u64::MAX` means the end of a body of unknown length.
    Part(Range<u64>),
    Parts(Box<Multipart>),
}

/// The fields of a stored response that a client may get, without its length. Older releases stored cookies.
pub fn client_fields<'a>(
    stored: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    request: &RoutedRequest,
) -> FieldList {
    stored
        .filter(|(name, _)| !matches!(*name, b"content-length" | b"set-cookie") && is_shown(name, request))
        .collect()
}

/// Only a function sees the fields that are meant for this cache.
#[inline]
pub fn is_shown(name: &[u8], request: &RoutedRequest) -> bool {
    !fields::is_for_this_cache(name) || request.notes.is_for_function
}

impl Delivery {
    /// Begins the response from a stored head, whose [`client_fields`] these are.
    pub fn stored(head: &StoredHead, mut fields: FieldList, result: CacheResult, now: UnixMs) -> Self {
        // RFC 9111 section 5.1.
        fields.set_number("age", head.age_ms(now) / 1_000);
        let status = StatusCode::from_u16(head.status).unwrap_or(StatusCode::OK);
        Self {
            status,
            fields,
            body: ClientBody::empty(),
            result,
            ttl_s: Some(head.ttl_ms(now).div_euclid(1_000)),
        }
    }

    /// Replaces the stored fields by those of a compressed sibling.
    pub fn use_sibling(&mut self, sibling: &StoredHead, request: &RoutedRequest, now: UnixMs) {
        self.fields = client_fields(sibling.headers.iter(), request);
        self.fields.set_number("age", sibling.age_ms(now) / 1_000);
    }
}

impl Exchange<'_> {
    /// The origin's coding of a stored response, if the client needs the body without it.
    #[inline]
    pub fn coding_to_undo(&self, stored: &impl Lines) -> Option<Coding> {
        encoding::encoded_as(stored).filter(|coding| !self.accepted().takes(*coding))
    }

    /// Whether the client accepts the origin's coding, or the node may undo it.
    pub fn can_read(&self, stored: &impl Lines) -> bool {
        self.coding_to_undo(stored).is_none() || !encoding::is_no_transform(stored)
    }

    /// Chooses the coding for a stored body of `total` bytes, whose response arrived at `response_ms`. Returns `None` if
    /// a precondition has turned the response into a 304 or a 412.
    pub fn negotiate(
        &self,
        response: &mut Delivery,
        total: Option<u64>,
        response_ms: UnixMs,
    ) -> Option<Coding> {
        let is_offered =
            compress::is_compressible(self.service, response.status.as_u16(), &response.fields, total);
        // A range is cut from identity bytes only.
        let coding = match is_offered && !self.request.fields.has("range") {
            true => self.accepted().best(&compress::OFFERED),
            false => Coding::Identity,
        };
        let meets = self.apply_preconditions(response, response_ms);
        if is_offered && response.status == StatusCode::NOT_MODIFIED {
            // The client holds the sibling, whose ETag is weak.
            encoding::mark_encoded(&mut response.fields, coding);
            response.fields.remove("content-encoding");
        } else if is_offered && meets && (coding == Coding::Identity || self.request.method == Method::HEAD) {
            encoding::vary_by_coding(&mut response.fields);
        }
        meets.then_some(coding)
    }

    /// Returns whether the request meets its preconditions. If not, the response becomes a 304 or a 412.
    pub fn apply_preconditions(&self, response: &mut Delivery, response_ms: UnixMs) -> bool {
        if !matches!(self.request.method, Method::GET | Method::HEAD) || response.status != StatusCode::OK {
            return true;
        }
        let fields = &mut response.fields;
        match precondition::evaluate_fields(&self.request.fields, fields, response_ms) {
            Precondition::Proceed => return true,
            // The validators of a template say nothing about its fragments.
            _ if esi::is_template(fields) => return true,
            Precondition::NotModified => {
                response.status = StatusCode::NOT_MODIFIED;
                let age = fields.get("age").and_then(fields::delta_seconds).unwrap_or_default();
                precondition::reduce_to_not_modified(fields);
                fields.set_number("age", age);
            }
            Precondition::Failed => {
                response.status = StatusCode::PRECONDITION_FAILED;
                precondition::reduce_to_failed(fields);
                fields.add("content-length", "0");
            }
        }
        false
    }

    /// Chooses the bytes of a body of `total` bytes, and makes the head say so.
    pub fn content(&self, response: &mut Delivery, total: Option<u64>) -> Content {
        let fields = &mut response.fields;
        match (self.ranges(response.status, fields, total), total) {
            (Selected::One(part), Some(total)) => {
                response.status = partial_head(fields, &part, Some(total));
                return Content::Part(part);
            }
            (Selected::Many(parts), Some(total)) => {
                let of_parts =
                    fields.get("content-type").and_then(|value| HeaderValue::from_bytes(value).ok());
                let multipart = Multipart::new(parts, total, of_parts, rand::random());
                response.status = StatusCode::PARTIAL_CONTENT;
                fields.set("content-type", multipart.content_type());
                fields.set_number("content-length", multipart.content_length());
                return Content::Parts(Box::new(multipart));
            }
            (Selected::Unsatisfiable, Some(total)) => {
                response.status = unsatisfiable_head(fields, total);
                return Content::None;
            }
            _ if matches!(response.status.as_u16(), 204 | 304) => return Content::None,
            (_, Some(total)) => fields.set_number("content-length", total),
            (_, None) => {}
        }
        match self.request.method {
            Method::HEAD => Content::None,
            _ => Content::Part(0..total.unwrap_or(u64::MAX)),
        }
    }

    /// The requested range of a body whose length is still unknown, if all of the range has arrived.
    pub fn growing_part(&self, status: StatusCode, stored: &FieldList, body: &Body) -> Option<Range<u64>> {
        let asked = &self.request.fields;
        let RangeRequest::One(ByteRange::FromTo(first, last)) = range::asked(asked) else { return None };
        let part = first..last.checked_add(1)?;
        let applies = status == StatusCode::OK
            && self.request.method == Method::GET
            && !esi::is_template(stored)
            && precondition::if_range_holds_for_fields(asked, stored);
        // The length comes last, since `has` ignores what lies beyond a known end.
        (applies && body.has(part.clone()) && body.total().is_none()).then_some(part)
    }

    /// Which part of a stored response the request gets (RFC 9110 section 14.2).
    pub fn ranges(&self, status: StatusCode, stored: &FieldList, total: Option<u64>) -> Selected {
        let asked = &self.request.fields;
        let applies = || {
            asked.has("range")
                && !esi::is_template(stored)
                && precondition::if_range_holds_for_fields(asked, stored)
        };
        match total {
            Some(total) if status == StatusCode::OK && applies() => {
                range::select(&self.request.method, asked, total)
            }
            _ => Selected::Whole,
        }
    }
}

/// Turns the fields of a whole response into those of one range, and returns its status.
pub fn partial_head(fields: &mut FieldList, part: &Range<u64>, total: Option<u64>) -> StatusCode {
    fields.set("content-range", ContentRange { range: part.clone(), total }.render());
    fields.set_number("content-length", part.end - part.start);
    StatusCode::PARTIAL_CONTENT
}

/// The same for a range that lies outside the body.
pub fn unsatisfiable_head(fields: &mut FieldList, total: u64) -> StatusCode {
    fields.retain(|name| !matches!(name, b"content-type" | b"content-encoding" | b"etag" | b"last-modified"));
    fields.set("content-range", range::unsatisfied(total));
    fields.set("content-length", "0");
    StatusCode::RANGE_NOT_SATISFIABLE
}
