//! The purge APIs of other CDNs, with the requests and answers that were recorded from their clients.

use super::*;

const ZONE: &str = "/client/v4/zones/shop/purge_cache";

impl Node {
    /// Takes the only purge since the last call.
    fn purged(&self) -> Option<(String, Vec<Selector>, Mode)> {
        let mut purges = self.purges.lock();
        assert!(purges.len() <= 1, "{purges:?}");
        purges.pop().map(|purge| (purge.service, purge.selectors, purge.mode))
    }
}

fn url(url: &str) -> Selector {
    Selector::Url(url.to_owned())
}

fn tag(tag: &str) -> Selector {
    Selector::Tag(tag.to_owned())
}

fn prefix(prefix: &str) -> Selector {
    Selector::Prefix(prefix.to_owned())
}

fn of(service: &str, selectors: Vec<Selector>, mode: Mode) -> Option<(String, Vec<Selector>, Mode)> {
    Some((service.to_owned(), selectors, mode))
}

#[tokio::test]
async fn cloudflare_purges_what_a_body_names() {
    let node = Node::start(vec![]).await;
    let variant = json!({"url": "https://shop.example/b", "headers": {"CF-Device-Type": "mobile"}});
    for (body, selectors) in [
        (
            json!({"files": ["https://shop.example/a?q=1", variant]}),
            vec![url("shop.example/a?q=1"), url("shop.example/b")],
        ),
        (json!({"tags": ["t1"]}), vec![tag("t1")]),
        (json!({"hosts": ["www.shop.example"]}), vec![Selector::Host("www.shop.example".to_owned())]),
        (json!({"prefixes": ["shop.example/img"]}), vec![prefix("shop.example/img")]),
        (json!({"purge_everything": true}), vec![Selector::Service]),
    ] {
        for (method, path, mode) in [
            ("POST", ZONE, Mode::Hard),
            ("DELETE", ZONE, Mode::Hard),
            ("POST", "/client/v4/zones/shop.example/invalidate_cache", Mode::Soft),
        ] {
            let (status, answer) = node.send(method, path, &[], &body.to_string()).await;
            let expected = json!({"success": true, "errors": [], "messages": [], "result": {"id": KNOWN}});
            assert_eq!((status, answer), (StatusCode::OK, expected), "{method} {path} {body}");
            assert_eq!(node.purged(), of("shop", selectors.clone(), mode), "{method} {path} {body}");
        }
    }
    node.stop().await;
}

