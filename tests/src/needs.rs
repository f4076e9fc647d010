//! Tools and privileges that a machine may lack.

use std::{
    path::Path,
    process::{Command, Stdio},
};

use crate::workspace;

/// Fails the test unless the machine meets this need, which is a row of `tests/needs`. List the test in that row too, so
/// that `tests/run` can skip it outside CI.
#[track_caller]
pub fn require(need: &str) {
    let probe = Command::new(workspace().join("tests/needs")).arg(need).output().expect("tests/needs runs");
    let error = String::from_utf8_lossy(&probe.stderr);
    assert!(probe.status.success(), "{need} is missing; try `tests/needs --install {need}`\n{error}");
}

/// The Python of the need `python_clients`, to run a script of this folder of the workspace. Nothing of this machine's accounts,
/// proxies or endpoints reaches it.
#[track_caller]
pub fn python(folder: &str, home: &Path) -> tokio::process::Command {
    require("python_clients");
    let tools = workspace().join("target/tools/vendors/bin");
    let path = format!("{}:{}", tools.display(), std::env::var("PATH").unwrap_or_default());
    let mut python = tokio::process::Command::new(tools.join("python"));
    python.current_dir(workspace().join(folder)).arg("-B").stdin(Stdio::null()).kill_on_drop(true);
    python.env_clear().env("HOME", home).env("PATH", path);
    python.envs([("LANG", "C.UTF-8"), ("AWS_EC2_METADATA_DISABLED", "true")]);
    python
}
