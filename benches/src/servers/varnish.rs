//! Varnish with `malloc` storage. It speaks no TLS by itself, and needs no setting for a proxy in front.

use std::{path::Path, process::Command};

use anyhow::Result;

use super::{Listening, Setup, free_addr, wait_until_listening};
use crate::{cases::RESPONSE_HEADER, process::Process};

pub(super) fn start(program: &Path, setup: &Setup, dir: &Path) -> Result<Listening> {
    let http = free_addr()?;
    let vcl = dir.join("side-by-side.vcl");
    let (host, port) = (setup.origin.ip(), setup.origin.port());
    let mut text = format!("vcl 4.1;\nbackend origin {{ .host = \"{host}\"; .port = \"{port}\"; }}\n");
    text += r#"sub vcl_backend_response {
    if (beresp.http.surrogate-control ~ "ESI/1.0") { set beresp.do_esi = true; }
    if (bereq.url ~ "^/esi/gzip/") { set beresp.do_gzip = true; }
}
"#;
    if setup.has_rules {
        let (name, value) = RESPONSE_HEADER;
        text += &format!(
            r#"sub vcl_recv {{
    if (req.url ~ "^/api/" || req.http.cookie ~ "(^|; )session") {{ return (pass); }}
    return (hash);
}}
sub vcl_backend_response {{
    if (bereq.url ~ "^/static/") {{ set beresp.ttl = 7d; }}
}}
sub vcl_deliver {{
    set resp.http.{name} = "{value}";
}}
"#
        );
    }
    std::fs::write(&vcl, text)?;
    let mut command = Command::new(program);
    // No jail: it would hand the working directory to users that may not exist.
    command.args(["-F", "-j", "none", "-p", "thread_pools=1", "-a", &http.to_string()]);
    command.arg("-n").arg(dir.join("work")).arg("-f").arg(&vcl);
    command.args(["-s", &format!("malloc,{}", setup.memory_bytes)]);
    let mut process = Process::start("varnish", setup.cores.server, &command, dir)?;
    wait_until_listening(&mut process, http)?;
    Ok(Listening { process, http, https: None })
}
