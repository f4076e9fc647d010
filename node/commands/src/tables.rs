//! Files with a table, for the commands that take `--file`.

use std::{io::Read, path::Path};

use anyhow::{Context, Result, anyhow, ensure};
use starling_inputs::table::urls::{self, UrlRow};
use starling_portable::{output::complain, text};

use crate::input;

pub(crate) const BYTES_MAX: u64 = 64 << 20;

/// Reads a file, or standard input for `-`. Excel writes titles in the system's encoding, so invalid bytes are replaced.
pub(crate) fn read(file: &Path, bytes_max: u64) -> Result<String> {
    let mut bytes = Vec::new();
    let mut read = || {
        let length = input::open(file)?.take(bytes_max + 1).read_to_end(&mut bytes)?;
        ensure!(length as u64 <= bytes_max, "it is larger than {} MiB", bytes_max >> 20);
        Ok(())
    };
    read().with_context(|| file.display().to_string())?;
    Ok(String::from_utf8(bytes).unwrap_or_else(|error| text::lossy(error.into_bytes())))
}

/// Calls `visit` for each row of a file that has a URL. `choice` says what it does if a row has several readings.
pub(crate) fn for_each_url_row(
    file: &Path,
    bytes_max: u64,
    choice: &str,
    mut visit: impl FnMut(UrlRow<'_>) -> Result<()>,
) -> Result<()> {
    let mut doubt = None;
    let skipped = urls::read(&read(file, bytes_max)?, |row| {
        // Spaces alone need no note, since `URL REQUESTS SIZE` is the usual line of a prefill.
        if doubt.is_none() && row.row.text.contains([',', ';', '|']) && !row.other_readings().is_empty() {
            doubt =
                Some(format!("{} has several readings, {choice}; a heading or quotes leave one", row.row));
        }
        visit(row).map_err(|error| format!("{error:#}"))
    });
    let skipped = skipped.map_err(|why| anyhow!("{}: {why}", file.display()))?;
    for note in [skipped, doubt].into_iter().flatten() {
        complain(format_args!("starling: note: {}: {note}", file.display()));
    }
    Ok(())
}
