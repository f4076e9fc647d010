//! Messages between nodes and their encoding.
//!
//! | file | what is in it |
//! | --- | --- |
//! | `codec` | [`encode`] and [`decode`]: version byte, bincode, limits |
//! | `greeting` | [`Hello`]: the first thing on every connection |
//! | `fetch` | [`Fetch`], its [`Answer`] or [`Refusal`] |
//! | `facts` | [`FullFetch`] and [`FullAnswer`]: the same with what caches tell each other |
//! | `progress` | the [`Progress`] of a fetch, which precedes its answer |
//! | [`former`] | those facts for earlier releases |
//! | `head` | the heads of requests and answers to and from the types of `http` |
//! | `call` | small RPCs: [`Call`], [`Reply`] |
//! | `lookup` | [`FullLookups`] in the cache of an owner, and what is [`Found`] |
//! | `notice` | a [`Notice`] of writes, and its answers |
//! | `gossip` | [`Gossip`]: heartbeats and summaries |
//!
//! Bytes from a peer are untrusted. Decoding never panics, and yields a message within its limits or a [`WireError`]. A
//! false length cannot allocate beyond the message type's bound. The link handles framing and reads at most
//! `BYTES_MAX`.
//!
//! Messages are serde types without attributes of format; the order of their fields *is* the format. A change of
//! it is a change of [`VERSION`], which no node of another version understands, and the golden bytes in
//! `proto/fuzz/seeds` tell when one was made.
//!
//! A release extends a message by appending to it, and older readers skip the extra bytes. The first release rejects
//! them instead. Extended messages may therefore be sent only on `starling-link/2` or later, and gossiped only once no
//! first-release node can be in the mesh.

mod bounded;
mod call;
mod class;
mod codec;
mod facts;
mod fetch;
pub mod former;
mod gossip;
mod greeting;
mod head;
mod lookup;
mod notice;
mod progress;
#[cfg(test)]
mod samples;
#[cfg(test)]
mod tests;

pub use call::{
    Call, Committed, Comparison, Entered, Lease, NotCommitted, PopReceipt, Proposal, Reach, Receipt, Reply,
    SPREAD_MAX,
};
pub use class::{Class, Handling, OPERATOR_CALLS_MAX};
pub use codec::{Message, VERSION, WireError, decode, encode};
pub use facts::{
    Asked, Facts, FullAnswer, FullFetch, KeyedBody, KnownObject, ObjectFacts, Purpose, Routing, Sent,
    Whereabouts,
};
pub use fetch::{Answer, Fetch, HttpRequest, Provenance, Refusal, SERVICE_FIELD};
pub use gossip::Gossip;
pub use greeting::{Hello, ROSTER_MAX};
pub use head::{AnswerParts, FIELDS_MAX, HeadError, RequestParts, from_pairs, to_pairs};
pub use lookup::{
    Findings, Found, FullLookup, FullLookups, LOOKUP_BODY_BYTES_MAX, LOOKUP_TAGS_MAX, LOOKUPS_MAX, Lookup,
    Lookups, read_lines, write_lines,
};
pub use notice::{NOTICES_MAX, NotedBy, Notice, NoticeId, NoticeReport, PopNoted, WrittenUrl};
pub use progress::{Progress, Tried, appended};
