//! One service fills something, and another still finds room.

use futures_util::future::join_all;
use serde_json::json;
use starling_tests::{Mesh, Node, RawConn, Request, Response, content, send, until};

use super::{SITES, assert_names_shop, bearer, command, delete, grant, upload, with_json};

const SMALL_DISK: &str = "[buckets]\ndisk_bytes_max = \"2MiB\"\n";

/// Repeats a request with a new number until it fails.
async fn refusal_of(request: impl AsyncFn(u64) -> Response) -> Response {
    for number in 0..200 {
        let response = request(number).await;
        if response.status >= 300 {
            return response;
        }
    }
    panic!("nothing was refused");
}

async fn put_value(node: &Node, number: u64, bytes: usize) -> Response {
    let request = Request::new("PUT", &format!("/v1/kv/shop/data/{number}"))
        .header("content-type", "application/octet-stream");
    send(node.admin(), request.body(content(number, bytes))).await
}

async fn deploy(node: &Node, function: &str, padding_bytes: usize) -> Response {
    let script = format!("export default {{ fetch: () => new Response() }} //{}", "x".repeat(padding_bytes));
    let body = json!({ "script": script, "when": "http.request.uri.path eq \"/function\"" });
    send(node.admin(), with_json("PUT", &format!("/v1/functions/{function}"), &body)).await
}

#[tokio::test]
async fn a_service_that_uploads_until_it_is_refused_leaves_room_at_every_node() {
    let mut mesh = Mesh::builder().pop("eu", "lon", 2).toml(SMALL_DISK).toml(SITES).patient().start().await;
    let node = mesh.node("lon-1");
    let refusal = refusal_of(async |number| upload(node, "shop", number, 200_000).await).await;
    upload(mesh.node("lon-2"), "payroll", 0, 200_000).await.expect_status(200);
    assert_names_shop(refusal, 507);
    assert_names_shop(put_value(node, 0, 200_000).await, 507);
    assert_names_shop(deploy(node, "shop/main", 200_000).await, 507);

    mesh.kill9_all().await;
    mesh.restart_all().await;
    mesh.settled().await;
    let node = mesh.node("lon-2");
    assert_names_shop(upload(node, "shop", 100, 200_000).await, 507);
    let warning = [("code", "StorageNearlyFull")];
    node.metric_is("starling_problems", &warning, 1.0).await;
    delete(node, "/v1/buckets/shop/files/0").await;

    grant(node, json!({ "storage_bytes_max": 2 << 20 })).await;
    upload(node, "shop", 100, 200_000).await.expect_status(200);
}

#[tokio::test]
async fn an_only_site_may_fill_the_disk_beside_a_published_dashboard() {
    let site = "[[services]]\nname = 'shop'\nhosts = ['shop.test']\nbucket = true\n";
    let node = Node::builder().toml(format!("{SMALL_DISK}{site}")).start().await;
    let definition = "hosts = ['cdn.test']\norigins = ['http://starling-admin.invalid']";
    let publish = Request::new("PUT", "/v1/services/dashboard").header("content-type", "application/toml");
    send(node.admin(), publish.body(definition)).await.expect_status(201);
    upload(&node, "shop", 0, 1_800_000).await.expect_status(200);
}

#[tokio::test]
async fn an_index_of_empty_files_counts_against_the_share() {
    let node = Node::builder().toml(format!("{SMALL_DISK}{SITES}")).start().await;
    let release = async |number| {
        let file = |file| json!({ "path": format!("{number}/{file:0200}"), "blocks": [] });
        let manifest = json!({ "files": Vec::from_iter((0..500).map(file)) });
        send(node.admin(), with_json("POST", "/v1/buckets/shop/releases", &manifest)).await
    };
    assert_names_shop(refusal_of(release).await, 507);
    upload(&node, "payroll", 0, 20_000).await.expect_status(200);
    delete(&node, "/v1/buckets/shop").await;
}

