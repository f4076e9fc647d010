//! Early hints (RFC 8297), which each node learns from the pages that it sends to its own visitors.
//!
//! 1. `navigation` sends a page's hints once its request has passed the gate, and decides whether to learn from the response.
//! 2. `prefix` copies the start of the body as it leaves.
//! 3. `sample` finds the links in the background, and confirms those that are for everybody, with the help of `asset`.
//! 4. `table` keeps them until a purge covers them.
//!
//! No response waits for a step, and no step sends a request to an origin.

mod asset;
pub mod navigation;
mod prefix;
mod sample;
pub mod table;
