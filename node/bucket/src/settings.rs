//! The keys of `[buckets]` and `[services.bucket]`.

use std::{path::PathBuf, time::Duration};

use super::check_key;

starling_proto::settings! {
    /// The node keeps [pushed content](push.md) in `buckets/` of its data directory.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Settings {
        /// The node stores at most this much pushed content. With 0 it keeps only the lists of files. It
        /// leaves 256 MiB free, or a third of the disk if that is less. Pushed content does not count against
        /// `store.disk_bytes_max`.
        disk_bytes_max: u64 = bytes(..).computed("no limit", || u64::MAX),
        /// A block is deleted after no release has needed it for this long. The value must be the same on all nodes,
        /// and at least four times `region.fence` (4 s on a lone node).
        gc_grace as "gc_grace_ms": Duration = duration().default("5m"),
        dir: PathBuf = internal(PathBuf::new),
    }

    /// With this table, which may be empty, the service serves [pushed content](push.md) before it asks an origin.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct BucketSettings {
        /// This many [durable nodes](mesh.md#durable-nodes-and-pure-caches) keep each block of a file, or all
        /// of them if there are fewer. An upload succeeds once a majority of these nodes has it.
        /// Each region with a live durable node gets a copy too, even if that makes more.
        copies: usize = number(1..=16).default(2),
        /// The bucket keeps this many releases for a rollback, the current one included.
        releases_kept: usize = number(1..=50).default(5),
        /// This file answers for a directory.
        index: String = text().try_map(bucket_key).default("index.html"),
        /// This file is the body of a 404.
        not_found: String = text().try_map(bucket_key).default("404.html"),
        /// Scripts, styles, fonts and fingerprinted files that a release removes stay reachable until the
        /// next release.
        previous_assets: bool = boolean().default(true),
    }
}

fn bucket_key(path: String) -> Result<String, String> {
    let key = path.trim_start_matches('/');
    check_key(key).map_err(|error| error.to_string())?;
    Ok(key.to_owned())
}
