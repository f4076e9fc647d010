//! Whether a fill stores its response, and which bytes of it.

use std::ops::Range;

use http::{HeaderName, Method, StatusCode, header};
use starling_outcomes::cause::Cause;
use starling_proto::{
    FieldList,
    cache::{
        NoStoreReason, StoredHead,
        range::{self, ContentRange, Selected},
        storing::{self, Fetched},
    },
    wire::Asked,
};

use super::state::Fill;
use crate::{
    ask::Sent,
    blocks::joining,
    collapse::{Part, Unstored},
    reply::Reply,
    selection::cut_at,
    sharing::check_sharing,
};

pub(super) struct Admitted {
    pub head: StoredHead,
    /// The bytes that the reply brings.
    pub part: Range<u64>,
    pub total: Option<u64>,
}

pub(super) struct Judged {
    /// The head of the whole response that the reply stands for.
    pub head: StoredHead,
    /// The reply's range, if that can be stored as a piece.
    piece: Option<Range<u64>>,
}

impl Fill {
    /// Decides whether the reply is stored. A 206 with the whole body becomes a 200 here.
    pub(super) fn admit(&self, reply: &mut Reply) -> Result<Admitted, Unstored> {
        // This is set if the origin got the client's own request, and not the fetch for the cache.
        let sent = if reply.asked == Asked::AsSent { self.upstream.sent.as_deref() } else { None };
        let judged = self.judge(reply).map_err(|cause| refused(cause, reply, sent))?;

        // Only the bytes of the keyed target are stored.
        let is_keyed =
            sent.is_none_or(|sent| !sent.is_head && self.forward.other_target(&self.request).is_none());
        let range = sent.and_then(|sent| sent.conditions.get(header::RANGE));
        let wants_all = self.part == Part::Whole && range == Some(b"bytes=0-");
        // Some applications call any range the whole body. The claim holds if all was asked for, or a peer has stored it.
        if is_keyed && reply.is_whole_range() && (wants_all || reply.shared().is_some()) {
            reply.make_whole();
            return self.admit(reply);
        }

        // Any other status may be due to the client's conditions.
        let has_usable_status = match reply.status {
            StatusCode::PARTIAL_CONTENT => judged.piece.is_some(),
            status => status == StatusCode::OK || sent.is_none(),
        };
        if !is_keyed || !has_usable_status {
            // Parameters that the key omits reach the origin as long as it decides on each request.
            // A GET for a further HEAD would spend a link that works once, and its unconfirmed copy could not make up for that.
            let is_head_of_one = judged.head.rules.no_cache && sent.is_some_and(|sent| sent.is_head);
            let cause = sent.is_none().then_some(NoStoreReason::PartialUnusable.into());
            return Err(Unstored {
                cause,
                may_store_next: self.may_become_hit(&judged.head) && !is_head_of_one,
            });
        }
        if reply.is_private() {
            return Err(Unstored { cause: Some(self.why_private()), may_store_next: false });
        }

        let total = reply.total();
        // A peer may stop at the end of its shard.
        let of_peer = reply.shared().map(|shared| shared.range.clone());
        let part = judged
            .piece
            .map(|piece| cut_at(piece, of_peer.as_ref().map_or(u64::MAX, |part| part.end)))
            .or(of_peer);
        Ok(Admitted { head: judged.head, part: part.unwrap_or(0..total.unwrap_or(u64::MAX)), total })
    }

    /// Why a node has marked its reply as being for this request only.
    fn why_private(&self) -> Cause {
        if self.request.notes.is_rendered() {
            Cause::NotPublic
        } else if self.request.notes.is_derived() {
            Cause::NotDerived
        } else {
            Cause::Upstream
        }
    }