#[tokio::test]
async fn cloudflare_errors_use_cloudflare_codes() {
    let node = Node::start(vec![]).await;
    let none = "/client/v4/zones/023e105f4ecef8ad9ca31a8372d0c353/purge_cache";
    for (path, body, status, code) in [
        (ZONE, "", 400, 1012),
        (ZONE, "{}", 400, 1012),
        (ZONE, r#"{"purge_everything": false}"#, 400, 1012),
        (ZONE, r#"{"files": "https://shop.example/"}"#, 400, 1014),
        (ZONE, r#"{"files": ["https://other.example/"]}"#, 400, 400),
        (none, r#"{"purge_everything": true}"#, 404, 7003),
        ("/client/v4/zones/shop/dns_records", "{}", 404, 404),
        (ZONE, r#"{"tags": ["no-quorum"]}"#, 503, 503),
    ] {
        let (answered, answer) = node.send("POST", path, &[], body).await;
        let error = &answer["errors"][0];
        assert_eq!((answered.as_u16(), &error["code"]), (status, &json!(code)), "{path} {body}: {answer}");
        assert_eq!((&answer["success"], &answer["result"]), (&json!(false), &Value::Null), "{answer}");
        assert!(error["message"].is_string(), "{answer}");
    }
    node.stop().await;
}

#[tokio::test]
async fn cloudflare_finds_a_zone_by_the_name_of_its_site() {
    let node = Node::start(vec![token("ci", Scope::Purge, Some("shop"))]).await;
    let bearer = [("authorization", "Bearer ci")];
    let zones =
        async |query: &str| node.send("GET", &format!("/client/v4/zones{query}"), &bearer, "").await.1;
    let answer = zones("?name=shop.example").await;
    let zone = &answer["result"][0];
    assert_eq!((&zone["name"], &zone["status"]), (&json!("shop.example"), &json!("active")), "{answer}");
    assert_eq!(answer["result_info"]["total_count"], 1, "{answer}");
    let id = zone["id"].as_str().unwrap();
    assert_eq!(id.len(), 32);
    let everything = r#"{"purge_everything": true}"#;
    let (status, _) =
        node.send("POST", &format!("/client/v4/zones/{id}/purge_cache"), &bearer, everything).await;
    assert_eq!((status, node.purged()), (StatusCode::OK, of("shop", vec![Selector::Service], Mode::Hard)));
    assert_eq!(
        zones("?name=shop.example&page=2").await["result"],
        json!([]),
        "clients ask until there is none"
    );
    assert_eq!(zones("").await["result"].as_array().unwrap().len(), 1, "others' services are not told");
    assert_eq!(zones("?name=news.example").await["result"], json!([]));
    let (_, answer) = node.send("GET", "/client/v4/user/tokens/verify", &bearer, "").await;
    assert_eq!(answer["result"]["status"], "active");
    node.stop().await;
}

#[tokio::test]
async fn fastly_purges_keys_urls_and_all() {
    let node = Node::start(vec![]).await;
    let ok = json!({"status": "ok", "id": KNOWN});
    let soft = ("fastly-soft-purge", "1");
    let each = json!({"k1": KNOWN, "k2": KNOWN});
    for (path, fields, body, answer, purged) in [
        ("/service/shop/purge/k1", &[][..], "", &ok, of("shop", vec![tag("k1")], Mode::Hard)),
        ("/service/shop/purge/a/b%20c", &[soft], "", &ok, of("shop", vec![tag("a/b c")], Mode::Soft)),
        (
            "/service/shop/purge",
            &[("surrogate-key", "k1 k2")],
            "",
            &each,
            of("shop", vec![tag("k1"), tag("k2")], Mode::Hard),
        ),
        (
            "/service/shop/purge",
            &[soft],
            r#"{"surrogate_keys": ["k1", "k2"]}"#,
            &each,
            of("shop", vec![tag("k1"), tag("k2")], Mode::Soft),
        ),
        (
            "/service/shop/purge_all",
            &[soft],
            "",
            &json!({"status": "ok"}),
            of("shop", vec![Selector::Service], Mode::Hard),
        ),
        ("/purge/shop.example/a?x=1", &[], "", &ok, of("shop", vec![url("shop.example/a?x=1")], Mode::Hard)),
        (
            "/purge/https://shop.example/a//b?x=/1",
            &[soft],
            "",
            &ok,
            of("shop", vec![url("shop.example/a//b?x=/1")], Mode::Soft),
        ),
        ("/purge/shop.example%2Fa", &[], "", &ok, of("shop", vec![url("shop.example/a")], Mode::Hard)),
    ] {
        assert_eq!(node.send("POST", path, fields, body).await, (StatusCode::OK, answer.clone()), "{path}");
        assert_eq!(node.purged(), purged, "{path}");
    }
    let staging = [("fastly-purge-environment", "staging")];
    let (status, answer) = node.send("POST", "/service/shop/purge_all", &staging, "").await;
    assert_eq!((status, answer["msg"].is_string()), (StatusCode::BAD_REQUEST, true), "{answer}");
    let (status, answer) = node.send("POST", "/service/none/purge_all", &[], "").await;
    assert_eq!((status, answer["msg"].is_string()), (StatusCode::NOT_FOUND, true), "{answer}");
    assert_eq!(node.send("GET", "/service/search?name=shop", &[], "").await.1["name"], "shop");
    assert_eq!(node.purged(), None);
    node.stop().await;
}

fn batch(reference: &str, paths: &[&str]) -> String {
    let items: String = paths.iter().map(|path| format!("<Path>{path}</Path>")).collect();
    format!(
        "<InvalidationBatch xmlns=\"http://cloudfront.amazonaws.com/doc/2020-05-31/\"><Paths><Quantity>{}</Quantity>\
         <Items>{items}</Items></Paths><CallerReference>{reference}</CallerReference></InvalidationBatch>",
        paths.len()
    )
}

#[tokio::test]
async fn a_cloudfront_invalidation_follows_its_receipt_and_is_idempotent() {
    let node = Node::start(vec![]).await;
    let path = "/2020-05-31/distribution/E2NEWS/invalidation";
    let sent = batch("r1", &["/a*", "#tag"]);
    let purged = of("news", vec![tag("tag"), prefix("news.example/a")], Mode::Hard);
    for purged in [purged, None] {
        let (status, answer) = node.send("POST", path, &[], &sent).await;
        let answer = answer.as_str().unwrap();
        assert_eq!(status, StatusCode::CREATED, "{answer}");
        assert!(answer.contains("<Status>InProgress</Status>"), "a node is missing: {answer}");
        assert!(answer.contains("<Items><Path>/a*</Path><Path>#tag</Path></Items>"), "{answer}");
        assert_eq!(node.purged(), purged, "the same reference is the same invalidation");
    }
    let id = KNOWN.replace('/', "~");
    let (status, one) = node.send("GET", &format!("{path}/{id}"), &[], "").await;
    assert_eq!((status, one.as_str().unwrap().contains(&id)), (StatusCode::OK, true), "{one}");
    let (status, list) = node.send("GET", &format!("{path}?Marker=&MaxItems="), &[], "").await;
    assert_eq!((status, list.as_str().unwrap().contains(&id)), (StatusCode::OK, true), "{list}");
    let (_, rest) = node.send("GET", &format!("{path}?Marker={id}&MaxItems=1"), &[], "").await;
    assert!(rest.as_str().unwrap().contains("<Quantity>0</Quantity>"), "{rest}");
    for (method, path, body, status, code) in [
        ("POST", path, batch("r1", &["/b"]), 409, "InvalidationBatchAlreadyExists"),
        ("POST", path, batch("r2", &["b"]), 400, "InvalidArgument"),
        ("POST", path, String::new(), 400, "MissingBody"),
        (
            "POST",
            "/2020-05-31/distribution/none/invalidation",
            batch("r2", &["/b"]),
            404,
            "NoSuchDistribution",
        ),
        ("GET", &format!("{path}/eu~0a~43"), String::new(), 404, "NoSuchInvalidation"),
        ("GET", &format!("{path}/I2J0I21PCUYOIK"), String::new(), 404, "NoSuchInvalidation"),
    ] {
        let (answered, answer) = node.send(method, path, &[], &body).await;
        let answer = answer.as_str().unwrap();
        assert_eq!(answered.as_u16(), status, "{method} {path} {body}: {answer}");
        assert!(answer.contains(&format!("<Code>{code}</Code>")), "{method} {path} {body}: {answer}");
    }
    assert_eq!(node.purged(), None);
    node.stop().await;
}

#[tokio::test]
async fn akamai_invalidates_softly_and_deletes_hard() {
    let node = Node::start(vec![]).await;
    let objects = r#"{"objects": ["https://shop.example/x"]}"#;
    for (path, mode) in
        [("/ccu/v3/invalidate/url/production", Mode::Soft), ("/ccu/v3/delete/url", Mode::Hard)]
    {
        let (status, answer) = node.send("POST", path, &[], objects).await;
        assert_eq!((status, &answer["purgeId"]), (StatusCode::CREATED, &json!(KNOWN)), "{path}: {answer}");
        assert_eq!(node.purged(), of("shop", vec![url("shop.example/x")], mode), "{path}");
    }
    for (path, body, status) in [
        ("/ccu/v3/delete/cpcode/production", r#"{"objects": [1]}"#.to_owned(), 400),
        ("/ccu/v3/delete/url/staging", objects.to_owned(), 400),
        ("/ccu/v3/delete/url", " ".repeat(50_001), 413),
    ] {
        let (answered, answer) = node.send("POST", path, &[], &body).await;
        assert_eq!((answered.as_u16(), &answer["httpStatus"]), (status, &json!(status)), "{path}: {answer}");
    }
    assert_eq!(node.purged(), None);
    node.stop().await;
}

/// A browser's requests carry `Origin`.
#[tokio::test]
async fn a_web_page_purges_through_no_api() {
    let node = Node::start(vec![]).await;
    for (path, body) in [
        (ZONE, r#"{"purge_everything": true}"#),
        ("/service/shop/purge_all", ""),
        ("/purge/shop.example/a", ""),
        ("/2020-05-31/distribution/shop/invalidation", &batch("r1", &["/*"])),
        ("/ccu/v3/delete/url", r#"{"objects": ["https://shop.example/"]}"#),
    ] {
        for origin in ["https://evil.example", "null"] {
            let (status, answer) = node.send("POST", path, &[("origin", origin)], body).await;
            assert_eq!(status, StatusCode::FORBIDDEN, "{path} {origin}: {answer}");
        }
    }
    assert_eq!(node.purged(), None);
    node.stop().await;
}

#[tokio::test]
async fn a_token_is_good_for_the_same_services_through_every_api() {
    let tokens = vec![token("ci", Scope::Purge, Some("shop")), token("reader", Scope::Read, None)];
    let node = Node::start(tokens).await;
    let everything = r#"{"purge_everything": true}"#;
    let blog = "/client/v4/zones/blog/purge_cache";
    let tags = r#"{"objects": ["a"]}"#;
    for (path, fields, body, status) in [
        (ZONE, ("authorization", "Bearer ci"), everything, 200),
        (ZONE, ("x-auth-key", "ci"), everything, 200),
        (ZONE, ("x-auth-key", "reader"), everything, 403),
        (ZONE, ("x-auth-email", "ci"), everything, 401),
        (blog, ("x-auth-key", "ci"), everything, 403),
        ("/service/shop/purge_all", ("fastly-key", "ci"), "", 200),
        ("/service/shop/purge_all", ("fastly-key", "nobody"), "", 401),
        ("/service/blog/purge_all", ("fastly-key", "ci"), "", 403),
        ("/purge/other.example/a", ("fastly-key", "ci"), "", 403),
        ("/purge/shop.example/a", ("fastly-key", "reader"), "", 403),
        // These two want signatures.
        ("/2020-05-31/distribution/shop/invalidation", ("authorization", "Bearer ci"), "", 403),
        ("/ccu/v3/delete/tag/production", ("authorization", "Bearer ci"), tags, 401),
    ] {
        let (answered, answer) = node.send("POST", path, &[fields], body).await;
        assert_eq!(answered.as_u16(), status, "{path} {fields:?}: {answer}");
        assert_eq!(node.purged().is_some(), status == 200, "{path} {fields:?}");
    }
    node.stop().await;
}
