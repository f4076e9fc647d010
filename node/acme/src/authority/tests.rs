use std::{
    ops::Range,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
};

use futures_util::future::join_all;
use serde_json::{Value, json};

use super::*;

/// A CA that has validated before it replies to the request for that.
#[derive(Default)]
struct QuickAuthority {
    validation_error: Option<Value>,
    /// The requests of an order whose nonces it rejects, counted from 0.
    bad_nonces: Range<usize>,
    requests: AtomicUsize,
    has_issued: AtomicBool,
}

impl QuickAuthority {
    fn reply(&self, path: &str) -> (u16, Value) {
        if path.starts_with("/order") && self.bad_nonces.contains(&self.requests.fetch_add(1, Relaxed)) {
            return (400, json!({"type": "urn:ietf:params:acme:error:badNonce", "status": 400}));
        }
        let error = &self.validation_error;
        let status = if error.is_some() { "invalid" } else { "valid" };
        let challenge = json!({"type": "http-01", "url": "/order/challenge", "token": "t", "status": status, "error": error});
        let name = json!({"type": "dns", "value": "site.test"});
        let order = |status: &str| {
            json!({
                "status": status,
                "authorizations": ["/order/authorization"],
                "finalize": "/order/finalize",
                "certificate": "/order/chain",
            })
        };
        let body = match path {
            "/order/new" => order("pending"),
            "/order/authorization" => {
                json!({"identifier": name, "status": "pending", "challenges": [challenge]})
            }
            "/order/challenge" => challenge,
            "/order/finalize" => {
                assert!(!self.has_issued.swap(true, Relaxed), "a second certificate is ordered");
                order("processing")
            }
            "/order" => order(if self.has_issued.load(Relaxed) { "valid" } else { "ready" }),
            "/order/chain" => json!("a chain"),
            _ => json!({"newNonce": "/nonce", "newAccount": "/account", "newOrder": "/order/new"}),
        };
        (200, body)
    }

    /// Orders a certificate, and returns why that has failed.
    async fn failure_of_order(self) -> Option<Failure> {
        let new = NewAccount { contact: &[], terms_of_service_agreed: true, only_return_existing: false };
        let builder = Account::builder_with_http(Box::new(self));
        let (account, _) = builder.create(&new, "/directory".to_owned(), None).await.unwrap();
        let client = AcmeClient::new(Settings::default()).unwrap();
        client.order(&account, "site.test", None, Challenge::Http01, |_| async { Ok(()) }).await.err()
    }
}

impl HttpClient for QuickAuthority {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let path = request.uri().path();
        let (status, body) = self.reply(path);
        let head = Response::builder().status(status).header("replay-nonce", "n");
        let head = head.header("location", path.trim_end_matches("/new"));
        let response = head.body(Full::new(Bytes::from(body.to_string()))).unwrap();
        Box::pin(async move { Ok(response.into()) })
    }
}

#[tokio::test]
async fn a_validation_that_fails_at_once_is_a_failed_challenge() {
    let error = json!({"type": "urn:ietf:params:acme:error:dns", "detail": "no such name"});
    let authority = QuickAuthority { validation_error: Some(error), ..QuickAuthority::default() };
    let Failure { why, kind } = authority.failure_of_order().await.unwrap();
    assert_eq!(kind, FailureKind::Unresolved, "{why}");
}

#[tokio::test]
async fn a_run_of_rejected_nonces_fails_no_step_of_an_order_unless_it_lasts() {
    let order = |bad_nonces| QuickAuthority { bad_nonces, ..QuickAuthority::default() }.failure_of_order();
    // An order has seven requests.
    assert_eq!(join_all((0..7).map(|first| order(first..first + 5))).await, vec![None; 7]);
    let Failure { why, .. } = order(0..usize::MAX).await.unwrap();
    assert!(why.contains("badNonce"), "{why}");
}

#[test]
fn a_rate_limit_has_its_reason_and_its_time() {
    let limit = |value: &str, body: &str| {
        RateLimit::of(&HeaderMap::from_iter([(RETRY_AFTER, value.parse().unwrap())]), body.as_bytes())
    };
    let named =
        limit("36", r#"{"type":"urn:ietf:params:acme:error:rateLimited","detail":"too many new orders"}"#);
    assert_eq!((&*named.detail, named.retry_after), ("too many new orders", Some(Duration::from_secs(36))));
    let tomorrow = httpdate::fmt_http_date(SystemTime::now() + Duration::from_secs(86_400));
    assert!(limit(&tomorrow, "").retry_after > Some(Duration::from_secs(80_000)));
    assert_eq!(limit("soon", "<html>").retry_after, None);
}
