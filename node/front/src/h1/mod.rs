//! HTTP/1.1 as a server, RFC 9112.
//!
//! We do not use hyper's server because it resolves ambiguity instead of rejecting it. It accepts a bare LF, and
//! requests with both `Transfer-Encoding` and `Content-Length`, which allows request smuggling (RFC 9112 section 11.2).
//! It also cannot send interim responses. Here an ambiguous request gets a 400 and its connection is closed.
//!
//! | file | what it does |
//! | --- | --- |
//! | [`head`] | finds and reads a request head, strictly; pure |
//! | [`body`] | decodes request bodies; pure |
//! | [`incoming`] | streams a request body to its reader |
//! | [`wire`] | the transport with its two buffers |
//! | [`write`] | encodes response heads; pure |
//! | [`date`] | the `Date` field |
//! | [`connection`] | the loop: one request at a time |
//! | [`respond`] | writes one response |

pub(crate) mod body;
mod connection;
mod date;
pub(crate) mod head;
mod incoming;
mod respond;
#[cfg(test)]
mod tests;
mod tunnel;
mod wire;
mod write;

pub(crate) use connection::{Ended, serve};
pub(crate) use date::now as date_now;
