//! The shares of services, and their use by calendar month.

mod months;
mod shares;

use serde_json::{Value, json};
use starling_tests::{Node, Request, Response, content, send};

const SITES: &str = r#"
[[services]]
name = "shop"
hosts = ["shop.test"]
bucket = {}
[[services]]
name = "payroll"
hosts = ["payroll.test"]
bucket = {}
"#;

fn with_json(method: &str, target: &str, body: &Value) -> Request {
    Request::new(method, target).header("content-type", "application/json").body(body.to_string())
}

/// Sets the shares of `shop`.
async fn grant(node: &Node, shares: Value) {
    let request = with_json("PUT", "/v1/services/shop/grant", &json!({ "shares": shares }));
    send(node.admin(), request).await.expect_status(200);
}

/// Creates a token with one scope for one service, and returns its `Authorization`.
async fn bearer(node: &Node, scope: &str, service: &str) -> String {
    let name = format!("{scope}-{service}");
    let token = command(node, &["tokens", "create", &name, "--scope", scope, "--service", service]).await;
    format!("Bearer {}", token.trim())
}

async fn command(node: &Node, arguments: &[&str]) -> String {
    let output = starling_tests::starling(&[arguments, &["--admin", &node.admin_url()]].concat()).await;
    assert_eq!(output.code, Some(0), "{output:?}");
    output.stdout
}

/// Uploads the file `/NUMBER`, whose content no other number has.
async fn upload(node: &Node, service: &str, number: u64, bytes: usize) -> Response {
    let request = Request::new("PUT", &format!("/v1/buckets/{service}/files/{number}"));
    send(node.admin(), request.body(content(number, bytes))).await
}

async fn delete(node: &Node, target: &str) {
    send(node.admin(), Request::new("DELETE", target)).await.expect_status(200);
}

#[track_caller]
fn assert_names_shop(refusal: Response, status: u16) {
    let text = refusal.expect_status(status).text();
    assert!(text.contains("the service shop"), "{text}");
}
