//! Who signed a request by AWS Signature Version 4. The access key's id is the name of a token, its secret the token.

use aws_lc_rs::digest::{SHA256, digest};
use http::request::Parts;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use super::signing::{demand_near, field, hex, hmac, is_same, unsigned};
use crate::{
    admin::{ApiError, guard::Permit, routes::Room},
    tokens::Scope,
};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// What stays as it is in a query.
const QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
const PATH: &AsciiSet = &QUERY.remove(b'/');

/// A signature, and what it must be the signature of.
#[derive(Debug)]
struct Signed {
    id: String,
    /// What the key is derived for: date, region, service, and a constant.
    scope: [String; 4],
    text: String,
    signature: String,
}

/// What the signer of a request may purge.
pub(super) fn permit(room: &Room, head: &Parts, body: &[u8]) -> Result<Permit, ApiError> {
    if room.guard.is_open(&head.headers) {
        return room.guard.check(&head.headers, Scope::Purge);
    }
    let signed = Signed::read(head, body, room.state.clock.now_ms())?;
    let is_signed_with = |secret: &[u8]| signed.is_signed_with(secret);
    room.guard.check_signed(&head.headers, Scope::Purge, &signed.id, is_signed_with)
}

impl Signed {
    fn read(head: &Parts, body: &[u8], now_ms: u64) -> Result<Self, ApiError> {
        let header = field(&head.headers, "authorization").and_then(|value| value.strip_prefix(ALGORITHM));
        let header =
            header.ok_or_else(|| unsigned("the request is not signed by AWS Signature Version 4"))?;
        let part = |name: &str| {
            let mut parts = header.split(',').filter_map(|part| part.trim().split_once('='));
            let found = parts.find(|(found, _)| *found == name).map(|(_, value)| value);
            found.ok_or_else(|| unsigned(format!("the signature has no {name}")))
        };
        let (credential, names, signature) =
            (part("Credential")?, part("SignedHeaders")?, part("Signature")?);
        let (id, scope) =
            credential_of(credential).ok_or_else(|| unsigned("its Credential is not understood"))?;
        let time = field(&head.headers, "x-amz-date").ok_or_else(|| unsigned("there is no X-Amz-Date"))?;
        demand_near(time, now_ms)?;
        let names: Vec<&str> = names.split(';').collect();
        if !time.starts_with(&scope[0]) || !["host", "x-amz-date"].iter().all(|name| names.contains(name)) {
            return Err(unsigned("it must sign Host and X-Amz-Date, with a key of that day"));
        }
        let canonical = hex(digest(&SHA256, canonical(head, &names, body).as_bytes()).as_ref());
        let text = format!("{ALGORITHM}\n{time}\n{}\n{canonical}", scope.join("/"));
        Ok(Self { id, scope, text, signature: signature.to_owned() })
    }

    fn is_signed_with(&self, secret: &[u8]) -> bool {
        let first = [b"AWS4", secret].concat();
        let key = self.scope.iter().fold(first, |key, part| hmac(&key, part.as_bytes()).as_ref().to_vec());
        is_same(&hex(hmac(&key, self.text.as_bytes()).as_ref()), &self.signature)
    }
}

