//! Persists content versions across restarts.
//!
//! Each line is a scope and its version as JSON, and a scope's last line counts. A line is written before its version
//! is served, so a restarted origin never serves replaced content.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    path::{Path, PathBuf},
};

use super::{ContentVersions, Scope};

const FILE_BYTES_MAX: u64 = 256 << 20;

#[derive(Debug, Default)]
pub(super) struct VersionStore {
    content_versions: ContentVersions,
    file: Option<(PathBuf, File)>,
}

/// Why a file of versions cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("versions of {}: {what}", path.display())]
pub struct VersionStoreError {
    pub path: PathBuf,
    pub what: String,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum NextError {
    #[error("too many scopes have versions of their own")]
    TooMany,
    #[error("cannot write the new version down: {0}")]
    Unwritten(#[from] io::Error),
}

impl VersionStore {
    /// Opens or creates the file.
    pub(super) fn open(path: &Path) -> Result<Self, VersionStoreError> {
        let failed = |what: String| VersionStoreError { path: path.to_owned(), what };
        let content_versions = read(path).map_err(failed)?;
        let mut store = Self { content_versions: ContentVersions::default(), file: None };
        store.file = Some((
            path.to_owned(),
            written(path, &content_versions).map_err(|error| failed(error.to_string()))?,
        ));
        store.content_versions = content_versions;
        Ok(store)
    }

    pub(super) fn content_versions(&self) -> &ContentVersions {
        &self.content_versions
    }

    /// Publishes a new version of a scope. A failure changes nothing.
    pub(super) fn next(&mut self, scope: &Scope) -> Result<u64, NextError> {
        let version = self.content_versions.coming(scope).ok_or(NextError::TooMany)?;
        if let Some((_, file)) = &mut self.file {
            file.write_all(line(scope, version)?.as_bytes())?;
        }
        self.content_versions.give(scope, version);
        Ok(version)
    }

    pub(super) fn set(&mut self, content_versions: ContentVersions) -> io::Result<()> {
        if let Some((path, file)) = &mut self.file {
            *file = written(path, &content_versions)?;
        }
        self.content_versions = content_versions;
        Ok(())
    }
}

fn line(scope: &Scope, version: u64) -> io::Result<String> {
    Ok(serde_json::to_string(&(scope, version))? + "\n")
}

fn read(path: &Path) -> Result<ContentVersions, String> {
    let text = match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(ContentVersions::default()),
        Ok(file) if file.len() > FILE_BYTES_MAX => return Err(format!("{} bytes are too long", file.len())),
        _ => fs::read_to_string(path).map_err(|error| error.to_string())?,
    };
    let mut content_versions = ContentVersions::default();
    // An unfinished last line was never published.
    let whole = text.rfind('\n').map_or("", |end| &text[..end]);
    for (number, line) in whole.lines().enumerate() {
        let (scope, version): (Scope, u64) =
            serde_json::from_str(line).map_err(|error| format!("line {}: {error}", number + 1))?;
        content_versions.give(&scope, version);
    }
    match content_versions.wrong() {
        Some(wrong) => Err(wrong),
        None => Ok(content_versions),
    }
}

/// Replaces the file, and opens it for appending.
fn written(path: &Path, content_versions: &ContentVersions) -> io::Result<File> {
    let mut text = String::new();
    for (scope, version) in &content_versions.of {
        text += &line(&serde_json::from_str(scope)?, *version)?;
    }
    let mut beside = path.as_os_str().to_owned();
    beside.push(".new");
    fs::write(&beside, text)?;
    fs::rename(&beside, path)?;
    OpenOptions::new().append(true).open(path)
}
