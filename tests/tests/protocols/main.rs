//! HTTP as clients and origins speak it: conformance, limits and hostile input.

mod cache_suite;
mod combinations;
mod early_hints;
mod early_responses;
mod exchanges;
mod grpc;
mod harness;
mod hops;
mod http1_accepted;
mod http1_hostile;
mod http2_conformance;
mod http2_hostile;
mod http3;
mod http3_hostile;
mod limits;
mod pipeline;
mod poisoning;
