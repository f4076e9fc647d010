//! Readers drive the fills of bodies that can be fetched by range.
//!
//! A block is a slice of the store. Whatever a reader lacks is a gap: bytes that nobody has asked for, another node's shard,
//! an evicted or damaged slice, or the rest of a broken fill.
//!
//! - [`reader`] looks ahead for gaps, as far as [`pace`] says. It lets a response in progress fill them, or else asks [`fetch`].
//! - [`fetch`] asks upstream for whole blocks, and checks that they are of the same version.
//! - [`pump`] writes what readers have claimed of a response, and closes it when they no longer need it.

mod fetch;
mod pace;
mod pump;
mod reader;

use starling_proto::cache::{StoredHead, encoding::Coding, version};
use starling_store::Object;

pub use self::{
    fetch::{Refill, RefillError},
    pump::{BAD_RESPONSE, Pump, WAITING_MAX},
    reader::{FIRST_BYTES_MAX, FillingReader},
};
use crate::{
    Shared,
    service::Service,
    upstream::{Reply, Upstream},
};

/// A body or range of up to this length takes one fetch, whatever its readers do.
pub const SMALL_BYTES_MAX: u64 = 4 << 20;
/// Sums of offsets cannot overflow below this.
const TOTAL_BYTES_MAX: u64 = 1 << 60;

/// Whether ranges of further responses may be joined to this one.
pub fn can_join(service: &Service, head: &StoredHead, total: Option<u64>) -> bool {
    total.is_some_and(|total| {
        head.status == 200
            && total <= TOTAL_BYTES_MAX
            && (version::is_identified(head, total) || (service.is_immutable && version::has_ranges(head)))
    })
}

/// Whether a fill may stop early, because the origin has also offered ranges.
pub fn can_cut(service: &Service, head: &StoredHead, total: Option<u64>) -> bool {
    version::has_ranges(head) && can_join(service, head, total)
}

pub fn is_resumable(service: &Service, object: &Object) -> bool {
    object.coding == Coding::Identity && can_join(service, &object.head, object.body.total())
}

/// Whether the object is fetched in blocks as a rule, and not only to repair it.
pub fn is_in_blocks(service: &Service, object: &Object) -> bool {
    is_large(object.body.total()) && is_resumable(service, object)
}

pub fn is_large(total: Option<u64>) -> bool {
    total.is_some_and(|total| total > SMALL_BYTES_MAX)
}

/// Whether the blocks of this reply enter the cache. Those of another node's shard only pass through, unless they are popular.
pub fn are_kept(shared: &Shared, object: &Object, upstream: &Upstream, reply: &Reply) -> bool {
    !is_large(object.body.total())
        || (!object.body.is_transient() && shared.keeps_copy(&object.key, upstream, reply))
}
