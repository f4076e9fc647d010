//! The source of derived objects: image variants and dictionary deltas.
//!
//! The node that would ask the origin gets the original by a subrequest through the cache. Its answer has the original's
//! stamp, times and fields, so it expires and is purged with the original at every hop. A subrequest has no recipe and
//! never waits for a derived object, so it may start again at the client's hop.
//!
//! A peer's reply without the mark of a derived object comes from a release that knows none, and is skipped.

use std::{borrow::Cow, pin::pin, sync::Arc};

use bytes::Bytes;
use futures_util::{
    FutureExt,
    future::maybe_done,
    stream::{self, StreamExt},
};
use http::{StatusCode, header};
use starling_base::memory::{Lease, Use, budget};
use starling_cache::{
    Ask, Bypass, Open, Reply, ReplyBody, Requester, Want,
    coding::{Stream, decoded, leased},
    content_length, is_template,
};
use starling_images::{ImageError, Limits, Options, Transformed};
use starling_origin::{FetchError, FetchErrorKind};
use starling_proto::{
    FieldList,
    cache::{encoding, fields},
    ring::Hop,
};
use starling_service::{
    Action, Caller, Context, Routed, RoutedRequest,
    content::{
        dictionaries::{self, Dictionary},
        recipe::{DERIVED, Occasion, Recipe, SAVED, SKIPPED},
    },
    forward::{Forward, allow_second_pass},
    key,
    request::Notes,
    route,
    rules::Decision,
    service::Service,
};

use crate::{
    content::{
        bodies::{Chunks, Collected, remove_fields_of_bytes, subrequest},
        work,
    },
    pipeline::Pipeline,
};

/// So many answers to dictionaries that the node cannot find are stored for one file.
const FALLBACKS_MAX: usize = 64;
/// An original that does not tell its decoded length counts as this long until it is read.
const ASSUMED_BYTES: u64 = 4 << 20;

/// A request for a derived object, at the node that makes it.
pub struct Derivation<'a> {
    pub pipeline: &'a Pipeline,
    pub service: &'a Arc<Service>,
    pub requester: &'a Requester,
    pub request: &'a RoutedRequest,
    /// It has the conditions of a revalidation.
    pub forward: &'a Forward,
    pub bypass: Bypass,
}

/// What becomes of an original.
enum Made {
    Body {
        bytes: Vec<u8>,
        field: (&'static str, &'static str),
        saved_bytes: u64,
    },
    /// The requester has the derived object.
    NotModified,
    /// The original is stored in the derived object's place.
    Unchanged,
    /// The original is sent, and no node stores it there.
    Declined,
    /// The client must not store it either.
    Busy,
    TooMany,
    Refused(StatusCode, String),
}

/// A response whose head is being edited.
struct Original {
    reply: Reply,
    fields: FieldList,
    /// For what has been read of its body.
    lease: Lease,
    /// Its body has waited unread in the cache, and not every body can be resumed.
    may_be_evicted: bool,
}

