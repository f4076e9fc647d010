//! What the pages of a site need of the API.

use serde_json::{Value, json};
use starling_tests::{Node, Reply, Request, Response, TestOrigin, send, starling, until};

const ADMIN: &str = "admin-token-0123456789abcdef0123456789";
const VIEWER: &str = "viewer-token-0123456789abcdef0123456789";

/// A node with the sites `shop` and `blog`. The viewer sees only the first.
async fn two_sites() -> (Node, TestOrigin) {
    let origin = TestOrigin::start(|_| Reply::cacheable("page")).await;
    let tokens = format!(
        "[[admin.tokens]]\nname = 'admin'\ntoken = '{ADMIN}'\nscopes = ['admin']\n\
         [[admin.tokens]]\nname = 'viewer'\ntoken = '{VIEWER}'\nscopes = ['read']\nservices = ['shop']\n"
    );
    let site = |name| {
        format!("[[services]]\nname = '{name}'\nhosts = ['{name}.test']\norigins = ['{}']\n", origin.url())
    };
    (Node::builder().toml(tokens + &site("shop") + &site("blog")).token(ADMIN).start().await, origin)
}

async fn call(node: &Node, method: &str, path: &str, body: &Value) -> Response {
    let request = Request::new(method, path).header("authorization", &format!("Bearer {ADMIN}"));
    send(node.admin(), request.header("content-type", "application/json").body(body.to_string())).await
}

async fn view(node: &Node, path: &str) -> Response {
    send(node.admin(), Request::get(path).header("authorization", &format!("Bearer {VIEWER}"))).await
}

fn json_of(response: Response) -> Value {
    serde_json::from_str(&response.expect_status(200).text()).unwrap()
}

fn column(rows: &Value, key: &str) -> Vec<Value> {
    rows.as_array().expect("a list").iter().map(|row| row[key].clone()).collect()
}

#[tokio::test]
async fn a_name_and_a_password_guard_a_site_which_then_passes_its_check() {
    let (node, origin) = two_sites().await;
    let hash = async |name: &str, password: &str| {
        call(&node, "POST", "/v1/services/shop/password-hash", &json!({ "name": name, "password": password }))
            .await
    };
    for (name, password) in [("", "x"), ("a:b", "x"), ("a\nb", "x"), ("ann", ""), ("ann", &"x".repeat(73))] {
        hash(name, password).await.expect_status(422);
    }
    let user = json_of(hash("Aladdin", "open sesame").await)["user"].take();
    assert_ne!(user, json_of(hash("Aladdin", "open sesame").await)["user"], "each hash has its own salt");
    let site = json!({ "hosts": ["shop.test"], "origins": [origin.url()], "rules": [{ "basic_auth": { "users": [user] } }] });
    call(&node, "PUT", "/v1/services/shop", &site).await.expect_status(200);

    // The first is the example of RFC 7617.
    for (credentials, status) in
        [("Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==", 200), ("Basic QWxhZGRpbjpvcGVu", 401)]
    {
        node.get_with("/", &[("host", "shop.test"), ("authorization", credentials)])
            .await
            .expect_status(status);
    }
    assert_eq!(node.admin_json("/v1/services/shop/check").await["verdict"], "passed");
}

#[tokio::test]
async fn the_versions_of_a_busy_hour_stay_and_are_described_without_secrets() {
    let (node, origin) = two_sites().await;
    let mut site = json!({ "hosts": ["shop.test"], "origins": [origin.url()] });
    let mut change = async |key: &str, value: Value| {
        site[key] = value;
        call(&node, "PUT", "/v1/services/shop", &site).await.expect_status(200);
        node.admin_json("/v1/services/shop/history").await["versions"][0]["summary"].take()
    };
    let block = |count: u8| {
        let addresses = Vec::from_iter((1..=count).map(|last| format!("192.0.2.{last}"))).join(" ");
        json!([{ "name": "blocked", "when": format!("ip.src in {{{addresses}}}"), "respond": 403 }])
    };
    assert_eq!(change("hosts", json!(["shop.test", "a.test"])).await, "added the domain a.test");
    assert_eq!(
        change("request_headers", json!([{ "set": "x-key", "value": "S3CRET" }])).await,
        "set request headers"
    );
    assert_eq!(
        change("origin", json!({ "head_timeout": "5s" })).await,
        "set the connections to origins (head timeout)"
    );
    assert_eq!(change("rules", block(1)).await, "added the rule blocked (respond)");
    for count in 2..=22 {
        assert_eq!(change("rules", block(count)).await, format!("added 192.0.2.{count} to the rule blocked"));
    }
    assert_eq!(change("rules", block(21)).await, "removed 192.0.2.22 from the rule blocked");

    let seen = json_of(view(&node, "/v1/services/shop/history").await).to_string();
    assert!(seen.contains("changed the rule blocked (the condition)"), "{seen}");
    assert!(!seen.contains("S3CRET") && !seen.contains("192.0.2."), "{seen}");
    let listed =
        starling(&["services", "history", "shop", "--admin", &node.admin_url(), "--token", ADMIN]).await;
    assert!(listed.stdout.contains("added the domain a.test"), "{listed:?}");
}

