//! The manual as a site: the one that a node serves, and the one that mdBook builds for a static host.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    process::Command,
};

use starling_tests::{Node, Request, require, send, workspace};

const TOKEN: &str = "the-token-of-the-operator";

/// A node whose API needs a token, which no request of these tests has.
async fn node() -> Node {
    let file = format!("[[admin.tokens]]\nname = 'root'\ntoken = '{TOKEN}'\nscopes = ['admin']\n");
    Node::builder().toml(file).token(TOKEN).origin("http://127.0.0.1:1").start().await
}

#[tokio::test]
async fn every_link_of_the_served_manual_resolves() {
    let node = node().await;
    assert_links_resolve("/manual/", async |path: &str| {
        let response = send(node.admin(), Request::get(path)).await;
        (response.status == 200).then(|| response.text())
    })
    .await;
}

#[tokio::test]
async fn mdbook_builds_a_site_with_search_whose_links_resolve() {
    require("mdbook");
    let dir = tempfile::tempdir().unwrap();
    let built = Command::new(workspace().join("node/packaging/site")).arg(dir.path()).output().unwrap();
    assert!(built.status.success(), "{built:?}");
    assert!(fs::read_to_string(dir.path().join("searchindex.js")).unwrap().contains("#stop-hotlinking"));
    assert_links_resolve("/", async |path: &str| {
        let file = dir.path().join(&path[1..]);
        let bytes = fs::read(if file.is_dir() { file.join("index.html") } else { file }).ok()?;
        Some(String::from_utf8_lossy(&bytes).into_owned())
    })
    .await;
}

#[tokio::test]
async fn the_files_of_the_manual_have_types_validators_and_a_policy() {
    let node = node().await;
    for (path, media_type, coding) in [
        ("/manual/start/concepts.html", "text/html", Some("gzip")),
        ("/manual/manual.js", "text/javascript", Some("gzip")),
        ("/manual/manual.css", "text/css", Some("gzip")),
        ("/manual/search.json", "application/json", Some("gzip")),
        ("/manual/images/request.svg", "image/svg+xml", Some("gzip")),
        ("/manual/images/dashboard-caching.webp", "image/webp", None),
        ("/manual/sources/cluster-configs/functions/jwt.js", "text/plain", Some("gzip")),
    ] {
        let get =
            async |name: &str, value: &str| send(node.admin(), Request::get(path).header(name, value)).await;
        let plain = get("accept-encoding", "gzip;q=0").await.expect_status(200);
        assert!(plain.joined("content-type").starts_with(media_type), "{path}");
        assert_eq!(plain.header("content-encoding"), None, "{path}");
        assert_eq!(get("accept-encoding", "br, gzip").await.header("content-encoding"), coding, "{path}");

        let policy = plain.joined("content-security-policy");
        assert!(policy.starts_with("default-src 'none'"), "{path}");
        assert!(!policy.contains("unsafe") || policy.ends_with("sandbox"), "{path}");
        get("if-none-match", &plain.joined("etag")).await.expect_status(304);
        get("if-none-match", "\"other\"").await.expect_status(200);
    }
    for (path, status) in [("/manual", 308), ("/manual/absent.html", 404), ("/manual/../v1/status", 404)] {
        send(node.admin(), Request::get(path)).await.expect_status(status);
    }
}

/// Follows all links from `start`. `read` returns the file at a path.
async fn assert_links_resolve(start: &str, read: impl AsyncFn(&str) -> Option<String>) {
    let mut files = BTreeMap::from([(start.to_owned(), read(start).await)]);
    let mut unvisited = vec![start.to_owned()];
    let mut broken = BTreeSet::new();
    while let Some(page) = unvisited.pop() {
        let html = files[&page].clone().unwrap_or_default();
        let remote = attributes(&html, "src").into_iter().find(|source| source.contains("//"));
        assert_eq!(remote, None, "{page} loads from another host");

        let links = [attributes(&html, "href"), attributes(&html, "src")].concat();
        for link in links.into_iter().filter(|link| !link.contains(':')) {
            let (path, id) = link.split_once('#').unwrap_or((link, ""));
            let target = resolve(&page, path);
            if !files.contains_key(&target) {
                if target.ends_with(".html") || target.ends_with('/') {
                    unvisited.push(target.clone());
                }
                files.insert(target.clone(), read(&target).await);
            }
            let has_id = |text: &String| id.is_empty() || text.contains(&format!(" id=\"{id}\""));
            if !files[&target].as_ref().is_some_and(has_id) {
                broken.insert(format!("{page}: {link}"));
            }
        }
    }
    assert!(broken.is_empty(), "these links are broken: {broken:#?}");
    assert!(files.len() > 100, "only {} files were found", files.len());
    assert!(files.keys().any(|path| path.ends_with("/CHANGELOG.html")), "no link leaves docs/");
}

/// The values of an attribute in all tags.
fn attributes<'a>(html: &'a str, name: &str) -> Vec<&'a str> {
    let start = format!(" {name}=\"");
    let tags = html.split('<').filter_map(|rest| rest.split('>').next());
    tags.filter_map(|tag| tag.split_once(start.as_str())?.1.split('"').next()).collect()
}

fn resolve(page: &str, relative: &str) -> String {
    if relative.is_empty() {
        return page.to_owned();
    }
    let mut segments = Vec::from_iter(page.split('/'));
    segments.pop();
    for segment in relative.split('/') {
        if segment == ".." {
            segments.pop();
        } else {
            segments.push(segment);
        }
    }
    segments.join("/")
}
