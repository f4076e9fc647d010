//! The fast path: a plain GET for a fresh object whose body is in memory.
//!
//! Such a request is served in one call, without a task, a future or a copy of the head. All others go through
//! [`super::request`]. The fast path must give the same response or decline, which the test `both_paths_answer_alike`
//! checks.

use std::{cell::RefCell, sync::Arc};

use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use starling_proto::{
    UnixMs,
    cache::{
        Decision, StoredHead,
        encoding::{Accepted, Coding},
        hit::{HitFields, Varies},
        key::PrimaryKey,
        reuse::{self, Reuse, Trust},
    },
    purge::Purged,
};

use super::{
    Shared,
    cache_result::{CacheResult, Outcome},
    compress,
    request_log::Labels,
    service::Service,
    types::{ClientBody, FieldSink, PlainGet, Scheme},
};
use crate::store::{CachedHead, Object, Packed, Variants};

thread_local! {
    /// The key of the request that this thread answers.
    static KEY: RefCell<PrimaryKey> = RefCell::default();
}

impl Service {
    /// Whether `Accept-Encoding` is the only request field that affects a plain GET.
    pub(super) fn has_plain_rules(&self) -> bool {
        let settings = &self.settings;
        settings.redirect.is_none()
            && settings.routes.is_empty()
            && settings.bypass.is_empty()
            && settings.response_headers.is_empty()
            && settings.key.headers.is_empty()
            && settings.key.cookies.is_empty()
            && !settings.request_headers.iter().any(|edit| *edit.name() == header::ACCEPT_ENCODING)
    }
}

impl Shared {
    /// Writes the response fields and returns the body; `None` if the fast path does not apply.
    pub(super) fn fast_path(&self, request: &PlainGet<'_>, head: &mut impl FieldSink) -> Option<ClientBody> {
        KEY.with_borrow_mut(|key| self.answer_plain(request, head, key))
    }

    fn answer_plain(
        &self,
        request: &PlainGet<'_>,
        head: &mut impl FieldSink,
        key: &mut PrimaryKey,
    ) -> Option<ClientBody> {
        let services = self.services.read();
        let service = services.for_authority(request.authority).filter(|service| service.is_plain)?;
        if service.settings.https_only && request.scheme == Scheme::Http {
            return None;
        }
        // Check trust before purges. Unfenced hits must be marked, which only the slow path does.
        if !self.is_fenced() || !self.trust.is_caught_up() {
            return None;
        }
        let codings = request.accept_encoding.map(std::str::from_utf8).transpose().ok()?;
        let now = self.clock.now_ms();
        let (scheme, rules) = (request.scheme.as_str(), &service.settings.key);
        key.assign(&service.name, scheme, request.authority, request.target, &HeaderMap::new(), rules);
        let held = self.store.held(&key.key)?;
        let accepted = Accepted::parse(codings);
        let hit = Hit { shared: self, service, request, key_text: &key.text, accepted, now };
        let body = match &held {
            CachedHead::Packed(packed) => hit.of_packed(packed, head),
            CachedHead::Ready(variants) => hit.of_variants(variants, head),
        }?;
        self.store.count_hit(&held);
        if let Some(mesh) = &self.mesh {
            mesh.count_request(&key.key, now);
        }
        let labels = Labels { service: Some(&**service), key: Some(&key.key), url: &key.url };
        let hit = CacheResult::new(Outcome::Hit);
        let on_end = self.request_log.open_plain(request).decided(StatusCode::OK, &hit, labels);
        Some(body.with_on_end(on_end))
    }
}

/// A plain request that has found something in memory.
struct Hit<'a> {
    shared: &'a Shared,
    service: &'a Service,
    request: &'a PlainGet<'a>,
    key_text: &'a str,
    accepted: Accepted,
    now: UnixMs,
}

