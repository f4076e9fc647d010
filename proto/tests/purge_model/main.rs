//! Stamps, purge table, fills, rejoin and fence, checked exhaustively for few nodes (stateright, breadth first).
//!
//! [`mesh`] models what nodes store and serve, using the real tables and stamps, over all interleavings of purges,
//! fills, crashes and old disks. [`fence`] models leases and time. Disabling any one rule must produce a violation.

mod fence;
mod mesh;
mod properties;
mod runs;
