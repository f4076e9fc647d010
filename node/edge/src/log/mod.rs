//! What the node records of requests: counters, the access log and spans.

pub mod counters;
pub mod recorder;
pub mod requests;
