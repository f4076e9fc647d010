//! The mode of a file leaves out its group and all others.

use std::{
    fs::{DirBuilder, File},
    io,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::Path,
};

use super::Existing;

pub(super) fn open(path: &Path, existing: Existing) -> io::Result<File> {
    let mut options = File::options();
    match existing {
        Existing::Emptied => options.create(true).truncate(true),
        Existing::Refused => options.create_new(true),
    };
    options.write(true).mode(0o600).open(path)
}

pub fn create_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}
