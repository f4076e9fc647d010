//! The requests of cache plugins in `plugins.txt`, sent to the listener for clients.

use super::*;

/// Name, host and path.
const SITE: [(&str, &str, &str); 7] = [
    ("url", HOST, "/url"),
    ("image", HOST, "/img/1"),
    ("magento", HOST, "/magento"),
    ("drupal", HOST, "/drupal"),
    ("fos", HOST, "/fos"),
    ("xkey", HOST, "/xkey"),
    ("mobile", "m.example.org", "/img/1"),
];

#[tokio::test(flavor = "multi_thread")]
async fn each_request_of_a_plugin_purges_what_it_means_and_no_more() {
    let origin = TestOrigin::start(|request| {
        let page = Reply::cacheable("page");
        match request.path() {
            "/magento" => page.header("x-magento-tags", "store,cat_p_2"),
            "/drupal" => {
                page.header("cache-tags", "node:1 user:2").header("purge-cache-tags", "a config:system.site")
            }
            "/fos" => page.header("x-cache-tags", "posts,post-1"),
            "/xkey" => page.header("xkey", "k1 k2"),
            _ => page.header("cache-tags", "node:12 cat_p_10 post-11 k11"),
        }
    })
    .await;
    let service =
        format!("name = 'cms'\nhosts = ['{HOST}', 'm.example.org']\norigins = ['{}']", origin.url());
    let node =
        Node::builder().toml(format!("[[services]]\n{service}\npurge_from = ['127.0.0.1']\n")).start().await;
    let misses = async || {
        let mut names = Vec::new();
        for (name, host, path) in SITE {
            let is_hit = node.send(Request::get(path).host(host)).await.expect_status(200).is_hit();
            names.extend((!is_hit).then_some(name));
        }
        names.join(" ")
    };
    misses().await;
    for call in include_str!("plugins.txt").trim().split("\n\n").skip(1) {
        let (title, head) = call.split_once('\n').expect("a title and a request");
        let [what, status, purged] = Vec::from_iter(title.split('|').map(str::trim))[..] else {
            panic!("{title}")
        };
        assert_eq!(misses().await, "", "before {what}");
        let mut connection = node.connect().await;
        // Twice, because MediaWiki pipelines its requests.
        let requests = format!("{head}\nHost: {HOST}\n\n").replace('\n', "\r\n").repeat(2);
        connection.write(requests).await.expect("the node reads");
        for _ in 0..2 {
            let response = connection.read_response("PURGE").await.expect("the node answers");
            assert_eq!(response.status.to_string(), status, "{what}: {}", response.text());
        }
        assert_eq!(misses().await, purged, "{what}");
    }
    assert!(origin.requests().iter().all(|request| request.method == "GET"));
}
