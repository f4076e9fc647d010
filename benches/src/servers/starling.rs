//! The node.

use std::{net::SocketAddr, path::Path, process::Command};

use anyhow::Result;

use super::{Listening, Setup};
use crate::process::Process;

pub(super) fn start(setup: &Setup, dir: &Path, arguments: &[&str]) -> Result<Listening> {
    let config = dir.join("starling.toml");
    std::fs::write(&config, text(setup, dir))?;
    let mut command = Command::new(&setup.programs.starling);
    command.arg("node").arg("--config").arg(&config).args(arguments);
    let mut process = Process::start("starling", setup.cores.server, &command, dir)?;
    let (http, https) = process.wait_for(|process| {
        let said = process.printed();
        let is_ready = said.lines().any(|line| line == "ready");
        is_ready.then(|| Some((listening(&said, "http")?, listening(&said, "https")?))).flatten()
    })?;
    Ok(Listening { process, http, https: Some(https) })
}

fn text(setup: &Setup, dir: &Path) -> String {
    format!(
        r#"[node]
name = "side-by-side"
data = {data:?}
http = ["127.0.0.1:0"]
https = ["127.0.0.1:0"]
admin = ["127.0.0.1:0"]
cert = {cert:?}
key = {key:?}

[limits]
requests_per_connection_max = 1_000_000_000

[store]
memory_bytes_max = {memory}
disk_bytes_max = {disk}

[log]
level = "warn"
access = "{access}"
access_file = {access_file:?}

[[services]]
name = "side-by-side"
hosts = ["*"]
origins = ["http://{origin}"]
"#,
        data = dir.join("data"),
        cert = setup.identity.cert_file,
        key = setup.identity.key_file,
        memory = setup.memory_bytes,
        disk = setup.disk_bytes,
        access = if setup.access_log { "full" } else { "off" },
        access_file = dir.join("access.log"),
        origin = setup.origin,
    )
}

/// The address in the line `listening KIND=ADDRESS`.
pub fn listening(said: &str, kind: &str) -> Option<SocketAddr> {
    let address =
        said.lines().find_map(|line| line.strip_prefix("listening ")?.strip_prefix(kind)?.strip_prefix('='));
    address?.parse().ok()
}
