//! What the commands ask of Linux, macOS and Windows in different ways: directories, users, shells and signals.

#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod own;

use std::{
    io,
    path::{Path, PathBuf},
};

pub(crate) use self::own::{PROGRAM_ENDINGS, SETTINGS, interruption, shell, user};

pub(crate) trait Resolved {
    /// The absolute path without links. On Windows, `canonicalize` gives a form that `cmd` and Node.js refuse.
    fn resolved(&self) -> io::Result<PathBuf>;
}

impl Resolved for Path {
    fn resolved(&self) -> io::Result<PathBuf> {
        dunce::canonicalize(self)
    }
}
