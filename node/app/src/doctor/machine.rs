//! Compares the limits of the machine with what a configuration asks of it.

use std::path::{Path, PathBuf};

use nix::sys::resource::{Resource, getrlimit};
use serde_json::{Value, json};
use starling_api::doctor::Finding;
use starling_base::{
    listen::{self, QUIC_BYTES},
    memory::Budget,
    metrics::memory_limit,
    text::size,
};

use crate::{
    config::{Config, Disk},
    congestion::granted,
    process::open_files,
};

/// The default of `limits.connections_max` exceeds this only as far as the limit of open files allows.
const USUAL_CONNECTIONS: usize = 20_000;

pub struct Needs {
    pub(super) data: PathBuf,
    memory_bytes: u64,
    disk_bytes: u64,
    connections: usize,
    uses_quic: bool,
    pub(super) tcp_congestion: Option<String>,
}

impl Needs {
    pub fn of(config: &Config) -> Self {
        Self {
            data: config.node.data.clone(),
            memory_bytes: config.store.memory_bytes_max,
            disk_bytes: config.store.disk_bytes_max,
            connections: config.connections_wanted,
            uses_quic: config.mesh.is_some() || !config.front.https.is_empty(),
            tcp_congestion: config.machine.tcp_congestion.clone(),
        }
    }

    /// The needs of a node that another process will run on `data`.
    pub(super) fn before_start(config: &Config, data: &Path) -> Self {
        let mut needs = Self { data: data.to_owned(), ..Self::of(config) };
        // This process has derived the default from its own limit, and the node will do so anew.
        if !config.outline.contains("limits.connections_max") {
            needs.connections = needs.connections.min(USUAL_CONNECTIONS);
        }
        needs
    }

    /// Checks memory and disk. `used_bytes` is the present size of the disk cache, if that is known.
    pub fn sizes(&self, used_bytes: Option<u64>) -> Vec<Finding> {
        let of_memory = memory_limit().and_then(|limit| self.of_memory(limit));
        of_memory
            .into_iter()
            .chain(Disk::of(&self.data).and_then(|disk| self.of_disk(disk, used_bytes)))
            .collect()
    }

    /// Checks descriptors and UDP buffers, which only the node's own process can do.
    pub(super) fn of_process(&self) -> Vec<Finding> {
        let mut findings = Vec::from_iter(files_max().and_then(|files| self.of_files(files)));
        let socket = listen::udp(([0, 0, 0, 0], 0).into()).ok().filter(|_| self.uses_quic);
        for (setting, bytes) in socket.iter().flat_map(listen::enlarge_buffers) {
            let problem = format!(
                "{setting} allows UDP buffers of {}, so QUIC loses packets in bursts",
                size(bytes as u64)
            );
            let remedy = format!("run `sysctl -w {setting}={QUIC_BYTES}` on the host, and restart the node");
            findings.push(Finding::warning("limits", problem, remedy));
        }
        findings
    }

    /// The figures behind the findings.
    pub(super) fn limits(&self) -> Value {
        let disk = Disk::of(&self.data);
        json!({
            "kernel": std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default().trim(),
            "architecture": std::env::consts::ARCH,
            "cores": std::thread::available_parallelism().ok(),
            "memory_bytes": memory_limit(),
            "disk_bytes": disk.map(|disk| disk.bytes),
            "disk_free_bytes": disk.map(|disk| disk.free_bytes),
            "open_files_max": files_max(),
            "tcp_congestion": granted(self.tcp_congestion.as_deref()).or_else(|_| granted(None)).ok(),
        })
    }

    fn of_memory(&self, limit: u64) -> Option<Finding> {
        let problem = format!(
            "`store.memory_bytes_max` is {}, and the machine or its cgroup has {}",
            size(self.memory_bytes),
            size(limit)
        );
        let bytes_max = Budget::new(limit).cache_bytes_max();
        let remedy =
            format!("lower it: the cache gets only {}, and leaves little to other work", size(bytes_max));
        (self.memory_bytes > bytes_max)
            .then(|| Finding::warning("limits", problem, remedy).failing_if(self.memory_bytes >= limit))
    }

    fn of_disk(&self, disk: Disk, used_bytes: Option<u64>) -> Option<Finding> {
        let room = used_bytes.map_or(disk.bytes, |used| used.saturating_add(disk.free_bytes));
        let problem = format!(
            "`store.disk_bytes_max` is {}, and the file system of {} has room for {}",
            size(self.disk_bytes),
            self.data.display(),
            size(room)
        );
        let remedy = "lower it or add space, or the cache fills the disk for all other programs";
        (self.disk_bytes > room).then(|| Finding::warning("limits", problem, remedy))
    }

    pub(super) fn of_files(&self, files: u64) -> Option<Finding> {
        let (clients, wanted) = (open_files::clients(files, self.connections), self.connections);
        let problem =
            format!("the node may open {files} files, so it takes {clients} clients instead of {wanted}");
        let needed = wanted as u64 + open_files::OTHERS;
        let remedy = format!(
            "allow {needed} (systemd: LimitNOFILE; a shell: ulimit -Hn), or lower `limits.connections_max`"
        );
        (clients < wanted).then(|| Finding::warning("limits", problem, remedy))
    }
}

fn files_max() -> Option<u64> {
    getrlimit(Resource::RLIMIT_NOFILE).ok().map(|(soft, _)| soft)
}

#[cfg(test)]
mod tests {
    use super::*;
    use starling_api::doctor::Severity::{Failure, Warning};

    #[test]
    fn each_limit_is_compared_with_its_setting() {
        let needs = Needs {
            data: "d".into(),
            memory_bytes: 800,
            disk_bytes: 500,
            connections: 20_000,
            uses_quic: false,
            tcp_congestion: None,
        };
        let severities = [800, 1_000, 2_200].map(|limit| needs.of_memory(limit).map(|found| found.severity));
        assert_eq!(severities, [Some(Failure), Some(Warning), None]);
        let disk = Disk { bytes: 1_000, free_bytes: 100 };
        assert_eq!(
            [Some(399), Some(400), None].map(|used| needs.of_disk(disk, used).is_some()),
            [true, false, false]
        );
        assert_eq!([20_999, 21_000].map(|files| needs.of_files(files).is_some()), [true, false]);
    }
}
