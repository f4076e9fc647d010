//! Which parts of a request reach the origin, and in what spelling.

use http::{HeaderName, HeaderValue, Method};

use super::{
    fixture::{Setup, TestMesh},
    origin::Page,
};
use starling_service::settings::HeaderEdit;

/// Regression: browsers and scripts send these unescaped, and each got a 400.
#[tokio::test]
async fn a_link_reaches_the_origin_however_it_was_written() {
    let world = TestMesh::new(2).await;
    for (sent, asked) in [
        ("/search?q=20%+tax", "/search?q=20%+tax"),
        ("/50%-off", "/50%-off"),
        ("/?q=`ls`", "/?q=`ls`"),
        ("/?filter={\"a\":1}", "/?filter=%7B%22a%22:1%7D"),
        ("/?q=100%\"", "/?q=100%%22"),
    ] {
        world.origin.put(asked, Page::new(sent));
        for node in [0, 1] {
            assert_eq!(world.get(node, sent).await.whole(), sent);
        }
        assert_eq!(world.origin.count(asked), 1, "{sent}: it is stored");
    }
    world.close().await;
}

/// Regression: normalisation broke URL signatures on uncached requests.
#[tokio::test]
async fn a_bypassed_request_keeps_its_target_unchanged() {
    let world = TestMesh::new(1).await;
    for target in ["/a%2fb/%7ex?sig=%e4%2f", "/a|b?sig=`{}`", "/50%"] {
        world.origin.put(target, Page::new("taken"));
        assert_eq!(world.ask(0, Method::POST, target, &[]).await.whole(), "taken", "{target}");
    }
    world.close().await;
}

/// Regression: WSGI and similar servers read `X_Forwarded_For` as `HTTP_X_FORWARDED_FOR`.
#[tokio::test]
async fn an_underscore_is_no_way_around_the_removal_of_a_field() {
    let mut setup = Setup::at([("eu", "lon")]);
    setup.service = |service| {
        let value = HeaderValue::from_static("edge");
        service.request_headers = vec![
            HeaderEdit::Remove(HeaderName::from_static("x-staff-only")),
            HeaderEdit::Set(HeaderName::from_static("x-signed-by"), value),
        ];
    };
    let world = TestMesh::of(setup).await;
    let lies = [
        "x_forwarded_for",
        "x-forwarded_proto",
        "x_http_method_override",
        "transfer_encoding",
        "content_length",
        "x_staff_only",
        "x_signed_by",
    ];
    let mut fields = lies.map(|name| (name, "lie")).to_vec();
    fields.push(("x_api_key", "kept"));
    world.origin.put("/page", Page::new("page"));
    world.ask(0, Method::GET, "/page", &fields).await;
    let asked = world.origin.asked("/page").remove(0).fields;
    assert!(lies.iter().all(|name| !asked.contains_key(*name)), "{asked:?}");
    assert_eq!((asked["x_api_key"].as_str(), asked["x-signed-by"].as_str()), ("kept", "edge"));
    world.close().await;
}

#[tokio::test]
async fn unkeyed_parameters_reach_the_origin_once_and_are_never_stored() {
    let mut setup = Setup::at([("eu", "lon"); 3]);
    setup.service = |service| service.key.query = starling_proto::cache::key::QueryRule::None;
    let world = TestMesh::of(setup).await;
    world.origin.put("/a?utm", Page::new("poison"));
    world.origin.put("/a", Page::new("page"));
    assert_eq!(world.get(world.chain("/a")[1], "/a?utm").await.whole(), "poison");
    for node in 0..3 {
        assert_eq!(world.get(node, "/a?utm").await.whole(), "page");
    }
    assert_eq!((world.origin.count("/a?utm"), world.origin.count("/a")), (1, 1));
    world.close().await;
}
