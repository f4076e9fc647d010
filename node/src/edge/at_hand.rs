//! The short way of a hit: a plain GET for a fresh object whose small body is in memory.
//!
//! Such a request is answered in one call, without a task, a future or a copy of the head. Whatever is not as plain as
//! that takes the way through [`super::life`]: here is answered the same, or nothing. The test `both_ways_answer_alike`
//! holds the two against each other.

use std::sync::Arc;

use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use starling_proto::cache::{
    Decision,
    encoding::{Accepted, Coding},
    hit::Varies,
    key::{self, PrimaryKey},
    reuse::{self, Reuse},
};

use super::{
    Shared, compress,
    door::{ClientBody, FieldSink, PlainGet, Scheme},
    journal::Whose,
    service::Service,
    verdict::{Outcome, Verdict},
};
use crate::store::Object;

impl Service {
    /// Whether nothing that a client says in its fields, but for `Accept-Encoding`, changes what becomes of a plain GET.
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
    /// Writes the fields of the answer, and gives its body; none where it is not at hand.
    pub(super) fn at_hand(&self, request: &PlainGet<'_>, head: &mut impl FieldSink) -> Option<ClientBody> {
        let services = self.services.read();
        let service = services.for_authority(request.authority).filter(|service| service.is_plain)?;
        if service.settings.https_only && request.scheme == Scheme::Http {
            return None;
        }
        // Of its fields one can change the answer.
        let no_fields = HeaderMap::new();
        let codings = request.accept_encoding.map(std::str::from_utf8).transpose().ok()?;
        let accepted = Accepted::parse(codings);
        let (scheme, rules) = (request.scheme.as_str(), &service.settings.key);
        let key =
            key::primary_key(&service.name, scheme, request.authority, request.target, &no_fields, rules);
        let stored = self.selected(&key, &accepted)?;
        let now = self.clock.now_ms();
        let (trust, purged) = self.look(service, &stored);
        let reuse = Reuse {
            method: &Method::GET,
            request_headers: &no_fields,
            stored: &stored.head,
            purged,
            trust,
            policy: &service.settings.policy,
            now,
        };
        // What a node without a fence serves is marked.
        if reuse::decide(&reuse) != Decision::Serve || !self.is_fenced() {
            return None;
        }
        let bytes = stored.body.total()?;
        let rules = compress::rules(service);
        let is_offered = rules.is_some_and(|rules| {
            stored.hit_fields().is_some_and(|fields| fields.is_compressible(bytes, &rules))
        });
        let given = match if is_offered { accepted.best(&compress::OFFERED) } else { Coding::Identity } {
            Coding::Identity => stored.clone(),
            coding => compress::find(self, &key, &stored, coding)?,
        };
        let body = given.body.inline().filter(|_| given.head.status == 200)?;
        let ttl_s = stored.head.ttl_ms(now).div_euclid(1_000);
        let hsts = service.settings.hsts_for(request.scheme);
        if hsts.is_some() && given.head.headers.has(&header::STRICT_TRANSPORT_SECURITY) {
            // Ours takes the place of theirs.
            return None;
        }
        self.write_fields(head, &given, is_offered, (now, ttl_s), (body.len(), hsts))?;
        head.put(b"via", self.via.member(request.version).as_bytes());
        self.store.count_hit();
        if let Some(mesh) = &self.mesh {
            mesh.count_request(&key.key, now);
        }
        let whose = Whose { service: Some(&**service), key: Some(&key.key), url: &key.url };
        let hit = Verdict::new(Outcome::Hit);
        let account = self.journal.open_plain(request).decided(StatusCode::OK, &hit, whose);
        Some(ClientBody::full(body).with_account(account))
    }

    /// The stored response that this request selects, where that can be told without its other fields.
    fn selected(&self, key: &PrimaryKey, accepted: &Accepted) -> Option<Arc<Object>> {
        let variants = self.store.peek(&key.key)?;
        let identities = variants.objects.iter().filter(|object| object.coding == Coding::Identity);
        for object in identities.filter(|object| object.key_text == key.text) {
            let varies_as = match &object.head.vary[..] {
                [] => true,
                [(name, value)] if name == "accept-encoding" => value.as_deref() == accepted.told_to_origin(),
                _ => return None,
            };
            let encoded_as = object.hit_fields()?.encoded_as;
            if varies_as && encoded_as.is_none_or(|coding| accepted.takes(coding)) {
                return Some(Arc::clone(object));
            }
        }
        None
    }

    /// The fields as `deliver` and the front make them together, but for `Via`.
    fn write_fields(
        &self,
        head: &mut impl FieldSink,
        object: &Object,
        is_offered: bool,
        (now, ttl_s): (u64, i64),
        (length, hsts): (usize, Option<&HeaderValue>),
    ) -> Option<()> {
        let fields = object.hit_fields()?;
        if is_offered && fields.varies == Varies::Otherwise {
            // Ours is joined with theirs.
            return None;
        }
        head.put_all(fields);
        if is_offered && fields.varies == Varies::Unsaid {
            head.put(b"vary", b"Accept-Encoding");
        }
        let mut number = itoa::Buffer::new();
        head.put(b"age", number.format(object.head.age_ms(now) / 1_000).as_bytes());
        head.put_joined(b"cache-status", [self.hit.as_bytes(), number.format(ttl_s).as_bytes()]);
        head.put(b"content-length", number.format(length).as_bytes());
        if let Some(hsts) = hsts {
            head.put(b"strict-transport-security", hsts.as_bytes());
        }
        Some(())
    }
}
