//! The answer of [`Cache::get`](crate::Cache::get), and its forms for a client and for a source.

use std::{ops::Range, sync::Arc};

use http::{Method, StatusCode};
use starling_base::handler::ClientBody;
use starling_outcomes::cache_result::CacheResult;
use starling_proto::{
    FieldList,
    cache::{encoding, fields, precondition},
    purge::Purged,
};
use starling_service::synthetic::Synthetic;
use starling_store::Object;
use tokio::sync::oneshot;

use crate::{
    coding,
    delivery::{Delivery, is_shown},
    exchange::Exchange,
    reply::{Reply, content_length},
};

pub enum Got {
    /// A shortcut has found the whole response, on the disk or at the owner. Only a visitor's request takes shortcuts.
    Found(Delivery),
    Stored(Selection),
    /// A response for this request only.
    Unstored(Box<Reply>, CacheResult),
    Failed(Synthetic),
}

/// What a request gets of a stored response.
pub struct Selection {
    pub response: Delivery,
    pub object: Arc<Object>,
    /// The bytes of the object that the body has, unless it is multipart or decoded.
    pub part: Range<u64>,
}

impl Got {
    /// The response to [`Want::Response`](crate::Want::Response).
    #[inline]
    pub fn into_delivery(self, exchange: Exchange<'_>) -> Delivery {
        match self {
            Self::Found(response) | Self::Stored(Selection { response, .. }) => response,
            Self::Unstored(reply, result) => pass_on(exchange, *reply, result),
            Self::Failed(answer) => answer.into(),
        }
    }

    /// The response to [`Want::Original`](crate::Want::Original), which stands in for an origin's. It is private if it is not
    /// stored, or if a purge calls for its revalidation.
    pub fn into_reply(self, exchange: Exchange<'_>) -> Reply {
        let private = |response: Delivery| {
            exchange.cache.reply(response.status, response.fields, coding::chunks(response.body))
        };
        match self {
            Self::Stored(Selection { response, object, .. }) => {
                let mut reply = private(response);
                // After a hard purge the stamp makes every hop discard the result and fetch again. A private one would be served.
                reply.adopt_times_of(&object);
                if matches!(exchange.purged(&object), Purged::Soft | Purged::Unknown) {
                    reply.make_private();
                }
                reply
            }
            Self::Unstored(mut reply, _) => {
                reply.make_private();
                *reply
            }
            Self::Found(response) => private(response),
            Self::Failed(answer) => private(answer.into()),
        }
    }
}

/// Builds a response that is for this client only.
fn pass_on(exchange: Exchange<'_>, reply: Reply, mut result: CacheResult) -> Delivery {
    let Exchange { cache, service, request, .. } = exchange;
    let peers_age_ms = reply.shared().map(|_| reply.age_ms(cache.clock.now_ms()));
    let Reply { status, headers: mut fields, mut body, source, upper, response_ms, .. } = reply;
    result.fwd_status = Some(status.as_u16());
    result.origin = Some(source);
    result.upper = upper;

    let bytes = content_length(&fields);
    fields.retain(|name| is_shown(name, request));
    if let Some(age_ms) = peers_age_ms {
        // A peer sends all stored fields and no `Age`.
        if status == StatusCode::NOT_MODIFIED {
            let cookies: FieldList = fields.iter().filter(|(name, _)| *name == b"set-cookie").collect();
            precondition::reduce_to_not_modified(&mut fields);
            fields.extend(cookies.iter());
        }
        fields.set_number("age", age_ms / 1_000);
    }
    if status == StatusCode::NOT_MODIFIED && precondition::lists_weakened(&request.fields, "if-none-match") {
        precondition::weaken_etag(&mut fields);
    }
    fields::remove_hop_by_hop(&mut fields);

    // A failed gRPC call has no length and no body, and its client expects the head to end the stream.
    let is_over = bytes.is_none() && body.is_over();
    let body = if let Some(tunnel) = body.take_tunnel() {
        ClientBody::tunnel(tunnel)
    } else if is_over || request.method == Method::HEAD || matches!(status.as_u16(), 204 | 304) {
        if coding::is_compressible(service, status.as_u16(), &fields, bytes) {
            encoding::vary_by_coding(&mut fields);
        }
        ClientBody::empty()
    } else if bytes.is_some()
        && let Some(whole) = body.take_whole()
    {
        exchange.encode(status, &mut fields, ClientBody::full(whole))
    } else {
        let (trailers, receiver) = request.options.trailers.then(oneshot::channel).unzip();
        let body = ClientBody::stream(body.into_stream(trailers), bytes);
        let body = exchange.encode(status, &mut fields, body);
        receiver.into_iter().fold(body, ClientBody::with_trailers)
    };

    let mut delivery = Delivery { status, fields, body, result, ttl_s: None };
    // The origin was asked for the whole original, and has not seen the client's conditions.
    if request.notes.is_derived() && !exchange.apply_preconditions(&mut delivery, response_ms) {
        delivery.body = ClientBody::empty();
    }
    delivery
}