impl Derivation<'_> {
    pub async fn answer(&self, recipe: Recipe) -> Result<Reply, FetchError> {
        let mut original = self.original(&recipe).await;
        let mut made = self.derive(&mut original, recipe.clone()).await;
        if original.may_be_evicted && matches!(made, Err(_) | Ok(Some(Made::Busy))) {
            drop(original.reply);
            original = Original { lease: original.lease, ..self.original(&recipe).await };
            if made.is_err() {
                made = self.derive(&mut original, recipe).await;
            }
        }
        if let Some(made) = made? {
            self.count(&made);
            original.turn_into(made);
        }
        original.fields.set(DERIVED, "1");
        Ok(original.into_reply())
    }

    /// `None` if there is no original.
    async fn derive(&self, original: &mut Original, recipe: Recipe) -> Result<Option<Made>, FetchError> {
        match recipe {
            _ if original.reply.status != StatusCode::OK => Ok(None),
            Recipe::Image(occasion, options) => self.image(original, occasion, options).await.map(Some),
            Recipe::Delta(dictionary) => self.delta(original, dictionary).await.map(Some),
        }
    }

    async fn original(&self, recipe: &Recipe) -> Original {
        // The request was routed as one for its original.
        let notes = Notes { recipe: None, ..self.request.notes.clone() };
        let mut request =
            RoutedRequest { head: subrequest(self.request, self.request.target.clone()), notes };
        if matches!(recipe, Recipe::Image(..)) {
            // An origin that negotiates could choose a format that the node cannot read.
            request.fields.set("accept", "*/*");
        }
        let (action, key) =
            (self.bypass.map_or(Action::Cache, Action::Pass), key::of(self.service, &request));
        self.fetch(Routed { service: Cow::Borrowed(self.service), action, key }, request).await
    }

    async fn fetch(&self, routed: Routed<'_>, mut request: RoutedRequest) -> Original {
        allow_second_pass(&mut request.fields);
        let requester = Requester { hop: Hop::Client, node: None, ..self.requester.clone() };
        let mut ask = Ask::new(routed, request, requester, Want::Original);
        let cache = &self.pipeline.node.cache;
        // The request that needs this one has passed its gate.
        let reply = cache.get(&mut ask, &mut Open).await.into_reply(cache.exchange(&ask));
        Original {
            fields: reply.headers.clone(),
            reply,
            lease: budget().lease(Use::Originals),
            may_be_evicted: false,
        }
    }

    async fn image(
        &self,
        original: &mut Original,
        occasion: Occasion,
        mut options: Options,
    ) -> Result<Made, FetchError> {
        let Some(images) = &self.service.settings.images else { return Ok(Made::Declined) };
        original.stop_varying_by_accept();
        let is_converted = occasion == Occasion::Converted;
        let falls_back = is_converted || options.falls_back();
        // Nobody asked for a conversion, so it is worth its time only if the result is stored.
        if is_converted && (encoding::is_no_transform(&original.fields) || original.reply.is_private()) {
            return Ok(Made::Declined);
        }
        if !self.admits(original, images.variants_max) {
            return Ok(Made::TooMany);
        }
        let source = match original.read_in_turn(images.bytes_max).await? {
            Read::Whole(bytes) => bytes,
            Read::Busy => return Ok(Made::Busy),
            Read::TooLong if !falls_back => {
                let text =
                    format!("the original is longer than {} bytes (`images.bytes_max`)", images.bytes_max);
                return Ok(Made::Refused(StatusCode::PAYLOAD_TOO_LARGE, text));
            }
            Read::TooLong | Read::Undecodable => return Ok(Made::Declined),
        };
        let source = match self.validate(original, source).await {
            Ok(joined) => joined,
            Err(made) => return Ok(made),
        };
        let refused = move |error: ImageError| match error {
            _ if falls_back => Made::Unchanged,
            _ if error.is_too_large() => Made::Refused(StatusCode::PAYLOAD_TOO_LARGE, error.to_string()),
            _ => Made::Refused(StatusCode::UNPROCESSABLE_ENTITY, error.to_string()),
        };
        let limits = Limits::new(images.pixels_max, budget().use_bytes_max());
        let measure = move || {
            let skipped = starling_images::skip_unusable(&source, &mut options, limits);
            (starling_images::memory_bytes(&source, &options, limits), skipped, source, options)
        };
        let (needed, skipped, source, options) = match work::look(0, measure).await {
            Some((Ok(needed), skipped, source, options)) => (needed, skipped, source, options),
            Some((Err(error), ..)) => return Ok(refused(error)),
            None => return Ok(Made::Busy),
        };
        if !is_converted && !skipped.is_empty() {
            original.fields.set(SKIPPED, skipped.to_string());
        }
        let job = move || match starling_images::transform(&source, &options, limits) {
            Ok(Transformed::Made { bytes, format }) => Made::Body {
                saved_bytes: source.len().saturating_sub(bytes.len()) as u64,
                bytes,
                field: ("content-type", format.media_type()),
            },
            Ok(Transformed::Unchanged) => Made::Unchanged,
            Err(error) => refused(error),
        };
        Ok(work::make(needed, job).await.unwrap_or(Made::Busy))
    }

    async fn delta(&self, original: &mut Original, dictionary: Dictionary) -> Result<Made, FetchError> {
        let is_readable =
            !dictionary.is_cross_origin || original.fields.get("access-control-allow-origin") == Some(b"*");
        // The length of a personal response could reveal its content (RFC 9842 section 9.2).
        if original.reply.is_private()
            || encoding::is_no_transform(&original.fields)
            || !is_readable
            || is_template(&original.fields)
        {
            return Ok(Made::Declined);
        }
        let new = match original.read_in_turn(dictionaries::BYTES_MAX).await? {
            Read::Whole(bytes) => bytes,
            Read::Busy => return Ok(Made::Busy),
            Read::TooLong | Read::Undecodable => return Ok(Made::Declined),
        };
        let new = match self.validate(original, new).await {
            Ok(joined) => joined,
            Err(made) => return Ok(made),
        };
        // A client can name any dictionary, so the copies of the original that stand in for a delta are limited.
        let fallback = |original: &Original| {
            if self.admits(original, FALLBACKS_MAX) { Made::Unchanged } else { Made::Declined }
        };
        let Some(mut earlier) = self.earlier_version(&dictionary).await else {
            return Ok(fallback(original));
        };
        // A job that holds one original must not wait for room for another.
        let old = match earlier.read(dictionaries::BYTES_MAX).await {
            Ok(Read::Whole(bytes)) => bytes,
            Ok(Read::Busy) => return Ok(Made::Busy),
            _ => return Ok(fallback(original)),
        };
        drop(earlier.reply);
        let old_bytes = old.bytes();
        let check = move || Some(old.join()).filter(|old| dictionary.is(old)).map(|old| (old, dictionary));
        let Some(checked) = work::look(old_bytes, check).await else { return Ok(Made::Busy) };
        let Some((old, dictionary)) = checked else { return Ok(fallback(original)) };
        let needed = Dictionary::memory_bytes(old.len() + new.len());
        let job = move || match dictionary.delta(&old, &new) {
            Ok(Some((bytes, saved_bytes))) => {
                Made::Body { bytes, field: ("content-encoding", "dcz"), saved_bytes }
            }
            Ok(None) | Err(_) => Made::Unchanged,
        };
        Ok(work::make(needed, job).await.unwrap_or(Made::Busy))
    }

    /// The file that a dictionary names, under the rules for its own path. All visitors share a delta, so that
    /// file must have no guard.
    async fn earlier_version(&self, dictionary: &Dictionary) -> Option<Original> {
        let mut request = RoutedRequest::from(subrequest(self.request, dictionary.target.clone()));
        request.fields.remove("available-dictionary");
        let (services, protection) =
            (self.pipeline.node.services.load_full(), self.pipeline.current.load_full());
        let (service, mut decision) = (services.for_authority(&request.authority)?, Decision::default());
        let routed =
            route(service, &Context::new(&protection, Caller::Dictionary), &mut request, &mut decision);
        let (old, new) = (&request.notes, &self.request.notes);
        // Other parts of the key may stand for a visitor whom only the new version's rules have identified.
        let has_same_key = (&old.bare_parts, &old.named_parts) == (&new.bare_parts, &new.named_parts);
        let is_guarded = decision.dependence.rules.iter().any(|position| service.rules.get(*position).guards);
        if !matches!(routed.action, Action::Cache) || is_guarded || !has_same_key || old.recipe.is_some() {
            return None;
        }
        Some(self.fetch(routed, request).await)
    }

    /// Gives the response the tag of this source and recipe, and returns the source unless the requester has that tag. The tag
    /// is weak, because another release may encode other bytes.
    async fn validate(&self, original: &mut Original, source: Chunks) -> Result<Bytes, Made> {
        let (recipe, bytes) = (self.recipe().to_vec(), source.bytes());
        let hash = move || {
            let source = source.join();
            (blake3::Hasher::new().update(&recipe).update(&source).finalize(), source)
        };
        let (hash, source) = work::look(bytes, hash).await.ok_or(Made::Busy)?;
        // The chunks may be a second copy.
        original.set_body(Chunks(vec![source.clone()]));
        let etag = format!("W/\"{}\"", &hash.to_hex()[..32]);
        original.fields.set("etag", &etag);
        let known = self.forward.headers.all(header::IF_NONE_MATCH);
        let is_known = known.flat_map(fields::list).any(|tag| tag == etag.as_bytes());
        // A stored object must not adopt the stamp of an original that is not stored itself.
        if is_known && !original.reply.is_private() { Err(Made::NotModified) } else { Ok(source) }
    }

    /// A purge gives the next copy of the original another stamp, so its variants are counted anew.
    fn admits(&self, original: &Original, count_max: usize) -> bool {
        let url = (&self.service.name, &self.request.authority, &self.forward.path_and_query);
        self.pipeline.node.derived.admits((url, &original.reply.stamp), self.recipe(), count_max)
    }

    fn recipe(&self) -> &[u8] {
        self.request.notes.recipe.as_deref().unwrap_or_default().as_bytes()
    }

    fn count(&self, made: &Made) {
        let counters = &self.pipeline.node.derived.counters;
        match made {
            Made::Body { .. } => counters.made.increment(),
            Made::NotModified => {}
            Made::Unchanged | Made::Declined => counters.unchanged.increment(),
            Made::Busy => counters.busy.increment(),
            Made::TooMany => counters.too_many.increment(),
            Made::Refused(..) => counters.refused.increment(),
        }
    }
}

