//! Metrics of the process, and the node's identity.

use std::{fs, path::Path, time::Duration};

use nix::sys::{
    resource::{Resource, UsageWho, getrlimit, getrusage},
    time::TimeValLike,
};

use super::{Collector, Scrape, expose};
use crate::{
    clock::unix_now,
    memory::{Use, budget},
    pool,
};

/// The unit of times in `/proc`. Linux keeps `USER_HZ` at 100.
const TICKS_PER_S: f64 = 100.0;
/// The mount point of cgroups v2, and the parent of those of v1.
const GROUPS: &str = "/sys/fs/cgroup";

pub struct Process {
    labels: [String; 3],
    commit: &'static str,
    started: Duration,
}

impl Process {
    pub fn new(node: &str, pop: &str, region: &str) -> Self {
        Self { labels: [node, pop, region].map(str::to_owned), commit: "unknown", started: started() }
    }

    /// Names the commit from which the binary was built.
    pub fn built_from(self, commit: &'static str) -> Self {
        Self { commit, ..self }
    }
}

impl Collector for Process {
    fn collect(&self, out: &mut Scrape) {
        let cpu = getrusage(UsageWho::RUSAGE_SELF).ok().map(|usage| usage.user_time() + usage.system_time());
        let [node, pop, region] = self.labels.each_ref().map(String::as_str);
        expose! { out;
            /// User and system CPU time.
            counter process_cpu_seconds_total = cpu.map(|time| time.num_microseconds() as f64 / 1e6);
            /// Resident memory size.
            gauge process_resident_memory_bytes = resident_bytes();
            /// Open file descriptors, sockets included.
            gauge process_open_fds = open_files();
            /// Limit on open file descriptors.
            gauge process_max_fds = getrlimit(Resource::RLIMIT_NOFILE).ok().map(|(soft, _)| soft as f64);
            /// Unix time at which the process started.
            gauge process_start_time_seconds = self.started.as_secs_f64();
            /// Memory of the machine, or the lowest cgroup limit of the process if that is less.
            gauge starling_memory_limit_bytes = memory_limit();
            /// Always 1. The labels name the release and its commit.
            gauge starling_build_info =
                [(&[("version", env!("CARGO_PKG_VERSION")), ("commit", self.commit)][..], true)];
            /// Always 1. The labels name the node and its location.
            gauge starling_node_info = [(&[("node", node), ("pop", pop), ("region", region)][..], true)];
        }
        budget().collect(out);
        pool::collect(out);
    }
}

/// The percentages of its memory limit and of its file descriptors that the process uses. The memory of its workers counts.
/// Mapped files do not, since the kernel can drop them.
pub fn usage_percent() -> (u64, u64) {
    let share = |used: Option<u64>, limit: Option<u64>| (100 * used?).checked_div(limit?);
    let own = fs::read_to_string("/proc/self/status").ok().and_then(|text| kib_in(&text, "RssAnon:"));
    let anonymous = own.map(|own| own + budget().used_bytes(Use::Functions));
    let files_max = getrlimit(Resource::RLIMIT_NOFILE).ok().map(|(soft, _)| soft);
    (share(anonymous, memory_limit()).unwrap_or(0), share(open_files(), files_max).unwrap_or(0))
}

/// The Unix time at which the process started, or the current time without `/proc`.
fn started() -> Duration {
    let now = unix_now();
    let ticks = fs::read_to_string("/proc/self/stat").ok().and_then(|stat| start_ticks(&stat));
    let machine = fs::read_to_string("/proc/uptime").ok();
    let machine = machine.and_then(|text| text.split(' ').next()?.parse::<f64>().ok());
    let age = ticks.zip(machine).map_or(0.0, |(ticks, up)| up - ticks as f64 / TICKS_PER_S);
    now.saturating_sub(Duration::try_from_secs_f64(age).unwrap_or_default())
}

/// Field 22; the second field is a name in parentheses that may hold anything.
fn start_ticks(stat: &str) -> Option<u64> {
    stat.rsplit_once(')')?.1.split_ascii_whitespace().nth(19)?.parse().ok()
}

fn resident_bytes() -> Option<u64> {
    kib_in(&fs::read_to_string("/proc/self/status").ok()?, "VmRSS:")
}