#[tokio::test]
async fn files_values_and_code_together_stay_within_the_granted_storage() {
    let node = Node::builder().toml(SITES).start().await;
    grant(&node, json!({ "storage_bytes_max": 50_000 })).await;
    put_value(&node, 0, 20_000).await.expect_status(200);
    let uploads = join_all((0..10).map(|number| upload(&node, "shop", number, 10_000))).await;
    assert_eq!(uploads.iter().filter(|response| response.status == 200).count(), 3);
    assert_names_shop(put_value(&node, 1, 1).await, 507);
    assert_names_shop(deploy(&node, "shop/main", 0).await, 507);
    node.metric_is("starling_usage_storage_bytes", &[("service", "shop")], 50_000.0).await;

    let dir = tempfile::tempdir().unwrap();
    let push = ["push", dir.path().to_str().unwrap(), "--service", "shop"];
    std::fs::write(dir.path().join("index.html"), content(0, 30_001)).unwrap();
    let output = starling_tests::starling(&[&push[..], &["--admin", &node.admin_url()]].concat()).await;
    assert!(output.code == Some(1) && output.stderr.contains("the service shop"), "{output:?}");

    // A service that is over a lowered share can shrink, but not return.
    grant(&node, json!({ "storage_bytes_max": 1_000 })).await;
    std::fs::write(dir.path().join("index.html"), content(0, 5_000)).unwrap();
    command(&node, &push).await;
    assert_names_shop(
        send(node.admin(), with_json("POST", "/v1/buckets/shop/rollback", &json!({}))).await,
        507,
    );
    let row = &node.admin_json("/v1/usage?service=shop").await["services"][0];
    assert_eq!([&row["storage_bytes"], &row["storage_peak_bytes"]], [25_000, 50_000]);
}

#[tokio::test]
async fn simultaneous_records_of_one_service_take_half_of_their_kind() {
    let node = Node::builder().toml(SITES).start().await;
    // Each of these tokens takes 64 KB of the 2 MiB.
    let create = async |service: &str, number: usize| {
        let padding = (0..999).map(|other| format!("{service}-{number:02}-{other:053}"));
        let services = Vec::from_iter(padding.chain([service.to_owned()]));
        let token =
            json!({ "name": format!("{service}-{number}"), "scopes": ["read"], "services": services });
        send(node.admin(), with_json("POST", "/v1/tokens", &token)).await
    };
    let responses = join_all((0..34).map(|number| create("shop", number))).await;
    assert_eq!(responses.iter().filter(|response| response.status < 300).count(), 16);
    assert_names_shop(create("shop", 99).await, 422);
    assert!(create("payroll", 0).await.status < 300);

    grant(&node, json!({ "record_bytes_max": 1_000 })).await;
    assert_names_shop(
        refusal_of(async |number| deploy(&node, &format!("shop/f{number}"), 0).await).await,
        422,
    );
    delete(&node, "/v1/functions/shop/f0").await;
}

#[tokio::test]
async fn the_viewers_of_one_service_leave_live_logs_for_others() {
    let node = Node::builder().toml(SITES).start().await;
    let of_shop = Request::get("/v1/logs").header("authorization", &bearer(&node, "read", "shop").await);
    let of_payroll =
        Request::get("/v1/logs").header("authorization", &bearer(&node, "read", "payroll").await);
    let follow = async |request: &Request| {
        let mut connection = RawConn::connect(node.admin()).await.unwrap();
        (connection.begin(request).await.unwrap().status, connection)
    };
    let streams = join_all((0..16).map(|_| follow(&of_shop))).await;
    assert_eq!(follow(&Request::get("/v1/logs")).await.0, 200);
    assert_eq!(follow(&of_payroll).await.0, 200);
    assert_eq!(streams.iter().filter(|(status, _)| *status == 200).count(), 8);
    assert_names_shop(send(node.admin(), of_shop.clone()).await, 429);

    drop(streams);
    until("closed streams return their places", async || match follow(&of_shop).await.0 {
        200 => Ok(()),
        status => Err(status.to_string()),
    })
    .await;
}

#[tokio::test]
async fn an_editor_creates_a_service_once_it_has_a_grant() {
    let node = Node::builder().toml(SITES).start().await;
    let editor = bearer(&node, "edit", "blog").await;
    let create = || {
        let request = Request::new("PUT", "/v1/services/blog").header("content-type", "application/toml");
        send(
            node.admin(),
            request.header("authorization", &editor).body("hosts = ['blog.test']\nbucket = {}"),
        )
    };
    create().await.expect_status(403);
    command(&node, &["grants", "add", "blog", "--domain", "blog.test"]).await;
    create().await.expect_status(201);
}
