//! Fuzz targets for the parsers that read what strangers and peers send.
//!
//! A target takes any bytes, and panics if a property fails. Each has examples in `seeds/NAME`. The test of this crate
//! feeds it seeded mutations of those, and `./run` lets libFuzzer choose the mutations by coverage.

mod beacon;
mod http2;
mod http3;
mod markup;
#[cfg(test)]
mod tests;
mod wire;

use starling_proto::wire::{Call, Gossip, Hello, Reply};

pub type Target = fn(&[u8]);

pub const TARGETS: [(&str, Target); 25] = [
    ("http1", starling_front::fuzz::request),
    ("chunks", starling_front::fuzz::chunks),
    ("proxy", starling_front::fuzz::proxy_header),
    ("http2", http2::frames),
    ("hpack", http2::header_blocks),
    ("http3", http3::frames),
    ("dns", starling_anycast::dns::fuzz::query),
    ("beacon", beacon::query),
    ("rtr", starling_anycast::rpki::pdu::fuzz),
    ("packet", starling_flows::fuzz),
    ("esi", markup::esi),
    ("html", markup::html),
    ("hello", |bytes| drop(wire::round_trip::<Hello>(bytes))),
    ("call", |bytes| drop(wire::round_trip::<Call>(bytes))),
    ("reply", |bytes| drop(wire::round_trip::<Reply>(bytes))),
    ("gossip", |bytes| drop(wire::round_trip::<Gossip>(bytes))),
    ("fetch", wire::fetch),
    ("answer", wire::answer),
    ("ticket", wire::ticket),
    ("form", starling_waf::fuzz::form),
    ("multipart", starling_waf::fuzz::multipart),
    ("json", starling_waf::fuzz::json),
    ("xml", starling_waf::fuzz::xml),
    ("value", starling_waf::fuzz::value),
    ("seclang", starling_waf::fuzz::rules),
];
