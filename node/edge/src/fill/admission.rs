//! Whether a fill stores its response, and which bytes of it.

use std::ops::Range;

use http::{HeaderName, StatusCode, header};
use starling_proto::FieldList;
use starling_proto::cache::{
    NoStoreReason, StoredHead,
    range::ContentRange,
    storing::{self, Fetched},
};
use starling_store::Object;

use super::{Fill, content_length};
use crate::{
    RoutedRequest, Service, Shared, blocks,
    collapse::{Part, Unstored},
    forward,
    pipeline::may_repeat_unkeyed,
    upstream::{Asked, Reply, Upstream},
};

/// The head to store, the incoming byte range, and the total length.
type Admitted = (StoredHead, Range<u64>, Option<u64>);

impl Fill {
    pub(super) fn admit(&self, reply: &mut Reply, upstream: &Upstream) -> Result<Admitted, Unstored> {
        let judged = self.judge(reply);
        let sent = upstream.sent.as_ref().filter(|_| reply.asked == Asked::AsSent);
        let range = sent.and_then(|sent| sent.conditions.get(header::RANGE));
        // Only the bytes of the keyed target are stored. Any other status may be due to the client's conditions.
        let is_keyed =
            sent.is_none_or(|sent| !sent.is_head && self.forward.other_target(&self.request).is_none());
        let wants_all = self.part == Part::Whole && range.is_some_and(|range| range == "bytes=0-");
        // A peer's stored response has its true length.
        if judged.is_ok() && is_keyed && reply.is_whole_range() && (wants_all || reply.shared().is_some()) {
            reply.make_whole();
            return self.admit(reply, upstream);
        }
        let is_usable = is_keyed
            && match reply.status {
                StatusCode::PARTIAL_CONTENT => matches!(judged, Ok((_, Some(_)))),
                status => status == StatusCode::OK || sent.is_none(),
            };
        let (head, piece) = match judged {
            Err(reason) => {
                use NoStoreReason::{NoStore, Private, SetCookie};
                let is_due_to_conditions = sent.is_some_and(|sent| !sent.conditions.is_empty())
                    && matches!(reply.status.as_u16(), 304 | 400 | 412 | 416)
                    && !matches!(reason, NoStore | Private | SetCookie);
                return Err(Unstored { reason: Some(reason), may_store_next: is_due_to_conditions });
            }
            Ok((head, _)) if !is_usable => {
                // Parameters that the key omits reach the origin as long as it decides on each request.
                // A GET for a further HEAD would spend a link that works once, and its unconfirmed copy could not make up for that.
                let is_head_of_one = head.rules.no_cache && sent.is_some_and(|sent| sent.is_head);
                let is_reused = self.may_become_hit(&head) && !is_head_of_one;
                let reason = sent.is_none().then_some(NoStoreReason::PartialUnusable);
                return Err(Unstored { reason, may_store_next: is_reused });
            }
            Ok(_) if reply.is_private() => {
                return Err(Unstored { reason: Some(NoStoreReason::Private), may_store_next: false });
            }
            Ok(judged) => judged,
        };
        let total = total_of(reply);
        let part =
            piece.or_else(|| Some(reply.shared()?.range.clone())).unwrap_or(0..total.unwrap_or(u64::MAX));
        Ok((head, part, total))
    }

    /// The store takes ranges of a body of any length, up to its limit.
    fn fits(&self, head: &StoredHead, reply: &Reply) -> bool {
        let total = total_of(reply);
        let has_range = || {
            self.request.fields.has("range")
                || self.upstream.sent.as_ref().is_some_and(|sent| sent.conditions.contains_key(header::RANGE))
        };
        self.shared.store.fits(total)
            || (has_range()
                && (reply.status == StatusCode::PARTIAL_CONTENT || self.may_stop(head, total, reply)))
    }

