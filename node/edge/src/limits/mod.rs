//! The state behind limits on requests, on bytes and on the node's load.

pub mod limiter;
pub mod overload;
pub mod pacer;
