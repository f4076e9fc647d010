//! `[tracing]`, and the request id.

use starling_tests::{Mesh, Request};

use super::*;

const TRACE: &str = "11112222333344445555666677778888";
const PARENT: &str = "aaaabbbbccccdddd";

fn spans(collector: &TestOrigin) -> Vec<Value> {
    let exports = collector.requests().into_iter().filter(|export| export.target == "/v1/traces");
    exports
        .flat_map(|export| {
            json(export.body)["resourceSpans"][0]["scopeSpans"][0]["spans"].as_array().unwrap().clone()
        })
        .collect()
}

fn attribute<'a>(span: &'a Value, key: &str) -> &'a str {
    let found = span["attributes"].as_array().unwrap().iter().find(|one| one["key"] == key);
    let value = &found.unwrap_or_else(|| panic!("{key} is not in {span}"))["value"];
    value["stringValue"].as_str().or(value["intValue"].as_str()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_id_and_one_trace_lead_from_the_client_through_the_mesh_to_the_origin() {
    let (origin, collector) = (origin().await, receiver(200).await);
    let toml = format!(
        "[log]\naccess = 'full'\naccess_peers = true\n[tracing]\nurl = '{}'\nsample_percent = 0\n",
        collector.url()
    );
    let mesh = Mesh::builder().pop("eu", "lon", 2).patient().toml(&toml).origin(origin.url()).start().await;
    // A shield asks the origin itself, so the client goes to the other node.
    let owner = mesh.led("eu", 1).await;
    let edge = mesh.node(&mesh.others_of_pop(&owner)[0]);
    mesh.converged().await;
    let ask = async |path: &str, flags: &str| {
        let target = mesh.target_owned_by(&owner, "shop.test", path).await;
        let parent = format!("00-{TRACE}-{PARENT}-{flags}");
        let fields = [
            ("host", "shop.test"),
            ("traceparent", &parent),
            ("tracestate", "a=b"),
            ("starling-debug", "1"),
            ("starling-request-id", "1"),
        ];
        (edge.get_with(&target, &fields).await, origin.last(&target).unwrap())
    };
    let (_, unsampled) = ask("/unsampled", "00").await;
    assert_eq!(unsampled.joined("traceparent"), format!("00-{TRACE}-{PARENT}-00"));

    let (response, asked) = ask("/sampled", "01").await;
    let id = asked.joined("starling-request-id");
    assert!(response.joined("starling-debug").ends_with(&format!("; request_id={id}; trace_id={TRACE}")));
    for node in mesh.running() {
        let logged = async || node.stdout().lines().filter(|line| line.contains(&id)).map(json).collect();
        let line = &at_least(1, logged).await[0];
        assert!(line["trace_id"] == TRACE && line["status"] == 200 && line["whole"] == true, "{line}");
    }
    let hops = response.joined("cache-status").split(',').count();
    let spans = at_least(hops + 1, async || spans(&collector)).await;
    let child =
        |parent: &str| spans.iter().find(|span| span["parentSpanId"] == parent && span["traceId"] == TRACE);
    let chain: Vec<_> =
        std::iter::successors(child(PARENT), |span| child(span["spanId"].as_str()?)).collect();
    assert!(hops >= 2 && chain.len() == spans.len(), "{spans:#?}");
    assert_eq!([0, 1].map(|hop| attribute(chain[hop], "starling.hop")), ["client", "owner"]);
    assert_eq!(attribute(chain[1], "starling.request_id"), id);
    assert_eq!(
        asked.joined("traceparent"),
        format!("00-{TRACE}-{}-01", chain[hops]["spanId"].as_str().unwrap())
    );
    assert_eq!(asked.joined("tracestate"), "a=b");
}

#[tokio::test]
async fn hits_and_failures_are_traced_once_a_reload_asks_for_it() {
    let (origin, down, collector) = (origin().await, receiver(503).await, receiver(200).await);
    let node = Node::builder().origin(origin.url()).toml("").start().await;
    node.get("/page?signature").await;
    assert_eq!(origin.requests()[0].header("traceparent"), None);
    let toml =
        |collector: &TestOrigin| format!("[tracing]\nurl = '{}'\nsample_percent = 100\n", collector.url());
    reload(&node, &toml(&down)).await;
    let mut connection = node.connect().await;
    connection.send(&Request::get("/page?signature")).await.unwrap();
    connection
        .send(&Request::new("POST", "/broken").header("traceparent", "wrong").header("tracestate", "a=b"))
        .await
        .unwrap();
    problem(&node, "[tracing]").await;
    reload(&node, &toml(&collector)).await;

    let [hit, fetch, failed] = &at_least(3, async || spans(&collector)).await[..] else { panic!("too many") };
    assert_eq!(["starling.cache", "url.path"].map(|key| attribute(hit, key)), ["hit", "/page"]);
    assert!(hit["parentSpanId"].is_null() && hit["status"].is_null() && hit["kind"] == 2, "{hit}");
    assert!(fetch["kind"] == 3 && fetch["parentSpanId"] == failed["spanId"] && failed["status"]["code"] == 2);
    let asked = origin.last("/broken").unwrap();
    assert!(asked.joined("traceparent").contains(failed["traceId"].as_str().unwrap()));
    assert_eq!(asked.header("tracestate"), None);
}