enum Read {
    Whole(Chunks),
    TooLong,
    Busy,
    Undecodable,
}

impl Original {
    fn turn_into(&mut self, made: Made) {
        match made {
            Made::Body { bytes, field: (name, value), saved_bytes } => {
                self.fields.set(name, value);
                self.fields.set_number(SAVED, saved_bytes);
                self.set_body(Chunks(vec![bytes.into()]));
            }
            Made::NotModified => {
                self.reply.status = StatusCode::NOT_MODIFIED;
                self.set_body(Chunks(vec![Bytes::new()]));
                self.fields.retain(|name| !matches!(name, b"content-type" | b"content-length"));
            }
            Made::Unchanged => {}
            Made::Declined => self.reply.make_private(),
            Made::Busy | Made::TooMany => self.withhold(),
            Made::Refused(status, text) => {
                self.reply.status = status;
                self.fields.clear();
                self.fields.add("content-type", "text/plain; charset=utf-8");
                self.set_body(Chunks(vec![format!("{} {text}\n", status.as_u16()).into()]));
                self.withhold();
            }
        }
    }

    /// A body in memory stays in the budget until it is sent.
    fn into_reply(mut self) -> Reply {
        self.reply.headers = self.fields;
        if self.lease.bytes() > 0 {
            let lease = budget().charge(Use::Bodies, self.lease.bytes());
            self.reply.body = ReplyBody::made(leased(self.reply.body.into_stream(None), lease));
        }
        self.reply
    }

