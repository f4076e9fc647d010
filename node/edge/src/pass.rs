//! Requests that bypass the cache: other methods, bypass rules, and HEAD for a stale or unshareable object.
//!
//! The response may still change the cache. A successful unsafe method invalidates its target (RFC 9111 section 4.4), a
//! HEAD updates the stored GET (section 4.3.5), and a POST response may be reusable for GET (RFC 9110 section 9.3.3).

use std::{collections::BTreeSet, sync::Arc};

use http::{HeaderMap, Method, StatusCode, header};
use starling_origin::FetchError;
use starling_proto::{
    FieldList,
    cache::{
        StoredHead, credentials,
        encoding::Coding,
        invalidate, key, personal,
        storing::{self, Fetched},
        validate,
    },
    purge::{Mode, Purge, Purged, Selector, Stamp},
    ring::Hop,
};
use starling_store::{Admission, NewObject, Object};

use super::{
    Caller, RoutedRequest,
    cache_result::{CacheResult, Outcome},
    content::{Derivation, recipe::Recipe},
    fill,
    forward::{self, Forward},
    pipeline::trial,
    request::RequestContext,
    synthetic::Synthetic,
    types::{Request, RequestBody},
    upstream::{Purpose, Reply, UpstreamRequest},
    writes::{Write, WrittenUrl},
};

pub enum PassOutcome {
    /// A response for this client only.
    Forwarded(Box<Reply>, CacheResult),
    /// A response stored for later GETs, and the fields for this client only.
    Stored(Arc<Object>, CacheResult, HeaderMap),
    Failed(Synthetic),
}

/// Forwards a request upstream, consuming its body. `stored` is the object that a HEAD may update.
///
/// Requests that a cache could answer go through the tiers. Others go straight to the origin.
pub async fn pass(
    ctx: &RequestContext,
    body: Option<RequestBody>,
    reason: &'static str,
    stored: Option<Arc<Object>>,
) -> PassOutcome {
    let mut result = CacheResult::new(Outcome::Pass);
    result.fwd = Some(reason);
    let mut forward = Forward::of(&ctx.shared, &ctx.service, &ctx.request, ctx.bypass.is_some());
    if stored.is_some() {
        // The response updates the stored object, so request its keyed target.
        forward.path_and_query = ctx.forwarded().path_and_query.clone();
    }
    let reply = match ask(ctx, body, &forward).await {
        Ok(reply) => reply,
        Err(error) => return PassOutcome::Failed(Synthetic::of_failure(&error)),
    };
    result.fwd_status = Some(reply.status.as_u16());
    result.origin = Some(Arc::clone(&reply.source));
    result.upper = reply.upper.clone();
    let fetched = || Fetched {
        method: &ctx.request.method,
        request_headers: &ctx.forwarded().headers,
        path: &ctx.request.target,
        request_ms: reply.request_ms,
        response_ms: reply.response_ms,
        status: reply.status,
        headers: &reply.headers,
        initial_age_ms: reply.given_age_ms(),
    };
    if let Some(object) = stored {
        Box::pin(update_by_head(ctx, &object, &fetched(), Arc::clone(&reply.stamp))).await;
        return PassOutcome::Forwarded(Box::new(reply), result);
    }
    if !ctx.request.method.is_safe() {
        Box::pin(invalidate(ctx, reply.status, &reply.headers)).await;
    }
    if ctx.request.method == Method::POST
        && reply.headers.has(header::CONTENT_LOCATION)
        && is_keyed_whole(ctx)
        && !ctx.service.forbids_storing(
            &ctx.shared.protection.load(),
            &ctx.request,
            reply.status.as_u16(),
            &reply.headers,
        )
        && !reply.changes_key(&ctx.service, &ctx.request)
        && let Ok(head) =
            storing::post_stores_for_get(&fetched(), &ctx.request.authority, &ctx.service.settings.policy)
        && !needs_confirmation(ctx, &head)
    {
        let own = personal::fields_of(&head, &reply.headers);
        let (object, mut writer) = ctx.shared.store.begin(NewObject {
            key: ctx.key.key,
            key_text: ctx.key.text.clone(),
            service: Arc::clone(&ctx.service.name),
            url: ctx.key.url.clone(),
            head,
            stamp: reply.stamp,
            total: fill::content_length(&reply.headers),
            from: 0,
            until: None,
            coding: Coding::Identity,
            fed_by: Hop::Origin,
            transient: false,
        });
        writer.pace_by_first_reader();
        writer.set_admission(Admission::Popular, false);
        Box::pin(ctx.shared.store.commit(&object)).await;
        ctx.shared.spawn(fill::pump(reply.body, writer, ctx.requester.request_id));
        result.stored = true;
        return PassOutcome::Stored(object, result, own);
    }
    PassOutcome::Forwarded(Box::new(reply), result)
}

