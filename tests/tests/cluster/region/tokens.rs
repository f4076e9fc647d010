//! Tokens that are created and revoked at run time.

use starling_tests::send;

use super::*;

pub(super) const ROOT: &str = "the-token-of-the-operator";

async fn call(node: &Node, token: &str, method: &str, path: &str, body: Value) -> u16 {
    let request = Request::new(method, path).header("authorization", &format!("Bearer {token}"));
    send(node.admin(), request.header("content-type", "application/json").body(body.to_string())).await.status
}

pub(super) async fn tokens(node: &Node, arguments: &[&str]) -> String {
    let output =
        starling(&[&["tokens"], arguments, &["--admin", &node.admin_url(), "--token", ROOT]].concat()).await;
    assert_eq!(output.code, Some(0), "{arguments:?}: {}", output.stderr);
    output.stdout.trim().to_owned()
}

/// Purges through both listeners of each node.
pub(super) async fn assert_purges(mesh: &Mesh, token: &str, status: u16) {
    for node in mesh.running() {
        let by_api = call(node, token, "POST", "/v1/purge", json!({ "tags": ["news"] })).await;
        let by_method = node.send(Request::new("PURGE", "/a").header("fastly-key", token)).await.status;
        assert_eq!((by_api, by_method), (status, status), "{}", node.name());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_holds_on_all_nodes_from_its_creation_to_its_revocation() {
    let file = format!("[[admin.tokens]]\nname = 'root'\ntoken = '{ROOT}'\nscopes = ['admin']\n");
    let mesh = Mesh::builder().args(&["--region-expect", "2"]).pop("eu", "lon", 2).pop("us", "nyc", 2);
    let mut mesh = mesh.patient().toml(&file).token(ROOT).origin("http://127.0.0.1:1").start().await;
    mesh.led("eu", 1).await;
    mesh.led("us", 1).await;
    let create = ["create", "ci", "--scope", "purge", "--service", "default"];
    let first = tokens(mesh.node("lon-1"), &create).await;
    assert_purges(&mesh, &first, 200).await;
    tokens(mesh.node("nyc-2"), &["revoke", "ci"]).await;
    assert_purges(&mesh, &first, 401).await;

    let second = tokens(mesh.node("lon-2"), &create).await;
    mesh.kill9_all().await;
    mesh.restart_all().await;
    mesh.led("eu", 1).await;
    mesh.led("us", 1).await;
    assert_purges(&mesh, &first, 401).await;
    assert_purges(&mesh, &second, 200).await;
    let node = mesh.node("nyc-1");
    let listed = tokens(node, &[]).await;
    assert!(listed.contains("ci ") && listed.contains("root ") && !listed.contains("stl_"), "{listed}");
    assert_eq!(call(node, ROOT, "DELETE", "/v1/tokens/root", json!({})).await, 409);
    assert!(mesh.running().all(|node| !node.stderr().contains("stl_")));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_listener_stays_open_and_holds_tokens_to_their_scopes() {
    let node = Node::builder().origin("http://127.0.0.1:1").start().await;
    let token = tokens(&node, &["create", "ci", "--scope", "purge,read,upload", "--service", "other"]).await;
    for (method, path, body) in [
        ("GET", "/v1/tokens", json!({})),
        ("POST", "/v1/tokens", json!({ "name": "more", "scopes": ["admin"] })),
        ("DELETE", "/v1/tokens/ci", json!({})),
        ("POST", "/v1/purge", json!({ "service": "default", "tags": ["news"] })),
    ] {
        assert_eq!(call(&node, &token, method, path, body).await, 403, "{method} {path}");
    }
    for (body, status) in [
        (json!({ "name": "ci", "scopes": ["read"] }), 409),
        (json!({ "name": "a/b", "scopes": ["read"] }), 422),
        (json!({ "name": "a", "scopes": [] }), 422),
        (json!({ "name": "a", "scopes": ["all"] }), 422),
        (json!({ "name": "a", "scopes": ["read"], "services": [] }), 422),
        (json!({ "name": "a", "scopes": ["read"], "service": "shop" }), 422),
        (json!({ "name": "a", "scopes": ["admin"], "services": ["shop"] }), 422),
    ] {
        assert_eq!(call(&node, ROOT, "POST", "/v1/tokens", body.clone()).await, status, "{body}");
    }
    assert_eq!(call(&node, ROOT, "DELETE", "/v1/tokens/a", json!({})).await, 404);
    assert_eq!(call(&node, &token, "GET", "/v1/status", json!({})).await, 200);
    tokens(&node, &["revoke", "ci"]).await;
    assert_eq!(call(&node, &token, "GET", "/v1/status", json!({})).await, 401);
    node.admin_get("/v1/status").await.expect_status(200);
}
