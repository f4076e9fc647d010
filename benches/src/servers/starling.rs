//! The node.

use std::{net::SocketAddr, path::Path, process::Command};

use anyhow::Result;

use super::{Listening, Setup};
use crate::{cases::RESPONSE_HEADER, counts::under_callgrind, process::Process};

pub(super) fn start(program: &Path, setup: &Setup, dir: &Path, arguments: &[&str]) -> Result<Listening> {
    let config = dir.join("starling.toml");
    std::fs::write(&config, text(setup, dir))?;
    let mut command =
        if setup.under_callgrind { under_callgrind(program, dir) } else { Command::new(program) };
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
    let (name, value) = RESPONSE_HEADER;
    let rules = format!(
        r#"routes = [{{ path_prefix = "/api/", bypass = true }}, {{ path_prefix = "/static/", ttl_ms = "7d" }}]
bypass = [{{ cookie = "session*" }}]
response_headers = [{{ set = "{name}", value = "{value}" }}]"#
    );
    format!(
        r#"[node]
name = "side-by-side"
data = {data:?}
http = ["127.0.0.1:0"]
https = ["127.0.0.1:0"]
admin = ["127.0.0.1:0"]
cert = {cert:?}
key = {key:?}
trusted_proxies = [{proxies}]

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
{rules}
{more}
{limit}
"#,
        more = setup.more,
        limit = if setup.has_limit { "[[services.rules]]\nlimit = { requests = 1_000_000 }" } else { "" },
        data = dir.join("data"),
        cert = setup.identity.cert_file,
        key = setup.identity.key_file,
        memory = setup.memory_bytes,
        disk = setup.disk_bytes,
        access = if setup.access_log { "full" } else { "off" },
        access_file = dir.join("access.log"),
        origin = setup.origin,
        proxies = if setup.trusts_proxy { r#""127.0.0.1""# } else { "" },
        rules = if setup.has_rules { &rules } else { "" },
    )
}

/// The address in the line `listening KIND=ADDRESS`.
pub fn listening(said: &str, kind: &str) -> Option<SocketAddr> {
    let address =
        said.lines().find_map(|line| line.strip_prefix("listening ")?.strip_prefix(kind)?.strip_prefix('='));
    address?.parse().ok()
}
