//! What rules and keys make of origins, through any node of a mesh.

use std::collections::BTreeSet;

use starling_tests::{Mesh, Received, Reply, Request, Response, TestOrigin, content, until};

const NODES: [&str; 3] = ["lon-1", "lon-2", "ams-1"];

/// The nodes take a client's address from `X-Forwarded-For`.
async fn mesh(keys: &str) -> Mesh {
    let toml = format!(
        "[node]\ntrusted_proxies = ['127.0.0.1']\n[log]\naccess = 'full'\n\
         [[services]]\nname = 'site'\nhosts = ['*']\n{keys}\n"
    );
    let mesh = Mesh::builder().toml(&toml).patient().pop("eu", "lon", 2).pop("eu", "ams", 1).start().await;
    mesh.led("eu", 3).await;
    mesh.converged().await;
    mesh
}

async fn at_each(mesh: &Mesh, request: Request) -> Vec<Response> {
    let mut responses = Vec::new();
    for name in NODES {
        responses.push(mesh.node(name).send(request.clone().host("site.test")).await);
    }
    responses
}

async fn assert_each_gets(mesh: &Mesh, request: Request, status: u16, text: &str) {
    for response in at_each(mesh, request.clone()).await {
        assert_eq!((response.status, &*response.text()), (status, text), "{}", request.line());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_on_the_response_asks_other_origins_or_another_path() {
    let has = |files: &'static [&str], name: &'static str| {
        move |request: &Received| match files.contains(&request.path()) {
            true => Reply::cacheable(format!("{name} {}", request.target)),
            false => Reply::new(404).header("cache-control", "max-age=600").body(name),
        }
    };
    let first = TestOrigin::start(has(&["/pool/a", "/app/index.html", "/secret"], "first")).await;
    let second = TestOrigin::start(has(&["/pool/a", "/pool/b"], "second")).await;
    let mesh = mesh(&format!(
        r#"origins = [{:?}]
        rules = [
            {{ when = 'http.request.uri.path eq "/secret"', basic_auth.users = ["a:{{SHA}}hvfkN/qlp/zhXR3cuerq6jd2Z7g="] }},
            {{ when = 'http.response.code eq 404 and path_starts_with("/pool/")', origins = [{:?}] }},
            {{ when = 'http.response.code eq 404 and path_starts_with("/app/")', rewrite = "/app/index.html" }},
            {{ when = 'http.response.code eq 404 and path_starts_with("/leak")', rewrite = "/secret" }},
        ]"#,
        first.url(),
        second.url()
    ))
    .await;

    // The second round has hits.
    for _ in 0..2 {
        assert_each_gets(&mesh, Request::get("/pool/a"), 200, "first /pool/a").await;
        assert_each_gets(&mesh, Request::get("/pool/b"), 200, "second /pool/b").await;
        assert_each_gets(&mesh, Request::get("/pool/c"), 404, "second").await;
        assert_each_gets(&mesh, Request::get("/app/users/7"), 200, "first /app/index.html").await;
        assert_each_gets(&mesh, Request::get("/other"), 404, "first").await;
        assert!(at_each(&mesh, Request::get("/leak")).await.iter().all(|response| response.status == 401));
    }
    assert_eq!([first.count("/pool/b"), second.count("/pool/b"), second.count("/pool/a")], [1, 1, 0]);
    assert_each_gets(&mesh, Request::new("POST", "/pool/b").body("x"), 404, "first").await;

    mesh.node("ams-1").purge(serde_json::json!({"urls": ["http://site.test/pool/b"]})).await;
    assert_each_gets(&mesh, Request::get("/pool/b"), 200, "second /pool/b").await;
    assert_eq!(second.count("/pool/b"), 2);

    let has_peers_hit =
        |line: &str| line.contains(r#""cache":"miss""#) && line.contains(r#""mesh_cache":"hit""#);
    until("a log names a peer's hit", async || {
        let logs = String::from_iter(mesh.running().map(|node| node.stdout()));
        logs.lines().any(has_peers_hit).then_some(()).ok_or(logs)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_post_and_a_preflight_are_cached_by_what_they_ask() {
    let origin = TestOrigin::start(|request| {
        let (body, asked) =
            (String::from_utf8_lossy(&request.body), request.joined("access-control-request-method"));
        match &*body {
            "private" => Reply::new(200).header("cache-control", "private").body("own"),
            _ => Reply::cacheable(format!("{} {body:.9}{asked}", request.method)),
        }
    })
    .await;
    let rule = r#"{ when = 'http.request.uri.path eq "/graphql"', cache_methods = ["POST", "OPTIONS"] }"#;
    let mesh = mesh(&format!("origins = [{:?}]\nrules = [{rule}]", origin.url())).await;
    let post = |body: &str| Request::new("POST", "/graphql").body(body.to_owned());
    let preflight =
        |method| Request::new("OPTIONS", "/graphql").header("access-control-request-method", method);

    let cached = [
        (post("a"), "POST a"),
        (post("b"), "POST b"),
        (post("a").header("content-type", "text/plain"), "POST a"),
        (preflight("PUT"), "OPTIONS PUT"),
        (preflight("DELETE"), "OPTIONS DELETE"),
        (Request::get("/graphql"), "GET "),
    ];
    for (request, text) in cached.iter().chain(&cached) {
        assert_each_gets(&mesh, request.clone(), 200, text).await;
    }
    assert_eq!(origin.total(), cached.len());

    mesh.node("lon-1").purge(serde_json::json!({"urls": ["http://site.test/graphql"]})).await;
    assert_each_gets(&mesh, post("a"), 200, "POST a").await;
    assert_eq!(origin.total(), cached.len() + 1);

    let elsewhere = Request::new("POST", "/other").body("a");
    for (request, text) in
        [(post("private"), "own"), (post(&"x".repeat(70_000)), "POST xxxxxxxxx"), (elsewhere, "POST a")]
    {
        let before = origin.total();
        assert_each_gets(&mesh, request, 200, text).await;
        assert_eq!(origin.total() - before, NODES.len(), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_visitor_stays_at_one_origin_and_failed_logins_count_by_a_field() {
    let named = |name: &'static str| {
        move |request: &Received| match request.target.ends_with("wrong") {
            true => Reply::new(200).header("x-login-failed", "1"),
            false => Reply::new(200).body(name),
        }
    };
    let origins = [TestOrigin::start(named("a")).await, TestOrigin::start(named("b")).await];
    let mesh = mesh(&format!(
        r#"origins = {:?}
        origin.sticky = "address"
        [[services.rules]]
        when = 'http.request.uri.path eq "/login" and has_key(http.response.headers, "x-login-failed")'
        limit = {{ requests = 3, per = "1h" }}"#,
        origins.each_ref().map(TestOrigin::url)
    ))
    .await;
    let post = |target, visitor: u8| {
        Request::new("POST", target).header("x-forwarded-for", &format!("192.0.2.{visitor}")).body("x")
    };

    let mut used = BTreeSet::new();
    for visitor in 0..30 {
        let own =
            BTreeSet::from_iter(at_each(&mesh, post("/login", visitor)).await.iter().map(Response::text));
        assert_eq!(own.len(), 1);
        used.extend(own);
    }
    assert_eq!(used, BTreeSet::from(["a", "b"].map(str::to_owned)));

    let status = async |target, visitor| mesh.node("lon-1").send(post(target, visitor)).await.status;
    for _ in 0..3 {
        assert_eq!([status("/login", 1).await, status("/login?wrong", 1).await], [200, 200]);
    }
    until("the failures are counted", async || {
        Some(status("/login", 1).await).filter(|status| *status == 429).ok_or("admitted".to_owned())
    })
    .await;
    assert_eq!([status("/login", 2).await, status("/other?wrong", 1).await], [200, 200]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_with_a_weak_tag_is_stored_and_never_joined() {
    let video = content(1, 300_000);
    let file = video.clone();
    let origin = TestOrigin::start(move |request| Reply::file(request, file.clone(), "W/\"a\"")).await;
    let mesh = mesh(&format!("origins = [{:?}]", origin.url())).await;
    for (range, part, fetches) in [
        ("0-65535", 0..65_536, 1),
        ("0-65535", 0..65_536, 1),
        ("60000-69999", 60_000..70_000, 2),
        ("0-", 0..300_000, 3),
    ] {
        for response in
            at_each(&mesh, Request::get("/video").header("range", &format!("bytes={range}"))).await
        {
            assert!(response.body == video.slice(part.clone()), "{range}: {:?}", response.headers);
        }
        assert_eq!(origin.total(), fetches, "{range}");
    }
}
