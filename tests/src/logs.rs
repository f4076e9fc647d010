//! Where a test keeps the logs of its nodes: `target/test-logs/TEST/`.
//!
//! Nodes write there directly, so the logs survive a test that is killed. `tests/run` removes those of passed tests.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::ErrorKind,
    path::PathBuf,
    sync::Mutex,
};

use crate::workspace;

/// The directory for this test's logs. The first call empties it and prints its path.
pub fn log_dir() -> PathBuf {
    /// `cargo test` runs many tests in one process, and names each thread after its test.
    static PREPARED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
    let thread = std::thread::current();
    let test = std::env::var("NEXTEST_TEST_NAME");
    let dir = workspace()
        .join("target/test-logs")
        .join(test.as_deref().ok().or(thread.name()).unwrap_or("unnamed"));
    let mut prepared = PREPARED.lock().expect("no test failed to prepare its directory");
    if prepared.insert(dir.clone()) {
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir).expect("target/ can be written");
        eprintln!("the logs of this test are in {}", dir.display());
    }
    dir
}

/// The files that all runs of one node append to.
pub(crate) struct NodeLogs {
    pub stdout: PathBuf,
    pub stderr: PathBuf,
}

impl NodeLogs {
    /// Creates `NAME.log`, or `NAME.2.log` and so on if the test has had a node of this name.
    pub fn create(name: &str) -> Self {
        let dir = log_dir();
        let mut stderr = dir.join(format!("{name}.log"));
        for number in 2.. {
            match File::create_new(&stderr) {
                Ok(_) => break,
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                    stderr = dir.join(format!("{name}.{number}.log"));
                }
                Err(error) => panic!("{}: {error}", stderr.display()),
            }
        }
        Self { stdout: stderr.with_extension("stdout"), stderr }
    }
}
