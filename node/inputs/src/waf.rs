//! The files of a rule set for the firewall. All of this blocks.

use std::{fs, path::Path};

use base64::{Engine, engine::general_purpose::STANDARD};
use starling_proto::purge::Record;
use walkdir::WalkDir;

use crate::{paths::with_slashes, tar};

/// Where Debian keeps the setup files of the rules in `/usr/share/modsecurity-crs`. Pass the files of both directories.
pub const DEBIAN_SETUP: &str = "/etc/modsecurity/crs";

pub const SETUP_EXAMPLE: &str = "crs-setup.conf.example";

const BYTES_MAX: u64 = 16 << 20;

const ENTRIES_MAX: usize = 10_000;

const DEPTH_MAX: usize = 3;

/// Releases of the Core Rule Set have these directories beside their rules, with thousands of files.
const OTHER_DIRECTORIES: [&str; 3] = ["docs", "tests", "util"];

/// The names and contents of the files of a set. Errors are messages for the operator.
pub struct Files(pub Vec<(String, Vec<u8>)>);

impl Files {
    /// Reads a directory or an archive.
    pub fn read(path: &Path) -> Result<Self, String> {
        if !path.is_dir() {
            return Self::of_archive(&read_within(path, &mut { BYTES_MAX })?);
        }
        let (mut files, mut room) = (Vec::new(), BYTES_MAX);
        // The first file marks Debian's package.
        let lacks_setup = path.join("owasp-crs.load").exists() && !path.join("crs-setup.conf").exists();
        let setup = lacks_setup.then_some(Path::new(DEBIAN_SETUP));
        for root in [path].into_iter().chain(setup) {
            let walk = WalkDir::new(root).follow_links(true).min_depth(1).max_depth(DEPTH_MAX).into_iter();
            for (count, entry) in
                walk.filter_entry(|entry| !is_other(&entry.file_name().to_string_lossy())).enumerate()
            {
                if count == ENTRIES_MAX {
                    return Err(format!("{root:?} has more than {ENTRIES_MAX} files"));
                }
                let entry = entry.map_err(|error| error.to_string())?;
                let name =
                    with_slashes(&entry.path().strip_prefix(root).unwrap_or(entry.path()).to_string_lossy());
                if entry.file_type().is_file() && is_rule_file(&name) {
                    files.push((name, read_within(entry.path(), &mut room)?));
                }
            }
        }
        Self::new(files)
    }

    pub fn of_archive(archive: &[u8]) -> Result<Self, String> {
        Self::new(tar::unpack(archive, is_rule_file)?)
    }

    pub fn of_record(value: &str) -> Result<Self, String> {
        Self::of_archive(&STANDARD.decode(value).map_err(|error| error.to_string())?)
    }

    pub fn to_archive(&self) -> Result<Vec<u8>, String> {
        tar::pack(&self.0, 0).map_err(|error| error.to_string())
    }

    /// The value of a record: the archive in Base64. One record holds it all, so no node sees half of a set.
    pub fn to_record(&self) -> Result<String, String> {
        let (archive, bytes_max) = (self.to_archive()?, Record::VALUE_BYTES_MAX / 4 * 3);
        if archive.len() > bytes_max {
            return Err(format!(
                "the set has {} bytes when compressed, and the limit is {bytes_max}: a directory on each node holds more",
                archive.len()
            ));
        }
        Ok(STANDARD.encode(archive))
    }

    fn new(mut files: Vec<(String, Vec<u8>)>) -> Result<Self, String> {
        if files.is_empty() {
            return Err("there is no .conf file with rules".to_owned());
        }
        if files.iter().map(|(_, bytes)| bytes.len() as u64).sum::<u64>() > BYTES_MAX {
            return Err(too_large());
        }
        for (_, bytes) in files.iter_mut().filter(|(name, _)| !name.ends_with(".data")) {
            *bytes = without_comments(bytes);
        }
        files.sort();
        Ok(Self(files))
    }
}

/// Whether a set may need the file at this path, which is relative to the
/// directory of the set.
pub fn is_rule_file(path: &str) -> bool {
    let is_hidden = |part: &str| part.starts_with('.') && part != ".";
    let is_aside = |part| is_hidden(part) || matches!(part, "docs" | "tests" | "util");
    [".conf", ".data", SETUP_EXAMPLE].iter().any(|end| path.ends_with(end)) && !path.split('/').any(is_aside)
}

fn is_other(name: &str) -> bool {
    name.starts_with('.') || OTHER_DIRECTORIES.contains(&name)
}

fn read_within(file: &Path, room: &mut u64) -> Result<Vec<u8>, String> {
    let failed = |error| format!("{file:?} cannot be read: {error}");
    let metadata = fs::metadata(file).map_err(failed)?;
    if !metadata.is_file() {
        return Err(format!("{file:?} is neither a directory nor a file"));
    }
    *room = room.checked_sub(metadata.len()).ok_or_else(too_large)?;
    fs::read(file).map_err(failed)
}

fn too_large() -> String {
    format!("the set is larger than {} MiB", BYTES_MAX >> 20)
}

/// Comments are half of a set's size. Their lines stay, so that errors name the right ones.
fn without_comments(text: &[u8]) -> Vec<u8> {
    let (mut rest, mut was_continued) = (Vec::new(), false);
    for line in text.split_inclusive(|byte| *byte == b'\n') {
        let is_continued = line.trim_ascii_end().ends_with(b"\\");
        let is_comment = line.starts_with(b"#") && !is_continued && !was_continued;
        rest.extend_from_slice(if is_comment { b"\n" } else { line });
        was_continued = is_continued;
    }
    rest
}
