//! Image variants and dictionary deltas in a mesh.

use std::{io::Read, sync::Arc};

use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use http::{Method, StatusCode};
use starling_proto::{
    purge::{Change, Mode, Purge, Selector},
    wire::SERVICE_FIELD,
};
use tokio::{sync::Semaphore, task::JoinSet};

use super::{
    fixture::{Fetched, Setup, TestMesh, ask, content, fetch, soon},
    origin::Page,
};
use crate::{ServiceSettings, content::variants::Counters};
use starling_service::content::{dictionaries::VersionedPath, settings::ImageSettings};

const NODES: usize = 4;
const VARIANT: &str = "/cdn-cgi/image/width=8/a.png";

/// Two PoPs of two nodes, with a shield in each.
async fn mesh(service: fn(&mut ServiceSettings)) -> TestMesh {
    let places = [("eu", "lon"), ("eu", "lon"), ("eu", "ams"), ("eu", "ams")];
    TestMesh::of(Setup { shields: vec![("eu", vec![0, 2])], service, ..Setup::at(places) }).await
}

fn with_images(service: &mut ServiceSettings) {
    service.images = Some(ImageSettings { convert: true, variants_max: 3, ..ImageSettings::default() });
}

fn with_dictionaries(service: &mut ServiceSettings) {
    service.dictionaries = VersionedPath::parse("/app.*.js").into_iter().collect();
}

/// Noise that is 64 pixels wide. The height of a variant tells which picture it was made from.
fn picture(height: u32) -> Page {
    let mut bytes = Vec::new();
    let mut encoder = png::Encoder::new(&mut bytes, 64, height);
    encoder.set_color(png::ColorType::Rgb);
    let pixels =
        content(64 * 3 * height as usize).iter().map(|byte| byte.wrapping_mul(*byte)).collect::<Vec<_>>();
    encoder.set_compression(png::Compression::NoCompression);
    encoder.write_header().unwrap().write_image_data(&pixels).unwrap();
    let page = Page::new(bytes).with("content-type", "image/png").with("surrogate-key", "photos");
    page.with("etag", &format!("\"{height}\""))
}

fn size(fetched: &Fetched) -> (u32, u32) {
    assert_eq!((fetched.status, fetched.field("content-type")), (StatusCode::OK, "image/png"));
    png::Decoder::new(std::io::Cursor::new(fetched.whole())).read_info().unwrap().info().size()
}

fn total(mesh: &TestMesh, counter: fn(&Counters) -> u64) -> u64 {
    mesh.edges.iter().map(|edge| counter(&edge.0.node.derived.counters)).sum()
}

fn made(mesh: &TestMesh) -> u64 {
    total(mesh, |counters| counters.made.get())
}

async fn purge_everywhere(mesh: &TestMesh, selector: Selector, mode: Mode) {
    let purge = Purge { service: "shop".to_owned(), selectors: vec![selector], mode };
    mesh.stores[0].write(Change::Purge(purge), 0, 1).await.unwrap();
    mesh.replicate(0, 0..NODES).await;
}

fn url(path: &str) -> Selector {
    Selector::Url(format!("shop.test{path}"))
}

#[tokio::test]
async fn a_region_makes_a_variant_once_and_every_purge_of_the_original_removes_it() {
    let mesh = mesh(with_images).await;
    let selectors = [
        url("/a.png"),
        Selector::Tag("photos".to_owned()),
        Selector::Prefix("shop.test/a".to_owned()),
        Selector::Service,
    ];
    let purges = selectors
        .into_iter()
        .flat_map(|selector| [Mode::Hard, Mode::Soft].map(|mode| (selector.clone(), mode)));
    for (round, (selector, mode)) in (1..).zip(purges) {
        mesh.origin.put("/a.png", picture(8 * round));
        purge_everywhere(&mesh, selector, mode).await;
        let all =
            (0..NODES).flat_map(|node| [VARIANT, "/a.png?width=4"].map(|target| mesh.get(node, target)));
        let fetched = soon(futures_util::future::join_all(all)).await;
        for pair in fetched.chunks(2) {
            assert_eq!(size(&pair[0]), (8, round));
            assert_eq!(size(&pair[1]).0, 4);
            assert_eq!((pair[0].field("starling-derived"), pair[0].field("starling-saved")), ("", ""));
        }
        assert_eq!((mesh.origin.count("/a.png"), made(&mesh)), (round as usize, 2 * u64::from(round)));
    }
    assert!(mesh.origin.asked("/a.png").iter().all(|seen| !seen.fields.contains_key("starling-derive")));
    mesh.close().await;
}

