//! The rules of an original apply to its variants.

use super::*;

fn picture() -> Vec<u8> {
    let mut bytes = Vec::new();
    png::Encoder::new(&mut bytes, 64, 32).write_header().unwrap().write_image_data(&[7; 64 * 32]).unwrap();
    bytes
}

fn width(response: Response) -> u32 {
    png::Decoder::new(std::io::Cursor::new(response.expect_status(200).body))
        .read_info()
        .unwrap()
        .info()
        .width
}

#[tokio::test(flavor = "multi_thread")]
async fn a_variant_is_refused_signed_rewritten_and_bypassed_as_its_original_is() {
    let origin = TestOrigin::start(|_| Reply::cacheable(picture()).header("content-type", "image/png")).await;
    let keys = r#"images = {}
        rules = [
            { when = 'http.request.uri.path wildcard "/closed/*"', respond = 403 },
            { when = 'http.request.uri.path wildcard "/paid/*"', signed = { keys = [{ id = "a", key = "sixteen characters" }] } },
            { when = 'http.request.uri.path eq "/moved.png"', rewrite = "/new.png" },
            { when = 'http.request.uri.path eq "/live.png"', bypass = true },
            { when = 'http.request.uri.path eq "/away.png"', redirect = "https://www.example.org{uri}" },
        ]"#;
    let node = Node::builder().toml(file(&origin, keys)).start().await;
    for path in ["closed/a.png", "/closed/a.png", "open/../closed/a.png", "%63losed/a.png", "paid/a.png"] {
        get(&node, &format!("/cdn-cgi/image/width=8/{path}"), &[]).await.expect_status(403);
    }
    get(&node, "/closed/a.png?width=8", &[]).await.expect_status(403);
    for target in ["/away.png?width=8&v=1", "/cdn-cgi/image/width=8/away.png"] {
        assert_eq!(
            get(&node, target, &[]).await.joined("location"),
            format!("https://www.example.org{target}")
        );
    }
    assert_eq!(origin.total(), 0);

    let config = node.dir().join("starling.toml").display().to_string();
    let signed = starling(&["sign", &format!("http://{HOST}/paid/a.png"), "--config", &config]).await;
    let signed = signed.stdout.trim().replace(&format!("http://{HOST}"), "");
    assert_eq!(width(get(&node, &format!("/cdn-cgi/image/width=8{signed}"), &[]).await), 8);
    assert_eq!(width(get(&node, &format!("{signed}&width=16"), &[]).await), 16);
    for _ in 0..2 {
        assert_eq!(width(get(&node, "/moved.png?width=8", &[]).await), 8);
        assert_eq!(width(get(&node, "/live.png?width=8", &[]).await), 8);
    }
    assert_eq!(["/paid/a.png", "/new.png", "/live.png"].map(|path| origin.count(path)), [1, 1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_original_on_another_host_of_the_service_has_that_hosts_rules_and_purges() {
    let origin = TestOrigin::start(|_| Reply::cacheable(picture()).header("content-type", "image/png")).await;
    let toml = format!(
        r#"[[services]]
        name = "site"
        hosts = [{HOST:?}, "img.test", "closed.test", "*.wild.test"]
        origins = [{:?}]
        images = {{}}
        rules = [
            {{ when = 'http.host eq "closed.test"', respond = 403 }},
            {{ when = 'http.request.uri.path eq "/thumb"', rewrite = "/cdn-cgi/image/w=8/https://closed.test/a.png" }},
        ]"#,
        origin.url()
    );
    let node = Node::builder().toml(toml).start().await;
    let variant = |host: &str| format!("/cdn-cgi/image/w=8/https://{host}/a.png");
    for (round, purged) in (1..).zip(["img.test/a.png".to_owned(), format!("{HOST}{}", variant("img.test"))])
    {
        for _ in 0..2 {
            assert_eq!(width(get(&node, &variant("IMG.test"), &[]).await), 8);
        }
        assert_eq!(origin.count("/a.png"), round);
        node.purge(serde_json::json!({ "urls": [purged] })).await;
    }
    assert_eq!(width(get(&node, &variant("img.test"), &[]).await), 8);
    for (host, status) in [("closed.test", 403), ("other.test", 400), ("img.test:x@a.wild.test", 400)] {
        get(&node, &variant(host), &[]).await.expect_status(status);
    }
    get(&node, "/thumb", &[]).await.expect_status(400);
    let location = get(&node, &variant("a.wild.test"), &[]).await.expect_status(307).joined("location");
    assert_eq!(location, format!("http://a.wild.test{}", variant("a.wild.test")));
    let hosts: Vec<_> = origin.requests().iter().map(|request| request.joined("host")).collect();
    assert_eq!(hosts, ["img.test"; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_urls_of_shops_give_pictures_and_an_automatic_width_follows_the_client() {
    let origin = TestOrigin::start(|_| Reply::cacheable(picture()).header("content-type", "image/png")).await;
    let node = Node::builder().toml(file(&origin, "images = {}")).start().await;
    let magento = get(&node, "/a.png?optimize=medium&fit=bounds&height=&width=&canvas=:", &[]).await;
    assert!(magento.joined("cache-status").ends_with("; skipped=\"optimize canvas\""));
    assert_eq!((width(magento), width(get(&node, "/a.png?blur=50p", &[]).await)), (64, 64));
    let automatic = "/cdn-cgi/image/width=auto,wbreakpoints=8;16,wmobile=24,wdesktop=32/a.png";
    for (field, pixels) in [
        (("sec-ch-viewport-width", "9"), 16),
        (("user-agent", "Mozilla/5.0 (iPhone)"), 24),
        (("user-agent", "Mozilla/5.0 (X11)"), 32),
    ] {
        let response = get(&node, automatic, &[field]).await;
        assert_eq!(response.joined("vary"), "Sec-CH-Viewport-Width, User-Agent");
        assert_eq!(width(response), pixels);
    }
}
