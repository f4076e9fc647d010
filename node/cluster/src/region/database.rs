//! What the group needs of a disk. A node has RocksDB behind it, and a simulated node has memory. All calls may block.

use std::{io, path::Path};

#[derive(Clone, Copy, Debug)]
pub enum Family {
    Log,
    Meta,
}

#[derive(Clone)]
pub enum Write {
    Put(Family, Vec<u8>, Vec<u8>),
    Delete(Family, Vec<u8>),
    /// From the first key up to the second, which stays.
    DeleteRange(Family, Vec<u8>, Vec<u8>),
}

pub enum LoadError {
    /// Files are damaged, or something is missing.
    Damaged(String),
    Failed(io::Error),
}

/// Gets a key and its value, and returns whether it wants the next.
pub type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> io::Result<bool>;

pub trait Storage: Send + Sync {
    /// Opens or creates a database. That fails while it is open.
    fn open(&self, path: &Path) -> Result<Box<dyn Database>, LoadError>;
    /// Deletes a closed database.
    fn destroy(&self, path: &Path) -> io::Result<()>;
}

pub trait Database: Send + Sync {
    fn get(&self, family: Family, key: &[u8]) -> io::Result<Option<Vec<u8>>>;
    /// Visits the keys from `first` on, in their order.
    fn scan(&self, family: Family, first: &[u8], visit: Visit<'_>) -> Result<(), LoadError>;
    /// The greatest key, and its value.
    fn last(&self, family: Family) -> io::Result<Option<(Vec<u8>, Vec<u8>)>>;
    /// Writes all or nothing. With `synced`, these writes and all earlier ones are durable on return.
    fn write(&self, writes: Vec<Write>, synced: bool) -> io::Result<()>;
    fn sync(&self) -> io::Result<()>;
    /// Notes beside the database that so many writes are durable.
    fn note_synced(&self, writes: u64);
    /// Whether more writes than these had been noted when it was opened.
    fn has_lost_some(&self, writes: u64) -> bool;
    /// Copies the open database.
    #[cfg(test)]
    fn copy_to(&self, path: &Path);
}

impl LoadError {
    pub(super) fn in_dir(self, path: &Path) -> io::Error {
        match self {
            Self::Damaged(why) => named(path, why),
            Self::Failed(error) => error,
        }
    }
}

pub(super) fn named(path: &Path, error: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("{}: {error}", path.display()))
}
