//! Reads a directory into a manifest, and finds its blocks again for the upload.

use std::{
    collections::HashMap,
    fs::{self, File},
    io::{self, Read, Seek, SeekFrom},
    path::{Path, PathBuf},
    rc::Rc,
};

use bytes::Bytes;
use starling_api::buckets::{
    ManifestFile, RELEASE_FILES_MAX,
    block::{BLOCK_BYTES, BlockId},
    error::BucketError,
    file::{check_file_length, check_key},
};
use starling_inputs::{
    paths::with_slashes,
    site::{
        IgnoredFiles,
        pushed::{RULE_FILES, check_rules},
    },
};
use starling_portable::output::{causes, complain};
use walkdir::{DirEntry, WalkDir};

use super::progress::Progress;
use crate::{ClientError, read_file, unreadable};

/// The distinct blocks of a directory.
#[derive(Default)]
pub(crate) struct Blocks {
    pub files: usize,
    /// In the order of their files, so that an upload reads the disk in sequence.
    ids: Vec<BlockId>,
    places: HashMap<BlockId, (Rc<Path>, u64)>,
}

/// Hashes the files under `dir`, without server code, ignored files and private paths.
pub(crate) fn scan(
    dir: &Path,
    hidden: bool,
    is_private: &dyn Fn(&str) -> bool,
) -> Result<(Vec<ManifestFile>, Blocks), ClientError> {
    let found = walk(dir, hidden, is_private)?;
    let mut progress = Progress::new("hashing", found.iter().map(|(.., length)| length).sum());
    let mut files = Vec::new();
    let mut all = Blocks::default();
    let mut buffer = Vec::with_capacity(BLOCK_BYTES);
    for (key, path, _) in found {
        let path: Rc<Path> = path.into();
        let file = File::open(&path).map_err(unreadable(&path))?;
        let mut blocks = Vec::new();
        let mut offset = 0;
        while (&file).take(BLOCK_BYTES as u64).read_to_end(&mut buffer).map_err(unreadable(&path))? > 0 {
            let id = BlockId::of(&buffer);
            if all.places.insert(id, (Rc::clone(&path), offset)).is_none() {
                all.ids.push(id);
            }
            blocks.push(id);
            offset += id.bytes();
            progress.add(id.bytes());
            buffer.clear();
        }
        files.push(ManifestFile { path: key, blocks });
    }
    all.files = files.len();
    Ok((files, all))
}

/// Reads as many bytes as the block has.
pub(crate) fn read_block(mut file: &File, offset: u64, id: BlockId) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; id.bytes() as usize];
    file.seek(SeekFrom::Start(offset))?;
    file.read_exact(&mut bytes).map(|()| bytes)
}

/// A missing file counts as empty.
pub(crate) fn read_optional(file: &Path) -> Result<String, ClientError> {
    if file.symlink_metadata().is_ok() { read_file(file) } else { Ok(String::new()) }
}

impl Blocks {
    pub fn ids(&self) -> &[BlockId] {
        &self.ids
    }

    pub fn read(&self, id: &BlockId) -> Result<Bytes, ClientError> {
        let (path, offset) =
            self.places.get(id).ok_or_else(|| invalid(format!("no file has the block {id}")))?;
        let bytes =
            File::open(path).and_then(|file| read_block(&file, *offset, *id)).map_err(unreadable(path))?;
        if BlockId::of(&bytes) != *id {
            return Err(invalid(format!("{} changed during the push", path.display())));
        }
        Ok(bytes.into())
    }
}

/// The key, the path and the length of each file.
fn walk(
    dir: &Path,
    hidden: bool,
    is_private: &dyn Fn(&str) -> bool,
) -> Result<Vec<(String, PathBuf, u64)>, ClientError> {
    fs::read_dir(dir).map_err(unreadable(dir))?;
    let is_hidden = |path: &Path| {
        let name = path.file_name().unwrap_or_default();
        !hidden && name.as_encoded_bytes().starts_with(b".") && name != ".well-known"
    };
    let ignored = IgnoredFiles::parse(&read_optional(&dir.join(IgnoredFiles::FILE))?).map_err(invalid)?;
    let is_ignored = |path: &Path, is_dir| {
        let key = &*with_slashes(&path.strip_prefix(dir).unwrap_or(path).to_string_lossy());
        // Frameworks list the rule files, which are never served and still apply.
        key == IgnoredFiles::FILE
            || is_private(key)
            || (ignored.contains(key, is_dir) && !RULE_FILES.contains(&key))
    };
    let mut skipped = Vec::new();
    let is_wanted = |entry: &DirEntry| {
        if is_ignored(entry.path(), entry.file_type().is_dir()) {
            return false;
        }
        if is_server_code(entry.path()) {
            complain(format_args!(
                "starling: note: {} is server code, and is not served",
                entry.path().display()
            ));
            return false;
        }
        let is_skipped = is_hidden(entry.path());
        skipped.extend(is_skipped.then(|| entry.path().to_owned()));
        !is_skipped
    };
    let mut files = Vec::new();
    for entry in WalkDir::new(dir)
        .min_depth(1)
        .follow_links(true)
        .sort_by_file_name()
        .into_iter()
        .filter_entry(is_wanted)
    {
        let path = match entry {
            Ok(entry) if entry.file_type().is_dir() => continue,
            Ok(entry) => entry.into_path(),
            // The lock files of editors are links to nothing.
            Err(error) if error.path().is_some_and(|path| is_hidden(path) || is_ignored(path, false)) => {
                continue;
            }
            Err(error) => return Err(invalid(causes(&error.into()))),
        };
        let metadata = fs::metadata(&path).map_err(unreadable(&path))?;
        let key = if metadata.is_file() { path.strip_prefix(dir).ok().and_then(Path::to_str) } else { None };
        let key = &key.map(with_slashes).ok_or_else(|| {
            invalid(format!("{} is not a regular file with a name in UTF-8", path.display()))
        })?;
        check_key(key)?;
        check_file_length(metadata.len()).map_err(|error| invalid(format!("{}: {error}", path.display())))?;
        check_rules(key, metadata.len(), || fs::read(&path).map_err(unreadable(&path)))?;
        files.push((key.to_owned(), path, metadata.len()));
        if files.len() > RELEASE_FILES_MAX {
            return Err(invalid(format!(
                "a release may have {RELEASE_FILES_MAX} files, and {} has more",
                dir.display()
            )));
        }
    }
    if let Some(first) = skipped.first() {
        let count = skipped.len();
        let first = first.display();
        complain(format_args!(
            "starling: note: hidden names are left out ({count}, such as {first}); see --hidden"
        ));
    }
    Ok(files)
}

/// Where builds for Cloudflare put the script.
fn is_server_code(path: &Path) -> bool {
    path.ends_with("_worker.js")
        || path.ends_with("_worker.js.map")
        || (path.ends_with("server") && path.join("wrangler.json").exists())
}

fn invalid(message: String) -> ClientError {
    BucketError::Invalid(message).into()
}
