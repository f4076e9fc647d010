//! The source of a service: its bucket first, if it has one, then its origins.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt;
use http::{HeaderValue, Method, StatusCode, header};
use starling_base::channels::seen;
use starling_bucket::{Bucket, BucketError, Lookup, SiteRequest, SiteResponse};
use starling_origin::{FetchError, FetchErrorKind, parsed::Request};
use starling_proto::{
    FieldList,
    cache::{fields::SURROGATE_KEY, tags::tags},
    purge::{Purged, Stamp, Subject},
};

use crate::{
    Freshness, RoutedRequest, Shared,
    content::{Derivation, pages::PageRequest, recipe::Recipe},
    forward::Forward,
    service::Service,
    synthetic::BUCKET,
    upstream::{Reply, Requester, UpstreamKind, UpstreamRequest},
};

/// An entry that a peer has applied arrives within this time, unless this node has a problem.
const APPLY_TIMEOUT: Duration = Duration::from_millis(500);
/// A lookup that a commit overtook is repeated up to this often.
const LOOKUPS_MAX: usize = 4;

impl Shared {
    /// Gets the response from whatever makes it: a recipe, a function or the source.
    pub(crate) async fn produce(
        self: &Arc<Self>,
        requester: &Requester,
        service: &Arc<Service>,
        asked: &UpstreamRequest<'_>,
        is_cacheable: bool,
    ) -> Result<Reply, FetchError> {
        let UpstreamRequest { request, forward, interim, .. } = asked;
        if let Some(recipe) = Recipe::of(request) {
            let derivation = Derivation { shared: self, service, requester, request, forward, bypass: None };
            return Box::pin(derivation.answer(recipe)).await;
        }
        if request.notes.renderer.is_some() {
            return self.render(requester, service, request, forward).await;
        }
        let mesh = self.mesh.as_ref().filter(|_| is_cacheable);
        let counters = mesh.map(|mesh| mesh.counters.to(UpstreamKind::Origin));
        if let Some(counters) = counters {
            counters.asked.increment();
        }
        // Stamp before sending, so that a later purge is not mistaken for an earlier one.
        let stamp = requester.stamped(self.store.stamp());
        let fetched =
            self.ask_source(requester, service, forward.request(interim.clone()), stamp, is_cacheable).await;
        if let Some(counters) = counters {
            if fetched.is_ok() { counters.answered.increment() } else { counters.failed.increment() }
        }
        fetched
    }

    /// Asks the source. `stamp` was taken before this call.
    pub(crate) async fn ask_source(
        &self,
        requester: &Requester,
        service: &Service,
        mut request: Box<Request>,
        stamp: Stamp,
        is_cacheable: bool,
    ) -> Result<Reply, FetchError> {
        let mut page = PageRequest::note(service, &mut request);
        loop {
            let mut reply = self
                .ask_bucket_or_origin(requester, service, request, Arc::clone(&stamp), is_cacheable)
                .await?;
            if reply.status == StatusCode::PARTIAL_CONTENT
                && let Some(whole) = Box::pin(page.again(service, &mut reply)).await
            {
                request = whole;
                continue;
            }
            return match page.finish(service, &mut reply) {
                Some(work) => Box::pin(page.change(service, work, reply)).await,
                None => Ok(reply),
            };
        }
    }

    async fn ask_bucket_or_origin(
        &self,
        requester: &Requester,
        service: &Service,
        mut request: Box<Request>,
        mut stamp: Stamp,
        is_cacheable: bool,
    ) -> Result<Reply, FetchError> {
        let request_ms = self.clock.now_ms();
        let mut tags = Vec::new();
        if !service.settings.tags.is_empty() {
            tags.extend(HeaderValue::from_str(&service.settings.tags.join(" ")));
        }
        if service.settings.bucket.is_some()
            && let Some(response) =
                self.try_bucket(requester, service, &mut request, &mut stamp, &mut tags).boxed().await?
        {
            return Ok(Reply::of_bucket(response, stamp, request_ms, self.clock.now_ms()));
        }
        service.complete_origin_request(&mut request.headers, is_cacheable);
        let is_head = request.method == Method::HEAD;
        let mut response =
            self.recorder.fetch_origin(requester, service, request, self.mesh.as_ref(), is_cacheable).await?;
        for tags in tags {
            // An update without the field keeps the stored one, which has the origin's tags as well as these.
            let is_update = response.status == StatusCode::NOT_MODIFIED || is_head;
            if !is_update || response.headers.has(SURROGATE_KEY) {
                response.headers.add(SURROGATE_KEY, tags);
            }
        }
        Ok(Reply::of_origin(response, stamp, request_ms, &self.clock))
    }

