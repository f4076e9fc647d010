//! One node: the API, the commands, tokens and restarts.

use serde_json::{Value, json};
use starling_tests::{Node, Request, TestOrigin, starling, until};

use super::{SHOP_TOKEN, TOKEN, ask, get, origin, services, tokens};

/// A node that has counted seven requests.
async fn visited() -> (TestOrigin, Node) {
    let origin = origin().await;
    let node = Node::builder().toml(services(&origin) + &tokens()).token(TOKEN).start().await;
    for target in ["/a", "/a", "/a", "/cart?session=secret", "/missing"] {
        node.send(get("shop", target)).await;
    }
    node.send(get("images", "/broken")).await;
    node.send(get("unknown", "/")).await.expect_status(421);
    counts(&node, 7).await;
    (origin, node)
}

async fn counts(node: &Node, requests: u64) {
    until("the requests are counted", async || {
        let report = node.admin_json("/v1/analytics").await;
        (report["total"]["requests"] == requests).then_some(()).ok_or_else(|| report["total"].to_string())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn counts_survive_a_stop_a_kill_and_the_deletion_of_their_service() {
    let (origin, mut node) = visited().await;
    node.send(get("shop", "/a")).await;
    node.restart().await;
    node.send(get("shop", "/a")).await;
    ask(&node, TOKEN, Request::new("DELETE", "/v1/services/shop")).await.expect_status(200);
    counts(&node, 9).await;
    node.kill9().await;
    node.restart().await;
    for range in [
        "last=15m",
        "last=24h&step=1m",
        "last=1y&step=1h",
        "from=2020-01-01",
        "from=2020-01-01T00:00:00+02:00",
    ] {
        let report = node.admin_json(&format!("/v1/analytics?{range}")).await;
        let total = &report["total"];
        assert_eq!(total["status"], json!({"1xx": 0, "2xx": 6, "3xx": 0, "4xx": 2, "5xx": 1}), "{range}");
        assert_eq!(total["origin"]["requests"], origin.total());
        assert_eq!(total["origin"]["bytes"], origin.body_bytes());
        let points = report["series"].as_array().expect("a list").iter();
        assert_eq!(points.filter_map(|point| point["requests"].as_u64()).sum::<u64>(), 9);
    }
    let top = node.admin_json("/v1/analytics/top").await;
    assert_eq!(top["urls"][0], json!({"service": "shop", "url": "shop.example.org/a", "requests": 5}));
    assert_eq!(top["errors"][0]["url"], "images.example.org/broken");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_sees_its_own_services_and_nothing_of_the_mesh() {
    let (_origin, node) = visited().await;
    for path in ["/v1/analytics", "/v1/analytics/top"] {
        let text = ask(&node, SHOP_TOKEN, Request::get(path)).await.expect_status(200).text();
        assert!(text.contains("shop") && !text.contains("images") && !text.contains("secret"), "{text}");
        ask(&node, SHOP_TOKEN, Request::get(&format!("{path}?service=images"))).await.expect_status(403);
        ask(&node, "wrong", Request::get(path)).await.expect_status(401);
    }
    let drain = Request::new("POST", &format!("/v1/mesh/nodes/{}/drain", node.name())).body("{}");
    for request in [Request::get("/v1/mesh"), Request::get("/v1/mesh/purges"), drain] {
        for (token, status) in [("wrong", 401), (SHOP_TOKEN, 403), (TOKEN, 200)] {
            ask(&node, token, request.clone().header("content-type", "application/json"))
                .await
                .expect_status(status);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_show_the_numbers_and_name_a_wrong_option() {
    let (_origin, node) = visited().await;
    let url = node.admin_url();
    for (command, code, expected) in [
        ("stats", 0, "shop 5 1.2 KiB 40.0 % 1 0"),
        ("stats --service images", 0, "(total) 1 10 B 0.0 % 0 1"),
        ("stats --pop elsewhere", 0, "no requests"),
        ("top --limit 1", 0, "3 shop shop.example.org/a MISSES"),
        ("stats --last soon", 1, "(in last)"),
        ("stats --last 7d --step 1m", 1, "(in step)"),
        ("stats --from 99999999999999", 1, "(in from)"),
        ("top --limit 1000", 1, "(in limit)"),
    ] {
        let arguments: Vec<_> = command.split(' ').chain(["--admin", &url, "--token", TOKEN]).collect();
        let output = starling(&arguments).await;
        let text = (output.stdout + &output.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(output.code == Some(code) && text.contains(expected), "{command}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_openapi_document_has_the_fields_of_the_answers() {
    let (_origin, node) = visited().await;
    node.purge(json!({"service": "shop", "all": true})).await;
    let document = node.admin_json("/v1/openapi.json").await;
    let keys = |value: &Value| value.as_object().expect("an object").keys().cloned().collect::<Vec<_>>();
    for (path, part, schema) in [
        ("/v1/analytics", "", "Traffic"),
        ("/v1/analytics", "/total", "Figures"),
        ("/v1/analytics", "/coverage", "Coverage"),
        ("/v1/analytics/top", "", "TopLists"),
        ("/v1/mesh", "/nodes/0", "MeshNode"),
        ("/v1/mesh/purges", "/purges/0", "RecentPurge"),
    ] {
        let answer = node.admin_json(path).await;
        let described = &document["components"]["schemas"][schema]["properties"];
        assert_eq!(keys(answer.pointer(part).expect("the part is there")), keys(described), "{schema}");
    }
}