    /// Whether the response that the reply stands for may be stored, whatever the reply has of it.
    pub(super) fn judge(&self, reply: &Reply) -> Result<Judged, Cause> {
        // Most refusals need no look at the credentials.
        if !matches!(reply.status.as_u16(), 206 | 304) && !reply.is_private() {
            let policy = &self.service.settings.policy;
            storing::permitted(reply.status, &self.forward.headers, &reply.headers, policy)?;
        }
        // The request of a stranger would not make this response public.
        if self.request.notes.is_rendered() && reply.is_private() && !reply.is_of_peer() {
            return Err(Cause::NotPublic);
        }
        let mut piece = None;
        let head = self.with_credentials(reply, |fetched, credentials| {
            let judged = self.judge_by_http(reply, *fetched, credentials)?;
            check_sharing(&self.cache, &self.service, &self.request, &judged.head, reply)?;
            if !self.fits(&judged.head, reply) {
                return Err(NoStoreReason::TooLarge.into());
            }
            piece = judged.piece;
            Ok(judged.head)
        })?;
        Ok(Judged { head, piece })
    }

    fn judge_by_http(
        &self,
        reply: &Reply,
        fetched: Fetched<'_, FieldList>,
        credentials: &[HeaderName],
    ) -> Result<Judged, NoStoreReason> {
        let policy = &self.service.settings.policy;
        let whole = |status| {
            let head = storing::admit_with(&Fetched { status, ..fetched }, policy, credentials)?;
            Ok(Judged { head, piece: None })
        };
        match (reply.status.as_u16(), &self.part) {
            (206, Part::Range(range)) if !reply.is_multipart() => {
                let mut asked = fetched.request_headers.clone();
                asked.set(header::RANGE, range);
                let fetched = Fetched { request_headers: &asked, ..fetched };
                let (head, piece) = match storing::admit_partial_with(&fetched, policy, credentials) {
                    Err(NoStoreReason::PartialUnusable) if reply.is_whole_range() => {
                        return whole(StatusCode::OK);
                    }
                    admitted => admitted?,
                };
                let is_all = piece.total == Some(piece.range.end - piece.range.start);
                if !is_all
                    && !joining::can_join(&self.service, &head, piece.total)
                    && !self.serves_alone(&head, &piece)
                {
                    return Err(NoStoreReason::PartialUnusable);
                }
                Ok(Judged { head, piece: Some(piece.range) })
            }
            // The client's own conditions have cut the response, which still shows whether a whole one would be stored.
            (206 | 304, _) if reply.asked == Asked::AsSent => whole(StatusCode::OK),
            _ => whole(reply.status),
        }
    }

    /// Whether a piece that cannot be joined is worth storing for the next request with the same range.
    fn serves_alone(&self, head: &StoredHead, piece: &ContentRange) -> bool {
        let fields = &self.request.fields;
        let is_asked = |total| matches!(range::select(&Method::GET, fields, total), Selected::One(asked) if asked == piece.range);
        piece.range.end - piece.range.start <= joining::SMALL_BYTES_MAX
            && head.lifetime.ms > 0
            && !head.rules.no_cache
            && !fields.has("if-range")
            && piece.total.is_some_and(is_asked)
    }

    /// The store takes ranges of a body of any length, up to its limit.
    fn fits(&self, head: &StoredHead, reply: &Reply) -> bool {
        let total = reply.total();
        if self.cache.store.fits(total) {
            return true;
        }
        let has_range = self.request.fields.has("range")
            || self.upstream.sent.as_ref().is_some_and(|sent| sent.conditions.has(header::RANGE));
        has_range && (reply.status == StatusCode::PARTIAL_CONTENT || self.may_stop(head, total, reply))
    }
}

/// A refusal that the client's conditions may have caused says nothing about the next fetch.
fn refused(cause: Cause, reply: &Reply, sent: Option<&Sent>) -> Unstored {
    use NoStoreReason::{NoStore, Private, SetCookie};
    let is_due_to_conditions = sent.is_some_and(|sent| !sent.conditions.is_empty())
        && matches!(reply.status.as_u16(), 304 | 400 | 412 | 416)
        && !matches!(cause.reason(), NoStore | Private | SetCookie);
    Unstored { cause: Some(cause), may_store_next: is_due_to_conditions }
}
