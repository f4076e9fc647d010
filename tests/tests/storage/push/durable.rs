//! Nodes that are killed, and disks that are lost, full or damaged.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use starling_tests::{content, fault_library, long_mode};

use super::{
    atomic::{browse, site},
    *,
};

/// No index block has this length, and it is too long to travel inside a request.
pub(super) const LENGTH: usize = 100_003;

pub(super) async fn put_files(node: &Node, count: usize) {
    let dir = directory((0..count).map(|n| (n.to_string(), content(n as u64, LENGTH))));
    push(node, &[path(&dir)]).await;
}

/// Reads past the cache, which would hide a lost block.
pub(super) async fn has_files(node: &Node, count: usize) {
    let reads = (0..count).map(async |n| {
        let file = send(node.admin(), file_request("GET", &format!("/{n}"))).await.expect_status(200);
        assert!(file.body == content(n as u64, LENGTH), "file {n} at {}", node.name());
    });
    join_all(reads).await;
}

/// Writes fail until the returned file is removed.
pub(super) async fn fill_disk(node: &Node) -> PathBuf {
    let fault = node.dir().join("fault");
    fs::write(&fault, "disk full").unwrap();
    // The library looks at its file every 100 ms.
    tokio::time::sleep(std::time::Duration::from_millis(150)).await;
    fault
}

fn copies(mesh: &Mesh) -> usize {
    mesh.running().map(|node| blocks_of_length(node, LENGTH).len()).sum()
}

#[tokio::test]
async fn a_kill_during_a_release_leaves_the_old_or_the_new_one_whole() {
    const PAIRS: usize = 30;
    let mut mesh = three_nodes().start().await;
    ready(&mesh).await;
    push(mesh.node("lon-1"), &[path(&site(PAIRS, 0, 1))]).await;
    let mut served = 1;
    for round in 0..if long_mode() { 12 } else { 3 } {
        let (version, leader) = (round + 2, mesh.led("eu", 3).await);
        let receiver = mesh.names().into_iter().find(|name| *name != leader).unwrap();
        let (dir, admin) = (site(PAIRS, PAIRS, version), mesh.node(&receiver).admin_url());
        // This node is alone in its PoP, so it gets a copy of every block: its disk tells how far the push is.
        let stored = |mesh: &Mesh| {
            (9..14).map(|length| blocks_of_length(mesh.node("ams-1"), length).len()).sum::<usize>()
        };
        let kill_at = stored(&mesh) + [2 * PAIRS, PAIRS, 2 * PAIRS, 1][round as usize % 4];
        let kill = async {
            eventually("the push is under way", || stored(&mesh) >= kill_at).await;
            match round % 3 {
                0 => mesh.kill9(&leader).await,
                1 => mesh.kill9(&receiver).await,
                _ => mesh.kill9_all().await,
            }
        };
        let arguments = [path(&dir)];
        let (output, ()) = tokio::join!(try_push(&admin, &arguments), kill);
        mesh.restart_all().await;
        ready(&mesh).await;
        let mut seen = BTreeSet::new();
        for (pair, node) in (0..PAIRS).flat_map(|pair| mesh.running().map(move |node| (pair, node))) {
            seen.extend(browse(node, node, pair).await);
        }
        let allowed = match output.code {
            Some(0) => vec![version],
            Some(1) => vec![served],
            _ => vec![served, version],
        };
        served = *seen.first().unwrap();
        assert!(seen.len() == 1 && allowed.contains(&served), "round {round}: {seen:?} after {output:?}");
    }
}