async fn ask(
    ctx: &RequestContext,
    body: Option<RequestBody>,
    forward: &Forward,
) -> Result<Reply, FetchError> {
    let interim = ctx.interim.clone();
    if ctx.bypass.is_none() {
        let upstream_request =
            UpstreamRequest { request: &ctx.request, forward, purpose: Purpose::Pass, interim };
        return Box::pin(ctx.upstream(ctx.offset()).ask(&upstream_request)).await;
    }
    if let Some(recipe @ Recipe::Image(..)) = Recipe::of(&ctx.request) {
        let RequestContext { shared, service, requester, request, bypass, .. } = ctx;
        let derivation = Derivation { shared, service, requester, request, forward, bypass: *bypass };
        return Box::pin(derivation.answer(recipe)).await;
    }
    let mut request = forward.request(interim);
    if let Some(body) = body {
        (request.body, request.body_bytes) = (body, ctx.request.body_bytes);
    }
    ctx.shared.ask_source(&ctx.requester, &ctx.service, request, ctx.shared.store.stamp(), false).await
}

/// Whether the response may be for this visitor alone (guarantee P16).
fn needs_confirmation(ctx: &RequestContext, head: &StoredHead) -> bool {
    let names = ctx.forwarded().credentials(&ctx.service, &ctx.request);
    credentials::needs_confirmation(head, &names, &ctx.service.settings.policy)
}

/// Whether the key covers the whole target sent to the origin. Otherwise the response must not be shared.
fn is_keyed_whole(ctx: &RequestContext) -> bool {
    let target = &ctx.request.target;
    key::keyed_target(target, &ctx.service.settings.key) == *target
        && ctx.request.notes.target.is_none()
        && ctx.decision.bypassed_by.is_none()
        && !forward::overrides_method(&ctx.request.fields)
}

/// RFC 9111 section 4.3.5: a HEAD response freshens or invalidates the stored GET.
async fn update_by_head(
    ctx: &RequestContext,
    object: &Arc<Object>,
    fetched: &Fetched<'_, FieldList>,
    stamp: Stamp,
) {
    // A HEAD cannot show that an unconfirmed body is this visitor's too.
    let policy = &ctx.service.settings.policy;
    if fetched.status != StatusCode::OK || credentials::is_unconfirmed(&object.head, policy) {
        return;
    }
    if !validate::head_agrees(&object.head, fetched.headers) {
        ctx.shared.store.remove(object).await;
        return;
    }
    // A HEAD cannot validate a body that was purged, or that an unapplied purge might match.
    if !ctx.shared.has_applied(&stamp) || ctx.exchange().purged(object) != Purged::No {
        return;
    }
    match validate::freshen(&object.head, fetched, policy) {
        // The next GET revalidates the copy, and can confirm it.
        Ok(head) if needs_confirmation(ctx, &head) => {}
        Ok(head) => {
            ctx.shared.store.freshen(object, head, stamp).await;
        }
        Err(reason) if reason.is_of_request() => {}
        Err(_) => ctx.shared.store.remove(object).await,
    }
}

/// Applies the response to an unsafe method.
pub async fn invalidate(ctx: &RequestContext, status: StatusCode, headers: &FieldList) {
    invalidate_targets(ctx, status, headers).await;
    invalidate_groups(ctx, status, headers).await;
}

