//! Verifies Akamai's EdgeGrid signatures. The client token is the name of a token, and the client secret is the token.
//! The access token is signed but otherwise ignored.

use std::collections::{HashSet, VecDeque};

use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use http::{Method, request::Parts};
use parking_lot::Mutex;
use starling_base::tokens::Scope;

use crate::admin::{
    Api, ApiError, Permit,
    signing::{SKEW_MS_MAX, demand_near, field, hmac, is_same, unsigned},
};

const ALGORITHM: &str = "EG1-HMAC-SHA256 ";
/// The signature covers only this much of a body.
const SIGNED_BYTES_MAX: usize = 131_072;
/// The limit covers more than ten minutes at 100 requests a second.
const NONCES_MAX: usize = 65_536;

/// The recent nonces, which prevent replays. A nonce is dropped when its signature has expired.
#[derive(Default)]
pub(crate) struct Nonces(Mutex<Seen>);

#[derive(Default)]
struct Seen {
    nonces: HashSet<u128>,
    /// Each entry has its expiry time.
    in_order: VecDeque<(u64, u128)>,
}

#[derive(Debug)]
struct Signed {
    id: String,
    time: String,
    nonce: String,
    /// A client behind a proxy that terminates TLS has signed `https`.
    texts: [String; 2],
    signature: String,
}

/// Authorises an Akamai request.
pub(super) fn permit(api: &Api, nonces: &Nonces, head: &Parts, body: &[u8]) -> Result<Permit, ApiError> {
    if api.authorizer.is_open(&head.headers) {
        return api.authorizer.check(&head.headers, Scope::Purge);
    }
    let now_ms = api.state.clock.now_ms();
    let signed = Signed::read(head, body, now_ms)?;
    let is_signed_with = |secret: &[u8]| signed.is_signed_with(secret);
    let permit = api.authorizer.check_signed(&head.headers, Scope::Purge, &signed.id, is_signed_with)?;
    // The signature is checked first, so that strangers cannot fill the table.
    if !nonces.is_new(&signed.id, &signed.nonce, now_ms) {
        return Err(unsigned("this nonce was already used"));
    }
    Ok(permit)
}

impl Signed {
    fn read(head: &Parts, body: &[u8], now_ms: u64) -> Result<Self, ApiError> {
        let header = field(&head.headers, "authorization").filter(|header| header.starts_with(ALGORITHM));
        let header = header.ok_or_else(|| unsigned("the request is not signed by EdgeGrid"))?;
        let (start, signature) =
            header.split_once("signature=").ok_or_else(|| unsigned("the header has no signature"))?;
        let part = |name: &str| {
            let mut parts =
                start[ALGORITHM.len()..].split(';').filter_map(|part| part.trim().split_once('='));
            let found = parts.find(|(found, _)| *found == name).map(|(_, value)| value.to_owned());
            found.ok_or_else(|| unsigned(format!("the signature has no {name}")))
        };
        let (id, time, nonce) = (part("client_token")?, part("timestamp")?, part("nonce")?);
        demand_near(&time, now_ms)?;
        let host = field(&head.headers, "host").unwrap_or_default();
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
        let hash = match head.method == Method::POST && !body.is_empty() {
            true => BASE64_STANDARD.encode(digest(&SHA256, &body[..body.len().min(SIGNED_BYTES_MAX)])),
            false => String::new(),
        };
        let text = |scheme| format!("{}\t{scheme}\t{host}\t{target}\t\t{hash}\t{start}", head.method);
        let texts = [text("https"), text("http")];
        Ok(Self { id, time, nonce, texts, signature: signature.to_owned() })
    }

    fn is_signed_with(&self, secret: &[u8]) -> bool {
        let key = BASE64_STANDARD.encode(hmac(secret, self.time.as_bytes()));
        let signature = |text: &String| BASE64_STANDARD.encode(hmac(key.as_bytes(), text.as_bytes()));
        self.texts.iter().any(|text| is_same(&signature(text), &self.signature))
    }
}

impl Nonces {
    fn is_new(&self, id: &str, nonce: &str, now_ms: u64) -> bool {
        let hash = blake3::hash(format!("{id};{nonce}").as_bytes());
        let hash = u128::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"));
        let mut seen = self.0.lock();
        while seen.in_order.len() >= NONCES_MAX
            || seen.in_order.front().is_some_and(|(until, _)| *until < now_ms)
        {
            if let Some((_, old)) = seen.in_order.pop_front() {
                seen.nonces.remove(&old);
            }
        }
        let is_new = seen.nonces.insert(hash);
        if is_new {
            // A timestamp may be ahead by the allowed skew, and stays valid for as long again.
            seen.in_order.push_back((now_ms + 2 * SKEW_MS_MAX, hash));
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    const NOW_MS: u64 = 1_797_629_738_000;
    const BODY: &[u8] = br#"{"objects": ["https://a.org/x"]}"#;
    const OVER_HTTP: &str = "BaxPn+D37jzw1UF25ROQsxLvxKwXSS3dFJeBc/4G7e4=";
    const OVER_HTTPS: &str = "xqDLDGyY7WOQTU4qum69C1fxGwZ54nXVxzevpiTDoLo=";

    /// edgegrid-python 2.0.9 signed this with the client token `deploy` and the secret `a-long-secret-of-deploy`.
    fn request(signature: &str) -> Parts {
        let start = "client_token=deploy;access_token=any;timestamp=20261218T21:35:38+0000;nonce=9fdd58c2-a1f5-4b7e-9d05-2f1a2f1e4b11;";
        let request = Request::post("/ccu/v3/invalidate/url/production").header("host", "127.0.0.1:9000");
        let request = request.header("authorization", format!("{ALGORITHM}{start}signature={signature}"));
        request.body(()).unwrap().into_parts().0
    }

    #[test]
    fn the_signatures_of_a_real_client_are_found_valid() {
        for signature in [OVER_HTTP, OVER_HTTPS] {
            let signed = Signed::read(&request(signature), BODY, NOW_MS).unwrap();
            assert_eq!(signed.id, "deploy");
            assert!(signed.is_signed_with(b"a-long-secret-of-deploy"));
            assert!(!signed.is_signed_with(b"a-long-secret-of-another"));
            let other = Signed::read(&request(signature), b"{}", NOW_MS).unwrap();
            assert!(!other.is_signed_with(b"a-long-secret-of-deploy"), "the body is signed");
        }
        assert_eq!(Signed::read(&request(OVER_HTTP), BODY, NOW_MS + 301_000).unwrap_err().code, "signature");
        let mut head = request(OVER_HTTP);
        head.headers.insert("authorization", "Bearer a-long-secret-of-deploy".parse().unwrap());
        assert!(Signed::read(&head, BODY, NOW_MS).is_err());
    }

    #[test]
    fn a_nonce_is_new_once_while_its_time_is_near() {
        let nonces = Nonces::default();
        assert!(nonces.is_new("a", "1", 0));
        assert!(!nonces.is_new("a", "1", 2 * SKEW_MS_MAX));
        assert!(nonces.is_new("b", "1", 0), "of another token");
        assert!(nonces.is_new("a", "1", 2 * SKEW_MS_MAX + 1));
        (0..NONCES_MAX).for_each(|nonce| assert!(nonces.is_new("c", &nonce.to_string(), 1)));
        let seen = nonces.0.lock();
        assert_eq!((seen.nonces.len(), seen.in_order.len()), (NONCES_MAX, NONCES_MAX));
    }
}
