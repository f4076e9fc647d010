//! Apache Traffic Server as a reverse proxy, with all its files in one directory.

use std::{fs, net::SocketAddr, path::Path, process::Command};

use anyhow::{Context, Result};

use super::{Listening, Setup, free_addr};
use crate::{cases::RESPONSE_HEADER, client::HOST, machine::which, process::Process};

/// It refuses a smaller cache.
pub const DISK_BYTES_MIN: u64 = 129 << 20;

const ROUTES: &str =
    "dest_domain=. prefix=api/ action=never-cache\ndest_domain=. prefix=static/ ttl-in-cache=7d\n";

const LOGGING: &str = r#"logging:
  formats:
    - name: combined
      format: '%<chi> - - [%<cqtn>] "%<cqhm> %<cqup> %<cqpv>" %<pssc> %<pscl> "%<{Referer}cqh>" "%<{User-Agent}cqh>"'
  logs: [{ filename: access, format: combined }]
"#;

/// Starts it on `http` with a cache of `disk` and `memory` bytes, and waits until that is ready.
pub fn run(
    core: usize,
    dir: &Path,
    (http, origin): (SocketAddr, SocketAddr),
    (disk, memory): (u64, u64),
) -> Result<Process> {
    let program = which("traffic_server").context("needs `traffic_server`: apt-get install trafficserver")?;
    // The default directory has too few entries for small objects.
    let records = ["cache.min_average_object_size INT 2000"];
    configure(dir, (http, origin), (disk, memory), &records)?;
    launch(&program, core, dir, http)
}

pub(super) fn start(program: &Path, setup: &Setup, dir: &Path) -> Result<Listening> {
    let (http, https) = (free_addr()?, free_addr()?);
    let records = [
        &format!("http.server_ports STRING {} {}:ssl", port(http), port(https)),
        &format!("log.logging_enabled INT {}", if setup.access_log { 3 } else { 0 }),
        &format!("cache.min_average_object_size INT {}", setup.object_bytes.clamp(16 << 10, 256 << 10)),
        // With the default, it skips the writes of concurrent large misses.
        "cache.agg_write_backlog INT 134217728",
        "cache.ram_cache_cutoff INT 16777216",
        "ssl.server.cert.path STRING /",
        "ssl.server.private_key.path STRING /",
    ];
    configure(dir, (http, setup.origin), (32 << 30, setup.memory_bytes), &records)?;
    let (cert, key) = (setup.identity.cert_file.display(), setup.identity.key_file.display());
    fs::write(
        dir.join("ssl_multicert.config"),
        format!("dest_ip=* ssl_cert_name={cert} ssl_key_name={key}\n"),
    )?;
    fs::write(dir.join("logging.yaml"), LOGGING)?;
    if setup.has_rules {
        let (name, value) = RESPONSE_HEADER;
        let rules = format!(
            "cond %{{READ_REQUEST_HDR_HOOK}}
cond %{{CLIENT-HEADER:Cookie}} /(^|;.)session/
set-config proxy.config.http.cache.http 0

cond %{{SEND_RESPONSE_HDR_HOOK}}
set-header {name} {value}
"
        );
        let plugin = program.with_file_name("../lib/trafficserver/modules/header_rewrite.so");
        fs::write(dir.join("rules.config"), rules)?;
        fs::write(dir.join("plugin.config"), format!("{} rules.config\n", plugin.display()))?;
        fs::write(dir.join("cache.config"), ROUTES)?;
    }
    let mut process = launch(program, setup.cores.server, dir, http)?;
    super::wait_until_listening(&mut process, https)?;
    Ok(Listening { process, http, https: Some(https) })
}

fn port(addr: SocketAddr) -> String {
    format!("{}:ip-in={}", addr.port(), addr.ip())
}

/// Writes the files that every use needs. The records in `more` replace those here.
fn configure(
    dir: &Path,
    (http, origin): (SocketAddr, SocketAddr),
    (disk, memory): (u64, u64),
    more: &[&str],
) -> Result<()> {
    let records = [
        &format!("http.server_ports STRING {}", port(http)),
        &format!("cache.ram_cache.size INT {memory}"),
        "admin.user_id STRING #-1",
        "crash_log_helper STRING NULL",
        "exec_thread.autoconfig INT 0",
        "exec_thread.limit INT 1",
        "http.wait_for_cache INT 2",
        "log.logging_enabled INT 0",
        "dns.nameservers STRING 127.0.0.1",
        "dns.resolv_conf STRING NULL",
    ];
    let places = ["prefix", "sysconfdir", "localstatedir", "runtimedir", "logdir", "cachedir", "datadir"];
    for (name, text) in [
        ("runroot.yaml", places.map(|place| format!("{place}: {}\n", dir.display())).concat()),
        (
            "records.config",
            records.iter().chain(more).flat_map(|record| ["CONFIG proxy.config.", record, "\n"]).collect(),
        ),
        ("storage.config", format!("{} {disk}\n", dir.display())),
        ("remap.config", format!("map / http://{origin}/\nmap https://{HOST}/ http://{origin}/\n")),
        (
            "ip_allow.yaml",
            "ip_allow: [{ apply: in, ip_addrs: 127.0.0.1, action: allow, methods: ALL }]".into(),
        ),
    ] {
        fs::write(dir.join(name), text)?;
    }
    Ok(())
}

fn launch(program: &Path, core: usize, dir: &Path, http: SocketAddr) -> Result<Process> {
    let mut command = Command::new(program);
    command.arg(format!("--run-root={}", dir.display()));
    let mut process = Process::start("trafficserver", core, &command, dir)?;
    super::wait_until_listening(&mut process, http)?;
    Ok(process)
}
