//! Puts the servers of a case behind connectors.

use std::process::Stdio;

use starling_tests::{Node, binary, starling, until};
use tokio::process::{Child, Command};

use super::origin::Origin;

/// Returns when each connector has a session with all nodes. They run under `wrapper`, since it is they who resolve names.
pub async fn start(origins: &[Origin], nodes: &[&Node], wrapper: &[&str]) -> Vec<Child> {
    let mut running = Vec::new();
    for origin in origins {
        let service = origin.service();
        for (number, url) in origin.urls().iter().enumerate() {
            let name = format!("{service}-{number}");
            let created = starling(&[
                "connectors",
                "create",
                &name,
                "--service",
                &service,
                "--admin",
                &nodes[0].admin_url(),
            ])
            .await;
            assert_eq!(created.code, Some(0), "{}", created.stderr);
            let mut command = Command::new(wrapper[0]);
            command.args(&wrapper[1..]).arg(binary());
            command.args(["connect", created.stdout.trim(), "--to", url, "--proxy=", "--log-level=warn"]);
            running.push(command.stdin(Stdio::null()).kill_on_drop(true).spawn().unwrap());
        }
    }
    for node in nodes {
        until("all connectors are connected", async || {
            let sessions = node.metrics().await.get("starling_connector_sessions", &[]);
            if sessions == Some(running.len() as f64) { Ok(()) } else { Err(format!("{sessions:?}")) }
        })
        .await;
    }
    running
}
