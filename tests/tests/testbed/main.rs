//! The testbed as a user runs it: startup, faults, commands, checks and cleanup.

mod anycast;
mod chaos;
mod far;
mod left;
mod net;
mod scenarios;
mod shapes;
mod transits;
mod upkeep;

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use serde_json::Value;
use starling_tests::{binary, log_dir, long_mode, require, workspace};
use tempfile::TempDir;
use tokio::{process::Command, time::timeout};

/// Chooses the scenarios and the chaos of this run: a seed, `STARLING_SAMPLE`.
fn sample() -> u64 {
    std::env::var("STARLING_SAMPLE").map_or(7, |text| text.parse().expect("STARLING_SAMPLE is a number"))
}

/// A directory for a testbed. Dropping it stops any remaining processes.
struct Testbed {
    home: TempDir,
    /// The test's directory of logs. Scenarios and chaos runs leave their reports there too.
    logs: PathBuf,
    first_port: u16,
}

struct Output {
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

impl Testbed {
    fn new(first_port: u16) -> Self {
        let home = tempfile::Builder::new().prefix("starling-test-bed-").tempdir();
        let home = home.expect("a temporary directory can be made");
        // A test that is killed leaves its directory behind. The paths of sockets are too short to put it among the logs.
        let logs = log_dir();
        let _ = fs::remove_file(logs.join("testbed"));
        symlink(home.path(), logs.join("testbed")).expect("a link can be made");
        Self { home, logs, first_port }
    }

    /// Copies the nodes' logs, which `down` removes.
    fn keep_logs(&self) {
        for node in fs::read_dir(self.dir().join("nodes")).into_iter().flatten().flatten() {
            let _ = fs::copy(
                node.path().join("node.log"),
                self.logs.join(node.file_name()).with_extension("log"),
            );
        }
    }

    async fn down(&self) {
        self.keep_logs();
        self.done(&["down"]).await;
    }

    /// The directory of the testbed; `up` makes it, `down` removes it.
    fn dir(&self) -> PathBuf {
        self.home.path().join("bed")
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let tool = binary().with_file_name("starling-testbed");
        assert!(
            tool.exists(),
            "{} is not there; build it first: cargo build -p starling-testbed",
            tool.display()
        );
        let mut command = Command::new(tool);
        command.arg("--dir").arg(self.dir()).args(arguments).current_dir(workspace());
        command.env("STARLING_BINARY", binary()).stdin(Stdio::null());
        command
    }

    /// Runs `starling-testbed` with these arguments to its end.
    async fn run(&self, arguments: &[&str]) -> Output {
        let output = timeout(TEST_TIMEOUT, self.command(arguments).kill_on_drop(true).output()).await;
        let output = output.unwrap_or_else(|_| panic!("{arguments:?} came to no end"));
        let output = output.unwrap_or_else(|error| panic!("{arguments:?}: {error}"));
        Output {
            code: output.status.code(),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    /// Runs the command and asserts success.
    async fn done(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments).await;
        let is_finding = |line: &&str| {
            [" s [", "FAIL", ", attempt ", "lacks ", "aborted"].iter().any(|mark| line.contains(mark))
        };
        // The summary of a run shows only the first lines of a failure.
        let findings = output.stdout.lines().filter(is_finding).take(5);
        let findings = Vec::from_iter(findings.chain(output.stderr.lines().take(4)));
        assert_eq!(output.code, Some(0), "{findings:?}\n{arguments:?}\n{}{}", output.stdout, output.stderr);
        output.stdout
    }

    async fn up(&self, topology: &str) {
        let port = self.first_port.to_string();
        self.done(&["up", topology, "--first-port", &port]).await;
    }

    async fn status(&self) -> Value {
        let text = self.done(&["status", "--json"]).await;
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
    }

    /// The processes that belong to this testbed.
    fn processes(&self) -> Vec<String> {
        let home = self.home.path().display().to_string();
        let processes = fs::read_dir("/proc").expect("there is a /proc").flatten();
        processes
            .filter_map(|entry| command_line(&entry.path()))
            .filter(|line| line.contains(&home))
            .collect()
    }
}

impl Drop for Testbed {
    fn drop(&mut self) {
        let _ = fs::remove_file(self.logs.join("testbed"));
        if self.dir().exists() {
            self.keep_logs();
            let tool = binary().with_file_name("starling-testbed");
            let _ = std::process::Command::new(tool).arg("--dir").arg(self.dir()).arg("down").status();
        }
    }
}

/// Longer than any command here takes on a machine that is busy with other things: all scenarios by name take seven
/// minutes on an idle one.
const TEST_TIMEOUT: Duration = Duration::from_secs(3600);

/// Returns `None` for a process that is exiting.
fn command_line(process: &Path) -> Option<String> {
    let line = fs::read(process.join("cmdline")).ok().filter(|line| !line.is_empty())?;
    Some(String::from_utf8_lossy(&line).replace('\0', " "))
}