/// `id/date/region/service/aws4_request`.
fn credential_of(text: &str) -> Option<(String, [String; 4])> {
    let mut parts = text.rsplitn(5, '/').map(str::to_owned);
    let (end, service, region, date) = (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
    let is_ours = end == "aws4_request" && service == "cloudfront" && date.len() == 8;
    is_ours.then_some((parts.next()?, [date, region, service, end]))
}

/// The request as both sides write it down to sign it. The body's hash is taken of what came, whatever a field says.
fn canonical(head: &Parts, names: &[&str], body: &[u8]) -> String {
    let mut text = format!("{}\n{}\n", head.method, utf8_percent_encode(head.uri.path(), PATH));
    let encoded = |text: &str| {
        let plain: Vec<u8> = percent_decode_str(text).collect();
        percent_encoding::percent_encode(&plain, QUERY).to_string()
    };
    let pairs = head.uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
    let mut pairs: Vec<String> = pairs
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
        .map(|(name, value)| format!("{}={}", encoded(name), encoded(value)))
        .collect();
    pairs.sort_unstable();
    text += &pairs.join("&");
    text.push('\n');
    for name in names {
        let values =
            head.headers.get_all(*name).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
        let values = values.map(|value| value.split_ascii_whitespace().collect::<Vec<_>>().join(" "));
        text += &format!("{name}:{}\n", values.collect::<Vec<_>>().join(","));
    }
    text + "\n" + &names.join(";") + "\n" + &hex(digest(&SHA256, body).as_ref())
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    const NOW_MS: u64 = 1_797_629_738_000;
    const BODY: &[u8] = b"<InvalidationBatch xmlns=\"http://cloudfront.amazonaws.com/doc/2020-05-31/\"><Paths><Quantity>1</Quantity><Items><Path>/a*</Path></Items></Paths><CallerReference>r1</CallerReference></InvalidationBatch>";

    /// As botocore 1.45.3 signs it with the key `deploy` and its secret `a-long-secret-of-deploy`.
    fn request(method: &str, target: &str, signature: &str) -> Parts {
        let authorization = format!(
            "{ALGORITHM} Credential=deploy/20261218/us-east-1/cloudfront/aws4_request, SignedHeaders=host;x-amz-date, Signature={signature}"
        );
        let request = Request::builder().method(method).uri(target).header("host", "127.0.0.1:9000");
        let request = request.header("x-amz-date", "20261218T213538Z").header("authorization", authorization);
        request.body(()).unwrap().into_parts().0
    }

    fn post() -> Parts {
        let signature = "82ae35601073311591104f80f779d8e87cc0d44fcf4dda7ce5acd982a43b2be9";
        request("POST", "/2020-05-31/distribution/shop/invalidation", signature)
    }

    fn is_valid(head: &Parts, body: &[u8], secret: &str) -> bool {
        let signed = Signed::read(head, body, NOW_MS).unwrap();
        assert_eq!(signed.id, "deploy");
        signed.is_signed_with(secret.as_bytes())
    }

    #[test]
    fn the_signatures_of_a_real_client_are_found_valid() {
        assert!(is_valid(&post(), BODY, "a-long-secret-of-deploy"));
        let target = "/2020-05-31/distribution/my%20shop/invalidation?MaxItems=5&Marker=eu~0a~7%2F";
        let signature = "e2873a847e296d713d7c586c968bf8ddafcb5e9580b0eabb0771dcc2608e6da8";
        assert!(is_valid(&request("GET", target, signature), b"", "a-long-secret-of-deploy"));
    }

    /// Clients choose which fields they sign, and may write them with more spaces than count.
    #[test]
    fn other_fields_may_be_signed_too() {
        let signature = "30f2c7bf24b6bf6bef9e0fc666d0db55e567c8562346d115b25c90b895452f48";
        let mut head = request("GET", "/2020-05-31/distribution/shop/invalidation", signature);
        let names = "SignedHeaders=amz-sdk-request;content-type;host;x-amz-content-sha256;x-amz-date";
        let authorization = head.headers["authorization"].to_str().unwrap();
        let authorization = authorization.replace("SignedHeaders=host;x-amz-date", names);
        let hash = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        for (name, value) in [
            ("authorization", authorization.as_str()),
            ("amz-sdk-request", "attempt=1;  max=3"),
            ("content-type", "application/xml"),
            ("x-amz-content-sha256", hash),
        ] {
            head.headers.insert(name, value.parse().unwrap());
        }
        assert!(is_valid(&head, b"", "a-long-secret-of-deploy"));
        head.headers.insert("amz-sdk-request", "attempt=2; max=3".parse().unwrap());
        assert!(!is_valid(&head, b"", "a-long-secret-of-deploy"));
    }

    #[test]
    fn whatever_is_changed_breaks_the_signature() {
        let secret = "a-long-secret-of-deploy";
        assert!(!is_valid(&post(), BODY, "a-long-secret-of-another"));
        assert!(!is_valid(&post(), b"", secret));
        let signature = "82ae35601073311591104f80f779d8e87cc0d44fcf4dda7ce5acd982a43b2be9";
        assert!(!is_valid(
            &request("POST", "/2020-05-31/distribution/blog/invalidation", signature),
            BODY,
            secret
        ));
        let mut head = post();
        head.headers.insert("host", "127.0.0.1:9001".parse().unwrap());
        assert!(!is_valid(&head, BODY, secret));
    }

    #[test]
    fn what_cannot_be_checked_is_refused() {
        let signature = |change: fn(&str) -> String| {
            let mut head = post();
            let value = change(head.headers["authorization"].to_str().unwrap());
            head.headers.insert("authorization", value.parse().unwrap());
            Signed::read(&head, BODY, NOW_MS).map(|signed| signed.id)
        };
        assert_eq!(signature(str::to_owned).unwrap(), "deploy");
        assert!(signature(|text| text.replace("/cloudfront/", "/s3/")).is_err());
        assert!(signature(|text| text.replace("20261218/", "20261217/")).is_err());
        assert!(signature(|text| text.replace("host;", "")).is_err(), "it could be sent to another node");
        assert!(signature(|_| "Bearer a-long-secret-of-deploy".to_owned()).is_err());
        assert!(signature(|text| text.replace("Signature=", "")).is_err());
        assert_eq!(Signed::read(&post(), BODY, NOW_MS + 301_000).unwrap_err().code, "signature");
    }
}
