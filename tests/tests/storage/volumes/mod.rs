//! A node with several disks, which fail, hang, fill, leave and return.

mod machine;
mod page_cache;
mod sendfile;

use std::{
    collections::{HashMap, HashSet},
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use serde_json::{Value, json};
use starling_tests::{Node, Reply, Request, TestOrigin, content, starling, until};

use machine::{FAIL, FREEZE, MOUNT, Machine, THAW};

/// The node's port changes with each start.
const HOST: &str = "site.test";

/// An origin whose files have versions.
struct Site {
    origin: TestOrigin,
    versions: Arc<Mutex<HashMap<String, u64>>>,
}

/// A body begins with its path, which shows the disk that has it. Every tenth has several slices.
fn body(path: &str, version: u64) -> Bytes {
    let rest = content(version, if path.ends_with('0') { 300_000 } else { 30_000 });
    [format!("\n{path}\n").as_bytes(), &rest].concat().into()
}

impl Site {
    async fn start() -> Self {
        let versions = Arc::<Mutex<HashMap<String, u64>>>::default();
        let shared = versions.clone();
        let origin = TestOrigin::start(move |request| {
            let version = shared.lock().unwrap().get(request.path()).copied().unwrap_or_default();
            Reply::file(request, body(request.path(), version), &format!("\"{version}\""))
                .header("surrogate-key", request.path())
        });
        Self { origin: origin.await, versions }
    }

    fn config(&self, store: &str) -> String {
        let service = format!("name = 'site'\nhosts = ['*']\norigins = ['{}']", self.origin.url());
        format!("[store]\nmemory_bytes_max = '1MiB'\n{store}\n[[services]]\n{service}\n")
    }

    async fn reload(&self, node: &Node, store: &str) {
        std::fs::write(node.dir().join("starling.toml"), self.config(store)).unwrap();
        let output = starling(&["reload", "--admin", &node.admin_url()]).await;
        assert_eq!(output.stdout.trim(), "reloaded", "{}", output.stderr);
    }

    /// Asserts that the node serves the current versions, and returns how many came from the origin.
    async fn read(&self, node: &Node, paths: &[String]) -> usize {
        let mut fetched = 0;
        for path in paths {
            let version = self.versions.lock().unwrap().get(path).copied().unwrap_or_default();
            let before = self.origin.count(path);
            let response = node.send(Request::get(path).host(HOST)).await.expect_status(200);
            assert!(
                response.body == body(path, version),
                "{path} is not version {version}: {:?}",
                response.headers
            );
            fetched += usize::from(self.origin.count(path) > before);
        }
        fetched
    }

    async fn change(&self, node: &Node, path: &str, by_purge: bool) {
        *self.versions.lock().unwrap().entry(path.to_owned()).or_default() += 1;
        if by_purge {
            assert_eq!(node.purge(json!({ "tags": [path], "timeout_ms": 60_000 })).await["complete"], true);
        } else {
            node.send(Request::new("POST", path).host(HOST).body("new")).await.expect_status(200);
        }
    }

    /// Stores new files, far more than memory holds. Returns those on the disk `b`, and the others.
    async fn warm(&self, node: &Node, machine: &Machine, name: &str) -> (Vec<String>, Vec<String>) {
        let paths = paths(name, 80);
        let on = async |disks: &str| -> HashSet<String> {
            let script = format!("LC_ALL=C grep -rah --include='*.seg' '^/{name}/' {disks} || true");
            machine.run(&script).await.lines().map(str::to_owned).collect()
        };
        self.read(node, &paths).await;
        until("the files are on disk", async || {
            let count = on(".").await.len();
            (count == paths.len()).then_some(()).ok_or(count.to_string())
        })
        .await;
        let on_b = on("b").await;
        paths.into_iter().partition(|path| on_b.contains(path))
    }
}

fn paths(name: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("/{name}/{number}")).collect()
}

fn store_on(machine: &Machine, disks: &[&str]) -> String {
    let paths: Vec<_> = disks.iter().map(|disk| machine.path(disk)).collect();
    format!("disk_bytes_max = 0\nvolumes = {paths:?}")
}

