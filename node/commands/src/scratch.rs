//! A directory for the files of one command.

use std::{fs, io, path::PathBuf};

use starling_portable::private_file;

/// A temporary directory that only this user can read.
pub struct Scratch(pub PathBuf);

impl Scratch {
    pub fn create() -> io::Result<Self> {
        let dir = std::env::temp_dir().join(format!("starling-{:016x}", rand::random::<u64>()));
        private_file::create_dir(&dir).map(|()| Self(dir))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // It lies among the temporary files.
        let _ = fs::remove_dir_all(&self.0);
    }
}
