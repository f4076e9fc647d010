//! Runs the scripts of `node/dashboard/test`.

use std::{env, path::PathBuf};

use serde_json::{Value, json};
use starling_tests::{Node, Reply, TestOrigin, require, workspace};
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

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_passes_the_challenge_and_the_dashboard_shows_its_rule() {
    let (browser, origin) = (
        Browser::find(),
        TestOrigin::start(|_| Reply::new(200).header("content-type", "text/html").body("<h1>Welcome")).await,
    );
    let service = format!(
        "[[services]]\nname = \"shop\"\nhosts = [\"*\"]\norigins = [{:?}]\nrules = [{{ name = \"browsers\", challenge = \"misses\", \
         response_headers = [{{ set = \"content-security-policy\", value = \"default-src 'none'\" }}] }}]",
        origin.url()
    );
    let node = Node::builder().toml(service).start().await;
    browser
        .play("rules.js", &json!({ "admin": node.admin_url(), "site": format!("http://{}", node.http()) }))
        .await;
    assert_eq!(
        origin.last("/second").expect("the origin was asked").header("cookie"),
        None,
        "the pass is the node's own"
    );
}
