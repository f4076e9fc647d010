//! The fields of the access log.
//!
//! A field is one row: `"NAME" MEMBER: TYPE, SOURCE => VALUE;`. The row declares the member of [`Record`], fills it,
//! writes it to the line, and offers it to filters and templates. Its doc comment goes to `docs/reference/logs.md` with
//! `UPDATE_DOCS=1 cargo test --workspace --lib access_log`. A new field goes last, because the order is released.
//!
//! The source is `header("name")` for a request header, or an expression in `on_request`, `on_response` or `on_end`.

use std::{net::SocketAddr, time::Duration};

use super::{
    Value::{Absent, Bool, Hex, Millis, Null, Number, Socket, Time, Word},
    record::{End, Getter, Request, Response, Set, Text, fields},
};
use crate::{clock::unix_now, tracer::SpanContext};

fields! { request, response, end;
    /// The arrival time of the request, in RFC 3339 and UTC.
    "time" time: Duration, on_request(unix_now()) => Time(time.as_millis() as u64);
    /// The [request id](#the-request-id).
    "request_id" request_id: u64, on_request(request.id) => Number(*request_id);
    /// The client's address and port.
    "peer" peer: Option<SocketAddr>, on_request(Some(request.peer)) => peer.as_ref().map_or(Null, Socket);
    /// The request method.
    "method" method: Text, on_request(Some(request.method)) => method.value();
    /// The host that the client asked for.
    "host" host: Text, on_request(Some(request.host)) => host.value();
    /// The path and the query.
    "path" path: Text, on_request(Some(request.target)) => path.value();
    /// The HTTP version, such as `HTTP/2.0`.
    "protocol" protocol: &'static str, on_request(request.protocol()) => Word(protocol);
    /// The response status, or 499 if the client left before the response.
    "status" status: u16, on_response(response.status) => Number((*status).into());
    /// The body bytes that were sent.
    "sent_bytes" sent_bytes: u64, on_end(end.sent_bytes) => Number(*sent_bytes);
    /// The time until the end of the response.
    "duration_ms" duration: Duration, on_end(end.after) => Millis(*duration);
    /// The time until the response head.
    "first_byte_ms" first_byte: Duration, on_response(response.after) => Millis(*first_byte);
    /// The [cache result](caching.md), such as `hit` or `miss`.
    "cache" cache: &'static str, on_response(response.outcome) => Word(cache);
    /// The reason for that result, as in `Cache-Status`.
    "reason" reason: &'static str, on_response(response.cache.detail.or(response.cache.fwd).unwrap_or("")) => Word(reason);
    /// The name of the service.
    "service" service: Text, on_response(response.service) => service.value();
    /// The hash of the cache key.
    "key" key: Option<[u8; 16]>, on_response(response.key.map(|key| *key.as_bytes())) => key.as_ref().map_or(Null, Hex);
    /// The origin or the node that was asked.
    "origin" origin: Text, on_response(response.origin) => origin.value();
    /// Whether the complete body was sent.
    "whole" whole: bool, on_end(end.whole) => Bool(*whole);
    /// The `User-Agent` header.
    "user_agent" user_agent: Text, header("user-agent") => user_agent.value();
    /// The `Referer` header.
    "referer" referer: Text, header("referer") => referer.value();
    /// `http` or `https`.
    "scheme" scheme: &'static str, on_request(request.scheme) => Word(scheme);
    /// The status that `origin` returned. The field is omitted if nothing was fetched.
    "origin_status" origin_status: Option<u16>, on_response(response.cache.fwd_status)
        => origin_status.map_or(Absent, |status| Number(status.into()));
    /// `owner` or `shield` for a request of another node. The field is omitted for clients.
    "hop" hop: Option<&'static str>, on_request(request.hop) => hop.map_or(Absent, Word);
    /// The id of the [trace](tracing.md). The field is omitted if the request is not traced.
    "trace_id" span: Option<SpanContext>, on_request(request.span) => span.as_ref().map_or(Absent, |span| Hex(&span.trace_id));
    /// The client's [country](lists.md#countries-and-networks). The field is omitted if it is not known.
    "country" country: Text, header("starling-country") => country.or_absent();
    /// The number of the client's autonomous system. The field is omitted if it is not known.
    "asn" asn: Text, header("starling-asn") => asn.number().map_or(Absent, Number);
    /// The [rule](rules.md) that answered, or else the first with `log_only` that matched. The field is omitted if there is none.
    "rule" rule: Text, on_request(None::<&str>) => rule.or_absent();
    /// The [function](functions.md) that got the request. The field is omitted if there is none.
    "function" function: Text, on_request(None::<&str>) => function.or_absent();
    /// What that function printed, and its errors. The field is omitted if it is empty.
    "console" console: Text, on_request(None::<&str>) => console.or_absent();
    /// `hit` if this node forwarded the request, and the owner or a shield had a hit. The field is omitted otherwise.
    "mesh_cache" mesh_cache: Option<&'static str>, on_request(None) => mesh_cache.map_or(Absent, Word);
}
