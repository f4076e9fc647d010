//! What a disk takes and keeps when it is full, slow or short of its write budget.

use std::ops::Range;

use bytes::Bytes;
use futures_util::future::join_all;
use starling_tests::{
    Check, Mesh, Node, NodeBuilder, Reply, Request, TestOrigin, content, fault_library, starling, until,
};

const MIB: usize = 1 << 20;
const SMALL: usize = 128 << 10;
const DISK: usize = 32 * MIB;
const SIZES: [&str; 4] = ["--memory", "1MiB", "--disk", "32MiB"];

/// Serves `/SERVICE/BYTES/NAME`. The service `plain` has no validators, so its bodies cannot be resumed.
struct Library {
    origin: TestOrigin,
    bytes: Bytes,
}

impl Library {
    async fn start(bytes_max: usize) -> Self {
        let bytes = content(1, bytes_max);
        let all = bytes.clone();
        let origin = TestOrigin::start(move |request| match all.slice(..length(request.path())) {
            body if request.path().starts_with("/plain") => Reply::cacheable(body),
            body => Reply::file(request, body, "\"1\""),
        });
        Self { origin: origin.await, bytes }
    }

    fn services(&self) -> String {
        let url = self.origin.url();
        ["a", "b", "plain"]
            .map(|name| {
                format!("[[services]]\nname = '{name}'\nhosts = ['{name}.test']\norigins = ['{url}']\n")
            })
            .concat()
    }

    fn node(&self, store: &str) -> NodeBuilder {
        Node::builder().toml(format!("[store]\n{store}\n{}", self.services())).args(&SIZES)
    }

    async fn get(&self, node: &Node, target: &str) {
        let response = node.send(request(target)).await.expect_status(200);
        assert!(response.body == self.bytes[..length(target)], "{target} differs");
    }

    /// Requests each target so many times, at a pace that the disk can follow. Returns the bytes from the origin.
    async fn play(&self, node: &Node, targets: &[String], times: usize) -> usize {
        let before = self.origin.body_bytes();
        for target in targets {
            for _ in 0..times {
                self.get(node, target).await;
            }
            settled(node).await;
        }
        (self.origin.body_bytes() - before) as usize
    }

    /// Requests other objects of this size in all, each once.
    async fn scan(&self, node: &Node, service: &str, bytes: usize) {
        self.play(node, &targets(service, 4 * MIB, 1_000..1_000 + bytes / (4 * MIB)), 1).await;
    }
}

fn targets(service: &str, bytes: usize, numbers: Range<usize>) -> Vec<String> {
    numbers.map(|number| format!("/{service}/{bytes}/{number}")).collect()
}

/// 60 % of the disk, in objects of each kind.
fn favourites() -> Vec<String> {
    [
        targets("a", SMALL, 0..16),
        targets("a", MIB, 0..8),
        targets("a", 6 * MIB, 0..1),
        targets("plain", MIB, 0..3),
    ]
    .concat()
}

fn length(target: &str) -> usize {
    target.split('/').nth(2).and_then(|bytes| bytes.parse().ok()).expect("the target has a length")
}

fn host(target: &str) -> String {
    format!("{}.test", target.split('/').nth(1).expect("the target has a service"))
}

fn request(target: &str) -> Request {
    Request::get(target).host(&host(target))
}

async fn settled(node: &Node) {
    until("the disk has caught up", async || {
        let metrics = node.metrics().await;
        let busy = ["starling_fills", "starling_disk_write_queue_bytes"].map(|name| metrics.get(name, &[]));
        if busy == [Some(0.0); 2] { Ok(()) } else { Err(format!("{busy:?}")) }
    })
    .await;
}

async fn written(node: &Node) -> usize {
    node.metrics().await.get("starling_volume_written_bytes_total", &[]).expect("it has a disk") as usize
}

async fn skipped(node: &Node, reason: &str) -> usize {
    node.metrics().await.get("starling_disk_skipped_bytes_total", &[("reason", reason)]).unwrap_or_default()
        as usize
}

