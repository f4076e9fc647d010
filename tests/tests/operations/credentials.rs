//! The guards for tokens and client certificates before real clients, and the secrets in URLs.

use std::{fs, path::Path};

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::prelude::*;
use serde_json::json;
use starling_tests::{
    Mesh, Node, Reply, Request, Response, TestCa, TestOrigin, free_port, require, send, until,
};

use crate::analytics::browser::{Browser, run_script};

/// `/me` repeats who the node says that the visitor is, and claims to be public all the same.
async fn origin() -> TestOrigin {
    TestOrigin::start(|request| {
        let names = [
            "x-user",
            "client-cert",
            "client_cert",
            "client-cert-chain",
            "starling-client-chain",
            "starling-claims",
        ];
        let identity = names.map(|name| request.joined(name)).concat();
        let body = if request.path().ends_with("/me") { identity } else { "the same for all".to_owned() };
        Reply::new(200)
            .header("cache-control", "public, max-age=600")
            .header("content-type", "text/plain")
            .body(body)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tokens_of_jose_and_of_a_provider_pass_and_no_others() {
    let origin = origin().await;
    let mesh =
        Mesh::builder().pop("eu", "lon", 2).patient().origin("http://127.0.0.1:1").token(TOKEN).start().await;
    mesh.led("eu", 1).await;
    mesh.converged().await;
    let nodes = ["lon-1", "lon-2"].map(|name| format!("http://{}", mesh.http_address(name)));
    let admin = mesh.node("lon-1").admin_url();
    run_script(
        "tokens.js",
        &json!({ "admin": admin, "token": TOKEN, "nodes": nodes, "origin": origin.url() }),
    )
    .await;
}

const TOKEN: &str = "the-token-of-the-administrator";

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_and_curl_pass_only_with_a_client_certificate() {
    ["curl", "nss_tools", "openssl"].into_iter().for_each(require);
    let (browser, origin, ca) = (Browser::find(), origin().await, TestCa::new());
    let dir = tempfile::tempdir().expect("a directory");
    let files = ca.issue(dir.path(), "node", &["shop.test", "staff.shop.test"]);
    let authority = dir.path().join("node-ca.pem");
    fs::write(&authority, ca.pem()).expect("the file can be written");
    // HTTP/3 needs the UDP port of the same number.
    let https = format!("--https=127.0.0.1:{}", free_port());
    let tls = [&*https, "--cert", files.cert.to_str().unwrap(), "--key", files.key.to_str().unwrap()];
    let node = Node::builder().origin("http://127.0.0.1:1").token(TOKEN).args(&tls).start().await;
    let given = json!({
        "admin": node.admin_url(), "token": TOKEN, "nodes": [format!("http://{}", node.http())], "port": node.https().port(),
        "origin": origin.url(), "dir": dir.path(), "authority": authority, "certificate": files.cert,
    });
    browser.play("client-certificates.js", &given).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_has_the_keys_before_the_first_token_and_after_a_restart_without_their_issuer() {
    let (origin, key) = (origin().await, Ed25519KeyPair::generate().unwrap());
    let keys = json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": BASE64_URL_SAFE_NO_PAD.encode(key.public_key()) }] });
    let issuer = TestOrigin::start(move |_| Reply::new(200).body(keys.to_string())).await;
    let toml = format!(
        "[[services]]\nname = 'api'\nhosts = ['*']\norigins = ['{}']\nrules = [{{ jwt = {{ issuer = 'id', audience = 'api', keys_url = '{}/keys' }} }}]",
        origin.url(),
        issuer.url()
    );
    let mut node = Node::builder().toml(toml).start().await;
    let kept = node.data().join("token-keys");
    let is_kept = |file: std::io::Result<fs::DirEntry>| {
        file.is_ok_and(|file| file.path().extension().is_some_and(|end| end == "json"))
    };
    until("the keys are kept", async || {
        let mut files = fs::read_dir(&kept).map_err(|error| error.to_string())?;
        files.any(is_kept).then_some(()).ok_or_else(|| "no file".to_owned())
    })
    .await;
    issuer.answer(|_| Reply::new(503));
    node.restart().await;

    let parts = [json!({ "alg": "Ed25519" }), json!({ "iss": "id", "aud": "api", "exp": 9_999_999_999_u64 })];
    let signed = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let token = format!("Bearer {signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(key.sign(signed.as_bytes())));
    node.get_with("/", &[("authorization", &token)]).await.expect_status(200);
    node.metric_is("starling_problems", &[("code", "TokenKeysUnavailable")], 1.0).await;
}

/// The names of the files below `dir` that hold this text.
fn files_with(dir: &Path, text: &str) -> Vec<String> {
    let mut found = Vec::new();
    for path in fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
        if path.is_dir() {
            found.extend(files_with(&path, text));
        } else if path.is_file()
            && String::from_utf8_lossy(&fs::read(&path).unwrap_or_default()).contains(text)
        {
            found.push(path.display().to_string());
        }
    }
    found
}

const CANARY: &str = "c4n4ry";

async fn visit(node: &Node, method: &str, target: &str) -> Response {
    node.send(Request::new(method, target).host("api.test").body("")).await
}

/// Requests a target until this node has it from a cache.
async fn fill(node: &Node, target: &str) {
    until(&format!("{target} is cached"), async || {
        let status = visit(node, "GET", target).await.joined("cache-status");
        if status.contains("; hit") { Ok(()) } else { Err(status) }
    })
    .await;
}

/// Waits until the purge log has a purge of a URL with this path.
async fn logged(node: &Node, path: &str) {
    until(&format!("a purge of {path} is logged"), async || {
        let purges = node.admin_get("/v1/mesh/purges").await.text();
        if purges.contains(&format!("url api.test{path}?")) { Ok(()) } else { Err(purges) }
    })
    .await;
}

/// Ends cached URLs with this query in each way that reaches the purge log. `name` makes their paths unique.
async fn purge_in_each_way(node: &Node, name: &str, query: &str, origin: &TestOrigin, cdn: &TestOrigin) {
    for way in ["write", "api", "method"] {
        let path = format!("/public/{way}/{name}");
        let target = format!("{path}?{query}");
        let neighbour = format!("{target}2");
        fill(node, &target).await;
        fill(node, &neighbour).await;
        match way {
            "write" => _ = visit(node, "PUT", &target).await.expect_status(200),
            "method" => _ = visit(node, "PURGE", &target).await.expect_status(200),
            _ => {
                let receipt = node.purge(json!({ "urls": [format!("http://api.test{target}")] })).await;
                assert!(!receipt.to_string().contains(CANARY), "{receipt}");
            }
        }
        logged(node, &path).await;

        for (target, is_purged) in [(&target, true), (&neighbour, false)] {
            let before = origin.total();
            visit(node, "GET", target).await.expect_status(200);
            assert_eq!(origin.total() > before, is_purged, "{target}");
        }
        if way != "write" {
            until("the other CDN has the whole URL", async || {
                let sent = bodies(cdn);
                if sent.contains(&format!("\"https://api.test{target}\"")) { Ok(()) } else { Err(sent) }
            })
            .await;
        }
    }

    let path = format!("/withdrawn/{name}");
    visit(node, "GET", &format!("{path}?{query}")).await.expect_status(200);
    visit(node, "GET", &format!("{path}?{query}")).await.expect_status(403);
    logged(node, &path).await;
}

fn bodies(receiver: &TestOrigin) -> String {
    receiver.requests().iter().map(|request| String::from_utf8_lossy(&request.body).into_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_in_a_query_reaches_the_origin_and_no_log_answer_or_shipped_line() {
    require("crs");
    let origin = TestOrigin::start(|request| match request.path() {
        "/public" | "/keyed" => Reply::cacheable("public"),
        path if path.starts_with("/public/") => Reply::cacheable("public"),
        path if path.starts_with("/withdrawn/") && request.header("if-none-match").is_some() => {
            Reply::new(403)
        }
        path if path.starts_with("/withdrawn/") => Reply::new(200)
            .header("cache-control", "max-age=60, stale-while-revalidate=0, stale-if-error=600")
            .header("age", "60")
            .header("etag", "\"1\""),
        "/failing" => Reply::new(500),
        "/moved" => Reply::new(302).header("location", &request.target.replace("moved", "private")),
        _ => Reply::new(200).header("cache-control", "private"),
    })
    .await;
    let (collector, logs) = (TestOrigin::start(|_| Reply::new(200)).await, tempfile::tempdir().unwrap());
    // The other CDN rejects each purge, and repeats its URLs.
    let cdn = TestOrigin::start(|request| Reply::new(400).body(request.body.clone())).await;
    let toml = format!(
        "[[logs]]\nname = 'all'\nurl = '{collector}/logs'\ngzip = false\nflush = '100ms'\n\
         [[purge_forward]]\napi = 'cloudflare'\nservice = 'api'\nid = '7'\nurl = '{cdn}'\ntoken = 'of-the-cdn'\n\
         [[services]]\nname = 'api'\nhosts = ['api.test']\norigins = ['{}']\nmasked_parameters_extra = ['sid']\n\
         purge_from = ['127.0.0.0/8']\n\
         waf = {{ rules = '/usr/share/modsecurity-crs', mode = 'detect' }}\n\
         rules = [{{ when = 'http.request.uri.path eq \"/keyed\"', query_allow = [], key = ['http.request.uri.query'] }}]\n",
        origin.url(),
        collector = collector.url(),
        cdn = cdn.url(),
    );
    let mut mesh = Mesh::builder()
        .toml(&toml)
        .pop("eu", "lon", 2)
        .patient()
        .args(&["--log-level", "starling=debug,info"]);
    for name in ["lon-1", "lon-2"] {
        let file = logs.path().join(name);
        mesh = mesh
            .toml_of(name, &format!("[log]\naccess = 'full'\naccess_peers = true\naccess_file = {file:?}\n"));
    }
    let mesh = mesh.start().await;
    mesh.led("eu", 1).await;
    // A node takes this key once it knows that the other one runs this release, and so understands hidden URLs.
    for node in mesh.running() {
        let definition = format!("hosts = ['{}.test']\nbucket = true\nmasked_parameters = []", node.name());
        let put = Request::new("PUT", &format!("/v1/services/{}", node.name()));
        send(node.admin(), put.header("content-type", "application/toml").body(definition))
            .await
            .expect_status(201);
    }
    mesh.converged().await;

    // Nodes note their stored URLs from the first write on. That one needs no purge if it has removed the only copy itself.
    visit(mesh.node("lon-1"), "PUT", "/first").await.expect_status(200);
    for node in mesh.running() {
        for parameter in ["access_token", "sid"] {
            let name = format!("{}/{parameter}", node.name());
            purge_in_each_way(node, &name, &format!("{parameter}={CANARY}"), &origin, &cdn).await;
        }
    }

    let mut sent = 0;
    for node in mesh.running() {
        for query in ["access_token=*", "a=1&sid=*'%20or%201=1--", "next=%2F%3Fapi_key%3D*"] {
            for (method, path) in ["/public", "/keyed", "/private", "/failing", "/moved"]
                .map(|path| ("GET", path))
                .into_iter()
                .chain([("POST", "/form")])
            {
                let target = format!("{path}?{}", query.replace('*', CANARY));
                let referer = format!("https://api.test/?id_token={CANARY}");
                node.send(
                    Request::new(method, &target).host("api.test").header("referer", &referer).body(""),
                )
                .await;
                assert!(
                    origin
                        .requests()
                        .iter()
                        .any(|request| request.path() == path && request.target.contains(CANARY))
                );
                sent += 1;
            }
        }
        node.send(Request::new("GET", &format!("/?token={CANARY}")).host("unknown.test")).await;
    }
    until("all lines are shipped", async || {
        let lines = bodies(&collector)
            .lines()
            .filter(|line| line.contains("id_token=") && !line.contains("\"hop\":\""))
            .count();
        (lines >= sent).then_some(()).ok_or_else(|| format!("{lines} of {sent}"))
    })
    .await;
    assert!(!bodies(&collector).contains(CANARY));

    for node in mesh.running() {
        let document = node.admin_json("/v1/openapi.json").await;
        let paths =
            document["paths"].as_object().unwrap().iter().filter(|(_, methods)| methods["get"].is_object());
        // The live log never ends.
        for (path, _) in paths.filter(|(path, _)| *path != "/v1/logs") {
            let path = path.replace("{name}", "api").replace("{service}", "api").replace(['{', '}'], "");
            assert!(!node.admin_get(&path).await.text().contains(CANARY), "{path}");
        }
        assert!(node.admin_get("/v1/requests").await.text().contains("sid=REDACTED"));
        assert!(node.admin_get("/v1/audit").await.text().contains("/sid?sid=..."));
        assert!(node.admin_get("/v1/waf/matches").await.text().contains("ARGS:sid"));
        assert!(!(node.stdout() + &node.stderr()).contains(CANARY));
        assert_eq!(files_with(node.dir(), CANARY), [""; 0]);
    }
    assert_eq!(files_with(logs.path(), CANARY), [""; 0]);
    assert_eq!(files_with(logs.path(), "REDACTED").len(), 2);
}
