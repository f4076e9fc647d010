//! Error pages.

use starling_tests::Reply;

use super::node::{get, get_with, site, site_with};

#[tokio::test(start_paused = true)]
async fn a_browser_gets_a_page_with_the_request_id_and_a_script_gets_text() {
    let (origin, node) = site(|_| Reply::drop_connection()).await;
    let page = get_with(&node, "/?own-text", &[("accept", "text/html,*/*")]).await.expect_status(502);
    let id = origin.requests()[0].joined("starling-request-id");
    assert_eq!(page.header("content-type"), Some("text/html; charset=utf-8"));
    assert!(
        page.text().contains(&format!("Request id: {id}<")) && !page.text().contains("own-text"),
        "{}",
        page.text()
    );
    assert_eq!(get(&node, "/").await.text(), "502 origin: reset\n");
}

#[tokio::test(start_paused = true)]
async fn the_operators_page_replaces_the_origins_only_on_request() {
    let keys = r#"error_pages = [{ statuses = [404], html = "{status} from {reason}", replace_origin = true }, { html = "{title}" }]"#;
    let (_origin, node) = site_with(keys, |request| match request.path()[1..].parse() {
        Ok(status) => {
            Reply::new(status).header("etag", "\"1\"").header("cache-control", "max-age=60").body("own")
        }
        Err(_) => Reply::drop_connection(),
    })
    .await;
    for (target, status, text) in [
        ("/404", 404, "404 from origin"),
        ("/404", 404, "404 from origin"),
        ("/503", 503, "own"),
        ("/down", 502, "Bad Gateway"),
    ] {
        let response = get(&node, target).await.expect_status(status);
        assert_eq!((&*response.text(), response.header("etag").is_some()), (text, text == "own"));
    }
}
