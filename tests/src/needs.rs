//! Tools and privileges that a machine may lack.

use std::process::Command;

use crate::workspace;

/// Fails the test unless the machine meets this need, which is a row of `tests/needs`. List the test in that row too, so
/// that `tests/run` can skip it outside CI.
#[track_caller]
pub fn require(need: &str) {
    let probe = Command::new(workspace().join("tests/needs")).arg(need).output().expect("tests/needs runs");
    let error = String::from_utf8_lossy(&probe.stderr);
    assert!(probe.status.success(), "{need} is missing; try `tests/needs --install {need}`\n{error}");
}