    /// The bucket's response, unless it is the origin's turn. Either response gets the `stamp` and `tags` that this leaves.
    async fn try_bucket(
        &self,
        requester: &Requester,
        service: &Service,
        request: &mut Request,
        stamp: &mut Stamp,
        tags: &mut Vec<HeaderValue>,
    ) -> Result<Option<SiteResponse>, FetchError> {
        let (Some(buckets), Some(settings)) = (&self.buckets, &service.settings.bucket) else {
            return Ok(None);
        };
        buckets.caught_up().await;
        let has_origin = !service.settings.pool.origins.is_empty();
        if !matches!(request.method, Method::GET | Method::HEAD) {
            let mut refusal = SiteResponse::plain(StatusCode::METHOD_NOT_ALLOWED, &request.method);
            refusal.headers.insert(header::ALLOW, HeaderValue::from_static("GET, HEAD"));
            return Ok((!has_origin).then_some(refusal));
        }
        let asked = SiteRequest {
            method: &request.method,
            target: &request.path_and_query,
            headers: &request.headers.to_map(),
            has_origin,
            is_strict: service.settings.freshness == Freshness::Strict,
        };
        let bucket = buckets.with(&service.name, settings.clone());
        let found;
        (*stamp, found) = self.ask_bucket(service, &bucket, asked).await;
        match found {
            Ok(Lookup::Found(mut response)) => {
                tags.drain(..).for_each(|tags| _ = response.headers.append(SURROGATE_KEY, tags));
                Ok(Some(response))
            }
            Ok(Lookup::Absent(looked_up)) => {
                tags.push(looked_up);
                Ok(None)
            }
            Err(error) => {
                let request_id = requester.request_id;
                tracing::debug!(service = &*service.name, %error, request_id, "a bucket cannot be read");
                let (kind, origin) = (FetchErrorKind::NoHealthyOrigin, Arc::from(BUCKET));
                Err(FetchError { kind, origin, source: Some(error.into()) })
            }
        }
    }

    /// The head of the bucket's response to a request, if it has one. Unlike an origin, it can be asked without effects.
    pub(super) async fn head_in_bucket(
        &self,
        service: &Service,
        request: &RoutedRequest,
    ) -> Option<FieldList> {
        let bucket = self.buckets.as_ref()?.with(&service.name, service.settings.bucket.clone()?);
        let Forward { path_and_query, headers, .. } = &Forward::storable(self, service, request, false);
        let asked = SiteRequest {
            method: &Method::HEAD,
            target: path_and_query,
            headers: &headers.to_map(),
            has_origin: true,
            is_strict: false,
        };
        let Lookup::Found(response) = self.ask_bucket(service, &bucket, asked).await.1.ok()? else {
            return None;
        };
        Some(FieldList::from(&response.headers))
    }

    /// Whether this node has applied all that a peer's response is stamped with, after a short wait. Until it has, the
    /// response may be a page of a new release, while the scripts in this node's cache are of the old one.
    pub(crate) async fn applies_soon(&self, stamp: &Stamp) -> bool {
        if !self.has_applied(stamp) && self.trust.is_fenced(self.clock.up_ms()) {
            self.wait_for_stamp(|own| own.covers(stamp)).await;
        }
        self.has_applied(stamp)
    }

    /// Returns the response with a stamp that is neither ahead of its release nor behind it.
    async fn ask_bucket(
        &self,
        service: &Service,
        bucket: &Bucket,
        asked: SiteRequest<'_>,
    ) -> (Stamp, Result<Lookup, BucketError>) {
        let mut lookups = 0;
        loop {
            // The release comes from this node's catalog, so the stamp must not claim what only a peer has applied.
            let stamp = self.store.stamp();
            let found = bucket.serve(asked).await;
            lookups += 1;
            let Ok(Lookup::Found(response)) = &found else { return (stamp, found) };
            let tags = tags(&response.headers, &[SURROGATE_KEY]).unwrap_or_default();
            let subject = Subject { service: &service.name, url: "", tags: &tags };
            if lookups == LOOKUPS_MAX || self.store.purged_subject(subject, &stamp) == Purged::No {
                return (stamp, found);
            }
            self.wait_for_stamp(|own| *own != stamp).await;
        }
    }

    async fn wait_for_stamp(&self, is_wanted: impl Fn(&Stamp) -> bool) {
        // The caller looks again, whatever the outcome.
        let _ = tokio::time::timeout(APPLY_TIMEOUT, seen(&mut self.store.stamps(), is_wanted)).await;
    }
}
