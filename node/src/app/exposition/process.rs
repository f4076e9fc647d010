//! What `/metrics` tells of the process, of the room that it has on its machine, and of which node it is.

use std::{
    fs,
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use nix::sys::resource::{Resource, UsageWho, getrlimit, getrusage};
use prometheus_client::registry::Unit;

use crate::{identity::NodeSettings, metrics::Exposition};

/// Ticks of a second in `/proc`: `USER_HZ`, which Linux keeps at 100 for all programs.
const TICKS_PER_S: f64 = 100.0;
/// Where control groups are, in version 2.
const GROUPS: &str = "/sys/fs/cgroup";

/// What every program tells, by the names that every program has for it.
pub(super) fn process(out: &mut Exposition<'_>, started: Duration) {
    if let Ok(usage) = getrusage(UsageWho::RUSAGE_SELF) {
        let seconds = [usage.user_time(), usage.system_time()]
            .map(|time| time.tv_sec() as f64 + time.tv_usec() as f64 / 1e6);
        out.counter_seconds("process_cpu", "Processor time, user and system.", seconds.iter().sum());
    }
    if let Some(bytes) = resident_bytes() {
        out.gauge("process_resident_memory", "Memory in use.", Some(Unit::Bytes), bytes as f64);
    }
    if let Some(files) = open_files() {
        out.gauge("process_open_fds", "Open files, sockets among them.", None, files as f64);
    }
    if let Ok((soft, _)) = getrlimit(Resource::RLIMIT_NOFILE) {
        out.gauge("process_max_fds", "Files that may be open.", None, soft as f64);
    }
    let help = "When the process started, in Unix time.";
    out.gauge("process_start_time", help, Some(Unit::Seconds), started.as_secs_f64());
}

/// Which node this is, and which release; and what memory there is for it.
pub(super) fn node(out: &mut Exposition<'_>, node: &NodeSettings) {
    let version = [("version", env!("CARGO_PKG_VERSION"))];
    out.gauges("build_info", "The release; always 1.", None, &[(&version, 1.0)]);
    let place = [("node", node.name.as_str()), ("pop", &node.pop), ("region", &node.region)];
    out.gauges("node_info", "Which node this is, and where; always 1.", None, &[(&place, 1.0)]);
    if let Some(bytes) = memory_limit() {
        let help = "What the machine, or the control group of the process, lets it have.";
        out.gauge("memory_limit", help, Some(Unit::Bytes), bytes as f64);
    }
}

/// When this process started, since 1970; now, where there is no `/proc`.
pub(super) fn started() -> Duration {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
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
    // Linux 6.2 tells the number as the size; before that it is 0, and they are counted.
    match fs::metadata("/proc/self/fd").ok()?.len() {
        // One of them is the directory that is read.
        0 => Some((fs::read_dir("/proc/self/fd").ok()?.count() as u64).saturating_sub(1)),
        files => Some(files),
    }
}

/// The least of what the machine has, and of what each control group above the process allows.
fn memory_limit() -> Option<u64> {
    let machine = kib_in(&fs::read_to_string("/proc/meminfo").ok()?, "MemTotal:");
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let group = groups.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or_default();
    machine.into_iter().chain(limits(Path::new(GROUPS), group)).min()
}

/// The limits of a group and of those that it is in, where they have any.
fn limits(root: &Path, group: &str) -> impl Iterator<Item = u64> {
    let own = root.join(group);
    let within: Vec<_> =
        own.ancestors().take_while(|path| path.starts_with(root)).map(Path::to_owned).collect();
    within
        .into_iter()
        .filter_map(|path| fs::read_to_string(path.join("memory.max")).ok()?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;

    #[test]
    fn a_process_tells_of_itself_by_the_conventional_names() {
        let mut metrics = Metrics::new();
        let begun = started();
        metrics.register_conventional(move |out| process(out, begun));
        let text = metrics.render().unwrap();
        for name in
            ["cpu_seconds_total", "resident_memory_bytes", "open_fds", "max_fds", "start_time_seconds"]
        {
            let line = text.lines().find_map(|line| line.strip_prefix(&format!("process_{name} ")));
            let value: f64 = line.unwrap_or_else(|| panic!("{name} in {text}")).parse().unwrap();
            assert!(value > 0.0, "{name} is {value}");
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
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
        assert_eq!(limits(root.path(), "system/starling").min(), Some(4096));
        assert_eq!(limits(root.path(), "").min(), None);
        assert!(memory_limit().is_some());
    }
}