#[tokio::test]
async fn the_dashboard_is_no_site_and_no_traffic_unless_it_is_named() {
    let (node, _origin) = two_sites().await;
    call(&node, "PUT", "/v1/dashboard", &json!({ "host": "cdn.test" })).await.expect_status(200);
    for (service, host) in [("dashboard", "cdn.test"), ("shop", "shop.test")] {
        node.get_with("/", &[("host", host)]).await;
        until("the request is kept", async || {
            let found = node.admin_json(&format!("/v1/requests?service={service}")).await;
            if found["matched"] == 1 { Ok(()) } else { Err(found.to_string()) }
        })
        .await;
    }
    for (filter, service) in
        [("", "shop"), ("status%3E1+or+status=1", "shop"), ("service=dashboard", "dashboard")]
    {
        let found = node.admin_json(&format!("/v1/requests?where={filter}")).await;
        assert_eq!(column(&found["requests"], "service"), [service], "{filter}");
    }
    for path in ["/v1/rules", "/v1/service-health"] {
        assert!(!node.admin_json(path).await.to_string().contains("dashboard"), "{path}");
        assert!(
            node.admin_json(&format!("{path}?service=dashboard")).await.to_string().contains("dashboard")
        );
    }
    assert_eq!(
        column(&node.admin_json("/v1/services").await["services"], "is_dashboard"),
        [false, true, false]
    );

    let run = async |verb| {
        starling(&["services", verb, "dashboard", "--admin", &node.admin_url(), "--token", ADMIN]).await
    };
    assert!(run("delete").await.stderr.contains("locked out"));
    run("rollback").await;
    assert_eq!(node.admin_json("/v1/services/dashboard").await["is_dashboard"], true);
}

#[tokio::test]
async fn a_viewer_gets_the_purges_and_the_health_of_the_own_site_alone() {
    let (node, origin) = two_sites().await;
    for service in ["shop"].into_iter().chain(["blog"; 55]) {
        call(&node, "POST", "/v1/purge", &json!({ "service": service, "tags": ["news"] }))
            .await
            .expect_status(200);
    }
    let own = json_of(view(&node, "/v1/mesh/purges?service=shop").await);
    assert_eq!(column(&own["purges"], "service"), ["shop"]);
    for path in ["/v1/mesh/purges", "/v1/mesh/purges?service=blog", "/v1/service-health?service=blog"] {
        view(&node, path).await.expect_status(403);
    }

    let health = async || json_of(view(&node, "/v1/service-health").await)["services"].take();
    assert_eq!(health().await, json!([{ "name": "shop", "state": "ok", "problems": [] }]));
    let site = json!({ "hosts": ["shop.test"], "origins": [origin.url()], "https": "redirect" });
    call(&node, "PUT", "/v1/services/shop", &site).await.expect_status(200);
    let shop = health().await[0].take();
    assert_eq!(shop["state"], "broken");
    assert_eq!(column(&shop["problems"], "text"), ["shop.test has no certificate"]);
}

#[tokio::test]
async fn the_schema_of_the_settings_has_only_keys_that_the_mesh_can_set() {
    let (node, _origin) = two_sites().await;
    let paths = column(&node.admin_json("/v1/schema/settings").await["keys"], "path");
    for (path, is_listed) in
        [("alerts", true), ("alerts.url", true), ("anycast.pops.pop", true), ("anycast.bgp", false)]
    {
        assert_eq!(paths.contains(&json!(path)), is_listed, "{path}");
    }
}
