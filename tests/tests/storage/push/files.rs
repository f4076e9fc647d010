//! Single files over the admin API.

use serde_json::json;
use starling_tests::{RawConn, content};

use super::*;

#[tokio::test]
async fn files_are_put_listed_read_by_range_and_deleted() {
    let node = lone_node("").await;
    let film = content(1, (8 << 20) + 5);
    let etag = put(&node, "/v/film.mp4", film.clone()).await.expect_status(200).joined("etag");
    let part = node.get_with("/v/film.mp4", &[("range", "bytes=4194300-4194309")]).await.expect_status(206);
    assert_eq!(
        (&part.body[..], part.header("content-type")),
        (&film[4_194_300..4_194_310], Some("video/mp4"))
    );
    assert!(node.get("/v/film.mp4").await.body == film);
    assert!(send(node.admin(), file_request("GET", "/v/film.mp4")).await.body == film);

    for (name, value, status) in
        [("if-none-match", "*", 412), ("if-match", &etag, 200), ("if-match", &etag, 412)]
    {
        let request =
            file_request("PUT", "/v/film.mp4").header(name, value).header("content-type", "text/x-cut");
        send(node.admin(), request.body("cut")).await.expect_status(status);
    }
    assert_eq!(node.get("/v/film.mp4").await.header("content-type"), Some("text/x-cut"));
    put(&node, "/v/z", "").await.expect_status(200);
    assert_eq!(node.admin_json(&format!("{API}/files?prefix=v/&limit=1")).await["next"], "v/film.mp4");
    let rest = node.admin_json(&format!("{API}/files?after=v/film.mp4")).await;
    assert_eq!(json!([rest["files"][0]["path"], rest["next"]]), json!(["v/z", null]));
    delete(&node, "/v/film.mp4").await;
    node.get("/v/film.mp4").await.expect_status(404);
}

#[tokio::test]
async fn an_incomplete_or_invalid_upload_changes_nothing() {
    let node = lone_node("").await;
    put(&node, "/a", "whole").await.expect_status(200);
    let mut cut = RawConn::connect(node.admin()).await.unwrap();
    cut.write(format!("PUT {API}/files/a HTTP/1.1\r\nhost: localhost\r\ncontent-length: 9\r\n\r\nhalf"))
        .await
        .unwrap();
    cut.finish_writing().await.unwrap();
    assert!(!cut.read_to_close(1 << 16).await.statuses().contains(&200));
    put(&node, "/_redirects", "nonsense").await.expect_status(422);
    put(&node, &format!("/{}", "a".repeat(1025)), "").await.expect_status(422);
    let id = format!("{}-3", "0".repeat(64));
    send(node.admin(), Request::new("PUT", &format!("{API}/blocks/{id}")).body("abc"))
        .await
        .expect_status(422);
    let release = Request::new("POST", &format!("{API}/releases")).header("content-type", "application/json");
    let manifest = json!({ "files": [{ "path": "a", "blocks": [id] }] });
    send(node.admin(), release.body(manifest.to_string())).await.expect_status(409);
    assert_eq!(visit(&node, "/a").await.text(), "whole");
}

#[tokio::test]
async fn a_write_needs_the_upload_scope_for_its_service() {
    let secret = |name: &str| format!("the-long-token-of-{name}");
    let tokens = [("ci", "upload", "site"), ("other", "upload", "blog"), ("viewer", "read", "site")].map(|(name, scope, service)| {
        format!("[[admin.tokens]]\nname = {name:?}\ntoken = {:?}\nscopes = [{scope:?}]\nservices = [{service:?}]\n", secret(name))
    });
    let node = lone_node(&format!(
        "[[services]]\nname = \"blog\"\nhosts = [\"b\"]\nbucket = {{}}\n{}",
        tokens.concat()
    ))
    .await;
    for (name, method, path, status) in [
        ("nobody", "PUT", "/files/a", 401),
        ("other", "PUT", "/files/a", 403),
        ("viewer", "PUT", "/files/a", 403),
        ("ci", "PUT", "/files/a", 200),
        ("other", "GET", "/files", 403),
        ("viewer", "GET", "/files", 200),
        ("viewer", "GET", "/files/a", 403),
        ("viewer", "DELETE", "/files/a", 403),
        ("viewer", "POST", "/rollback", 403),
        ("ci", "POST", "/home", 403),
        ("ci", "DELETE", "", 403),
    ] {
        let request = Request::new(method, &format!("{API}{path}"))
            .header("authorization", &format!("Bearer {}", secret(name)));
        assert_eq!(send(node.admin(), request).await.status, status, "{name}: {method} {path}");
    }
}

#[tokio::test]
async fn the_memory_of_an_upload_does_not_grow_with_its_length() {
    const MIB: u64 = 256;
    let node = lone_node("").await;
    put(&node, "/small", "x").await.expect_status(200);
    let (before, mut piece) = (node.rss_peak_bytes(), content(2, 1 << 20).to_vec());
    let mut upload = RawConn::connect(node.admin()).await.unwrap();
    upload
        .write(format!(
            "PUT {API}/files/big HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: chunked\r\n\r\n"
        ))
        .await
        .unwrap();
    for number in 0..MIB {
        piece[..8].copy_from_slice(&number.to_le_bytes());
        upload.write([b"100000\r\n", &piece[..], b"\r\n"].concat()).await.unwrap();
    }
    upload.write("0\r\n\r\n").await.unwrap();
    upload.read_response("PUT").await.unwrap().expect_status(200);
    let grown = (node.rss_peak_bytes() - before) >> 20;
    assert!(grown < MIB / 2, "{grown} MiB");
    assert!(node.get_with("/big", &[("range", "bytes=-1048576")]).await.body == piece);
}