#[tokio::test]
async fn acknowledged_files_survive_a_kill_of_all_nodes_and_a_lost_disk() {
    let mut mesh = three_nodes().start().await;
    ready(&mesh).await;
    put_files(mesh.node("ams-1"), 12).await;
    let film = content(99, 9 << 20);
    let receipt = json_of(&put(mesh.node("ams-1"), "/film", film.clone()).await.expect_status(200));
    mesh.kill9_all().await;
    assert!(receipt["copies"] == 2 && receipt["pops"] == 2, "{receipt}");
    fs::remove_dir_all(mesh.node("ams-1").data().join("buckets")).unwrap();
    mesh.restart_all().await;
    ready(&mesh).await;
    for node in mesh.running() {
        has_files(node, 12).await;
        assert!(visit(node, "/film").await.body == film);
    }
    eventually("the empty disk is filled", || blocks_of_length(mesh.node("ams-1"), LENGTH).len() == 12).await;
}

#[tokio::test]
async fn copies_of_a_dead_node_are_made_again_and_move_to_a_late_joiner() {
    let mut mesh =
        three_nodes().toml("[buckets]\ngc_grace_ms = \"12s\"\n[region]\nfence_ms = \"3s\"\n").start().await;
    ready(&mesh).await;
    put_files(mesh.node("lon-1"), 20).await;
    mesh.kill9("lon-2").await;
    has_files(mesh.node("lon-1"), 20).await;
    eventually("both survivors have all blocks", || copies(&mesh) == 40).await;

    mesh.join("nyc-1", "us", "nyc", "lon-1").await;
    let joiner = mesh.node("nyc-1");
    eventually("the new region has its copy", || blocks_of_length(joiner, LENGTH).len() == 20).await;
    eventually("the surplus copies are gone", || copies(&mesh) == 40).await;
    push(joiner, &["--check"]).await;
    has_files(joiner, 20).await;
}

#[tokio::test]
async fn a_read_does_not_wait_for_a_silent_holder_that_nobody_suspects() {
    let timeouts = "[mesh]\nsuspect_after_ms = '100s'\ndead_after_ms = '2m'\nconnect_timeout_ms = '100s'\n\
                    ack_timeout_ms = '100s'\nsilence_timeout_ms = '100s'\n";
    let mesh = Mesh::builder().toml(timeouts).toml(SITE).pop("eu", "lon", 3).start().await;
    ready(&mesh).await;
    put_files(mesh.node("lon-1"), 40).await;
    // It is the first choice for a sixth of the blocks.
    mesh.freeze("lon-2").await;
    has_files(mesh.node("lon-1"), 40).await;
}

#[tokio::test]
async fn a_damaged_copy_is_never_served_and_is_replaced() {
    let mesh = three_nodes().toml("[buckets]\ngc_grace_ms = \"20s\"\n").start().await;
    ready(&mesh).await;
    let node = mesh.node("ams-1");
    put_files(node, 1).await;
    let block = &blocks_of_length(node, LENGTH)[0];
    fs::write(block, content(7, LENGTH)).unwrap();
    has_files(node, 1).await;
    assert_eq!(node.metrics().await.get("starling_bucket_damaged_blocks_total", &[]), Some(1.0));
    eventually("the copy is whole", || fs::read(block).is_ok_and(|bytes| bytes == content(0, LENGTH))).await;
}

#[tokio::test]
async fn a_full_node_is_passed_over_and_too_many_refuse_the_upload_by_name() {
    let shim = fault_library();
    let mesh = three_nodes().faulty(&shim).toml_of("lon-2", "[buckets]\ndisk_bytes_max = 0\n").start().await;
    ready(&mesh).await;
    let node = mesh.node("lon-2");
    put_files(node, 10).await;
    assert_eq!(blocks_of_length(node, LENGTH).len(), 0);

    let fault = fill_disk(mesh.node("ams-1")).await;
    let refusal = put(node, "/0", content(50, 5 << 20)).await.expect_status(507).text();
    for part in ["disk of ams-1 is full", "disk of lon-2 is full", "buckets.disk_bytes_max"] {
        assert!(refusal.contains(part), "{refusal}");
    }
    has_files(node, 10).await;
    fs::remove_file(fault).unwrap();
    until("uploads work again", async || {
        let response = put(node, "/new", "new").await;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    })
    .await;
}