    /// The head of the whole response that the reply stands for, and the reply's range if that can be stored as a piece.
    pub(super) fn judge(&self, reply: &Reply) -> Result<(StoredHead, Option<Range<u64>>), NoStoreReason> {
        // Most refusals need no look at the credentials.
        if !matches!(reply.status.as_u16(), 206 | 304) && !reply.is_private() {
            storing::permitted(
                reply.status,
                &self.forward.headers,
                &reply.headers,
                &self.service.settings.policy,
            )?;
        }
        let mut piece = None;
        let head = self.with_credentials(reply, |fetched, credentials| {
            let head;
            (head, piece) = self.judge_with(reply, *fetched, credentials)?;
            Ok(head)
        })?;
        Ok((head, piece))
    }

    /// Whether the reply to a revalidation of `old` sets a cookie, and a rule with `store = false` matches it. The cookie never
    /// enters the copy, so that rule would not see it there.
    pub(super) fn has_unstored_cookie(&self, old: &Object, reply: &Reply) -> bool {
        if !reply.headers.has(header::SET_COOKIE) {
            return false;
        }
        // A 304 leaves out most fields.
        let unchanged = old.head.headers.iter().filter(|(name, _)| !reply.headers.has(name));
        let fields: FieldList = unchanged.chain(reply.headers.iter()).collect();
        self.service.is_unstored(&self.shared.protection.load(), &self.request, old.head.status, &fields)
    }

    fn judge_with(
        &self,
        reply: &Reply,
        fetched: Fetched<'_, FieldList>,
        credentials: &[HeaderName],
    ) -> Result<(StoredHead, Option<Range<u64>>), NoStoreReason> {
        // No other request is worth a try.
        if self.request.notes.renderer.is_some() && reply.is_private() && !reply.is_of_peer() {
            return Err(NoStoreReason::Private);
        }
        let policy = &self.service.settings.policy;
        let whole = |status| {
            storing::admit_with(&Fetched { status, ..fetched }, policy, credentials).map(|head| (head, None))
        };
        let (head, piece) = match (reply.status.as_u16(), &self.part) {
            (206, Part::Range(range)) if !reply.is_multipart() => {
                let mut asked = fetched.request_headers.clone();
                asked.set(header::RANGE, range);
                let fetched = Fetched { request_headers: &asked, ..fetched };
                match storing::admit_partial_with(&fetched, policy, credentials) {
                    Err(NoStoreReason::PartialUnusable) if reply.is_whole_range() => whole(StatusCode::OK),
                    Ok((head, piece))
                        if !blocks::can_join(&self.service, &head, piece.total)
                            && piece.total != Some(piece.range.end - piece.range.start) =>
                    {
                        Err(NoStoreReason::PartialUnusable)
                    }
                    admitted => admitted.map(|(head, piece)| (head, Some(piece.range))),
                }
            }
            (206 | 304, _) if reply.asked == Asked::AsSent => whole(StatusCode::OK),
            _ => whole(reply.status),
        }?;
        self.shared.check_sharing(&self.service, &self.request, &head, reply)?;
        if self.fits(&head, reply) { Ok((head, piece)) } else { Err(NoStoreReason::TooLarge) }
    }
}

impl Shared {
    /// The node's own reasons against sharing a response that HTTP lets it store.
    pub(crate) fn check_sharing(
        &self,
        service: &Service,
        request: &RoutedRequest,
        head: &StoredHead,
        reply: &Reply,
    ) -> Result<(), NoStoreReason> {
        let location = reply.headers.get(header::LOCATION);
        match () {
            () if location.is_some_and(|to| may_repeat_unkeyed(request, to)) => Err(NoStoreReason::Private),
            () if service.forbids_sharing(request, reply.status.as_u16(), &reply.headers) => {
                Err(NoStoreReason::Private)
            }
            () if service.is_unstored(&self.protection.load(), request, head.status, &reply.headers) => {
                Err(NoStoreReason::Private)
            }
            () if reply.changes_key(service, request) => Err(NoStoreReason::SetCookie),
            () if forward::is_per_client(head) => Err(NoStoreReason::VaryAny),
            () => Ok(()),
        }
    }
}

/// The length of the whole body.
pub fn total_of(reply: &Reply) -> Option<u64> {
    match reply.status {
        StatusCode::PARTIAL_CONTENT => ContentRange::parse(reply.headers.get(header::CONTENT_RANGE)?)?.total,
        _ => content_length(&reply.headers),
    }
}
