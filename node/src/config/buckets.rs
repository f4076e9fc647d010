//! `[buckets]` of a node, and `[services.bucket]`.

use std::time::Duration;

use super::{MeshSettings, NodeSettings, reader::Section};
use crate::bucket::{BucketSettings, Settings, check_key};

const GC_GRACE: Duration = Duration::from_secs(300);

pub(super) fn of_node(
    section: &Section<'_, '_>,
    node: &NodeSettings,
    mesh: Option<&MeshSettings>,
) -> Settings {
    // A commit has half of the grace period. Every node that collects must know of it within the other half.
    let least = 4 * mesh.map_or(Duration::from_secs(1), |mesh| mesh.region.fence);
    let settings = Settings {
        dir: node.data.join("buckets"),
        disk_bytes_max: section.bytes("disk_bytes_max", 0..u64::MAX, u64::MAX),
        gc_grace: section.duration("gc_grace_ms", GC_GRACE.max(least)),
    };
    if settings.gc_grace < least {
        let message = format!("must be {least:?} at least; in a mesh that is four times `region.fence_ms`");
        section.problem("gc_grace_ms", message);
    }
    section.close();
    settings
}

pub(super) fn of_service(section: &Section<'_, '_>) -> BucketSettings {
    let default = BucketSettings::default();
    let file = |key| {
        let found = section.string(key)?;
        let path = found.value.trim_start_matches('/');
        if let Err(error) = check_key(path) {
            section.wrong(&found, error.to_string());
        }
        Some(path.to_owned())
    };
    let settings = BucketSettings {
        copies: section.number("copies", 1..17, default.copies),
        releases_kept: section.number("releases_kept", 1..51, default.releases_kept),
        index: file("index").unwrap_or(default.index),
        not_found: file("not_found").unwrap_or(default.not_found),
    };
    section.close();
    settings
}