#[tokio::test]
async fn garbage_is_collected_and_kept_releases_are_not_whatever_the_cache_may_hold() {
    let node = lone_node(
        "[buckets]\ngc_grace_ms = \"8s\"\ndisk_bytes_max = \"6MiB\"\n[store]\ndisk_bytes_max = 0\n",
    )
    .await;
    put_files(&node, 3).await;
    push(&node, &[path(&directory([("film", content(1, 5 << 20))]))]).await;
    let other = content(2, 5 << 20);
    assert!(put(&node, "/other", other.clone()).await.expect_status(507).text().contains(node.name()));
    delete(&node, "/film").await;
    eventually("the film is collected", || {
        [4 << 20, 1 << 20].iter().all(|length| blocks_of_length(&node, *length).is_empty())
    })
    .await;
    put(&node, "/other", other).await.expect_status(200);
    push(&node, &["--rollback"]).await;
    has_files(&node, 3).await;

    fs::remove_file(&blocks_of_length(&node, LENGTH)[0]).unwrap();
    let check = try_push(&node.admin_url(), &["--check"]).await;
    assert!(check.code == Some(1) && check.stdout.contains("1 on no live node"), "{check:?}");
    put_files(&node, 3).await;
    has_files(&node, 3).await;
}

#[tokio::test]
async fn a_node_with_a_full_disk_switches_to_a_new_release() {
    const PAIRS: usize = 20;
    let shim = fault_library();
    let mesh = three_nodes().faulty(&shim).start().await;
    ready(&mesh).await;
    let leader = mesh.node(&mesh.led("eu", 3).await);
    let node = mesh.running().find(|node| node.name() != leader.name()).unwrap();
    push(leader, &[path(&site(PAIRS, 0, 1))]).await;
    fill_disk(node).await;
    push(leader, &[path(&site(PAIRS, PAIRS, 2))]).await;
    let pairs =
        (0..PAIRS).map(async |pair| [browse(leader, leader, pair).await, browse(node, node, pair).await]);
    assert_eq!(join_all(pairs).await, [[[2, 2], [2, 2]]; PAIRS]);
}

#[tokio::test]
async fn a_lone_node_that_lost_the_index_of_its_cache_keeps_its_bucket() {
    let mut node = lone_node("").await;
    put_files(&node, 3).await;
    node.kill9().await;
    fs::remove_dir_all(node.data().join("index")).unwrap();
    node.restart().await;
    put(&node, "/new", "new").await.expect_status(200);
    has_files(&node, 3).await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_node_that_joins_after_the_log_was_compacted_serves_and_changes_the_bucket() {
        let mut mesh = Mesh::builder().patient().toml(SITE).pop("eu", "lon", 1).start().await;
        mesh.led("eu", 1).await;
        let first = mesh.node("lon-1");
        put_files(first, 5).await;
        // It is longer than two shards of the cache.
        let film = content(9, 130 << 20);
        put(first, "/film", film.clone()).await.expect_status(200);
        // A snapshot is taken every 4,000 entries, and the log keeps 4,000 before it.
        join_all((0..20).map(async |_| {
            for _ in 0..420 {
                first
                    .purge(
                        serde_json::json!({ "tags": ["other"], "wait": "committed", "timeout_ms": 30_000 }),
                    )
                    .await;
            }
        }))
        .await;
        mesh.restart("lon-1").await;
        mesh.join("lon-2", "eu", "lon", "lon-1").await;
        mesh.settled().await;
        mesh.converged().await;
        let joiner = mesh.node("lon-2");
        has_files(joiner, 5).await;
        assert!(visit(joiner, "/film").await.body == film);
        assert_eq!(json_of(&put(joiner, "/film", "new").await.expect_status(200))["copies"], 2);
        assert_eq!(visit(mesh.node("lon-1"), "/film").await.text(), "new");
    }
}
