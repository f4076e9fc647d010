//! Hits through the owner: a GET for a small object in the owner's cache.
//!
//! The owner chooses the response as for a hit of its own, and never fetches. The requester checks the stamp
//! against its own purges (P1) and keeps no copy. Whatever either side declines becomes an ordinary fetch, with its hedges
//! and failovers.
//!
//! A lookup comes before this node's own disk, and finds fresh bodies of up to 256 KiB. A miss costs one more round
//! trip. So does the first request for a coding, after which the owner compresses the body for all its peers. Ranges,
//! `If-Match`, `If-Unmodified-Since` and traced requests take a fetch. An owner gets only fetches while it is slow or
//! unfenced, or logs its peers' requests.

pub(crate) mod batch;
pub mod parts;
