//! The small client, which has the commands without a node.

mod packages;
mod proxy;
mod tour;

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    process::Stdio,
};

use starling_testbed::cluster::{built_binary, without_settings};
use starling_tests::{Node, Output, Reply, Sidecar, TEST_TIMEOUT, TestOrigin, require, starling, workspace};
use tempfile::TempDir;
use tokio::{process::Command, time::timeout};

/// A program on a computer of its own, whose user has an empty home directory.
struct Computer {
    /// The program, after any other that runs it.
    words: Vec<OsString>,
    variables: Vec<(&'static str, OsString)>,
    home: TempDir,
    /// The bits that the mode of a private file lacks.
    of_strangers: u32,
}

impl Computer {
    fn with(program: &Path) -> Self {
        Self {
            words: vec![program.into()],
            variables: Vec::new(),
            home: tempfile::tempdir().unwrap(),
            of_strangers: 0o077,
        }
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.words[0]);
        without_settings(command.as_std_mut());
        for name in ["XDG_CONFIG_HOME", "HTTPS_PROXY", "https_proxy", "NO_PROXY", "no_proxy"] {
            command.env_remove(name);
        }
        command.args(&self.words[1..]).current_dir(&self.home).env("HOME", self.home.path());
        command.envs(self.variables.clone()).stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    async fn run(&self, arguments: &[&str]) -> Output {
        let output = timeout(TEST_TIMEOUT, self.command().args(arguments).output()).await;
        let output = output.unwrap_or_else(|_| panic!("{arguments:?} came to no end")).unwrap();
        let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        Output { code: output.status.code(), stdout, stderr }
    }

    /// The standard output of a command that must succeed.
    async fn output_of(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments).await;
        assert_eq!(output.code, Some(0), "{arguments:?}: {output:?}");
        output.stdout
    }

    fn start(&self, arguments: &[&str]) -> Sidecar {
        Sidecar::run(self.command(), arguments)
    }
}

fn client() -> PathBuf {
    built_binary("starling-client").expect("`cargo build -p starling-commands` has built the client")
}

