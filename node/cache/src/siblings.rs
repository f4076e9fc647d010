//! Compressed copies of stored responses.
//!
//! A stored identity response is encoded once per coding. The result is stored as a sibling with the same key, stamp
//! and tags, so a purge hits both. Its ETag is weak because two encoders may produce different bytes, so ranges are
//! served from the identity response only.

use std::sync::Arc;

use http::Method;
use starling_proto::{
    cache::encoding::{self, Coding},
    ring::Hop,
};
use starling_store::{Admission, NewObject, Object, Variants};

use crate::{
    blocks::{fetch::Refill, pump::pump, reader::FillingReader},
    coding::{encoded, has_room_for},
    exchange::Exchange,
    reply::ReplyBody,
    state::Cache,
};

/// The sibling in this coding is worth making.
pub struct Unmade(pub Coding);

/// The stored sibling in this coding; `None` if the client is to get the identity response instead.
pub fn find(exchange: Exchange<'_>, object: &Object, coding: Coding) -> Result<Option<Arc<Object>>, Unmade> {
    let variants = stored_with(exchange.cache, object);
    if let Some(sibling) = variants.as_ref().and_then(|variants| among(variants, object, coding)) {
        return Ok(Some(Arc::clone(sibling)));
    }
    // A body that nobody reads is not encoded.
    if exchange.request.method == Method::HEAD || !has_room_for(coding) {
        Ok(None)
    } else {
        Err(Unmade(coding))
    }
}

/// The sibling that was made from just this response.
pub fn among<'v>(variants: &'v Variants, object: &Object, coding: Coding) -> Option<&'v Arc<Object>> {
    variants.objects.iter().find(|sibling| {
        sibling.coding == coding
            && sibling.key_text == object.key_text
            && sibling.head.vary == object.head.vary
            && sibling.head.request_ms == object.head.request_ms
            && sibling.head.response_ms == object.head.response_ms
            && sibling.body.is_intact()
    })
}

/// The variants among which the object may have siblings.
fn stored_with(cache: &Cache, object: &Object) -> Option<Arc<Variants>> {
    // A sibling names its source by its times, which two visitors' personal responses may share. Nor would it be used again,
    // since each revalidation changes them.
    if object.head.rules.no_cache { None } else { cache.store.peek(&object.key) }
}

pub async fn make(
    cache: &Arc<Cache>,
    object: &Arc<Object>,
    coding: Coding,
    refill: Arc<Refill>,
) -> Arc<Object> {
    let mut head = object.head.clone();
    head.headers = encoding::encoded_headers(&head.headers.to_map(), coding).into();
    let (sibling, mut writer) = cache.store.begin(NewObject {
        key: object.key,
        key_text: object.key_text.clone(),
        service: Arc::clone(&object.service),
        url: object.url.clone(),
        head,
        stamp: Arc::clone(&object.stamp),
        total: None,
        from: 0,
        until: None,
        coding,
        // The source may come from a peer. Only clients read the sibling.
        fed_by: Hop::Owner,
        transient: false,
    });
    writer.pace_by_first_reader();
    writer.set_admission(Admission::Popular, false);

    // A sibling is found only beside its source, so it is stored only if that is.
    let variants = stored_with(cache, object);
    if variants.is_some_and(|variants| variants.objects.iter().any(|stored| stored.is(object))) {
        cache.store.commit(&sibling).await;
    }
    let request_id = refill.requester.request_id;
    let source = FillingReader::new(Arc::clone(object), 0..u64::MAX, Some(refill)).into_stream();
    let body = ReplyBody::made(encoded(source, coding));
    cache.background.spawn(pump(Arc::clone(cache), sibling.body.id(), body, writer, request_id));
    sibling
}
