//! Shell completions and man pages for packages.
//!
//! The binary generates both from its commands, because a build script would compile the whole command line again.

use std::{fs, path::Path};

use clap_complete::Shell;
use starling_base::output::complain;

use super::{DONE, FAILED, entry::program};

pub fn completions(shell: Shell) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut program(), "starling", &mut script);
    // `print_line` ends the line.
    String::from_utf8_lossy(&script).trim_end().to_owned()
}

/// Writes `starling.1` and a page for each command into `dir`, and returns the exit code.
pub fn write_pages(dir: &Path) -> u8 {
    let written = fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(program(), dir));
    match written {
        Ok(()) => DONE,
        Err(error) => {
            complain(format_args!("starling: {}: {error}", dir.display()));
            FAILED
        }
    }
}
