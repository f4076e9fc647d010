//! Transparent huge pages save CPU time, but the kernel keeps their unused parts resident, and fills in what the allocator has returned.

use starling_base::machine::memory_bytes;

/// Below this limit, those parts would take much of the memory budget's reserve.
const LIMIT_BYTES_MIN: u64 = 2 << 30;
/// They grow by and by to more than 100 MiB, which would dwarf a smaller cache.
const CACHE_BYTES_MIN: u64 = 256 << 20;

/// Turns them off for a small node and its workers.
pub fn avoid_if_small(cache_bytes: u64) {
    if (memory_bytes() < LIMIT_BYTES_MIN || cache_bytes < CACHE_BYTES_MIN)
        && let Err(error) = nix::sys::prctl::set_thp_disable(true)
    {
        tracing::debug!(%error, "huge pages stay on");
    }
}
