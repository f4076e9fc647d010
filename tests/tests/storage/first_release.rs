//! This release opens a data directory of the first release without losing anything.
//!
//! `tests/fixtures/first-release.tar.gz` is that directory; `tests/fixtures/README.md` tells how it is made.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::json;
use starling_tests::{
    Admission, Cluster, Node, NodeBuilder, Reply, Request, TestOrigin, binary, content, free_port, starling,
    until, workspace,
};
use tempfile::TempDir;

const HOST: &str = "www.example.org";
const SHOP: &str = "hosts = [\"shop.example.org\"]\norigins = [\"http://127.0.0.1:9\"]\n";

/// Long enough for a body to lie in a segment, beside one that lies in the index.
const OBJECTS: [(&str, usize); 2] = [("/short", 100), ("/long", 40_000)];
const PURGED: [&str; 2] = ["/purged-by-url", "/purged-by-tag"];

fn archive() -> PathBuf {
    workspace().join("tests/fixtures/first-release.tar.gz")
}

pub fn tar(arguments: &[&str], dir: &Path) {
    let status = Command::new("tar").args(arguments).current_dir(dir).status().expect("there is tar");
    assert!(status.success(), "tar {arguments:?}: {status}");
}

/// Serves every object with a long lifetime. Each body contains `version`.
async fn origin(version: &'static str) -> TestOrigin {
    TestOrigin::start(move |request| {
        let length =
            OBJECTS.iter().find(|(path, _)| *path == request.path()).map_or(10, |(_, length)| *length);
        let mut body = version.as_bytes().to_vec();
        // Text keeps the archive small.
        body.extend(content(7, length).iter().map(|byte| b'a' + byte % 4));
        Reply::new(200)
            .header("cache-control", "public, max-age=2147483647")
            .header("surrogate-key", &request.path().replace('/', "tag-"))
            .body(body)
    })
    .await
}

/// The only node of its region, using the data in `dir`.
fn node(dir: &Path, origin: &TestOrigin) -> NodeBuilder {
    let mesh = format!("127.0.0.1:{}", free_port());
    let (key, ticket) = (dir.join("cluster.pub"), dir.join("node.ticket"));
    let toml = format!(
        "[store]\nobject_lifetime_max_ms = \"36500d\"\n\
         [[services]]\nname = \"site\"\nhosts = [\"{HOST}\"]\norigins = [\"{}\"]\n",
        origin.url()
    );
    Node::builder()
        .name("lon-1")
        .args(&["--region", "eu", "--pop", "lon", "--mesh", &mesh, "--region-expect", "1"])
        .args(&["--cluster-key-pub", &key.display().to_string(), "--ticket", &ticket.display().to_string()])
        .toml(toml)
}

async fn caught_up(node: &Node) {
    until("the node trusts what it has stored", async || {
        let status = node.admin_json("/v1/status").await;
        let is_so = status["caught_up"] == true && status["fence_valid"] == true;
        if is_so { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
}

async fn get(node: &Node, path: &str) -> starling_tests::Response {
    node.send(Request::get(path).host(HOST)).await.expect_status(200)
}

#[tokio::test]
async fn a_data_directory_of_the_first_release_is_adopted() {
    let dir = tempfile::Builder::new().prefix("starling-test-").tempdir().expect("a directory");
    tar(&["-xzf", &archive().display().to_string()], dir.path());
    let path = dir.path().to_owned();
    let [id, ticket] =
        ["node.id", "node.ticket"].map(|name| fs::read_to_string(path.join(name)).expect("is there"));
    let origin = origin("new ").await;
    let node = node(&path, &origin).start_in(dir).await;
    caught_up(&node).await;

    let peers = node.admin_json("/v1/peers").await;
    assert!(peers.to_string().contains(id.trim()), "it is the same node: {peers}");
    assert_eq!(fs::read_to_string(path.join("node.ticket")).ok(), Some(ticket));
    for (path, length) in OBJECTS {
        let found = get(&node, path).await;
        assert!(found.is_hit(), "{path}: {}", found.cache_status());
        assert!(found.text().starts_with("old ") && found.body.len() == 4 + length, "{path}");
    }
    assert_eq!(origin.total(), 0, "all of it was there");
    for path in PURGED {
        assert!(get(&node, path).await.text().starts_with("new "), "{path} was purged");
    }
    let services = node.admin_json("/v1/services").await;
    assert!(services.to_string().contains("shop.example.org"), "{services}");

    // The logs accept new entries.
    node.purge(json!({"service": "site", "urls": [format!("http://{HOST}/short")], "wait": "applied"})).await;
    assert!(get(&node, "/short").await.text().starts_with("new "));
    for options in rocksdb_options(&path.join("data")) {
        let text = fs::read_to_string(&options).expect("it can be read");
        assert!(
            text.contains("format_version=7"),
            "the first release could not read the tables: {options:?}"
        );
    }
}

/// The latest options file of each RocksDB that the first release opens.
fn rocksdb_options(data: &Path) -> Vec<PathBuf> {
    let files = |dir: &Path| {
        let entries = fs::read_dir(dir).into_iter().flatten().flatten();
        entries.map(|entry| entry.path()).collect::<Vec<_>>()
    };
    let of = |dir: PathBuf| {
        let is_options = |path: &PathBuf| {
            path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("OPTIONS-"))
        };
        files(&dir).into_iter().filter(is_options).max()
    };
    let found: Vec<PathBuf> =
        ["index", "region"].into_iter().filter_map(|name| of(data.join(name))).collect();
    assert_eq!(found.len(), 2, "the index and the region's log: {found:?}");
    found
}

/// Regenerates the archive with the binary in `STARLING_BINARY`.
#[tokio::test]
#[ignore = "it is for who makes the archive"]
async fn make() {
    let dir: TempDir = tempfile::Builder::new().prefix("starling-test-").tempdir().expect("a directory");
    let path = dir.path().to_owned();
    let cluster = Cluster::init().await;
    fs::copy(cluster.public_key(), path.join("cluster.pub")).expect("copied");
    let admission = Admission { name: "lon-1", region: "eu", pop: "lon", expires: "never" };
    cluster.admit(admission, &path.join("data"), &path.join("node.ticket")).await;

    let origin = origin("old ").await;
    let mut node = node(&path, &origin).start_in(dir).await;
    caught_up(&node).await;
    fs::write(path.join("shop.toml"), SHOP).expect("written");
    let file = path.join("shop.toml").display().to_string();
    let set = starling(&["services", "set", "shop", &file, "--admin", &node.admin_url()]).await;
    assert_eq!(set.code, Some(0), "{}{}", set.stdout, set.stderr);
    for target in OBJECTS.iter().map(|(path, _)| *path).chain(PURGED) {
        get(&node, target).await;
    }
    let url = format!("http://{HOST}{}", PURGED[0]);
    node.purge(json!({"service": "site", "urls": [url], "wait": "applied"})).await;
    let tag = PURGED[1].replace('/', "tag-");
    node.purge(json!({"service": "site", "tags": [tag], "wait": "applied"})).await;
    let peers = node.admin_json("/v1/peers").await;
    let text = peers.to_string();
    let id = text.split('"').find(|word| word.starts_with("12D3Koo")).expect("its id");
    fs::write(path.join("node.id"), id).expect("written");
    assert!(node.stop().await.success());
    let archive = archive().display().to_string();
    tar(
        &[
            "-czf",
            &archive,
            "--exclude=LOG*",
            "--exclude=LOCK",
            "data",
            "cluster.pub",
            "node.ticket",
            "node.id",
        ],
        &path,
    );
    println!("{} made {archive}", binary().display());
}
