//! Where a function takes over a request that has passed its checks, and how its own requests re-enter.
//!
//! A function sees the request as it came, with the proven identity. Its own requests are subrequests.

pub(crate) mod cache;
pub(crate) mod call;
mod files;
mod tags;

pub use self::{
    cache::CacheSlot,
    call::{Call, Function, Functions, Refusal},
};
