//! The fast path: a plain GET for a fresh object whose body is in memory.
//!
//! Such a request is served in one call, without a task, a future or a copy of the head. All others go through
//! [`super::request`]. The fast path must give the same response or decline, which the test `both_paths_answer_alike`
//! checks.
//!
//! The tiered path applies the same rules to a small object that is on disk or at its owner.

use std::{cell::RefCell, sync::Arc};

use http::{HeaderMap, Method, StatusCode, header};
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
use starling_store::{CachedHead, Object, Packed, Variants};

use super::{
    Shared,
    cache_result::{CacheResult, Outcome},
    compress, lookup,
    request_log::{Labels, LogEntry},
    service::Service,
    types::{ClientBody, FieldSink, PlainGet, Scheme},
};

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
        let services = self.services.read();
        let service = services.for_authority(request.authority)?;
        let hit = Hit::of(self, service, request)?;
        hit.with_key(|key| {
            let body = hit.answer(key, &self.store.held(&key.key)?, head)?;
            Some(hit.finish(key, body, self.request_log.open_plain(request), &CacheResult::new(Outcome::Hit)))
        })
    }

    /// Serves a request that memory has nothing for from the disk or from its owner, or declines.
    pub(super) async fn tiered_path(
        self: &Arc<Self>,
        request: &PlainGet<'_>,
        head: &mut impl FieldSink,
    ) -> Option<ClientBody> {
        // A request is sampled once, and only the state machine passes its trace on.
        if self.recorder.tracer.is_on() {
            return None;
        }
        let service = Arc::clone(self.services.read().for_authority(request.authority)?);
        let key = Hit::of(self, &service, request)?
            .with_key(|key| (!self.store.is_in_memory(&key.key)).then(|| key.clone()))?;
        let entry = self.request_log.open_plain(request);
        let served = async {
            let held = self.store.load(&key.key).await;
            // Time and trust are read again after the wait.
            let hit = Hit::of(self, &service, request)?;
            match held {
                Some(held) => Some(((hit.answer(&key, &held, head)?, CacheResult::new(Outcome::Hit)), hit)),
                None => Some((lookup::from_owner(self, &hit, &key, head).await?, hit)),
            }
        };
        let Some(((body, result), hit)) = served.await else {
            entry.discard();
            return None;
        };
        Some(hit.finish(&key, body, entry, &result))
    }
}

/// A plain request that a stored object may answer.
pub(super) struct Hit<'a> {
    shared: &'a Shared,
    pub service: &'a Service,
    pub request: &'a PlainGet<'a>,
    accepted: Accepted,
    pub now: UnixMs,
}

/// The response that a request gets from a stored object.
pub(super) struct Selected<'a> {
    pub body: ClientBody,
    /// `None` for a packed object.
    pub variant: Option<&'a Object>,
    pub age_ms: u64,
    pub ttl_ms: i64,
    pub request_ms: UnixMs,
}

impl<'a> Hit<'a> {
    #[inline]
    pub fn of(shared: &'a Shared, service: &'a Service, request: &'a PlainGet<'a>) -> Option<Self> {
        if !service.is_plain || (service.settings.https_only && request.scheme == Scheme::Http) {
            return None;
        }
        // Check trust before purges. Unfenced hits must be marked, which only the slow path does.
        if !shared.is_fenced() || !shared.trust.is_caught_up() {
            return None;
        }
        let codings = request.accept_encoding.map(std::str::from_utf8).transpose().ok()?;
        Some(Self {
            shared,
            service,
            request,
            accepted: Accepted::parse(codings),
            now: shared.clock.now_ms(),
        })
    }

    pub fn with_key<T>(&self, work: impl FnOnce(&PrimaryKey) -> T) -> T {
        let (service, PlainGet { scheme, authority, target, .. }) = (self.service, self.request);
        KEY.with_borrow_mut(|key| {
            key.assign(
                &service.name,
                scheme.as_str(),
                authority,
                target,
                &HeaderMap::new(),
                &service.settings.key,
            );
            work(key)
        })
    }

    fn answer(&self, key: &PrimaryKey, held: &CachedHead, sink: &mut impl FieldSink) -> Option<ClientBody> {
        let Selected { body, age_ms, ttl_ms, .. } = self.select(key, held, sink)?;
        self.write_own_fields(sink, age_ms, (&self.shared.hit, ttl_ms), body.bytes()?);
        self.shared.store.count_hit(held);
        Some(body)
    }

