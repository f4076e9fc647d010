//! Cache hits, which need no task unless their body has to wait for the client.

use std::cell::RefCell;

use http::{Method, Version};
use starling_base::handler::{ClientBody, FieldSink, Handler};
use starling_proto::http2::{FieldList, Session};

use crate::{
    client::Client,
    stream::{fast_path, request::Pseudo},
};

thread_local! {
    static RESPONSE: RefCell<FieldList> = RefCell::default();
}

/// Queues the response if the request is a plain hit. Returns its body, and the number of bytes that have to wait.
pub(super) fn answer(
    session: &mut Session,
    id: u32,
    request: &FieldList,
    client: &Client,
    handler: &impl Handler,
) -> Option<(ClientBody, usize)> {
    let mut fields = request.iter();
    let [mut method, mut scheme, mut authority, mut path] = [None; 4];
    for (name, value) in fields.by_ref().take(4) {
        *match name {
            b":method" => &mut method,
            b":scheme" => &mut scheme,
            b":authority" => &mut authority,
            b":path" => &mut path,
            _ => return None,
        } = Some(value);
    }
    if method? != b"GET" || request.size() > client.shared.limits.head_bytes_max {
        return None;
    }
    let pseudo = Pseudo { scheme, authority, path: path? };
    RESPONSE.with_borrow_mut(|head| {
        head.clear();
        head.put(b":status", b"200");
        let mut body =
            fast_path::find((&Method::GET, Version::HTTP_2), pseudo, fields, client, handler, head)?;
        client.shared.counters.count_request(Version::HTTP_2);
        let data = body.take_full().unwrap_or_default();
        let length = data.len();
        session.send_fields(id, head.iter(), length == 0).ok()?;
        let unsent = if length == 0 { 0 } else { session.send_data(id, data, true).ok()? };
        body.sent(length - unsent);
        Some((body, unsent))
    })
}
