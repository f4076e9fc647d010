//! The HTTP client to a service's origins: which one is asked, how it is protected, and what is believed
//! of its answer.
//!
//! The way of a request through this room:
//!
//! 1. [`Pool::fetch`] picks an origin: the lowest priority with a healthy member, by weight and load
//!    (`selection`), among those whose circuit lets it through (`breaker`).
//! 2. The request takes a place at that origin (`queue`): a bounded number run, a bounded number wait.
//! 3. It is sent on a connection that is there and provably usable, or on a new one (`connections`, `dial`, `tls`),
//!    as HTTP/1.1 or HTTP/2 (`exchange`, `http1`, `http2`).
//! 4. The head is believed only when its framing has one reading (`framing`); the body is handed on chunk
//!    by chunk, and an early end is an error, never a short body ([`ResponseBody`]).
//!
//! # When a request is sent again
//!
//! An origin may end a connection at any time: after so many requests, when it is reloaded, when the connection
//! has idled. A request that meets such an end is nobody's failure. It is sent again where that is harmless:
//!
//! - *The origin has not looked at it* (no connection, no place, circuit open, the connection had ended before the
//!   first byte was written, or GOAWAY names an earlier stream as the last one, RFC 9113 section 6.8): any method
//!   goes on to another connection or to the next origin. Of a body, the beginning is kept for that.
//! - *The same, and the origin had trouble with the connection* (GOAWAY with an error, as Apache says when it is
//!   restarted): once more, on a new connection.
//! - *The origin refused it* (REFUSED_STREAM, RFC 9113 section 8.7): once more, while the retry budget lasts.
//! - *It was sent on a connection that had been used before, which ended without a byte of an answer*: a safe method
//!   without a body is sent once more, on a new connection (RFC 9110 section 9.2.2). Others fail, and this does not
//!   count for the circuit.
//! - *The same on a new connection*: that is a failure. A safe method goes on to another origin, while the retry
//!   budget lasts.
//! - After a timeout, or after the first byte of an answer: never.
//!
//! To make the third case rare, an idle connection is not used once the time that the origin grants with `Keep-Alive:
//! timeout=N` is over, less a margin, nor after its end was seen.
//!
//! # Edges
//!
//! Fields arrive here end-to-end: the caller strips hop-by-hop fields, adds `Via`, `CDN-Loop` and
//! `X-Forwarded-*`; this room sets `Host` and the framing fields. Response fields leave as received. Nothing
//! here knows of caching.

mod breaker;
mod budget;
mod connections;
mod dial;
mod error;
mod exchange;
mod framing;
mod health_check;
mod http1;
mod http2;
mod last_error;
mod member;
mod metrics;
mod pool;
mod queue;
mod request;
mod response;
mod selection;
mod settings;
mod stream;
mod target;
#[cfg(test)]
mod tests;
mod tls;
mod tunnel;
mod window;

pub use error::{BadResponse, BoxError, FetchError, FetchErrorKind, PoolError};
pub use metrics::{Usage, UsageMeter};
pub use pool::{OriginHealth, Pool};
pub use request::{Interim, Request, RequestBody};
pub use response::{Response, ResponseBody};
pub use settings::{HealthSettings, OriginSettings, PoolSettings, Sni};
pub use tunnel::Tunnel;
