//! Runs the scripts that are tests.

use std::fs::{self, File};

use tokio::process::Command;

use crate::log_dir;

/// Fails the test unless the script succeeds. The message has the script's last error, since the summary of a run shows only that.
pub async fn expect_success(script: &mut Command) {
    // A pipe would stay open as long as any process that the script has left behind.
    let file = log_dir().join("script.log");
    script.stderr(File::create(&file).expect("a log can be written"));
    let status = script.kill_on_drop(true).status().await.expect("the script starts");

    let errors = fs::read(&file).expect("the log can be read");
    let errors = String::from_utf8_lossy(&errors);
    eprint!("{errors}");
    // From the innermost frame of Python's traceback on.
    let cause = errors.rsplit("  File ").next().unwrap_or_default();
    let cause = Vec::from_iter(cause.lines().map(str::trim)).join(" | ");
    assert!(status.success(), "the script has failed ({status}): {cause}");
}