/// The value of a line such as `VmRSS:   1024 kB`, in bytes.
fn kib_in(text: &str, name: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    value.trim().strip_suffix(" kB")?.parse::<u64>().ok().map(|kib| kib << 10)
}

fn open_files() -> Option<u64> {
    // Since Linux 6.2 the directory's size is the count. Older kernels report 0.
    match fs::metadata("/proc/self/fd").ok()?.len() {
        // One of them is the directory that is read.
        0 => Some((fs::read_dir("/proc/self/fd").ok()?.count() as u64).saturating_sub(1)),
        files => Some(files),
    }
}

/// The minimum of the machine's memory and the limits of the enclosing cgroups.
pub fn memory_limit() -> Option<u64> {
    let machine = kib_in(&fs::read_to_string("/proc/meminfo").ok()?, "MemTotal:");
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    machine.into_iter().chain(group_limit(Path::new(GROUPS), &groups)).min()
}

/// The lowest limit of the cgroups that `/proc/self/cgroup` lists, and of their ancestors.
fn group_limit(root: &Path, groups: &str) -> Option<u64> {
    let of_version = |controller: &str, file: &str| {
        let mut lines = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/"));
        let own = lines.find(|(controllers, _)| controllers.split(',').any(|name| name == controller));
        let read = |group: &Path| fs::read_to_string(root.join(controller).join(group).join(file)).ok();
        let around = Path::new(own.unwrap_or_default().1).ancestors();
        around.filter_map(|group| read(group)?.trim().parse::<u64>().ok()).min()
    };
    // Above `memory.high` the kernel does not kill a process, but throttles it until it is of no use.
    let files = [("", "memory.max"), ("", "memory.high"), ("memory", "memory.limit_in_bytes")];
    files.into_iter().filter_map(|(controller, file)| of_version(controller, file)).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_process_metrics_have_the_conventional_names() {
        let (process, mut scrape) = (Process::new("a", "lon", "eu"), Scrape::default());
        process.collect(&mut scrape);
        let text = scrape.into_text().unwrap();
        for name in
            ["cpu_seconds_total", "resident_memory_bytes", "open_fds", "max_fds", "start_time_seconds"]
        {
            let line = text.lines().find_map(|line| line.strip_prefix(&format!("process_{name} ")));
            let value: f64 = line.unwrap_or_else(|| panic!("{name} in {text}")).parse().unwrap();
            assert!(value > 0.0, "{name} is {value}");
        }
        let (begun, now) = (process.started, unix_now());
        assert!(begun <= now && now < begun + Duration::from_secs(86_400), "{begun:?}");
    }

    #[test]
    fn the_start_is_read_past_a_name_that_looks_like_fields() {
        let stat = "7 (a) 1 2 (b) S 1 7 7 0 -1 4194560 100 0 0 0 250 50 0 0 20 0 9 0 4711 1 1 1";
        assert_eq!(start_ticks(stat), Some(4711));
        assert_eq!(start_ticks("7 (a) S 1"), None);
    }

    #[test]
    fn the_tightest_group_around_the_process_counts() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("system/starling")).unwrap();
        let set = |group: &str, limit: &str| fs::write(root.path().join(group).join("memory.max"), limit);
        set("system", "4096\n").unwrap();
        set("system/starling", "max\n").unwrap();
        assert_eq!(group_limit(root.path(), "0::/system/starling"), Some(4096));
        assert_eq!(group_limit(root.path(), "0::/"), None);
        for (high, limit) in [("max\n", 4096), ("8192\n", 4096), ("3072\n", 3072)] {
            fs::write(root.path().join("system/starling/memory.high"), high).unwrap();
            assert_eq!(group_limit(root.path(), "0::/system/starling"), Some(limit));
        }
        // With cgroups v1, a container sees its own group at the top, but under the host's name.
        fs::create_dir(root.path().join("memory")).unwrap();
        fs::write(root.path().join("memory/memory.limit_in_bytes"), "2048\n").unwrap();
        assert_eq!(group_limit(root.path(), "4:memory:/docker/1\n0::/system"), Some(2048));
        assert!(memory_limit().is_some());
    }
}
