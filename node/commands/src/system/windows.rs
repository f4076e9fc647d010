//! Windows. `unix.rs` says what each item means.

use std::{env, io, os::windows::process::CommandExt, process::Command};

use tokio::signal::windows::{ctrl_break, ctrl_c, ctrl_close, ctrl_shutdown};

pub const SETTINGS: (&str, &str) = ("APPDATA", "");

/// npm also writes a script without an ending, which only a shell of Unix can run.
pub const PROGRAM_ENDINGS: [&str; 2] = [".exe", ".cmd"];

pub fn user() -> Option<String> {
    env::var("USERNAME").ok()
}

/// `cmd` has its own rules for quotes. With `/s` it removes the outer pair, and runs the rest as it was written.
pub fn shell(line: &str) -> Command {
    let mut command = Command::new("cmd");
    command.args(["/d", "/s", "/c"]).raw_arg(format!("\"{line}\""));
    command
}

/// Windows ends the process a few seconds after its window is closed, or a shutdown has begun.
pub fn interruption() -> io::Result<impl Future<Output = ()>> {
    let (mut c, mut pause, mut close, mut shutdown) =
        (ctrl_c()?, ctrl_break()?, ctrl_close()?, ctrl_shutdown()?);
    Ok(async move {
        tokio::select! {
            _ = c.recv() => {}
            _ = pause.recv() => {}
            _ = close.recv() => {}
            _ = shutdown.recv() => {}
        }
    })
}
