//! The keys of `[store]`.

use std::path::PathBuf;

use starling_proto::settings::{Format, Section, formats::file, units};

starling_proto::settings! {
    /// The cache has a memory tier and a disk tier. The defaults suit a laptop.
    #[derive(Clone, Debug)]
    pub struct Settings {
        /// The memory tier uses at most this much, or a [share](sizing.md) such as `"25%"`. Remembered purges
        /// take up to a quarter of that memory.
        memory_bytes_max: u64 =
            bytes(1 << 20..).default("64MiB").flag("memory", "SIZE").flag_variable("STARLING_MEMORY"),
        /// The cache uses at most this much of the data directory, or a share such as `"50%"`. With 0, or
        /// less than four times `slice_bytes`, bodies stay in memory and on [other disks](disks.md). The cap
        /// covers bodies, their index and the purges ([other files](limits.md)). The cache always leaves
        /// 128 MiB free for the purge logs, or a quarter of the disk if that is less.
        disk_bytes_max: u64 = bytes(..).default("10GiB").flag("disk", "SIZE").flag_variable("STARLING_DISK"),
        /// The node stores at most this much of one body. Of a larger body, it stores only ranges that
        /// clients request.
        object_bytes_max: u64 = bytes(..).default("16GiB"),
        /// Bodies are fetched, read, checked and evicted in slices of this size. It is a power of two.
        slice_bytes: u32 = bytes::<u32>(4 << 10..64 << 20)
            .rule("this is a power of two", |bytes| bytes.is_power_of_two())
            .default("256KiB"),
        /// While this many bytes wait to be written to a disk, the node
        /// [stores nothing new there](admission.md#a-slow-disk).
        write_queue_bytes_max: u64 = bytes(1 << 20..).default("16MiB"),
        /// The node keeps this many variants of one key and evicts the oldest.
        variants_max: usize = number(1..=4096).default(64),
        /// The node never uses an older object. It keeps purges for this long, plus one day for clock skew.
        object_lifetime_max_ms: u64 = millis(..).default("30d"),
        /// This directory holds `index/` (RocksDB) and `segments/`.
        dir: PathBuf = internal(|| "starling-data".into()),
        /// The region whose purge log this node writes.
        region: String = internal(|| "local".to_owned()),
        /// The node keeps this many entries of each region's log. A peer that lacks an older one revalidates its cache.
        purge_log_entries_max: u64 = internal(|| 200_000),
        /// Beyond this number, the oldest selectors become purges of their whole service.
        purge_selectors_max: usize = internal(|| 2_000_000),
    }
    then Self::check;

    /// The keys of `[store]` that [`Settings`] lacks, because programs build that by a literal.
    #[derive(Clone, Debug)]
    pub struct DiskSettings {
        /// The cache [writes at most this much](admission.md#a-write-budget) to each disk in a day.
        write_bytes_per_day_max as "store.write_bytes_per_day_max": Option<u64> = bytes(1 << 20..).optional(),
        shares as "store.shares": Vec<ShareSettings> = tables(),
        volumes as "store.volumes": Vec<VolumeSettings> =
            tables_or(volume_path().map(|path| VolumeSettings { path, ..VolumeSettings::default() })),
    }
    then Self::check;

    /// A service has [a share of each disk](admission.md#shares), which other services cannot take from it.
    #[derive(Clone, Debug, PartialEq)]
    pub struct ShareSettings {
        /// The share is for the service of this name, which may be set later.
        service: String = name().required(),
        /// The service gets this percentage of each disk. All shares together may have at most 80.
        percent: u64 = number(1..=SHARED_PERCENT_MAX).required(),
    }

    /// The cache uses [these disks](disks.md) beside the data directory. You may write a path in place of a
    /// table, as in `volumes = ["/mnt/a"]`. A reload applies changes.
    #[derive(Clone, Debug, PartialEq)]
    pub struct VolumeSettings {
        /// The node keeps its files in `starling-cache` below this directory, which must exist.
        path: PathBuf = volume_path().required(),
        /// The cache uses at most this much of the disk.
        bytes_max: VolumeSize = VolumeSize::format().default("90%"),
        /// The node skips the path while it is on the file system of `/` or of the data directory, as when
        /// its disk is not mounted. Set `false` for a plain directory.
        own_disk: bool = boolean().default(true),
    }
}

/// Eviction needs the rest to make progress.
const SHARED_PERCENT_MAX: u64 = 80;
const VOLUMES_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub enum VolumeSize {
    Bytes(u64),
    /// Of the file system, which is measured when it is there.
    Percent(u64),
}

impl VolumeSize {
    fn format() -> Format<Self> {
        Format::new("a size of at least 1MiB, or a share such as \"50%\"", |text| {
            match text.strip_suffix('%') {
                Some(number) => {
                    number.trim().parse().ok().filter(|n| (1..=100).contains(n)).map(Self::Percent)
                }
                None => units::parse_bytes(text).ok().filter(|bytes| *bytes >= 1 << 20).map(Self::Bytes),
            }
        })
    }
}

fn volume_path() -> Format<PathBuf> {
    file().rule("a volume needs the path of a directory", |path| !path.to_string_lossy().trim().is_empty())
}

impl VolumeSettings {
    pub(super) fn cap(&self, disk_bytes: u64) -> u64 {
        match self.bytes_max {
            VolumeSize::Bytes(bytes) => bytes,
            VolumeSize::Percent(percent) => disk_bytes / 100 * percent,
        }
    }
}

impl DiskSettings {
    fn check(&mut self, section: &Section<'_>) {
        let percent: u64 = self.shares.iter().map(|share| share.percent).sum();
        let message =
            format!("the shares add up to {percent} %, but may take at most {SHARED_PERCENT_MAX} %");
        section.ensure(percent <= SHARED_PERCENT_MAX, "store.shares", message);
        for (at, ShareSettings { service, .. }) in self.shares.iter().enumerate() {
            let is_new = self.shares[..at].iter().all(|other| other.service != *service);
            section.ensure(is_new, "store.shares", format!("{service} is listed twice"));
        }
        section.at_most("store.volumes", VOLUMES_MAX);
        for (at, VolumeSettings { path, .. }) in self.volumes.iter().enumerate() {
            let is_new = self.volumes[..at].iter().all(|other| other.path != *path);
            section.ensure(is_new, "store.volumes", format!("{} is listed twice", path.display()));
        }
    }
}

impl Settings {
    fn check(&mut self, section: &Section<'_>) {
        let has_room = self.write_queue_bytes_max >= u64::from(self.slice_bytes);
        let message = "the queue has no room for one slice: set at least `slice_bytes`";
        section.ensure(has_room, "write_queue_bytes_max", message);
    }
}
