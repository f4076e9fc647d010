//! Files that are taken up when they change, such as a certificate that is renewed.

use std::{
    fmt::Display,
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::SystemTime,
};

use parking_lot::Mutex;

/// It differs once one of the files is written or replaced, also behind a link, as Kubernetes does it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileVersions(Vec<Option<Version>>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Version {
    modified: SystemTime,
    bytes: u64,
    inode: u64,
}

impl FileVersions {
    pub fn of(files: impl IntoIterator<Item = impl AsRef<Path>>) -> Self {
        Self(files.into_iter().map(|file| Version::of(file.as_ref())).collect())
    }
}

impl Version {
    fn of(file: &Path) -> Option<Self> {
        let metadata = fs::metadata(file).ok()?;
        Some(Self { modified: metadata.modified().ok()?, bytes: metadata.len(), inode: metadata.ino() })
    }
}

/// A value that is made from small files.
pub struct Watched<T> {
    files: Vec<PathBuf>,
    last: Mutex<Option<(FileVersions, Arc<T>)>>,
}

impl<T> Watched<T> {
    pub fn new(files: Vec<PathBuf>) -> Self {
        Self { files, last: Mutex::default() }
    }

    /// Calls `read` at first, and after a change. Once there is a value, a failure only causes a warning, because a certificate
    /// and its key are not written at the same moment.
    pub fn get<E: Display>(&self, read: impl FnOnce() -> Result<T, E>) -> Result<Arc<T>, E> {
        let versions = FileVersions::of(&self.files);
        let mut last = self.last.lock();
        let value = match &*last {
            None => Arc::new(read()?),
            Some((known, value)) if *known == versions => return Ok(Arc::clone(value)),
            Some((_, previous)) => read().map(Arc::new).unwrap_or_else(|error| {
                tracing::warn!(%error, "a file has changed and cannot be used, so its previous content stays in use");
                Arc::clone(previous)
            }),
        };
        *last = Some((versions, Arc::clone(&value)));
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_taken_up_unless_it_is_unusable() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("number");
        let watched = Watched::new(vec![file.clone()]);
        let after = |text: &str| {
            fs::write(&file, text).unwrap();
            watched.get(|| fs::read_to_string(&file).unwrap().parse::<u32>()).ok().map(|number| *number)
        };
        assert_eq!(
            ["", "1", "22", "bad", "4444"].map(after),
            [None, Some(1), Some(22), Some(22), Some(4444)]
        );
        assert_eq!(watched.get(|| Err("it is read again")).as_deref(), Ok(&4444));
    }
}