#[tokio::test]
async fn a_purge_beats_the_variant_whose_original_is_on_its_way() {
    let (mesh, latch) = (mesh(with_images).await, Arc::new(Semaphore::new(0)));
    mesh.origin.put("/a.png", Page { within_body: Some((100, Arc::clone(&latch))), ..picture(8) });
    let mut early = JoinSet::new();
    early.spawn(ask(mesh.edges[1].clone(), Method::GET, VARIANT.to_owned(), &[]));
    soon(mesh.until_asked("/a.png", 1)).await;
    mesh.origin.put("/a.png", picture(16));
    purge_everywhere(&mesh, url("/a.png"), Mode::Hard).await;
    latch.add_permits(1);
    assert_eq!(size(&soon(early.join_next()).await.unwrap().unwrap()), (8, 2));
    for node in 0..NODES {
        assert_eq!(size(&mesh.get(node, VARIANT).await), (8, 2));
    }
    mesh.close().await;
}

#[tokio::test]
async fn a_variant_is_as_old_as_its_original_and_is_revalidated_without_being_made_again() {
    let mesh = mesh(with_images).await;
    mesh.origin.put("/a.png", picture(8).with("age", "40"));
    let first = mesh.get(1, VARIANT).await;
    assert!(first.field("age").parse::<u32>().unwrap() >= 40);
    purge_everywhere(&mesh, url("/a.png"), Mode::Soft).await;
    let second = mesh.get(1, VARIANT).await;
    assert_eq!((size(&second), second.field("etag")), ((8, 1), first.field("etag")));
    assert_eq!((mesh.origin.count("/a.png"), made(&mesh)), (2, 1));
    let known = mesh.ask(3, Method::GET, VARIANT, &[("if-none-match", first.field("etag"))]).await;
    assert_eq!(known.status, StatusCode::NOT_MODIFIED);
    let part = mesh.ask(3, Method::GET, "/a.png?width=16", &[("range", "bytes=1-3")]).await;
    assert_eq!((part.status, &part.whole()[..]), (StatusCode::PARTIAL_CONTENT, &b"PNG"[..]));
    mesh.close().await;
}

#[tokio::test]
async fn an_unchanged_url_is_converted_for_those_who_accept_it() {
    let mesh = mesh(with_images).await;
    let browser = [("accept", "image/avif,image/webp,image/apng,image/svg+xml,image/*,*/*;q=0.8")];
    mesh.origin.put("/a.png", picture(64));
    mesh.origin.put("/kept.png", picture(64).with("cache-control", "max-age=60, no-transform"));
    for node in 0..NODES {
        let (converted, plain) =
            (mesh.ask(node, Method::GET, "/a.png", &browser).await, mesh.get(node, "/a.png").await);
        assert_eq!((converted.field("content-type"), converted.field("vary")), ("image/webp", "Accept"));
        assert_eq!((plain.whole(), plain.field("vary")), (&picture(64).body, "Accept"));
        assert_eq!(mesh.ask(node, Method::GET, "/kept.png", &browser).await.whole(), &picture(64).body);
    }
    assert_eq!((mesh.origin.count("/a.png"), mesh.origin.count("/kept.png"), made(&mesh)), (1, 1, 1));
    mesh.close().await;
}

#[tokio::test]
async fn a_full_pool_and_too_many_variants_send_the_original_and_store_nothing() {
    let mesh = TestMesh::of(Setup { service: with_images, ..Setup::at([("eu", "lon")]) }).await;
    mesh.origin.put("/a.png", picture(8));
    let is_withheld =
        |fetched: Fetched| size(&fetched) == (64, 8) && fetched.field("cache-control") == "no-store";
    let deadline = tokio::time::Instant::now() + std::time::Duration::from_secs(600);
    let jobs = Vec::from_iter((0..5_000).map(|_| {
        let mut turn = Box::pin(starling_base::pool::Class::Codecs.turn(deadline));
        (futures_util::FutureExt::now_or_never(&mut turn), turn)
    }));
    assert!(is_withheld(mesh.get(0, VARIANT).await));
    drop(jobs);
    for width in [8, 16, 24] {
        assert_eq!(size(&mesh.get(0, &format!("/cdn-cgi/image/w={width}/a.png")).await).0, width);
    }
    assert!(is_withheld(mesh.get(0, "/cdn-cgi/image/w=32/a.png").await));
    assert_eq!((total(&mesh, |all| all.busy.get()), total(&mesh, |all| all.too_many.get())), (1, 1));
    assert_eq!(mesh.origin.count("/a.png"), 1);
    // A change through the node purges what was derived.
    mesh.origin.put("/a.png", picture(16));
    mesh.ask(0, Method::PUT, "/a.png", &[]).await;
    assert_eq!(size(&mesh.get(0, VARIANT).await), (8, 2));
    assert_eq!(size(&mesh.get(0, "/cdn-cgi/image/w=32/a.png").await), (32, 8));
    mesh.close().await;
}

