//! Shell completions and man pages for packages.
//!
//! The binary generates both from its commands, because a build script would compile the whole command line again.

use std::{fs, path::Path};

use clap::CommandFactory;
use clap_complete::Shell;

use super::{ClientError, DONE, at, command::Cli};

pub fn completions(shell: Shell) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "starling", &mut script);
    // `print_line` ends the line.
    String::from_utf8_lossy(&script).trim_end().to_owned()
}

/// Writes `starling.1` and a page for each command into `dir`.
pub fn write_pages(dir: &Path) -> Result<u8, ClientError> {
    fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(Cli::command(), dir)).map_err(at(dir))?;
    Ok(DONE)
}
