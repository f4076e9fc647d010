//! Which node of a PoP owns an object, who shields it, and whom to ask next.
//!
//! | file | what is in it |
//! | --- | --- |
//! | [`circle`](Ring) | the ring: points on a circle of 64-bit hashes, and whose they are |
//! | [`hash`](shard_key) | ring positions, stable across platforms and releases |
//! | [`shields`](ShieldRings) | each region's shield ring |
//! | [`plan`](plan()) | upstream candidates: owner, previous owner, shield, origin |
//!
//! [`crate::members`] decides a PoP's ring membership and publishes it in the [`View`]. A region's log names its
//! shields, and the node's `edge` sends the requests. This module is stateless: a plan is a function of a view, a key
//! and a hop.
//!
//! [`View`]: crate::members::View

mod added;
mod circle;
mod hash;
mod plan;
mod shields;

pub use added::{ShieldDemand, added_shields, record_of_shields};
pub use circle::{Ring, Successors, vnodes};
pub use hash::shard_key;
pub use plan::{BUSY_REQUESTS, Candidate, Hop, OWNERS_ASKED, Plan, REPLICAS, SHIELDS_ASKED, plan};
pub use shields::{ShieldRing, ShieldRings};