#[tokio::test]
async fn an_impossible_variant_is_refused_with_its_reason_and_a_private_original_stays_private() {
    let mesh = mesh(with_images).await;
    mesh.origin.put("/cut.png", Page { body: picture(64).body.slice(..2_000), ..picture(64) });
    mesh.origin.put("/own.png", picture(8).with("cache-control", "private"));
    mesh.origin.put("/gone.png", Page { status: "404 Not Found", ..Page::new("gone") });
    mesh.origin.put("/down.png", Page::broken());
    mesh.origin.put("/search?width=4", Page::new("results"));
    for node in 0..NODES {
        for (target, status) in [
            ("/cut.png?width=8", 422),
            ("/cdn-cgi/image/width=8/https://elsewhere.test/own.png", 400),
            ("/cdn-cgi/image/width=8/https://shop.test.elsewhere.test/own.png", 400),
            ("/cdn-cgi/image/width=8/", 400),
            ("/gone.png?width=8", 404),
            ("/down.png?width=8", 502),
            ("/search?width=4", 200),
        ] {
            assert_eq!(mesh.get(node, target).await.status, status, "{target}");
        }
        let own = mesh.get(node, "/cdn-cgi/image/width=8/http://shop.test/own.png").await;
        assert_eq!((size(&own), own.field("cache-control")), ((8, 1), "private"));
    }
    assert_eq!(mesh.origin.count("/own.png"), NODES);
    for target in ["/own.png", "/own.png?width=8"] {
        let accept = ("accept", "image/webp");
        let first = mesh.ask(1, Method::GET, target, &[accept]).await;
        let again = mesh.ask(1, Method::GET, target, &[accept, ("if-none-match", first.field("etag"))]).await;
        assert_eq!((again.status, again.whole().len()), (StatusCode::NOT_MODIFIED, 0), "{target}");
    }
    mesh.close().await;
}

#[tokio::test]
async fn every_node_names_the_options_that_were_skipped_in_its_own_member() {
    let mesh = mesh(with_images).await;
    mesh.origin.put("/a.png", picture(8));
    for node in (0..NODES).chain(0..NODES) {
        for (target, skipped) in [
            (VARIANT, None),
            ("/cdn-cgi/image/width=8,fit=wide/a.png", Some("\"fit\"")),
            ("/a.png?width=8&canvas=:&trim=40", Some("\"canvas trim\"")),
        ] {
            let fetched = mesh.get(node, target).await;
            assert_eq!((size(&fetched), fetched.field("starling-skipped")), ((8, 1), ""));
            let named = fetched.field("cache-status").split_once("; skipped=").map(|(_, names)| names);
            assert_eq!(named, skipped, "{target}");
        }
    }
    assert_eq!(made(&mesh), 2);
    mesh.close().await;
}

#[tokio::test]
async fn a_client_cannot_supply_a_recipe_not_even_through_an_earlier_release() {
    let mesh = mesh(with_images).await;
    mesh.origin.put("/a.png", picture(8));
    let recipe = ("starling-derive", "image width=8");
    assert_eq!(size(&mesh.ask(1, Method::GET, "/a.png", &[recipe]).await), (64, 8));
    mesh.origin.put("/cdn-cgi/derived/a.png", Page::new("the origin's own"));
    for node in 0..NODES {
        assert_eq!(
            mesh.ask(node, Method::GET, "/cdn-cgi/derived/a.png", &[recipe]).await.whole(),
            "the origin's own"
        );
    }
    let mut forwarded = fetch("/a.png", false);
    forwarded.request.headers =
        [recipe, (SERVICE_FIELD, "shop")].map(|(name, value)| (name.into(), value.into())).into();
    mesh.serve_peer(0, forwarded).await.unwrap();
    assert_eq!(made(&mesh), 0);
    mesh.close().await;
}

