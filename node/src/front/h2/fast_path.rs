//! Requests whose answer the edge has at hand, and which need no task unless the client's window is too small for it.

use std::sync::Arc;

use bytes::Bytes;
use h2::{RecvStream, SendStream, server::SendResponse};
use http::{HeaderMap, Request, Response, Version};

use crate::{
    edge::types::{ClientBody, Handler},
    front::{
        client::Client,
        stream::{End, fast_path, request::Pseudo},
    },
};

/// What became of a request.
pub(super) enum Answer {
    /// The answer is handed over, or the client did not want it.
    Ended(End),
    /// The head is; the body waits for the client.
    Waits(SendStream<Bytes>, ClientBody),
    /// It was not at hand.
    None(Request<RecvStream>, SendResponse<Bytes>),
}

/// Answers a request, if it can.
pub(super) fn answer<H: Handler>(
    request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    client: &Arc<Client>,
    handler: &H,
) -> Answer {
    let mut headers = HeaderMap::with_capacity(16);
    let asked = (request.method(), Version::HTTP_2);
    let pseudo = Pseudo::of(request.uri());
    let found = match request.body().is_end_stream() {
        true => fast_path::find(asked, pseudo, request.headers(), client, handler, &mut headers),
        false => None,
    };
    let Some(mut body) = found else { return Answer::None(request, respond) };
    client.shared.counters.count_request(Version::HTTP_2);
    let mut head = Response::new(());
    *head.headers_mut() = headers;
    let length = body.bytes().map_or(0, |bytes| bytes as usize);
    let sent = respond.send_response(head, length == 0).and_then(|mut stream| {
        if length == 0 {
            return Ok(None);
        }
        stream.reserve_capacity(length);
        if stream.capacity() < length {
            return Ok(Some(stream));
        }
        stream.send_data(body.take_full().unwrap_or_default(), true).map(|()| None)
    });
    match sent {
        Ok(None) => {
            body.sent(length);
            body.finish();
            Answer::Ended(End::Answered)
        }
        Ok(Some(stream)) => Answer::Waits(stream, body),
        Err(_) => {
            client.shared.counters.client_aborts.increment();
            Answer::Ended(End::Cancelled)
        }
    }
}
