//! The HTTP/2 server: tasks, timers and I/O around [`starling_proto::http2::Session`].
//!
//! | file | what it does |
//! | --- | --- |
//! | [`connection`] | reads, writes, answers what need not wait, and closes |
//! | [`stream`] | serves a request that has to wait, in a task |

mod connection;
mod stream;

pub(crate) use connection::serve;