impl Hit<'_> {
    fn of_packed(&self, packed: &Arc<Packed>, sink: &mut impl FieldSink) -> Option<ClientBody> {
        let head = packed.head();
        let fields = head.hit_fields()?;
        let is_selected =
            head.key_text == self.key_text.as_bytes() && fields.facts.is_selected_by(&self.accepted);
        if !is_selected || !self.may_serve(&head.times, Purged::No) {
            return None;
        }
        let body = packed.body();
        let offer = self.offer(fields, body.len() as u64);
        if offer.is_some_and(|coding| coding != Coding::Identity) {
            // The compressed sibling has yet to be made.
            return None;
        }
        self.write_fields(sink, &head.times, fields, offer.is_some(), body.len() as u64)?;
        Some(ClientBody::full(body))
    }

    fn of_variants(&self, variants: &Variants, sink: &mut impl FieldSink) -> Option<ClientBody> {
        let store = &self.shared.store;
        let stored =
            self.select(variants).filter(|stored| self.may_serve(&stored.head, store.purged(stored)))?;
        let offer = self.offer(stored.hit_fields()?, stored.body.total()?);
        let given = match offer {
            None | Some(Coding::Identity) => stored,
            Some(coding) => compress::sibling(variants, stored, coding)?,
        };
        let bytes = given.body.total()?;
        let body = match self.request.takes_file.then(|| store.as_file(&given.body)).flatten() {
            Some(file) => ClientBody::file(file, bytes),
            None => ClientBody::full(given.body.inline()?),
        };
        self.write_fields(sink, &stored.head, given.hit_fields()?, offer.is_some(), bytes)?;
        Some(body)
    }

    /// Selects the variant, if that needs no other request fields.
    fn select<'v>(&self, variants: &'v Variants) -> Option<&'v Arc<Object>> {
        let identities = variants.objects.iter().filter(|object| object.coding == Coding::Identity);
        for object in identities.filter(|object| object.key_text == self.key_text) {
            if object.hit_fields()?.facts.is_selected_by(&self.accepted) {
                return Some(object);
            }
        }
        None
    }

    fn may_serve(&self, stored: &StoredHead, purged: Purged) -> bool {
        let reuse = Reuse {
            method: &Method::GET,
            request_headers: &HeaderMap::new(),
            stored,
            purged,
            trust: Trust::Full,
            policy: &self.service.settings.policy,
            now: self.now,
        };
        reuse::decide(&reuse) == Decision::Serve
    }

    /// The coding for this client, if the response is one that the edge compresses.
    fn offer(&self, fields: HitFields<'_>, bytes: u64) -> Option<Coding> {
        let rules = compress::rules(self.service)?;
        fields.is_compressible(bytes, &rules).then(|| self.accepted.best(&compress::OFFERED))
    }

    /// Writes the same fields as `deliver` and the front do on the slow path.
    fn write_fields(
        &self,
        sink: &mut impl FieldSink,
        head: &StoredHead,
        fields: HitFields<'_>,
        is_offered: bool,
        length: u64,
    ) -> Option<()> {
        let hsts = self.service.settings.hsts_for(self.request.scheme).map(HeaderValue::as_bytes);
        // Our `Vary` would be joined with the origin's, and our HSTS would replace theirs.
        if (is_offered && fields.facts.varies == Varies::Otherwise)
            || (hsts.is_some() && fields.facts.has_hsts)
        {
            return None;
        }
        fields.iter().for_each(|(name, value)| sink.put(name, value));
        if is_offered && fields.facts.varies == Varies::Unsaid {
            sink.put(b"vary", b"Accept-Encoding");
        }
        let mut number = itoa::Buffer::new();
        sink.put(b"age", number.format(head.age_ms(self.now) / 1_000).as_bytes());
        let ttl_s = head.ttl_ms(self.now).div_euclid(1_000);
        sink.put_joined(b"cache-status", [self.shared.hit.as_bytes(), number.format(ttl_s).as_bytes()]);
        sink.put(b"content-length", number.format(length).as_bytes());
        if let Some(hsts) = hsts {
            sink.put(b"strict-transport-security", hsts);
        }
        sink.put(b"via", self.shared.via.member(self.request.version).as_bytes());
        Some(())
    }
}
