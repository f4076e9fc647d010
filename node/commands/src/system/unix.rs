//! Linux and macOS.

use std::{io, process::Command};

use nix::unistd::{User, getuid};
use tokio::signal::unix::{SignalKind, signal};

/// The variable that names a directory of the user, and the folder in it where programs keep their settings.
pub const SETTINGS: (&str, &str) =
    ("HOME", if cfg!(target_os = "macos") { "Library/Application Support" } else { ".config" });

/// What may follow the name of a program in that of its file.
pub const PROGRAM_ENDINGS: [&str; 1] = [""];

/// The owner of this process.
pub fn user() -> Option<String> {
    Some(User::from_uid(getuid()).ok()??.name)
}

pub fn shell(line: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", line]);
    command
}

/// Takes over SIGINT and SIGTERM at once. The future ends at the first of them.
pub fn interruption() -> io::Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}
