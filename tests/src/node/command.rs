//! The binary, and commands that run it.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
};

use starling_testbed::cluster::built_binary;
use tokio::{process::Command, time::timeout};

use crate::TEST_TIMEOUT;

pub fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the tests are a member of the workspace")
}

/// The built binary: in this test's `target/PROFILE`, or where `STARLING_BINARY` says.
pub fn binary() -> PathBuf {
    if let Some(path) = std::env::var_os("STARLING_BINARY") {
        return path.into();
    }
    built_binary("starling").expect("`cargo build -p starling` has built the node")
}

#[derive(Debug)]
pub struct Output {
    /// Its exit code; `None` when a signal ended it.
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

/// Runs `starling` with these arguments to its end.
pub async fn starling(arguments: &[&str]) -> Output {
    starling_within(TEST_TIMEOUT, arguments).await
}

/// Runs `starling` with a custom timeout.
pub async fn starling_within(limit: std::time::Duration, arguments: &[&str]) -> Output {
    let mut command = command();
    command.args(arguments).stdin(Stdio::null()).kill_on_drop(true);
    let output = timeout(limit, command.output()).await;
    let output = output.unwrap_or_else(|_| panic!("starling {arguments:?} came to no end"));
    let output = output.unwrap_or_else(|error| panic!("starling {arguments:?}: {error}"));
    Output {
        code: output.status.code(),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

/// A command for the binary, without inherited `STARLING_*` variables.
pub(super) fn command() -> Command {
    without_settings(Command::new(binary()))
}

/// The binary, run in a network namespace; it takes the place of `ip`, so that signals reach it.
pub(super) fn command_in(namespace: &str) -> Command {
    command_under("ip", &["netns", "exec", namespace].map(str::to_owned))
}

/// The binary, run by a program that stays the same process, such as `valgrind`.
pub(super) fn command_under(program: &str, arguments: &[String]) -> Command {
    let mut command = Command::new(program);
    command.args(arguments).arg(binary());
    without_settings(command)
}

fn without_settings(mut command: Command) -> Command {
    starling_testbed::cluster::without_settings(command.as_std_mut());
    // The developer's own `starling login` must not receive a test's commands.
    command.env("XDG_CONFIG_HOME", "/nonexistent");
    command
}
