//! The format version of a data directory. A node refuses a newer format and names the release to run.
//!
//! A release opens its own directories and those of its predecessor. It opens those of later releases if the file
//! `format` allows it.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use rocksdb::{BlockBasedOptions, DB, Options};

/// A release raises this when it writes data that its predecessor cannot read.
const FORMAT: u32 = 1;
/// One line with the format and the last writer's release. The first release wrote no such file.
const FILE: &str = "format";
const RELEASE: &str = env!("CARGO_PKG_VERSION");
/// RocksDB's table format is pinned, because its default rises and older versions refuse newer tables.
const TABLES: i32 = 7;

/// A later release wrote what this one cannot read. The directory stays as it is.
#[derive(Debug, thiserror::Error)]
#[error(
    "{} was written by starling {release}, and this is starling {RELEASE}, which cannot read it: start {release} or a \
     later one, or give this node another data directory",
    dir.display()
)]
pub struct TooNew {
    dir: PathBuf,
    release: String,
}

/// Checks that this release can read a data directory. Call it before opening anything there.
pub fn check(dir: &Path) -> Result<(), TooNew> {
    let text = fs::read_to_string(dir.join(FILE)).unwrap_or_default();
    let mut words = text.split_whitespace();
    // An unreadable number is ignored, because all data also carries its own version marker.
    let format = words.next().and_then(|word| word.parse::<u32>().ok());
    match format {
        Some(format) if format > FORMAT => Err(TooNew {
            dir: dir.to_owned(),
            release: words.next().unwrap_or("of a later release").to_owned(),
        }),
        _ => Ok(()),
    }
}

/// Records this release in a data directory. The caller must have exclusive use of it.
pub fn note(dir: &Path) -> io::Result<()> {
    let (file, text) = (dir.join(FILE), format!("{FORMAT} {RELEASE}\n"));
    if fs::read_to_string(&file).is_ok_and(|found| found == text) {
        return Ok(());
    }
    let new = file.with_extension("new");
    let mut written = File::create(&new)?;
    written.write_all(text.as_bytes())?;
    written.sync_all()?;
    fs::rename(new, file)
}

/// Table options with the pinned format.
pub fn tables() -> BlockBasedOptions {
    let mut tables = BlockBasedOptions::default();
    tables.set_format_version(TABLES);
    tables
}

/// Lists unknown column families. A later release may have added some, and RocksDB must open all of them.
pub fn other_families(path: &Path, known: &[&str]) -> Vec<String> {
    // Where there is no database yet, there are none.
    let mut families = DB::list_cf(&Options::default(), path).unwrap_or_default();
    families.retain(|name| !known.contains(&name.as_str()));
    families
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_refused_only_if_its_format_is_newer() {
        let dir = tempfile::tempdir().expect("a directory");
        let (path, file) = (dir.path(), dir.path().join(FILE));
        check(path).expect("a new one, or one of the first release");
        note(path).expect("it can be written");
        check(path).expect("its own");
        for fine in ["", "nonsense", &format!("{FORMAT} 9.0.0\n")] {
            fs::write(&file, fine).expect("it can be written");
            check(path).unwrap_or_else(|error| panic!("{fine:?}: {error}"));
        }
        fs::write(&file, format!("{} 9.1.0 and more\n", FORMAT + 1)).expect("it can be written");
        let told = check(path).expect_err("it is too new").to_string();
        assert!(told.contains("start 9.1.0") && told.contains(&path.display().to_string()), "{told}");
    }
}
