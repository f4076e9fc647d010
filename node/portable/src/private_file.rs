//! Files that only their owner can read.

#[cfg_attr(unix, path = "private_file/unix.rs")]
#[cfg_attr(windows, path = "private_file/windows.rs")]
mod system;

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

pub use self::system::create_dir;

/// Creates a file, or empties an existing one, which keeps its permissions.
pub fn create(path: &Path) -> io::Result<File> {
    system::open(path, Existing::Emptied)
}

/// Creates a file, and fails if it exists.
pub fn create_new(path: &Path) -> io::Result<File> {
    system::open(path, Existing::Refused)
}

/// What becomes of a file that exists.
enum Existing {
    Emptied,
    Refused,
}

/// Atomically writes a file that only its owner can read. Fails if the file exists.
pub fn write_secret(path: &Path, text: &str) -> io::Result<()> {
    let beside = write_beside(path, text)?;
    let linked = fs::hard_link(&beside, path);
    fs::remove_file(&beside)?;
    linked?;
    sync_directory_of(path)
}

/// Like [`write_secret`], but atomically replaces an existing file.
pub fn replace_secret(path: &Path, text: &str) -> io::Result<()> {
    fs::rename(write_beside(path, text)?, path)?;
    sync_directory_of(path)
}

fn write_beside(path: &Path, text: &str) -> io::Result<PathBuf> {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(".new");
    let beside = path.with_file_name(name);
    // An interrupted start may have left the temporary file.
    match fs::remove_file(&beside) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = create_new(&beside)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    Ok(beside)
}

fn sync_directory_of(path: &Path) -> io::Result<()> {
    match path.parent() {
        // Windows opens no directory as a file.
        _ if cfg!(windows) => Ok(()),
        Some(dir) if !dir.as_os_str().is_empty() => fs::File::open(dir)?.sync_all(),
        _ => Ok(()),
    }
}
