//! Which variant of its key a request selects. Every hop comes to the same result.

use std::{cell::OnceCell, sync::Arc};

use http::{HeaderMap, header};
use starling_proto::{
    FieldList,
    cache::{
        encoding::{Accepted, Coding},
        key::PrimaryKey,
        vary,
    },
};
use starling_store::{Object, Variants};

use super::deliver::Exit;
use crate::{RoutedRequest, Service, Shared, forward, upstream::Requester};

/// Why a request bypasses the cache, as an RFC 9211 `fwd` token.
pub type Bypass = Option<&'static str>;

/// The request's cache directives, if the service obeys them.
pub fn directives(service: &Service, request: &RoutedRequest) -> HeaderMap {
    if !service.settings.policy.honour_request_directives {
        return HeaderMap::new();
    }
    let lines = request.fields.iter().filter(|(name, _)| matches!(*name, b"cache-control" | b"pragma"));
    lines.collect::<FieldList>().to_map()
}

/// A request with its service and key, as the later stages read it. It owns nothing, so a hit counts no references.
#[derive(Clone, Copy)]
pub struct Exchange<'a> {
    pub shared: &'a Arc<Shared>,
    pub service: &'a Service,
    pub request: &'a RoutedRequest,
    pub key: &'a PrimaryKey,
}

impl<'a> Exchange<'a> {
    pub fn new(
        shared: &'a Arc<Shared>,
        service: &'a Service,
        request: &'a RoutedRequest,
        key: &'a PrimaryKey,
    ) -> Self {
        Self { shared, service, request, key }
    }

    pub fn exit(self, requester: &'a Requester) -> Exit<'a> {
        let Self { shared, service, request, key } = self;
        Exit { shared, service: Some(service), request, requester, key: Some(key) }
    }

    pub fn accepted(&self) -> Accepted {
        Accepted::of(&self.request.fields)
    }

    /// Whether the request selects a variant of its key, regardless of freshness (RFC 9111 section 4.1).
    pub fn selects<'v>(&self, vary: impl IntoIterator<Item = (&'v str, Option<&'v str>)>) -> bool {
        let forwarded = OnceCell::new();
        let edits = &self.service.settings.origin_edits;
        let matches = |(name, value): (&str, Option<&str>)| {
            // Most pages vary only by this field, so avoid building the forwarded request.
            if name == "accept-encoding" && edits.iter().all(|edit| *edit.name() != header::ACCEPT_ENCODING) {
                return value == self.accepted().origin_accept_encoding();
            }
            let fields = forwarded
                .get_or_init(|| forward::storable_fields(self.shared, self.service, self.request, false));
            vary::has_value(fields, name, value)
        };
        vary.into_iter().all(matches)
    }

    /// The same for an unpacked object.
    pub fn selects_object(&self, object: &Object) -> bool {
        let vary = object.head.vary.iter().map(|(name, value)| (&**name, value.as_deref()));
        object.key_text == self.key.text && self.selects(vary)
    }

    /// The newest variant that the request selects.
    pub fn choose<'v>(&self, variants: &'v Variants) -> Option<&'v Arc<Object>> {
        variants
            .objects
            .iter()
            .find(|object| object.coding == Coding::Identity && self.selects_object(object))
    }
}
