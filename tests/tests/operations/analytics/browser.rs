//! Runs the scripts of `node/dashboard/test`.

use std::{env, path::PathBuf};

use serde_json::Value;
use starling_tests::{require, workspace};
use tokio::process::Command;

/// The path of Chromium.
pub struct Browser(PathBuf);

impl Browser {
    pub fn find() -> Self {
        require("chromium");
        require("dashboard_packages");
        let path = env::var_os("PATH").unwrap_or_default();
        let on_path = || env::split_paths(&path).map(|dir| dir.join("chromium")).find(|file| file.exists());
        Self(env::var_os("CHROMIUM").map(PathBuf::from).or_else(on_path).expect("Chromium is on the path"))
    }

    pub async fn play(&self, script: &str, given: &Value) {
        run(Command::new("node")
            .arg(format!("test/{script}"))
            .arg(given.to_string())
            .env("CHROMIUM", &self.0))
        .await;
    }
}

async fn run(command: &mut Command) {
    let status = command.current_dir(workspace().join("node/dashboard")).kill_on_drop(true).status().await;
    assert!(status.expect("Node.js can be started").success(), "its output is above");
}

#[tokio::test]
async fn the_committed_files_are_built_from_the_formatted_sources() {
    require("dashboard_packages");
    run(Command::new("npm").args(["--no-update-notifier", "run", "check"])).await;
}
