//! A response for a client, and the fields that it may have.

use http::{HeaderName, StatusCode};
use starling_base::handler::ClientBody;
use starling_outcomes::cache_result::{CacheResult, Path};
use starling_proto::{
    FieldList, UnixMs,
    cache::{StoredHead, fields, packed::Lines},
};
use starling_service::{RoutedRequest, synthetic::Synthetic};

/// The field of a stored response that the client's node turns into another one. Its validators, ranges and coding therefore say
/// nothing about what the client gets.
pub const TEMPLATE: &str = "starling-esi";

/// The field of a stored sibling that cannot be compressed better. No client gets it.
pub const BEST_FORM: &str = "starling-best-form";

/// A response on its way to a client.
pub struct Delivery {
    pub status: StatusCode,
    pub fields: FieldList,
    pub body: ClientBody,
    pub result: CacheResult,
    /// The remaining freshness of a stored response.
    pub ttl_s: Option<i64>,
}

impl Delivery {
    #[inline]
    pub fn by(mut self, path: Path) -> Self {
        self.result.path = path;
        self
    }

    /// Begins the response from a stored head, whose [`client_fields`] these are.
    #[inline]
    pub(crate) fn stored(head: &StoredHead, mut fields: FieldList, result: CacheResult, now: UnixMs) -> Self {
        // RFC 9111 section 5.1.
        fields.set_number("age", head.age_ms(now) / 1_000);
        Self::ageless(head, fields, result, now)
    }

    /// Begins the response for another cache, which works out the age itself.
    #[inline]
    pub(crate) fn ageless(head: &StoredHead, fields: FieldList, result: CacheResult, now: UnixMs) -> Self {
        let status = StatusCode::from_u16(head.status).unwrap_or(StatusCode::OK);
        let ttl_s = Some(head.ttl_ms(now).div_euclid(1_000));
        Self { status, fields, body: ClientBody::empty(), result, ttl_s }
    }

    /// Replaces the stored fields by those of a compressed sibling.
    pub(crate) fn use_sibling(&mut self, sibling: &StoredHead, request: &RoutedRequest, now: UnixMs) {
        let lines = sibling.headers.iter().filter(|(name, _)| *name != BEST_FORM.as_bytes());
        self.fields = client_fields(lines, request);
        self.fields.set_number("age", sibling.age_ms(now) / 1_000);
    }
}

impl From<Synthetic> for Delivery {
    fn from(Synthetic { status, headers, text, body, mut result }: Synthetic) -> Self {
        let mut fields = FieldList::from(&headers);
        result.has_own_body = body.is_some();
        let mut text = body.unwrap_or_else(|| {
            fields.add("content-type", "text/plain; charset=utf-8");
            format!("{} {text}\n", status.as_u16()).into()
        });
        if !(status.is_success() && fields.has("cache-control")) {
            fields.set("cache-control", "no-store");
        }
        match status {
            StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED => text.clear(),
            _ => fields.set_number("content-length", text.len() as u64),
        }
        Self { status, fields, body: ClientBody::full(text), result, ttl_s: None }
    }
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

/// Whether the recipient of this request sees a field of the response.
#[inline]
pub fn is_shown(name: &[u8], request: &RoutedRequest) -> bool {
    !fields::is_for_this_cache(name) || request.notes.shows_tags()
}

#[inline]
pub fn is_template(fields: &impl Lines) -> bool {
    static NAME: HeaderName = HeaderName::from_static(TEMPLATE);
    fields.first(&NAME).is_some()
}
