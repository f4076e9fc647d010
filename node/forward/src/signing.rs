//! The header fields that authenticate a call.

use aws_lc_rs::{
    digest::{SHA256, digest},
    hmac,
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use http::{HeaderMap, HeaderName, Method, Uri};
use starling_base::sigv4::{self, Covered};

use crate::{
    Target,
    apis::Call,
    settings::{Api, Secret},
};

/// A signature holds for minutes, so each attempt needs its own.
pub fn fields(target: &Target, call: &Call, url: &Uri, unix_s: i64) -> Vec<(&'static str, String)> {
    let (token, key_id) = (Secret::text(&target.token), Secret::text(&target.key_id));
    let (host, time) = (url.authority().map_or("", |authority| authority.as_str()), sigv4::time(unix_s));
    let kind = if target.api == Api::CloudFront { "application/xml" } else { "application/json" };
    let mut fields = vec![("host", host.to_owned()), ("content-length", call.body.len().to_string())];
    fields.extend((!call.body.is_empty()).then(|| ("content-type", kind.to_owned())));
    match target.api {
        Api::Cloudflare => fields.push(("authorization", format!("Bearer {token}"))),
        Api::Fastly => {
            fields.push(("fastly-key", token.to_owned()));
            fields.extend(call.is_soft.then(|| ("fastly-soft-purge", "1".to_owned())));
        }
        Api::CloudFront => {
            fields.push(("x-amz-date", time.clone()));
            let headers: HeaderMap = fields
                .iter()
                .filter_map(|(name, value)| Some((HeaderName::from_static(name), value.parse().ok()?)))
                .collect();
            let (names, scope) = (
                "host;x-amz-date",
                [&time[..8], "us-east-1", "cloudfront", "aws4_request"].map(str::to_owned),
            );
            let (target, body_hash) = (&format!("{}\n", call.path), &sigv4::sha256(call.body.as_bytes()));
            let covered =
                Covered { method: &Method::POST, target, headers: &headers, names, body_hash, time: &time };
            let signature = sigv4::signature(token.as_bytes(), &scope, &covered.text(&scope));
            let (algorithm, scope) = (sigv4::ALGORITHM, scope.join("/"));
            let value = format!(
                "{algorithm} Credential={key_id}/{scope}, SignedHeaders={names}, Signature={signature}"
            );
            fields.push(("authorization", value));
        }
        Api::Akamai => {
            let time = format!("{}:{}:{}+0000", &time[..11], &time[11..13], &time[13..15]);
            let (access, nonce) = (Secret::text(&target.access_token), rand::random::<u128>());
            let start = format!(
                "EG1-HMAC-SHA256 client_token={key_id};access_token={access};timestamp={time};nonce={nonce:032x};"
            );
            let (scheme, hash) = (
                url.scheme_str().unwrap_or("https"),
                BASE64_STANDARD.encode(digest(&SHA256, call.body.as_bytes())),
            );
            let text = format!("POST\t{scheme}\t{host}\t{}\t\t{hash}\t{start}", call.path);
            fields.push(("authorization", format!("{start}signature={}", tag(&tag(token, &time), &text))));
        }
    }
    fields
}

fn tag(key: &str, text: &str) -> String {
    BASE64_STANDARD.encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()), text.as_bytes()))
}