#[tokio::test(flavor = "multi_thread")]
async fn scans_and_abandoned_downloads_are_not_written_and_evict_nothing() {
    let library = Library::start(2 * DISK).await;
    let node = library.node("").start().await;
    library.play(&node, &favourites(), 2).await;
    for service in ["b", "plain"] {
        library.scan(&node, service, 3 * DISK).await;
        node.connect().await.begin(&request(&format!("/{service}/{}/film", 2 * DISK))).await.expect("a head");
        node.metric_is("starling_fills", &[], 0.0).await;
    }
    let before = library.origin.total();
    library.play(&node, &favourites(), 1).await;
    assert_eq!(library.origin.total(), before);
    assert!(written(&node).await <= DISK);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_takes_what_is_requested_twice_or_prefilled() {
    let library = Library::start(6 * MIB).await;
    let mut node = library.node("").start().await;
    library.scan(&node, "b", DISK).await;
    library.play(&node, &targets("b", 20_000, 0..16), 1).await;
    let (mut twice, once, prefilled) = (favourites(), targets("b", SMALL, 0..4), targets("b", MIB, 0..1));
    // The second request for these is a hit in memory.
    twice.extend(targets("a", 30_000, 0..4));
    library.play(&node, &twice, 2).await;
    library.play(&node, &once, 1).await;
    let output =
        starling(&["warm", "--admin", &node.admin_url(), &format!("http://b.test{}", prefilled[0])]).await;
    node.metric_is("starling_fills", &[], 0.0).await;
    // A busy machine may hold up the evictor. A skipped slice costs at most its object.
    let excused = 4 * skipped(&node, "slow").await;
    node.stop().await;
    node.restart().await;
    assert_eq!(library.play(&node, &prefilled, 1).await, 0, "{}", output.stderr);
    let fetched = library.play(&node, &twice, 1).await;
    assert!(fetched <= excused, "{fetched} bytes were fetched again");
    assert_eq!(library.play(&node, &once, 1).await, 4 * SMALL);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shield_writes_a_scan_and_keeps_its_favourites() {
    let library = Library::start(6 * MIB).await;
    let mesh = Mesh::builder().pop("eu", "lon", 1).pop("eu", "ams", 1);
    let mesh = mesh.toml(&library.services()).args(&SIZES).patient().start().await;
    let voter = mesh.led("eu", 1).await;
    mesh.converged().await;
    let (shield, edge) =
        (mesh.node(&voter), mesh.running().find(|node| node.name() != voter).expect("another"));
    library.play(shield, &favourites(), 2).await;
    library.scan(shield, "b", 3 * DISK).await;
    let new = targets("b", 2 * MIB, 0..1);
    library.play(edge, &new, 1).await;
    assert!(library.play(shield, &new, 1).await <= skipped(shield, "slow").await);
    assert_eq!(skipped(shield, "unpopular").await, 0);
    let fetched = library.play(shield, &favourites(), 1).await;
    assert!(fetched < MIB, "{fetched} bytes were fetched again");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_share_protects_a_service_and_confines_one() {
    let library = Library::start(4 * MIB).await;
    for (share, requests) in [("service = 'a', percent = 40", 1), ("service = 'b', percent = 20", 2)] {
        let node = library.node(&format!("shares = [{{ {share} }}]")).start().await;
        let quiet = targets("a", MIB, 0..10);
        library.play(&node, &quiet, requests).await;
        library.play(&node, &targets("b", 4 * MIB, 0..16), 2).await;
        assert!(written(&node).await + skipped(&node, "slow").await > 2 * DISK);
        assert_eq!(library.play(&node, &quiet, 1).await, 0, "{share}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_budget_holds_and_its_last_half_goes_to_popular_objects() {
    let library = Library::start(8 * MIB).await;
    // An hour's part is 8 MiB.
    let node = library.node("write_bytes_per_day_max = '192MiB'").start().await;
    library.scan(&node, "b", 16 * MIB).await;
    let popular = targets("a", MIB, 0..3);
    library.play(&node, &popular, 2).await;
    library.play(&node, &[targets("b", 8 * MIB, 0..1), targets("plain", 8 * MIB, 0..1)].concat(), 3).await;
    assert_eq!(library.play(&node, &popular, 1).await, 0);
    assert!(written(&node).await < 9 * MIB && skipped(&node, "budget").await > 16 * MIB);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_that_stays_off_the_disk_replaces_the_one_on_it() {
    let library = Library::start(2 * MIB).await;
    let mut node = library.node("write_bytes_per_day_max = '1MiB'").start().await;
    let page = |version| {
        Reply::new(200).header("cache-control", "max-age=0").header("etag", version).body(vec![0; SMALL])
    };
    for version in ["\"old\"", "\"new\""] {
        library.origin.answer(move |_| page(version));
        node.send(request("/a/page")).await.expect_status(200);
        settled(&node).await;
        assert_eq!(written(&node).await, SMALL);
    }
    node.stop().await;
    node.restart().await;
    node.send(request("/a/page")).await.expect_status(200);
    assert_eq!(library.origin.last("/a/page").expect("a request").header("if-none-match"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_download_does_not_wait_for_a_slow_disk() {
    let library = Library::start(24 * MIB).await;
    let node = library.node("write_queue_bytes_max = '1MiB'").faulty(&fault_library()).start().await;
    std::fs::write(node.dir().join("fault"), "disk slow").expect("the file can be written");
    // The library reads that file at most every 100 ms.
    tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    for service in ["a", "plain"] {
        library.get(&node, &format!("/{service}/{}/film", 24 * MIB)).await;
    }
    assert!(written(&node).await < 16 * MIB);
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_of_any_pace_finish_a_body_that_is_neither_admitted_nor_resumable() {
    let library = Library::start(16 * MIB).await;
    let node = library.node("").start().await;
    library.scan(&node, "b", DISK).await;
    let target = format!("/plain/{}/film", 16 * MIB);
    let begin = async |_| {
        let mut connection = node.connect().await;
        (connection.begin(&request(&target)).await.expect("a head"), connection)
    };
    for (head, mut connection) in join_all((0..2).map(begin)).await.into_iter().rev() {
        let mut check = Check::against(library.bytes.clone());
        let ended = connection.read_body("GET", &head, |piece| check.push(piece)).await;
        assert!(ended.is_ok() && check.is_whole(), "{}", check.describe());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_download_without_a_validator_outlasts_its_eviction() {
    let library = Library::start(10 * MIB).await;
    let node = library.node("").start().await;
    let film = targets("plain", 10 * MIB, 0..1);
    library.play(&node, &film, 1).await;
    let mut connection = node.connect().await;
    let head = connection.begin(&request(&film[0])).await.expect("a head");
    // Eviction would otherwise spare the film for being popular.
    node.purge(serde_json::json!({ "service": "plain", "all": true })).await;
    library.play(&node, &targets("b", 4 * MIB, 0..12), 2).await;
    let mut check = Check::against(library.bytes.clone());
    let ended = connection.read_body("GET", &head, |piece| check.push(piece)).await;
    assert!(ended.is_ok() && check.is_whole(), "{}", check.describe());
}

/// The objects are chosen to spread evenly, as those of a large library do.
#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_keep_a_library_of_over_two_disks() {
    let library = Library::start(8 * MIB).await;
    let mesh =
        Mesh::builder().pop("eu", "lon", 3).toml(&library.services()).args(&SIZES).patient().start().await;
    mesh.led("eu", 3).await;
    mesh.converged().await;
    let each = [
        targets("a", 8 * MIB, 0..1),
        targets("plain", 8 * MIB, 0..1),
        targets("a", 2 * MIB, 0..2),
        targets("plain", 2 * MIB, 0..2),
        targets("a", 2 * SMALL, 0..7),
    ];
    let mut all = Vec::new();
    for (name, path) in
        mesh.names().iter().flat_map(|name| each.iter().flatten().map(move |path| (name, path)))
    {
        all.push(mesh.target_owned_by(name, &host(path), &format!("{path}-{name}")).await);
    }
    let (bytes, mut fetched) = (all.iter().map(|target| length(target)).sum::<usize>(), 0);
    assert!(bytes * 10 >= 24 * DISK);
    // Three requests in a row make a node keep a copy.
    for (node, times) in mesh.running().zip([1, 3, 1]) {
        fetched += library.play(node, &all, times).await;
    }
    assert!(fetched * 100 <= bytes * 105, "{fetched} bytes were fetched for {bytes}");
}
