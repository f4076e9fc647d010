//! An admin listener without tokens is open to this machine, but not to the clients of a proxy on it.

use starling_tests::{Node, RawConn, Received, Reply, Request, TestOrigin, send, starling};

#[tokio::test]
async fn a_request_through_a_service_needs_a_token_whatever_the_service_removes() {
    let origin = TestOrigin::start(|_: &Received| Reply::cacheable("page")).await;
    let node = Node::before(&origin).await;
    let (admin, site) = (node.admin_url(), origin.url());
    let status = format!("{admin}/v1/status");
    let location = status.clone();
    origin.answer(move |_: &Received| Reply::new(302).header("location", &location));
    let published = format!("origins = ['{admin}']\norigin.host_header = '127.0.0.1'");
    let removed = ["via", "cdn-loop", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto"]
        .map(|name| format!("{{ remove = '{name}' }}"));
    let services = [
        ("plain", published.clone()),
        ("edited", format!("{published}\nrequest_headers = [{}]", removed.join(", "))),
        ("redirect", format!("origins = ['{site}']\norigin.follow_redirects = ['{}']", node.admin())),
        ("auth", format!("origins = ['{site}']\nrules = [{{ forward_auth.url = '{status}' }}]")),
    ];
    let text = services
        .each_ref()
        .map(|(name, keys)| format!("[[services]]\nname = '{name}'\nhosts = ['{name}']\n{keys}\n"));
    let proxy = Node::builder().toml(text.concat()).start().await;
    let mut statuses = Vec::new();
    for (host, _) in services {
        statuses.push(proxy.send(Request::get("/v1/status").host(host)).await.status);
    }
    assert_eq!(statuses, [401; 4]);

    let token = starling(&["tokens", "create", "ann", "--scope", "admin", "--admin", &admin]).await.stdout;
    let request = || Request::get("/v1/status").host("plain");
    proxy
        .send(request().header("authorization", &format!("Bearer {}", token.trim())))
        .await
        .expect_status(200);
    proxy.send(request()).await.expect_status(401);
    for public in ["/", "/healthz"] {
        proxy.send(Request::get(public).host("plain")).await.expect_status(200);
    }
}

#[tokio::test]
async fn a_request_through_another_proxy_needs_a_token_in_every_api() {
    let service = "[[services]]\nname = 'site'\nhosts = ['a.test']\nbucket = {}";
    let node = Node::builder().toml(service).start().await;
    let date = node.admin_get("/healthz").await.joined("date");
    let date: Vec<_> = date.split([' ', ':']).collect();
    let month = "JanFebMarAprMayJunJulAugSepOctNovDec".find(date[2]).expect("a month") / 3 + 1;
    let day = format!("{}{month:02}{}", date[3], date[1]);
    let s3 = format!(
        "AWS4-HMAC-SHA256 Credential=any/{day}/us-east-1/s3/aws4_request, SignedHeaders=host;x-amz-date, Signature=00"
    );
    for request in [
        Request::get("/v1/status"),
        Request::new("POST", "/service/site/purge_all"),
        Request::new("POST", "/client/v4/zones/site/purge_cache").body(r#"{"purge_everything":true}"#),
        Request::new("POST", "/ccu/v3/delete/url/production").body(r#"{"objects":["http://a.test/"]}"#),
        Request::get("/site?list-type=2")
            .header("authorization", &s3)
            .header("x-amz-content-sha256", "UNSIGNED-PAYLOAD")
            .header("x-amz-date", &format!("{day}T{}Z", date[4..7].concat())),
    ] {
        let local = send(node.admin(), request.clone()).await;
        assert!(local.status < 300, "{}: {}", request.line(), local.text());
        for field in ["via", "forwarded", "x-forwarded-for", "x-forwarded-proto", "x-real-ip"] {
            let status = send(node.admin(), request.clone().header(field, "1")).await.status;
            assert!(matches!(status, 401 | 403), "{} with {field}: {status}", request.line());
        }
    }
    let mut nginx = RawConn::connect(node.admin()).await.expect("it listens");
    nginx
        .write("GET /v1/status HTTP/1.0\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n")
        .await
        .expect("is sent");
    let answer = nginx.read_to_close(1 << 20).await.text();
    assert!(answer.contains(" 401 ") && answer.contains("starling tokens create"), "{answer}");
}