/// RFC 9875 section 3: a response to an unsafe method may invalidate groups. This is logged as a purge by tag.
async fn invalidate_groups(ctx: &RequestContext, status: StatusCode, headers: &FieldList) {
    let groups = invalidate::groups(&ctx.request.method, status, headers);
    for groups in groups.chunks(Purge::SELECTORS_MAX) {
        purge(ctx, groups.iter().cloned().map(Selector::Tag).collect()).await;
    }
}

async fn purge(ctx: &RequestContext, selectors: Vec<Selector>) {
    let order = Purge { service: ctx.service.settings.name.clone(), selectors, mode: Mode::Hard };
    if let Err(error) = ctx.shared.purges.purge_without_receipt(order).await {
        tracing::error!(%error, url = %ctx.key.url, request_id = ctx.requester.request_id, "what the origin has changed could not be invalidated");
    }
}

/// RFC 9111 section 4.4, for the whole mesh. In-flight fetches of these targets are invalidated too.
async fn invalidate_targets(ctx: &RequestContext, status: StatusCode, headers: &FieldList) {
    let mut targets = invalidate::targets(
        &ctx.request.method,
        status,
        &ctx.request.authority,
        &ctx.request.target,
        headers,
    );
    if targets.is_empty() {
        return;
    }
    let RoutedRequest { head: request, notes } = &*ctx.request;
    targets.extend(invalidate::destination(
        &request.method,
        &request.authority,
        &request.target,
        &request.fields,
    ));
    let is_read_next = request.method != Method::POST || status.is_redirection() || targets.len() > 1;

    // Rules may leave other visitors other parameters of each URL.
    let named = targets.iter().skip(1).map(String::as_str).chain([ctx.decision.asked_target(&ctx.request)]);
    let urls = named.map(|target| key::normalise_url(&request.authority, target, &ctx.service.settings.key));
    let mut forms: Vec<_> = urls.chain(notes.urls.iter().cloned()).map(Selector::Url).collect();
    ctx.service.complete_purge(&mut forms);
    targets.extend(forms.iter().filter_map(|form| match form {
        Selector::Url(url) => Some(url[url.find('/')?..].to_owned()),
        _ => None,
    }));
    targets.extend(ctx.request.notes.target.clone());
    targets.sort_unstable();
    targets.dedup();

    // Each spelling has its own key, and most clients use the normal one.
    let normal =
        |target: &String| Some(key::origin_target(target).into_owned()).filter(|normal| normal != target);
    let mut keys = Vec::new();
    for target in targets.into_iter().flat_map(|target| [normal(&target), Some(target)]).flatten() {
        // These are the keys of the writer's next GET, and the plain one. The marks of `writes` cover all others.
        let Request { scheme, authority, fields, peer, .. } = &ctx.request.head;
        let reader = Request::get(*scheme, authority.clone(), target, fields.clone(), *peer);
        let caller =
            if ctx.request.notes.is_for_function { Caller::TrustedFunction } else { Caller::Admitted };
        keys.extend(trial::key_of(&ctx.shared, reader.clone(), caller));
        let plain = reader.into();
        keys.extend(starling_service::key::former(&ctx.service, &plain));
        keys.push(starling_service::key::of(&ctx.service, &plain));
    }
    keys.dedup();

    let urls: BTreeSet<&String> = keys.iter().map(|key| &key.url).chain(&notes.urls).collect();
    let written = |url: &String| WrittenUrl { service: ctx.service.name.to_string(), url: url.clone() };
    let write = Write {
        urls: urls.into_iter().map(written).collect(),
        has_hidden_names: !notes.urls.is_empty(),
        is_read_next,
    };
    // Unlike a mark, a removal outlasts a restart that comes before the purge is committed.
    let remove = async {
        for key in &keys {
            ctx.shared.fills.invalidate(&key.key);
            ctx.shared.store.invalidate(&key.key).await;
        }
    };
    tokio::join!(ctx.shared.invalidate_written(write), remove);
}
