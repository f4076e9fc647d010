//! Certificates that an operator uploads.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_that_one_node_is_given_is_shown_by_all() {
    const HOST: &str = "www.shop.test";
    let (ca, dir) = (TestCa::new(), tempfile::tempdir().expect("a temporary directory can be made"));
    let secret = dir.path().join("cluster.secret");
    std::fs::write(&secret, "s".repeat(40)).expect("a file can be written");
    std::fs::set_permissions(&secret, PermissionsExt::from_mode(0o600)).expect("it can be closed");
    let toml = format!("[node]\nhttps = \"127.0.0.1:0\"\n[mesh]\nsecret_file = {secret:?}\n");
    let mut mesh = Mesh::builder().pop("eu", "n", 2).toml(&toml).start().await;
    let refused = ca.connect(mesh.node("n-1").https(), HOST, &["http/1.1"]).await;
    refused.err().expect("there is no certificate yet");
    status_reports(mesh.node("n-1"), &["starling certificates set"]).await;

    let files = ca.issue(dir.path(), "shop", &["*.shop.test"]);
    let [cert, key] = [&files.cert, &files.key].map(|file| file.display().to_string());
    let admin = mesh.node("n-1").admin_url();
    let empty = starling(&["certificates", "set", "shop", "/dev/null", "--admin", &admin]).await;
    assert_eq!(empty.code, Some(1), "a hook that failed deletes nothing: {}", empty.stdout);
    let wrong = starling(&["certificates", "set", "shop", &cert, "--admin", &admin]).await;
    assert_eq!(wrong.code, Some(1), "{}", wrong.stdout);
    assert!(wrong.stderr.contains("private key"), "{}", wrong.stderr);
    let set = starling(&["certificates", "set", "shop", &cert, &key, "--admin", &admin]).await;
    assert_eq!((set.code, set.stdout.trim()), (Some(0), "shop: all nodes know"), "{}", set.stderr);
    for name in ["n-1", "n-2"] {
        ca.connect(mesh.node(name).https(), HOST, &["http/1.1"]).await.expect(name);
    }
    mesh.restart("n-2").await;
    ca.connect(mesh.node("n-2").https(), HOST, &["http/1.1"]).await.expect("it is on disk");
    let list = mesh.node("n-2").admin_json("/v1/certificates").await;
    assert_eq!(list["certificates"][0]["name"], "shop", "{list}");
    assert_eq!(list["certificates"][0]["hosts"], serde_json::json!(["*.shop.test"]));

    let admin = mesh.node("n-2").admin_url();
    let delete = ["certificates", "delete", "shop", "--admin", &admin];
    assert_eq!(starling(&delete).await.code, Some(0));
    assert_eq!(starling(&delete).await.code, Some(1), "there is none any more");
    for name in ["n-1", "n-2"] {
        ca.connect(mesh.node(name).https(), HOST, &["http/1.1"]).await.err().expect(name);
    }
}