/// The state is empty if the disk is not listed.
async fn disk_is(node: &Node, path: &Path, state: &str) -> Value {
    until(&format!("{} is {state}", path.display()), async || {
        let status = node.admin_json("/v1/status").await;
        let disk = status["disks"].as_array().unwrap().iter().find(|disk| disk["path"] == json!(path));
        let disk = disk.cloned().unwrap_or_default();
        if disk["state"].as_str().unwrap_or_default() == state { Ok(disk) } else { Err(disk.to_string()) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn under_load_and_purges_one_of_three_disks_fails_hangs_fills_and_returns() {
    let (machine, site) = (Machine::start().await, Site::start().await);
    let node = machine.node().toml(site.config(&store_on(&machine, &["a", "b", "c"])));
    let (node, b) = (node.args(&["--mesh", "127.0.0.1:0"]).start().await, machine.path("b"));
    site.change(&node, "/first", true).await;
    let client = async |number: usize| {
        let paths = paths(&format!("load{number}"), 20);
        for path in paths.iter().cycle() {
            site.read(&node, &paths).await;
            site.change(&node, path, number > 0).await;
            // At this pace the disks evict nothing.
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    let faults = async {
        let remount = format!("umount b; {MOUNT}");
        let fill = "cat /dev/zero >>b/filler || true";
        for (state, fault, repair) in
            [("failed", FAIL, &*remount), ("stalled", FREEZE, THAW), ("full", fill, "rm b/filler")]
        {
            let (on_b, others) = site.warm(&node, &machine, state).await;
            machine.run(&format!("sync -f b; {fault}")).await;
            // The records of the last files may not be written yet.
            let (untouched, rest) = on_b.split_at(on_b.len() / 3);
            let (changed, read) = rest.split_at(rest.len() / 2);
            site.read(&node, read).await;
            assert_eq!(site.read(&node, &others).await, 0, "{state}: the other disks still have hits");
            disk_is(&node, &b, state).await;
            node.metric_is(
                "starling_volume_state",
                &[("volume", b.to_str().unwrap()), ("state", state)],
                1.0,
            )
            .await;
            node.metric_is("starling_problems", &[("code", "VolumeDown")], 1.0).await;
            until("the node is fenced", async || {
                let status = node.admin_json("/v1/status").await;
                (status["fence_valid"] == true).then_some(()).ok_or(status.to_string())
            })
            .await;
            for (number, path) in changed.iter().enumerate() {
                site.change(&node, path, number % 2 == 0).await;
            }
            let (_, new) = site.warm(&node, &machine, &format!("while-{state}")).await;

            until("the disk is repaired", async || machine.try_run(repair).await).await;
            disk_is(&node, &b, "ok").await;
            assert_eq!(site.read(&node, &[others, new].concat()).await, 0, "{state}");
            assert_eq!(site.read(&node, changed).await, changed.len(), "{state}");
            let lost = site.read(&node, untouched).await;
            assert!(lost == 0 || state == "full", "{state}: the disk returns with its objects");
        }
        assert!(!site.warm(&node, &machine, "last").await.0.is_empty(), "the disk takes objects again");
    };
    tokio::select! {
        () = faults => {}
        _ = join_all((0..3).map(&client)) => unreachable!("the clients go on"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn disks_are_added_removed_and_returned_by_reloads() {
    let (machine, site) = (Machine::start().await, Site::start().await);
    let (one, two, b) = (store_on(&machine, &["a"]), store_on(&machine, &["a", "b"]), machine.path("b"));
    let mut node = machine.node().toml(site.config(&one)).start().await;
    let (_, old) = site.warm(&node, &machine, "old").await;
    site.reload(&node, &two).await;
    disk_is(&node, &b, "ok").await;
    assert_eq!(site.read(&node, &old).await, 0, "a new disk costs no object");
    let (on_b, _) = site.warm(&node, &machine, "new").await;
    assert_eq!(site.read(&node, &on_b).await, 0);
    let disk = disk_is(&node, &b, "ok").await;
    for figure in ["bytes", "bytes_max", "written_bytes_day", "read_latency_us", "write_latency_us"] {
        assert!(disk[figure].as_u64() > Some(0), "{disk}");
    }
    let status = starling(&["status", "--admin", &node.admin_url()]).await.stdout;
    assert!(status.contains(&format!("volume  {}: ok, ", b.display())), "{status}");

    site.reload(&node, &one).await;
    disk_is(&node, &b, "").await;
    machine.run("umount b").await;
    site.change(&node, &on_b[0], true).await;
    site.change(&node, &on_b[1], false).await;
    assert!(node.stop().await.success());
    node.restart().await;
    machine.run(MOUNT).await;
    site.reload(&node, &two).await;
    disk_is(&node, &b, "ok").await;
    assert_eq!(site.read(&node, &on_b).await, 2, "it returns with all but the changed objects");

    machine.run("umount --lazy b").await;
    disk_is(&node, &b, "missing").await;
    site.warm(&node, &machine, "unmounted").await;
    assert_eq!(machine.run("ls -A b").await, "", "the bare mount point stays empty");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_starts_without_an_unmounted_disk_and_a_crash_restores_no_invalidated_object() {
    let (machine, site, bare) = (Machine::start().await, Site::start().await, tempfile::tempdir().unwrap());
    let store = store_on(&machine, &["a", "b", bare.path().to_str().unwrap()]);
    let mut node = machine.node().toml(site.config(&store)).start().await;
    disk_is(&node, bare.path(), "missing").await;
    let (on_b, others) = site.warm(&node, &machine, "file").await;
    assert!(node.stop().await.success());
    machine.run("umount b; rmdir b").await;
    node.restart().await;
    site.change(&node, &on_b[0], false).await;
    node.kill9().await;
    machine.run(&format!("mkdir b; {MOUNT}")).await;
    node.restart().await;
    assert_eq!(site.read(&node, &others).await, 0);
    assert_eq!(site.read(&node, &on_b).await, on_b.len());
    assert_eq!(bare.path().read_dir().unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_body_without_a_validator_is_not_cut_short_by_its_disk() {
    let (machine, site) = (Machine::start().await, Site::start().await);
    site.origin.answer(|request| Reply::cacheable(body(request.path(), 0)));
    let mut node = machine.node().toml(site.config(&store_on(&machine, &["b"]))).start().await;
    let file = paths("plain", 1);
    site.read(&node, &file).await;
    assert!(node.stop().await.success());
    // Less than a page of padding may follow the body.
    machine.run("truncate --size -4096 b/starling-cache/segments/*.seg").await;
    node.restart().await;
    assert_eq!(site.read(&node, &file).await, 1);
}
