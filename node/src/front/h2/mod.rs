//! HTTP/2 as a server (RFC 9113), directly on the `h2` crate.
//!
//! Directly, because the server of hyper hides interim responses and the flow control of single streams,
//! by which slow readers are found.
//!
//! | file | what it does |
//! | --- | --- |
//! | [`connection`] | a connection: its limits, its streams, its end |
//! | [`fast_path`] | answers that need no task of their own |
//! | [`stream`] | one stream, in the words of the `h2` crate |

mod connection;
mod fast_path;
mod stream;

pub(crate) use connection::serve;