    /// Waits for room before it reads, unless it has some already.
    async fn read_in_turn(&mut self, bytes_max: u64) -> Result<Read, FetchError> {
        let length = content_length(&self.reply.headers);
        if self.lease.bytes() == 0 && length <= Some(bytes_max) {
            let decoded = length.filter(|_| !self.fields.has("content-encoding"));
            let mut admission = pin!(maybe_done(work::admit(decoded.unwrap_or(ASSUMED_BYTES))));
            self.may_be_evicted = admission.as_mut().now_or_never().is_none() && !self.reply.is_private();
            admission.as_mut().await;
            let Some(lease) = admission.take_output().flatten() else {
                return Ok(Read::Busy);
            };
            self.lease = lease;
        }
        self.read(bytes_max).await
    }

    /// Reads the decoded body. The reply keeps all of the body in any case.
    async fn read(&mut self, bytes_max: u64) -> Result<Read, FetchError> {
        if content_length(&self.reply.headers).is_some_and(|bytes| bytes > bytes_max) {
            return Ok(Read::TooLong);
        }
        let coding = self.fields.get("content-encoding").map(<[u8]>::to_vec);
        if coding.is_some() && encoding::encoded_as(&self.fields).is_none() {
            return Ok(Read::Undecodable);
        }
        let body = std::mem::replace(&mut self.reply.body, ReplyBody::made(stream::empty().boxed()));
        let body: Stream = decoded(coding.as_deref(), body.into_stream(None)).expect("the coding is known");
        remove_fields_of_bytes(&mut self.fields);
        self.fields.remove("etag");
        match work::read(body, &mut self.lease, bytes_max).await {
            Ok((Collected::Whole(chunks), _)) => {
                self.set_body(chunks.clone());
                Ok(Read::Whole(chunks))
            }
            Ok((Collected::TooLong(body), bytes)) => {
                self.reply.body = ReplyBody::made(body);
                Ok(if bytes <= bytes_max { Read::Busy } else { Read::TooLong })
            }
            Err(error) => Err(FetchError {
                kind: FetchErrorKind::Reset,
                origin: Arc::clone(&self.reply.source),
                source: Some(error.into()),
            }),
        }
    }

    fn set_body(&mut self, body: Chunks) {
        self.may_be_evicted = false;
        self.lease.set(body.bytes() as u64);
        self.fields.set_number("content-length", body.bytes() as u64);
        self.reply.body = ReplyBody::made(body.into_stream());
    }

    /// Keeps the response out of every cache, so that the next request gets the derived object.
    fn withhold(&mut self) {
        self.fields.retain(|name| {
            !matches!(name, b"etag" | b"last-modified" | b"expires" | b"cdn-cache-control" | b"accept-ranges")
        });
        self.fields.set("cache-control", "no-store");
        self.reply.make_private();
    }

    /// The original was chosen without the client's `Accept`.
    fn stop_varying_by_accept(&mut self) {
        let names = self.fields.all("vary").flat_map(fields::list);
        let others =
            names.filter(|name| !name.eq_ignore_ascii_case(b"accept")).collect::<Vec<_>>().join(&b", "[..]);
        if others.is_empty() { self.fields.remove("vary") } else { self.fields.set("vary", others) }
    }
}
