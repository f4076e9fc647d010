//! The HTTP/2 server: tasks, timers and I/O around [`starling_proto::http2::Session`].
//!
//! | file | what it does |
//! | --- | --- |
//! | [`connection`] | reads, writes, starts streams and closes |
//! | [`fast_path`] | answers cache hits without a task |
//! | [`stream`] | serves any other request in a task |

mod connection;
mod fast_path;
mod stream;

pub(crate) use connection::serve;
