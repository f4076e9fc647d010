//! The HTTP/2 server: tasks, timers and I/O around [`starling_proto::http2::Session`].
//!
//! | file | what it does |
//! | --- | --- |
//! | [`connection`] | reads, writes, answers what need not wait, and closes |
//! | [`pacing`] | when the socket gets the next frames, and how many |
//! | [`stream`] | serves a request that has to wait, in a task |
//! | [`upload`] | a request's body, and the growth of its window |

mod connection;
mod pacing;
mod stream;
mod upload;

pub(crate) use connection::serve;
