//! The presets, before an origin that would let everything be stored.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn presets_share_anonymous_pages_and_no_page_of_a_user() {
    let presets = [
        ("wordpress", "wordpress_logged_in_7=ann", "/wp-admin/"),
        ("drupal", "SSESS0a=ann", "/de/user/1"),
        ("mediawiki", "wiki_session=ann", ""),
        ("magento", "X-Magento-Vary=ann", "/checkout/cart"),
        ("nextjs", "__prerender_bypass=ann", "/api/me"),
    ];
    let origin = TestOrigin::start(echo).await;
    let service = |(name, ..): &(&str, _, _)| {
        format!(
            "[[services]]\nname = {name:?}\nhosts = [{name:?}]\norigins = [{:?}]\npreset = {name:?}\n",
            origin.url()
        )
    };
    let node = Node::builder().toml(presets.iter().map(service).collect::<String>()).start().await;
    for (name, session, private) in presets {
        let get = async |target: &str, cookie: &str| {
            node.send(Request::get(target).host(name).header("cookie", cookie)).await
        };
        assert_eq!(get("/a", session).await.text(), format!("/a {session}"), "{name}");
        assert!(!get("/a", "_ga=1").await.text().contains("ann"), "{name}");
        assert!(
            get(if name == "nextjs" { "/a" } else { "/a?utm_source=b" }, "_ga=2").await.is_hit(),
            "{name}"
        );
        assert!(get("/a", session).await.text().contains("ann"), "{name}");
        for _ in (0..2).filter(|_| !private.is_empty()) {
            assert!(!get(private, "_ga=1").await.is_hit(), "{name}");
        }
    }
}
