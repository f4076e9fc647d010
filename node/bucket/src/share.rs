//! A service's share of the storage. Its files and the bucket of its functions count together.
//!
//! | limit | what counts | who checks it |
//! | --- | --- | --- |
//! | `storage_bytes_max` of the grant | the files that are served | the committer, before it proposes a head |
//! | a fraction of the room that the others leave | all blocks on one disk, also those that no head names | each holder, before it writes a block |
//!
//! The first is the same number at all nodes. The second protects the other services, whatever the first overlooks.

use std::{collections::HashMap, io};

use starling_api::shares::Shares;
use starling_base::text::size;
use starling_proto::purge::Catalog;

use super::{
    BlockId, Bucket, BucketError, FUNCTIONS_SUFFIX,
    block::Kind,
    head::{Head, Space},
};

/// A file system gives a tiny file this much.
const FILE_SYSTEM_BLOCK_BYTES: u64 = 4096;

/// Whether the blocks that a handle writes must fit into the share of its service.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Charge {
    ToShare,
    /// Deletions, merges, hand-overs and copies of the index must work for a service that has used its share.
    Exempt,
}

/// What a disk needs to know, besides its own room, to compute the share of a service.
#[derive(Clone, Copy)]
pub(super) struct DiskShare {
    /// The share is never smaller than `storage_bytes_max`.
    granted_bytes: u64,
    /// The cache gives way to buckets, so its bytes count as room.
    pub cache_bytes: u64,
}

/// The bytes that each service has on one disk.
#[derive(Default)]
pub(super) struct Holdings(HashMap<String, u64>);

/// The length of a service's served files, and of the code, assets and key-value data of its functions.
pub fn stored_bytes(catalog: &Catalog, service: &str) -> u64 {
    served_bytes(catalog, service) + served_bytes(catalog, &format!("{service}{FUNCTIONS_SUFFIX}"))
}

/// The service that a bucket belongs to.
pub fn service_of(bucket: &str) -> &str {
    bucket.trim_end_matches(FUNCTIONS_SUFFIX)
}

fn served_bytes(catalog: &Catalog, bucket: &str) -> u64 {
    Head::of(catalog, bucket).ok().flatten().map_or(0, |head| head.tree(Space::Live).bytes)
}

impl DiskShare {
    /// The share of a service that holds `held` bytes of a disk with `room` for more.
    pub fn bytes(self, kind: Kind, held: u64, room: u64) -> u64 {
        let share = self.granted_bytes.max(held.saturating_add(room) / 4 * 3);
        match kind {
            Kind::Data => share,
            // Files that have just fitted still need their index.
            Kind::Index => share.saturating_add(share / 8),
        }
    }
}

impl Holdings {
    pub fn of(&self, bucket: &str) -> u64 {
        self.0.get(service_of(bucket)).copied().unwrap_or(0)
    }

    pub fn add(&mut self, bucket: &str, id: &BlockId) {
        *self.0.entry(service_of(bucket).to_owned()).or_default() += footprint(id);
    }

    pub fn remove(&mut self, bucket: &str, id: &BlockId) {
        if let Some(held) = self.0.get_mut(service_of(bucket)) {
            *held = held.saturating_sub(footprint(id));
        }
    }
}

fn footprint(id: &BlockId) -> u64 {
    id.bytes().next_multiple_of(FILE_SYSTEM_BLOCK_BYTES)
}

/// The error of a disk that has room, but not for this bucket.
pub(super) fn share_is_used(bucket: &str, held: u64) -> io::Error {
    let why = format!(
        "the service {} holds {} there, and more would exceed its share; delete files, keep fewer releases, or raise \
         `storage_bytes_max` in its grant",
        service_of(bucket),
        size(held)
    );
    io::Error::new(io::ErrorKind::QuotaExceeded, why)
}

impl Bucket {
    pub(super) fn charged(&self, charge: Charge) -> Self {
        Self { charge, ..self.clone() }
    }

    /// Returns nothing if this handle may fill the disk.
    pub(super) fn disk_share(&self) -> Option<DiskShare> {
        let host = &self.shared.parts.host;
        (self.charge == Charge::ToShare && host.has_several_services()).then(|| DiskShare {
            granted_bytes: self.granted_bytes().unwrap_or(0),
            cache_bytes: host.cache_bytes(),
        })
    }

    /// Checks a change of the length of the served files against the grant. They can always shrink.
    pub(super) fn check_grant(&self, bytes_before: u64, bytes_after: u64) -> Result<(), BucketError> {
        let Some(limit) = self.granted_bytes() else { return Ok(()) };
        let service = service_of(&self.name);
        let catalog = self.shared.parts.catalog.borrow().clone();
        let of_other_bucket = stored_bytes(&catalog, service) - served_bytes(&catalog, &self.name);
        let total = of_other_bucket.saturating_add(bytes_after);
        if bytes_after <= bytes_before || total <= limit {
            return Ok(());
        }
        Err(BucketError::Full(format!(
            "the service {service} would store {}, and its share is {}: delete files, or raise `storage_bytes_max` in its grant",
            size(total),
            size(limit)
        )))
    }

    fn granted_bytes(&self) -> Option<u64> {
        Shares::of(&self.shared.parts.catalog.borrow(), service_of(&self.name)).storage_bytes_max
    }
}
