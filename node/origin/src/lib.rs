#![doc = include_str!("../README.md")]
//!
//! ## A request
//!
//! A request takes these steps:
//!
//! 1. [`Pool::send`] picks an origin: the lowest priority with a healthy member, by weight and load
//!    (`selection`), among those whose circuit lets it through (`breaker`). Further bytes of an object come from the origin that had
//!    it (`whereabouts`).
//! 2. The request gets a permit for that origin (`queue`). Running and waiting requests are both bounded. A download
//!    loses its permit when its reader pauses (`paused`).
//! 3. It is sent on a usable pooled connection or a new one (`connections`, `tls`), as HTTP/1.1 or HTTP/2
//!    (`exchange`, `http1`, `http2`, `sharing`).
//! 4. The head is accepted only if its framing is unambiguous (`framing`). The body is streamed, and truncation is an
//!    error ([`ResponseBody`]).
//!
//! ## When a request is sent again
//!
//! An origin may close a connection at any time: at a request limit, on reload, or when idle. That is not an origin
//! failure, and the request is retried where safe:
//!
//! - *Unprocessed* (no connection, no permit, circuit open, closed before the first write, or GOAWAY names an earlier
//!   stream as the last, RFC 9113 section 6.8): any method is retried on another connection or origin. The start of the
//!   body is buffered for this.
//! - *Unprocessed, with a connection error* (GOAWAY with an error, as Apache sends on restart): once, on a new
//!   connection.
//! - *The origin refused it* (REFUSED_STREAM, RFC 9113 section 8.7): once more, while the retry budget lasts.
//! - *A reused connection closed before any response byte*: a safe method without a body is retried once on a new
//!   connection (RFC 9110 section 9.2.2). Others fail, without counting against the circuit.
//! - *A connection through a connector closed before any response byte*: the same, since another connector may run.
//! - *A reused connection acknowledges nothing* (`stream`): the same, after three seconds.
//! - *A new connection closed, a head broke off, or none came in time*: that is a failure. A safe method goes on to another
//!   origin, while the retry budget lasts. Only a failover that fails too draws on that.
//! - *The origin answered 502, 503 or 504*: the same. That counts against its circuit only while another origin could take
//!   over, so visitors still get the maintenance page of the last one.
//! - *A private bucket refused the node's credentials* (`refusal`): the same, but its response is dropped and the fetch fails.
//! - *Another node has sent it before, and was lost* ([`Attempts`]): that counts as one of these attempts.
//! - After any other head: never. The cache asks for the rest of a broken body, and names the origin to avoid.
//!
//! To make failures on reused connections rare, an idle connection is retired shortly before the origin's `Keep-Alive:
//! timeout=N`, or when its close is seen.
//!
//! ## Edges
//!
//! The caller strips hop-by-hop fields and adds `Via`, `CDN-Loop` and `X-Forwarded-*`. This crate sets `Host`, the
//! framing fields, the service's [`provenance`], and `CDN-Loop` if both of the first two are missing. It returns response fields as
//! received, except for the origin's own name (`relocate`) and the privacy of an authenticated connection (`owner`).

#![warn(clippy::print_stdout, clippy::print_stderr)]

mod access;
mod attempts;
mod breaker;
mod budget;
mod connections;
pub mod connector;
mod diagnosis;
mod digest;
mod error;
mod exchange;
pub mod forwarding;
mod framing;
mod health_check;
mod http1;
mod http2;
mod last_error;
mod loss;
mod maps;
mod member;
mod metrics;
mod owner;
mod paused;
mod pool;
pub mod provenance;
mod queue;
pub mod reach;
pub mod redirects;
mod refusal;
pub mod released;
mod relocate;
mod request;
mod response;
mod s3;
mod selection;
mod settings;
mod sharing;
mod stream;
mod target;
#[cfg(test)]
mod tests;
mod tls;
pub mod turns;
pub mod visitor;
mod whereabouts;
mod window;

pub use access::{Access, ServiceConnectors};
pub use attempts::Attempts;
pub use diagnosis::Obstacle;
pub use error::{BadResponse, FetchError, FetchErrorKind, PoolError};
pub use health_check::has_unhealthy_origin;
pub use maps::{Request, Response};
pub use metrics::{Usage, UsageMeter};
pub use pool::{OriginHealth, Pool};
pub use relocate::LocationPair;
pub use response::ResponseBody;
pub use s3::S3Credentials;
pub use settings::{HealthSettings, HttpVersion, OriginSettings, PoolSettings, PrivateKey, Sni, Sticky};
pub use starling_base::handler::{BoxError, Interim, RequestBody, Tunnel};
pub use whereabouts::Whereabouts;

/// Requests and responses with their fields as they were parsed.
pub mod parsed {
    pub use crate::{request::Request, response::Response};
}
