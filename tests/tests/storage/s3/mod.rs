//! The S3 API with real clients.

use starling_tests::{Mesh, Node, long_mode, python, require};

const SECRET: &str = "a-long-secret-of-deploy";
const CONFIG: &str = r#"
[[services]]
name = "site"
hosts = ["*"]
bucket = {}
[[services]]
name = "media"
hosts = ["media.test"]
bucket = {}
[[services]]
name = "pulled"
hosts = ["pulled.test"]
origins = ["http://127.0.0.1:1"]
[[services]]
name = "foreign"
hosts = ["foreign.test"]
bucket = {}
[[admin.tokens]]
name = "deploy"
token = "a-long-secret-of-deploy"
scopes = ["upload"]
services = ["site", "media", "pulled"]
[[admin.tokens]]
name = "operator"
token = "a-long-secret-of-operator"
scopes = ["purge", "read"]
"#;
const OPERATOR: &str = "a-long-secret-of-operator";

async fn node() -> Node {
    Node::builder().toml(CONFIG).start().await
}

/// Runs a Python script of this folder against a node.
async fn script(node: &Node, arguments: &[&str]) {
    script_at(&node.admin_url(), node, arguments).await;
}

async fn script_at(endpoint: &str, node: &Node, arguments: &[&str]) {
    let mut python = python("tests/tests/storage/s3", node.dir());
    python.args(arguments).envs([
        ("AWS_DEFAULT_REGION", "us-east-1"),
        ("AWS_ACCESS_KEY_ID", "deploy"),
        ("AWS_SECRET_ACCESS_KEY", SECRET),
        ("ENDPOINT", endpoint),
        ("SITE", &format!("http://{}", node.http())),
    ]);
    let status = python.status().await.unwrap();
    assert!(status.success(), "{arguments:?}");
}

/// The client uploads, lists, copies, downloads and deletes files from 0 bytes to several parts.
async fn round_trip(client: &str) {
    let node = node().await;
    let largest = if long_mode() { "5000000000" } else { "17000000" };
    script(&node, &["round_trip.py", client, largest]).await;
    let peak_mib = node.rss_peak_bytes() >> 20;
    println!("the node took {peak_mib} MiB at most, and {:?} of CPU", node.cpu_time());
    assert!(peak_mib < 384);
}

#[tokio::test]
async fn boto3_makes_a_round_trip() {
    round_trip("Boto3").await;
}

#[tokio::test]
async fn the_aws_command_line_makes_a_round_trip() {
    round_trip("Aws").await;
}

#[tokio::test]
async fn rclone_makes_a_round_trip() {
    require("rclone");
    round_trip("Rclone").await;
}

/// The store verifies each signature, so the nodes before it must change nothing that a client signed.
async fn round_trip_through_a_mesh(client: &str) {
    let store = node().await;
    let mesh = Mesh::builder().pop("eu", "lon", 2).origin(store.admin_url()).start().await;
    mesh.converged().await;
    let endpoint = format!("http://{}", mesh.node("lon-1").http());
    script_at(&endpoint, &store, &["round_trip.py", client, "17000000"]).await;
}

#[tokio::test]
async fn boto3_makes_a_round_trip_to_a_store_behind_a_mesh() {
    round_trip_through_a_mesh("Boto3").await;
}

#[tokio::test]
async fn s3cmd_makes_a_round_trip() {
    round_trip("S3cmd").await;
}

#[tokio::test]
async fn operations_behave_as_in_s3() {
    let dir = tempfile::tempdir().unwrap();
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let (cert, key) = (dir.path().join("cert.pem"), dir.path().join("key.pem"));
    std::fs::write(&cert, identity.cert.pem()).unwrap();
    std::fs::write(&key, identity.signing_key.serialize_pem()).unwrap();
    let config = format!("[admin]\ncert_file = {cert:?}\nkey_file = {key:?}\n{CONFIG}");
    let node = Node::builder().toml(config).start_in(dir).await;
    script(&node, &["operations.py", "Objects", "Integrity", "Access"]).await;
}

#[tokio::test]
async fn a_full_disk_refuses_the_upload_and_is_named() {
    let node = Node::builder().toml(format!("buckets.disk_bytes_max = \"8MiB\"\n{CONFIG}")).start().await;
    script(&node, &["operations.py", "FullDisk"]).await;
}

#[tokio::test]
async fn another_node_completes_the_upload_of_one_that_was_killed() {
    let mesh = Mesh::builder().args(&["--region-expect", "3"]).pop("eu", "lon", 3);
    let mut mesh = mesh.toml(CONFIG).token(OPERATOR).start().await;
    mesh.led("eu", 3).await;
    script(mesh.node("lon-1"), &["operations.py", "Failover.test_begin"]).await;
    mesh.kill9("lon-1").await;
    for name in ["lon-2", "lon-3"] {
        mesh.sees(name, "lon-1", &["dead"]).await;
    }
    script(mesh.node("lon-2"), &["operations.py", "Failover.test_complete"]).await;
    assert_eq!(mesh.node("lon-3").get("/film").await.expect_status(200).text(), "first,second");
}

mod long {
    use super::*;

    #[tokio::test]
    async fn rclone_makes_a_round_trip_to_a_store_behind_a_mesh() {
        require("rclone");
        round_trip_through_a_mesh("Rclone").await;
    }
}
