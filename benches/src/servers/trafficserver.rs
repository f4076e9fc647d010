//! Apache Traffic Server as a reverse proxy, with all its files in one directory.

use std::{fs, net::SocketAddr, path::Path, process::Command};

use anyhow::{Context, Result};

use crate::{machine::which, process::Process};

/// It refuses a smaller cache.
pub const DISK_BYTES_MIN: u64 = 129 << 20;

/// Starts it on `http` with a cache of `disk` and `memory` bytes, and waits until that is ready.
pub fn run(
    core: usize,
    dir: &Path,
    (http, origin): (SocketAddr, SocketAddr),
    (disk, memory): (u64, u64),
) -> Result<Process> {
    let program = which("traffic_server").context("needs `traffic_server`: apt-get install trafficserver")?;
    let records = [
        &format!("http.server_ports STRING {}:ip-in={}", http.port(), http.ip()),
        &format!("cache.ram_cache.size INT {memory}"),
        // The default directory has too few entries for small objects.
        "cache.min_average_object_size INT 2000",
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
        ("records.config", records.map(|record| format!("CONFIG proxy.config.{record}\n")).concat()),
        ("storage.config", format!("{} {disk}\n", dir.display())),
        ("remap.config", format!("map / http://{origin}/\n")),
        (
            "ip_allow.yaml",
            "ip_allow: [{ apply: in, ip_addrs: 127.0.0.1, action: allow, methods: ALL }]".into(),
        ),
    ] {
        fs::write(dir.join(name), text)?;
    }
    let mut command = Command::new(program);
    command.arg(format!("--run-root={}", dir.display()));
    let mut process = Process::start("trafficserver", core, &command, dir)?;
    super::wait_until_listening(&mut process, http)?;
    Ok(process)
}
