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
