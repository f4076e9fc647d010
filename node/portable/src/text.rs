//! Text files as people save them: Windows' editors write byte-order marks, and UTF-16.

use std::{
    fs,
    io::{self, Read},
    path::Path,
};

pub use starling_proto::text::{decode, lossy, printable, size, without_error_numbers};

/// This limit keeps a wrong file or a device from filling the memory.
const BYTES_MAX: u64 = 64 << 20;

pub fn read(file: &Path) -> io::Result<String> {
    read_from(fs::File::open(file)?)
}

/// Reads a file that the configuration names. The error is a message for the operator.
pub fn read_configured(file: &Path) -> Result<String, String> {
    read(file).map_err(|error| format!("{file:?} cannot be read: {error}"))
}

/// Reads a file, or standard input for `-`.
pub fn read_or_input(file: &Path) -> io::Result<String> {
    if file.as_os_str() != "-" {
        return read(file);
    }
    read_from(io::stdin())
}

fn read_from(source: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    if source.take(BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > BYTES_MAX {
        return Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("it is larger than {} MiB", BYTES_MAX >> 20),
        ));
    }
    decode(bytes).ok_or_else(no_text)
}

fn no_text() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "it is no text in UTF-8 or UTF-16")
}