#[tokio::test(flavor = "multi_thread")]
async fn it_does_a_days_work_on_linux() {
    let computer = Computer::with(&client());
    tour::take(&computer, &computer.home.path().join(".config")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn it_prints_what_the_program_of_a_node_prints() {
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let (node, computer) = (Node::before(&origin).await, Computer::with(&client()));
    let mistaken = computer.home.path().join("mistaken.toml");
    std::fs::write(&mistaken, "hosts = ['a.test']\norigin = 'http://127.0.0.1:1'\n").unwrap();
    let set = format!("services set shop {}", mistaken.display());

    for (line, code) in [
        ("services list", 0),
        ("services show default --json", 0),
        ("rules explain http://a.test/", 0),
        ("tokens", 0),
        ("routes", 0),
        ("purge --all --dry-run", 0),
        ("plan latency --pop-rtt 25", 0),
        ("plan pops --place Lima", 0),
        ("push --help", 0),
        ("cluster invite --help", 0),
        ("services show missing", 1),
        (&set, 1),
        ("logs --where status>>1", 2),
        ("purge", 2),
    ] {
        let admin = node.admin_url();
        let arguments = Vec::from_iter(line.split(' ').chain(["--admin", &admin]));
        let (small, whole) = (computer.run(&arguments).await, starling(&arguments).await);
        assert_eq!(small.code, Some(code), "{line}: {small:?}");
        // Help names the program's file.
        assert_eq!(
            format!("{small:?}").replace("starling-client", "starling"),
            format!("{whole:?}"),
            "{line}"
        );
    }
}

#[tokio::test]
async fn a_command_that_needs_a_node_says_where_to_run_it() {
    let computer = Computer::with(&client());
    for (line, named) in [
        ("node --origin http://127.0.0.1:1", "node"),
        ("help join", "join"),
        ("config check node.toml", "config"),
        ("cluster init", "cluster init"),
        ("routes --config=node.toml --bird", "routes --bird"),
        ("rules test draft.toml", "rules test"),
        ("rules explain http://a.test/ --config draft.toml", "rules explain --config"),
        ("rules preset wordpress", "rules preset"),
        ("functions dev", "functions dev"),
        ("plan hit-ratio --log access.log", "plan --log"),
        ("doctor --config node.toml", "doctor --config"),
    ] {
        let output = computer.run(&Vec::from_iter(line.split(' '))).await;
        let message = format!("`starling {named}` needs the code of a node");
        assert!(
            output.stderr.contains(&message) && output.stderr.contains("on a Linux machine"),
            "{output:?}"
        );
        assert_eq!(output.code, Some(2), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn it_says_what_it_lacks_beside_a_later_release() {
    let (computer, own) = (Computer::with(&client()), env!("CARGO_PKG_VERSION"));
    let later =
        TestOrigin::start(|_| Reply::new(200).header("starling-version", "9.0.0").body(r#"{"new":1}"#)).await;
    let output = computer.run(&["status", "--admin", &later.url()]).await;
    assert!(
        output.stderr.contains(&format!("the node runs 9.0.0, and this program is {own}: it lacks")),
        "{output:?}"
    );
    assert_eq!((output.code, output.stdout.as_str()), (Some(0), "{\n  \"new\": 1\n}\n"));

    let node = Node::before(&later).await;
    assert_eq!(node.admin_get("/v1/status").await.header("starling-version"), Some(own));
    assert_eq!(computer.run(&["status", "--admin", &node.admin_url()]).await.stderr, "");
}

/// The crates that a workspace builds, as `NAME vVERSION`.
fn crates_of(manifest: &str, selection: &[&str]) -> Vec<String> {
    let mut cargo = std::process::Command::new(env!("CARGO"));
    cargo.args(["tree", "--locked", "--prefix", "none", "--manifest-path", manifest]).args(selection);
    let output = cargo.current_dir(workspace()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let tree = String::from_utf8(output.stdout).unwrap();
    tree.lines().map(|line| Vec::from_iter(line.split(' ').take(2)).join(" ")).collect()
}

#[test]
fn its_workspace_has_the_tested_versions_and_no_part_of_a_node() {
    let tested = crates_of("Cargo.toml", &["--workspace"]);
    let mut own = crates_of("node/client/Cargo.toml", &[]);
    assert_eq!(own.remove(0), format!("starling-client v{}", env!("CARGO_PKG_VERSION")));
    let other = Vec::from_iter(own.iter().filter(|one| !tested.contains(one)));
    assert!(other.is_empty(), "copy Cargo.lock to node/client, and run `cargo tree` there: {other:?}");

    let mut ours =
        Vec::from_iter(own.iter().filter_map(|one| one.strip_prefix("starling-")?.split(' ').next()));
    ours.sort_unstable();
    ours.dedup();
    assert_eq!(ours, ["agent", "api", "boxed", "commands", "inputs", "logfile", "portable", "proto"]);
    assert!(!own.iter().any(|one| one.contains("rocksdb") || one.contains("clang")), "{own:?}");
}

mod long {
    use super::*;

    const BINARY_BYTES_MAX: u64 = 20_000_000;

    #[tokio::test(flavor = "multi_thread")]
    async fn it_does_a_days_work_under_wine() {
        require("wine");
        let compile = workspace().join("node/packaging/client/compile");
        let status = Command::new(compile).arg("windows-amd64").env_remove("CARGO_TARGET_DIR").status().await;
        assert!(status.unwrap().success());

        let mut computer = Computer::with(Path::new("wine"));
        let (program, prefix) =
            (computer.home.path().join("starling.exe"), computer.home.path().join("wine"));
        let bytes =
            std::fs::copy(workspace().join("target/client/starling-windows-amd64"), &program).unwrap();
        assert!(bytes <= BINARY_BYTES_MAX, "{bytes}");
        // Wine gives the file's group whatever an access list grants to the user.
        computer.of_strangers = 0o007;
        computer.variables = vec![
            ("WINEPREFIX", prefix.clone().into()),
            ("WINEDEBUG", "-all".into()),
            // Wine would offer to download these.
            ("WINEDLLOVERRIDES", "mscoree,mshtml=".into()),
            ("USER", "tester".into()),
            ("LC_ALL", "C.UTF-8".into()),
        ];
        let mut boot = computer.command();
        assert!(boot.args(["wineboot", "--init"]).status().await.unwrap().success());

        computer.words.push(program.into());
        tour::take(&computer, &prefix.join("drive_c/users/tester/AppData/Roaming")).await;
    }
}
