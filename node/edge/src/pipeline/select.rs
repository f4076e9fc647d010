//! Which service, key and variant a request selects. Every hop comes to the same result.

use std::{borrow::Cow, cell::OnceCell, sync::Arc};

use http::{HeaderMap, Method, header};
use starling_base::handler::login;
use starling_proto::{
    FieldList,
    cache::{
        encoding::{Accepted, Coding},
        fields,
        key::{self, PrimaryKey},
        path::Readings,
        reuse::FetchReason,
        vary,
    },
    wire::SERVICE_FIELD,
};
use starling_store::{Object, Variants};

use super::deliver::Exit;
use crate::{
    Service, Services, Shared,
    content::recipe::{self, RECIPE},
    forward,
    rules::{self, Decision, KEY, Mode, TARGET},
    types::Request,
    upstream::Requester,
};

/// Why a request bypasses the cache, as an RFC 9211 `fwd` token.
pub type Bypass = Option<&'static str>;

/// Whether the request bypasses the cache. `by_rule` is what its rules say.
#[inline]
pub fn bypass(service: &Service, request: &Request, by_rule: bool) -> Bypass {
    if !matches!(request.method, Method::GET | Method::HEAD) {
        Some(FetchReason::Method.as_fwd())
    } else if request.options.upgrade.is_some() || request.body_bytes != Some(0) {
        // The body is not part of the key, so the response cannot be shared.
        Some("request")
    } else if request.fields.has(login::FIELD)
        && service.settings.origin_edits.iter().all(|edit| *edit.name() != header::AUTHORIZATION)
    {
        // The origin knows this client by a connection that only this node has.
        Some(FetchReason::Bypass.as_fwd())
    } else {
        let by_filter = || {
            let path = Readings::of(&request.target);
            service.pipeline.0.iter().any(|filter| filter.bypasses(request, &path))
        };
        (by_rule || by_filter()).then_some(FetchReason::Bypass.as_fwd())
    }
}

/// The service of a peer's request, unless the peer means another one. That may be while the nodes' files differ.
///
/// An earlier release names no service and forwards what its client sent. So this node evaluates by itself the rules that
/// such a release has too.
pub fn for_peer<'a>(
    shared: &Shared,
    services: &'a Services,
    request: &mut Request,
) -> Option<(Cow<'a, Arc<Service>>, Bypass)> {
    let service = services.for_authority(&request.authority)?;
    let named = request.fields.get(SERVICE_FIELD);
    let is_staged = named.is_some_and(|name| name.starts_with(service.name_for_peers.as_bytes()));
    let service = service.unstaged.as_ref().filter(|_| !is_staged).unwrap_or(service);
    recipe::accept_from_peer(&service.settings, request).then_some(())?;
    let named = request.fields.get(SERVICE_FIELD);
    let mut decision = Decision::default();
    let derived = if service.rules.has_written {
        service.named_by(named?)?
    } else {
        named.is_none_or(|name| name == service.name_for_peers.as_bytes()).then_some(())?;
        rules::remove_results(&mut request.fields);
        if !service.rules.is_empty() {
            let protection = shared.protection.load();
            service.rules.decide(
                request,
                &shared.context(&protection, service, Mode::Trusted),
                &mut decision,
                None,
            );
        }
        service.with_parts(&decision.parts)
    };
    request.fields.remove(SERVICE_FIELD);
    fields::remove_hop_by_hop(&mut request.fields);
    Some((derived, bypass(service, request, decision.bypass)))
}

/// The key of a request without hop-by-hop fields, if it had this target.
#[inline]
pub fn key(service: &Service, request: &Request, target: &str) -> PrimaryKey {
    let (Request { scheme, authority, fields, .. }, rules) = (request, &service.settings.key);
    let mut key = key::primary_key(&service.name, scheme.as_str(), authority, target, fields, rules);
    if service.rules.has_written && (fields.has(TARGET) || fields.has(KEY)) {
        let rewritten = fields.has(TARGET).then(|| key::keyed_target(rules::origin_target(request), rules));
        let parts = fields.all(KEY).map(|value| ('k', value));
        key.extend(rewritten.iter().map(|target| ('r', target.as_bytes())).chain(parts));
    }
    if service.settings.derives()
        && let Some(recipe) = fields.get(RECIPE)
    {
        key.extend([('d', recipe)]);
    }
    if let Some(html) = &service.html_mark {
        key.extend([('h', html.as_bytes())]);
    }
    if let Some(change) = service.staged() {
        key.extend([('g', change.id.as_bytes())]);
    }
    key
}

/// The request's cache directives, if the service obeys them.
pub fn directives(service: &Service, request: &Request) -> HeaderMap {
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
    pub request: &'a Request,
    pub key: &'a PrimaryKey,
}

impl<'a> Exchange<'a> {
    pub fn new(
        shared: &'a Arc<Shared>,
        service: &'a Service,
        request: &'a Request,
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
