//! Reads text files without the byte-order mark that Windows editors add.

use std::{io, path::Path};

pub fn read(file: &Path) -> io::Result<String> {
    let text = std::fs::read_to_string(file)?;
    Ok(unmarked(&text).to_owned())
}

/// The text without the mark.
pub fn unmarked(text: &str) -> &str {
    text.strip_prefix('\u{feff}').unwrap_or(text)
}
