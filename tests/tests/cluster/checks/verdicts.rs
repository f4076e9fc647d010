//! What a check says of sites that work, and what it leaves behind.

use starling_tests::TestCa;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_change_ends_with_its_verdict_and_the_check_is_no_visitor() {
    let origin = TestOrigin::start(|_| Reply::cacheable("page")).await;
    let mesh = Mesh::builder().pop("eu", "lon", 2).patient().args(&["--access-log", "full"]).start().await;
    mesh.converged().await;
    let node = mesh.node("lon-1");
    let limited = service("shop", &origin) + "rules = [{ limit = { requests = 1, per = '1h' } }]";
    let text = set(node, "shop", &limited, &[]).await;
    assert!(
        text.ends_with("ok  http://shop.test/: it answers 200\nthe check of 1 host at 2 nodes passed\n"),
        "{text}"
    );
    assert_eq!(origin.total(), 2);
    assert_eq!(origin.last("/").unwrap().header("starling-check"), None);

    let unsigned = Request::get("/").host("shop.test").header("starling-check", &"0".repeat(64));
    let response = node.send(unsigned.header("user-agent", "visitor")).await;
    assert_eq!((response.status, response.header("starling-check"), origin.total()), (200, None, 3));
    let log = until("the visitor is logged", async || {
        Some(node.stdout()).filter(|log| log.contains("visitor")).ok_or_else(String::new)
    })
    .await;
    assert!(!log.contains("starling-check"), "{log}");
    assert_eq!(node.metrics().await.sum_where("starling_requests_total"), 1.0);

    origin.answer(|_| Reply::new(500));
    let change: Value = serde_json::from_str(&set(node, "shop", &limited, &["--json"]).await).unwrap();
    let (check, result) = (&change["check"], &change["check"]["results"][0]);
    assert_eq!(
        json!([change["name"], check["verdict"], result["status"], result["nodes"]]),
        json!(["shop", "failed", 500, ["lon-1", "lon-2"]])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn unusual_sites_at_a_lone_node_behind_a_balancer_are_no_failure() {
    let origin = TestOrigin::start(|request| match request.joined("host").trim_end_matches(".test") {
        "cookie" if request.header("cookie") != Some("seen=1") => {
            redirect("/").header("set-cookie", "seen=1; Path=/")
        }
        "apex" => redirect("https://secure.test/home"),
        "away" => redirect("https://elsewhere.test/"),
        "stream" => Reply::new(200).body("endless").drip(1, std::time::Duration::from_secs(60)),
        "cookie" | "secure" => Reply::cacheable("page"),
        other => Reply::new(other[1..].parse().unwrap_or(404)),
    })
    .await;
    let (ca, dir) = (TestCa::new(), tempfile::tempdir().unwrap());
    let roots = dir.path().join("roots.pem");
    std::fs::write(&roots, ca.pem()).unwrap();
    let services = ["s401", "s403", "s404", "cookie", "apex", "away", "stream", "secure"]
        .map(|name| service(name, &origin))
        .concat();
    let wildcards = service("any", &origin).replace("'any.test'", "'*', '*.tenants.test'");
    let toml = format!(
        "[node]\ntrusted_proxies = ['127.0.0.0/8']\nproxy_protocol = true\n{services}https = 'redirect'\n{wildcards}"
    );
    let node = Node::builder().toml(toml).certificate(&ca.issue(dir.path(), "secure", &["secure.test"]));
    let node = node.env("SSL_CERT_FILE", roots.to_str().unwrap()).start().await;

    let expected = [401, 403, 404].map(|status| {
        format!("warning http://s{status}.test/: the origin answers {status} null [{}]", node.name())
    });
    assert_eq!(doctor(&node).await, (Some(0), expected.into()));
    assert_eq!(origin.last("/home").unwrap().header("x-forwarded-proto"), Some("https"));
}

#[tokio::test(flavor = "multi_thread")]
async fn thousands_of_hosts_cost_a_bounded_number_of_requests_and_hide_no_other_service() {
    let origin = TestOrigin::start(|_| Reply::cacheable("page")).await;
    let hosts = String::from_iter((0..3_000).map(|number| format!("'h{number}.test',")));
    let toml = service("many", &origin).replace("'many.test'", &hosts)
        + &service("shop", &origin)
        + "rules = [{ respond = 500 }]";
    let (_, findings) = doctor(&Node::builder().toml(toml).start().await).await;
    assert_finding(&findings, &["failure http://shop.test/"]);
    assert_finding(&findings, &["warning 2745 more hosts were not requested"]);
    assert!((1..256).contains(&origin.total()), "{}", origin.total());
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_change_only_five_nodes_ask_the_origin_and_each_region_is_among_them() {
    let origin = TestOrigin::start(|_| Reply::cacheable("page")).await;
    let mesh = Mesh::builder().pop("eu", "lon", 5).pop("us", "nyc", 1).patient().start().await;
    mesh.converged().await;
    let node = mesh.node("lon-1");
    let change: Value =
        serde_json::from_str(&set(node, "shop", &service("shop", &origin), &["--json"]).await).unwrap();
    let check = &change["check"];
    assert_eq!(json!([check["verdict"], check["nodes"], origin.total()]), json!(["passed", 6, 5]), "{check}");
    let (asked, others) = (&check["results"][0], &check["results"][1]);
    assert_eq!((&asked["status"], &asked["nodes"][4]), (&json!(200), &json!("nyc-1")), "{check}");
    assert_eq!(others["text"], "the node has the service, and leaves the origin's check to others");

    node.admin_json("/v1/services/shop/check").await;
    assert_eq!(origin.total(), 5 + 6, "a check that an operator asks for tries each node's way");
}
