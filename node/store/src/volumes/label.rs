//! The file that says whose objects a disk has. Its lock keeps other nodes away. Every call blocks.

use std::{
    fs::File,
    io::{self, Read},
    os::unix::fs::{FileExt, MetadataExt},
    path::{Path, PathBuf},
};

use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};
use starling_proto::{
    codec::{Codec, Trailing},
    purge::Versions,
};

const BYTES_MAX: usize = 1 << 20;

/// A label is overwritten in place, which works on a full disk, so the end of a longer one may follow it.
pub(super) const CODEC: Codec<BYTES_MAX> =
    Codec { version: 1, bytes_max: BYTES_MAX, trailing: Trailing::Skipped };

#[derive(Serialize, Deserialize)]
pub(super) struct Label {
    pub id: u64,
    /// The last start of the node that used the disk, and the purges that it had applied.
    pub start: u64,
    pub applied: Versions,
    /// The data directory has outdated records, and cannot note that itself. The next start drops its objects.
    pub is_first_behind: bool,
}

pub(super) struct LabelFile {
    path: PathBuf,
    file: File,
}

impl LabelFile {
    /// Also returns the label, if there is one that this release can read.
    pub fn lock(dir: &Path) -> io::Result<(Self, Option<Label>)> {
        let path = dir.join("label");
        let file = File::options().read(true).write(true).create(true).truncate(false).open(&path)?;
        flock(&file, FlockOperation::NonBlockingLockExclusive).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => io::Error::other("another node or volume uses it"),
            _ => error.into(),
        })?;
        let mut bytes = Vec::new();
        (&file).take(BYTES_MAX as u64).read_to_end(&mut bytes)?;
        Ok((Self { path, file }, CODEC.decode(&bytes).ok()))
    }

    /// Fails if the disk has failed, or is no longer at its path.
    pub fn write(&self, label: &Label) -> io::Result<()> {
        let (open, named) = (self.file.metadata()?, self.path.metadata()?);
        if (open.dev(), open.ino()) != (named.dev(), named.ino()) {
            return Err(io::Error::other("another disk has taken its place"));
        }
        self.file.write_all_at(&CODEC.encode(label).map_err(io::Error::other)?, 0)
    }
}
