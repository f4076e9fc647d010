//! A cgroup that limits the memory of one node and its workers.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use starling_tests::{NodeBuilder, TEST_TIMEOUT, require};

/// It must outlive its node.
pub struct Group {
    dir: PathBuf,
    is_v1: bool,
}

impl Group {
    pub fn new(limit_bytes: u64) -> Self {
        require("memory_cgroup");
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap();
        let own = groups.lines().find_map(|line| Some(format!("memory/{}", line.split_once(":memory:/")?.1)));
        // In version 2, a group that has processes cannot limit groups below it.
        let parent = Path::new("/sys/fs/cgroup").join(own.as_deref().unwrap_or_default());
        let group =
            Self { dir: parent.join(format!("starling-{:x}", rand::random::<u64>())), is_v1: own.is_some() };
        fs::create_dir(&group.dir).unwrap();
        fs::write(group.file("memory.limit_in_bytes", "memory.max"), limit_bytes.to_string()).unwrap();
        // A kernel without swap lacks the file.
        let _ = fs::write(group.file("memory.swappiness", "memory.swap.max"), "0");
        group
    }

    pub fn around(&self, node: NodeBuilder) -> NodeBuilder {
        node.under(&["sh", "-c", r#"echo $$ >"$0/cgroup.procs" && exec "$@""#, self.dir.to_str().unwrap()])
    }

    /// What the kernel cannot take back.
    pub fn used_bytes(&self) -> u64 {
        let stat = self.dir.join("memory.stat");
        number_in(&stat, if self.is_v1 { "rss" } else { "anon" }) + number_in(&stat, "shmem")
    }

    pub fn kills(&self) -> u64 {
        number_in(&self.file("memory.oom_control", "memory.events"), "oom_kill")
    }

    fn file(&self, of_v1: &str, of_v2: &str) -> PathBuf {
        self.dir.join(if self.is_v1 { of_v1 } else { of_v2 })
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        // Workers end a moment after their node.
        let deadline = Instant::now() + TEST_TIMEOUT;
        while fs::remove_dir(&self.dir).is_err() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

fn number_in(file: &Path, name: &str) -> u64 {
    let text = fs::read_to_string(file).unwrap();
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok()).expect(name)
}
