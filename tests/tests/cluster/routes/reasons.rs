//! The output of `/v1/routes` and `starling routes`.

use starling_tests::Reply;

use super::*;

const POPS: &str = r#"
[[anycast.pops]]
pop = "lon"
ipv4 = ["203.0.113.1"]
[[anycast.pops]]
pop = "ams"
ipv4 = ["203.0.113.2"]
[[anycast.pops]]
pop = "tyo"
region = "ap"
ipv6 = ["2001:db8::3"]
[[anycast.overrides]]
prefix = "192.0.2.0/24"
med = 7
force = true
"#;

#[tokio::test(flavor = "multi_thread")]
async fn every_route_weight_and_pop_is_reported_with_its_reason() {
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let router = Router::start(64500).await;
    let mesh = Mesh::builder()
        .node("lon-1", "eu", "lon")
        .node("ams-1", "eu", "ams")
        .toml(&anycast("capacity = 4000"))
        .toml(POPS)
        .toml_of("lon-1", &bgp(&router))
        .origin(origin.url());
    let mesh = mesh.start().await;
    router.has(PREFIX, |route| route.med == Some(7)).await;
    let node = mesh.node("lon-1");
    let all = routes(node, "that both PoPs announce and are well", |routes| {
        let pops = routes["pops"].as_array().expect("pops");
        let is_on = |pop: &Value| pop["is_announced"] == true && pop["fitness"] == "well";
        // A PoP can be reported as well while its weight still counts it as degraded.
        let weights = routes["weights"]["pops"].as_array().into_iter().flatten();
        pops.len() == 2
            && weights.filter(|pop| pop["weight"] != 0).count() == 2
            && pops.iter().all(is_on)
            && routes["routers"][0]["told"].as_array().is_some_and(|told| told.len() == 2)
    })
    .await;

    assert_eq!((all["node"].as_str(), all["decider"].as_str()), (Some("lon-1"), Some("lon-1")));
    let advert = &all["adverts"][0];
    assert_eq!(advert["prefix"], PREFIX);
    assert_eq!((&advert["attributes"]["med"], &advert["attributes"]["prepends"]), (&7.into(), &0.into()));
    assert_eq!(reason(&all, PREFIX), "announced; override: 0 prepends, MED 7");
    assert_eq!(reason(&all, PREFIX_V6), "announced");
    let names: Vec<&str> =
        all["pops"].as_array().expect("pops").iter().filter_map(|pop| pop["name"].as_str()).collect();
    assert_eq!(names, ["eu/lon", "eu/ams"], "its own first");
    for pop in all["pops"].as_array().expect("pops") {
        assert_eq!((&pop["nodes"], &pop["capacity"]), (&1.into(), &4_000.into()));
    }
    let weights = all["weights"]["pops"].as_array().expect("weights");
    let said: Vec<(u64, &str)> = weights
        .iter()
        .map(|pop| (pop["weight"].as_u64().expect("a weight"), pop["reason"].as_str().expect("a reason")))
        .collect();
    assert_eq!(said.len(), 3);
    let of = |region: &str, pop: &str| {
        let at =
            weights.iter().position(|told| told["name"]["pop"] == pop && told["name"]["region"] == region);
        said[at.unwrap_or_else(|| panic!("{region}/{pop} is not told"))]
    };
    assert_eq!(of("ap", "tyo"), (0, "dead"));
    for (weight, reason) in [of("eu", "lon"), of("eu", "ams")] {
        assert!(weight > 0 && reason.starts_with("capacity 4000"), "{weight} {reason}");
    }
    assert_eq!(all["routers"][0]["phase"], "established");
    assert_eq!((&all["drain_node"]["state"], &all["drain_pop"]["state"]), (&"off".into(), &"off".into()));

    let text = ask(node, &["routes"]).await;
    assert_eq!(text.code, DONE, "{text:?}");
    for line in [
        "192.0.2.0/24  med 7 prepends 0 pref 100 64512:1 64512:1:2",
        "    announced; override: 0 prepends, MED 7",
        "2001:db8:100::/48  med 0 prepends 0 pref 100 64512:1 64512:1:2",
        "decided by lon-1 for the PoP,",
        "established, advertised 2",
        "pop     eu/lon healthy, announced, 1 nodes, capacity 4000,",
        "pop     eu/ams healthy, announced, 1 nodes, capacity 4000,",
        "dns     ap/tyo weight 0: dead",
    ] {
        assert!(text.stdout.contains(line), "{line:?} is not in\n{}", text.stdout);
    }
    let json = ask(node, &["routes", "--json"]).await;
    let json: Value = serde_json::from_str(&json.stdout).expect("--json prints JSON");
    assert_eq!((&json["adverts"], &json["node"]), (&all["adverts"], &all["node"]));

    let document = node.admin_json("/v1/openapi.json").await;
    let listed = &document["paths"]["/v1/routes"]["get"]["responses"]["200"];
    let schema = listed["content"]["application/json"]["schema"]["$ref"].as_str().expect("a schema");
    let name = schema.trim_start_matches("#/components/schemas/");
    let known = document["components"]["schemas"][name]["properties"].as_object().expect("properties");
    for key in all.as_object().expect("an object").keys() {
        assert!(known.contains_key(key), "{key} is not in the document of the API");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_anycast_reports_no_routes_and_drains_by_its_readiness() {
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let node = Node::before(&origin).await;
    let all = node.admin_json("/v1/routes").await;
    assert_eq!((&all["node"], &all["adverts"]), (&"test-1".into(), &Value::Array(Vec::new())));
    let text = ask(&node, &["routes"]).await;
    assert_eq!(text.code, DONE);
    assert!(text.stdout.contains("test-1 announces no prefixes"), "{text:?}");

    let pop = ask(&node, &["drain", "--pop"]).await;
    assert_eq!(pop.code, FAILED);
    assert!(pop.stderr.contains("no [anycast]"), "{pop:?}");
    node.admin_get("/readyz").await.expect_status(200);
    let waited = ask(&node, &["drain", "--wait"]).await;
    assert_eq!(waited.code, DONE, "{waited:?}");
    assert!(node.admin_get("/readyz").await.expect_status(503).text().contains("draining"));
    node.get("/a").await.expect_status(200);
    let undrained = ask(&node, &["undrain"]).await;
    assert_eq!((undrained.code, undrained.stdout.trim()), (DONE, "the node is ready for clients"));
    node.admin_get("/readyz").await.expect_status(200);
    for guard in ["--bird", "--exabgp"] {
        assert_eq!(ask(&node, &["routes", guard]).await.code, USAGE, "{guard} wants a configuration");
    }
}
