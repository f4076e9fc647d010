//! Man pages for packages. The binary generates them, because a build script would compile the whole command line again.

use std::{fs, path::Path};

use clap::CommandFactory;
use starling_commands::{ClientError, DONE, at};

use super::command::Cli;

/// Writes `starling.1` and a page for each command into `dir`.
pub fn write_pages(dir: &Path) -> Result<u8, ClientError> {
    fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(Cli::command(), dir)).map_err(at(dir))?;
    Ok(DONE)
}
