//! The API calls and commands of the first release keep working in their released spelling.

use serde_json::json;
use starling_tests::Reply;

use super::*;

const SERVICE: &str = r#"{"name": "shop", "hosts": ["shop.test"], "origins": ["ORIGIN"]}"#;
const PURGE: &str = r#"{"service": "shop", "urls": ["shop.test/a"], "tags": ["t"], "hosts": ["shop.test"],
    "prefixes": ["shop.test/b/"], "all": false, "soft": true, "wait": "applied", "timeout_ms": 9000, "idempotency_key": "k"}"#;
const DRAIN: &str = r#"{"pop": false, "force": true}"#;

/// A request, its body, and fields that its response must have.
const CALLS: &[(&str, &str, &str)] = &[
    ("GET /v1/openapi.json", "", "components/schemas/Status components/schemas/Receipt"),
    ("GET /v1/status", "", "node region pop version uptime_ms ready draining versions mesh group problems"),
    ("GET /v1/status", "", "caught_up fence_valid fence_remaining_ms cache/hits store/purge_selectors"),
    ("GET /v1/peers", "", "id peers/0/status peers/0/passed_over peers/0/heard_ms_ago peers/0/self"),
    ("GET /v1/ring?url=a.test/", "", "previous key owner replicas nodes/0/share_permille"),
    ("GET /v1/routes", "", "decider decided_ago_ms notes drain_node/state drain_pop weights/pops"),
    ("GET /v1/routes", "", "pops/0/takers pops/0/wants_drain pops/0/pressure routers/0/phase"),
    ("GET /v1/routes/adverts", "", "0/prefix 0/attributes 0/reason"),
    ("POST /v1/services", SERVICE, "name id problem"),
    ("PUT /v1/services/shop", SERVICE, "name id problem"),
    ("GET /v1/services/shop", "", "name hosts origins source definition problem"),
    ("POST /v1/warm", r#"{"urls": ["shop.test/a"]}"#, "results/0/cache results/0/body_bytes"),
    ("POST /v1/purge", PURGE, "id committed_at complete fenced applied/0/after_ms missing"),
    ("GET /v1/purges", "", "purges/0/id"),
    ("POST /v1/drain", DRAIN, "draining state notes"),
    ("POST /v1/undrain", DRAIN, "draining state notes"),
];

const COMMANDS: &[&str] = &[
    "status --json",
    "peers",
    "ring http://shop.test/a",
    "routes",
    "warm http://shop.test/a",
    "purge --url shop.test/a --tag t --host shop.test --prefix shop.test/b/ --soft --wait committed",
    "purge --all --service shop --wait fenced --timeout 20s --idempotency-key k",
    "receipts",
    "receipts ID --wait applied --timeout 9s",
    "services",
    "services show shop",
    "services delete shop",
    "undrain --pop",
];

#[tokio::test(flavor = "multi_thread")]
async fn released_calls_and_commands_keep_working() {
    let origin = TestOrigin::start(|_| Reply::cacheable("x")).await;
    let router = Router::start(64500).await;
    let node =
        Node::builder().toml(anycast("") + &bgp(&router)).args(&["--origin", &origin.url()]).start().await;
    let report = routes(&node, "that it announces", |routes| {
        routes["pops"][0]["fitness"] == "well" && routes["routers"][0]["told"] == json!([PREFIX, PREFIX_V6])
    })
    .await;
    assert_eq!(report["pops"][0]["health"], "healthy");
    for (call, body, fields) in CALLS {
        let (method, target) = call.split_once(' ').expect("a method and a target");
        let request = Request::new(method, target)
            .header("content-type", "application/json")
            .body(body.replace("ORIGIN", &origin.url()));
        let response = try_send(node.admin(), request).await.expect("the node answers");
        let answer: Value = serde_json::from_slice(&response.body).expect("the answer is JSON");
        for field in fields.split(' ') {
            assert!(answer.pointer(&format!("/{field}")).is_some(), "{call} lacks {field}: {answer}");
        }
    }
    let purges = node.admin_json("/v1/purges").await;
    for command in COMMANDS {
        let command = command.replace("ID", purges["purges"][0]["id"].as_str().expect("an id"));
        let output = ask(&node, &command.split(' ').collect::<Vec<_>>()).await;
        assert_eq!(output.code, DONE, "{command}: {output:?}");
    }
}