    /// Counts the request and attaches its log entry.
    #[inline]
    fn finish(
        &self,
        key: &PrimaryKey,
        body: ClientBody,
        entry: LogEntry,
        result: &CacheResult,
    ) -> ClientBody {
        if let Some(mesh) = &self.shared.mesh {
            mesh.count_request(&key.key, self.now);
        }
        let labels = Labels { service: Some(self.service), key: Some(&key.key), url: &key.url };
        body.with_on_end(entry.decided(StatusCode::OK, result, labels))
    }

    /// Chooses the response, and writes its stored fields.
    pub fn select<'h>(
        &self,
        key: &PrimaryKey,
        held: &'h CachedHead,
        sink: &mut impl FieldSink,
    ) -> Option<Selected<'h>> {
        match held {
            CachedHead::Packed(packed) => self.of_packed(key, packed, sink),
            CachedHead::Ready(variants) => self.of_variants(key, variants, sink),
        }
    }

    fn selected<'h>(&self, head: &StoredHead, variant: Option<&'h Object>, body: ClientBody) -> Selected<'h> {
        let (age_ms, ttl_ms) = (head.age_ms(self.now), head.ttl_ms(self.now));
        Selected { body, variant, age_ms, ttl_ms, request_ms: head.request_ms }
    }

    fn of_packed(
        &self,
        key: &PrimaryKey,
        packed: &Arc<Packed>,
        sink: &mut impl FieldSink,
    ) -> Option<Selected<'static>> {
        let head = packed.head();
        let fields = head.hit_fields()?;
        let is_selected = head.key_text == key.text.as_bytes() && fields.facts.is_selected_by(&self.accepted);
        if !is_selected || !self.may_serve(&head.times, Purged::No) {
            return None;
        }
        let body = packed.body();
        let offer = self.offer(fields, body.len() as u64);
        if offer.is_some_and(|coding| coding != Coding::Identity) {
            // The compressed sibling has yet to be made.
            return None;
        }
        self.write_stored_fields(sink, fields, offer.is_some())?;
        Some(self.selected(&head.times, None, ClientBody::full(body)))
    }

    fn of_variants<'v>(
        &self,
        key: &PrimaryKey,
        variants: &'v Variants,
        sink: &mut impl FieldSink,
    ) -> Option<Selected<'v>> {
        let store = &self.shared.store;
        let stored = self
            .variant(key, variants)
            .filter(|stored| self.may_serve(&stored.head, store.purged(stored)))?;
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
        self.write_stored_fields(sink, given.hit_fields()?, offer.is_some())?;
        Some(self.selected(&stored.head, Some(stored), body))
    }

    /// Selects the variant, if that needs no other request fields.
    fn variant<'v>(&self, key: &PrimaryKey, variants: &'v Variants) -> Option<&'v Arc<Object>> {
        let identities = variants.objects.iter().filter(|object| object.coding == Coding::Identity);
        for object in identities.filter(|object| object.key_text == key.text) {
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

    fn write_stored_fields(
        &self,
        sink: &mut impl FieldSink,
        fields: HitFields<'_>,
        is_offered: bool,
    ) -> Option<()> {
        // Our `Vary` would be joined with the origin's, and our HSTS would replace theirs.
        if (is_offered && fields.facts.varies == Varies::Otherwise)
            || (fields.facts.has_hsts && self.hsts().is_some())
        {
            return None;
        }
        fields.iter().for_each(|(name, value)| sink.put(name, value));
        if is_offered && fields.facts.varies == Varies::Unsaid {
            sink.put(b"vary", b"Accept-Encoding");
        }
        Some(())
    }

    /// Writes the fields that `deliver` and the front add on the slow path. `status` is `Cache-Status` up to its last TTL.
    pub fn write_own_fields(
        &self,
        sink: &mut impl FieldSink,
        age_ms: u64,
        (status, ttl_ms): (&str, i64),
        length: u64,
    ) {
        let mut number = itoa::Buffer::new();
        sink.put(b"age", number.format(age_ms / 1_000).as_bytes());
        sink.put_joined(
            b"cache-status",
            [status.as_bytes(), number.format(ttl_ms.div_euclid(1_000)).as_bytes()],
        );
        sink.put(b"content-length", number.format(length).as_bytes());
        if let Some(hsts) = self.hsts() {
            sink.put(b"strict-transport-security", hsts);
        }
        sink.put(b"via", self.shared.via.member(self.request.version).as_bytes());
    }

    pub fn hsts(&self) -> Option<&[u8]> {
        Some(self.service.settings.hsts_for(self.request.scheme)?.as_bytes())
    }
}