/// A script that does not compress, and differs from its other versions in one line.
fn script(version: u32) -> Page {
    let code: Vec<u8> = (0..600_u32).flat_map(|line| *blake3::hash(&line.to_le_bytes()).as_bytes()).collect();
    let text = format!("{}\nconst version = {version};\n", BASE64_STANDARD.encode(code));
    Page::new(text).with("content-type", "text/javascript").with("etag", &format!("\"{version}\""))
}

/// Asks for the second version as a browser does that has `known` from `id`.
async fn update(mesh: &TestMesh, node: usize, (known, id): (&Bytes, &str), more: &[(&str, &str)]) -> Fetched {
    let (hash, id) = (format!(":{}:", BASE64_STANDARD.encode(digest(&SHA256, known))), format!("\"{id}\""));
    let fields = [("available-dictionary", &*hash), ("dictionary-id", &id), ("accept-encoding", "dcb, dcz")];
    mesh.ask(node, Method::GET, "/app.2.js", &[&fields, more].concat()).await
}

fn applied(delta: &Fetched, known: &[u8]) -> Vec<u8> {
    assert_eq!(delta.field("content-encoding"), "dcz");
    let (head, frame) = delta.whole().split_at(40);
    assert_eq!(head, [b"\x5e\x2a\x4d\x18\x20\0\0\0", digest(&SHA256, known).as_ref()].concat());
    let mut text = Vec::new();
    zstd::Decoder::with_ref_prefix(frame, known).unwrap().read_to_end(&mut text).unwrap();
    text
}

#[tokio::test]
async fn a_client_with_the_earlier_version_gets_the_difference_until_the_file_is_purged() {
    let (mesh, old) = (mesh(with_dictionaries).await, script(1).body);
    mesh.origin.put("/app.1.js", script(1));
    assert_eq!(
        mesh.get(0, "/app.1.js").await.field("use-as-dictionary"),
        r#"match="/app.*.js", id="/app.1.js""#
    );
    for version in [2, 3] {
        mesh.origin.put("/app.2.js", script(version));
        purge_everywhere(&mesh, url("/app.2.js"), Mode::Hard).await;
        for node in 0..NODES {
            let delta = update(&mesh, node, (&old, "/app.1.js"), &[]).await;
            assert_eq!(applied(&delta, &old), script(version).body);
            assert!(delta.whole().len() < 120, "{} bytes", delta.whole().len());
            assert_eq!(delta.field("vary"), "Accept-Encoding, Available-Dictionary");
            assert_eq!(mesh.get(node, "/app.2.js").await.whole(), &script(version).body);
        }
    }
    assert_eq!((mesh.origin.count("/app.1.js"), mesh.origin.count("/app.2.js"), made(&mesh)), (1, 2, 2));
    mesh.close().await;
}

#[tokio::test]
async fn a_dictionary_that_is_unknown_or_not_allowed_gets_the_whole_file() {
    let (mesh, old) = (mesh(with_dictionaries).await, script(1).body);
    mesh.origin.put("/app.1.js", script(1));
    mesh.origin.put("/app.2.js", script(2));
    let elsewhere = ["/secret.js", "/app./../secret.js", "/app./%2e%2e/secret.js"];
    let cross_site = |mode| vec![("sec-fetch-site", "cross-site"), ("sec-fetch-mode", mode)];
    let other = script(7).body;
    let cases = [
        ((&other, "/app.1.js"), Vec::new()),
        ((&old, "/app.gone.js"), Vec::new()),
        ((&old, "/app.1.js"), cross_site("no-cors")),
        ((&old, "/app.1.js"), cross_site("cors")),
    ];
    for (dictionary, fields) in cases.into_iter().chain(elsewhere.map(|id| ((&old, id), Vec::new()))) {
        let whole = update(&mesh, 1, dictionary, &fields).await;
        assert_eq!(
            (whole.whole(), whole.field("cache-control")),
            (&script(2).body, "max-age=60"),
            "{fields:?}"
        );
    }
    assert_eq!(elsewhere.map(|path| mesh.origin.count(path)), [0; 3]);
    mesh.origin.put("/app.2.js", script(2).with("access-control-allow-origin", "*"));
    purge_everywhere(&mesh, url("/app.2.js"), Mode::Hard).await;
    assert_eq!(
        applied(&update(&mesh, 1, (&old, "/app.1.js"), &cross_site("cors")).await, &old),
        script(2).body
    );
    mesh.close().await;
}
