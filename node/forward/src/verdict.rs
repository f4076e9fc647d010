//! What the response of each API means.

use serde_json::Value;

use crate::{
    apis::{Call, Kind},
    settings::Api,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The API has acknowledged the call in its own words.
    Accepted,
    /// An item is wrong, and will always be.
    Invalid,
    /// An item or the credentials may be the cause, as with a host that the account lacks.
    Refused,
    /// No single item is the cause, but a call of another kind may pass.
    Denied,
    /// No call can pass now.
    Down,
}

impl Verdict {
    pub fn of(api: Api, call: &Call, status: u16, body: &[u8]) -> Self {
        let (json, text) =
            (serde_json::from_slice::<Value>(body).unwrap_or_default(), String::from_utf8_lossy(body));
        let is_success = (200..300).contains(&status);
        let own = match api {
            _ if matches!(status, 401 | 429) => None,
            Api::Cloudflare => cloudflare(status, &json),
            Api::Fastly => fastly(call, status, &json),
            Api::CloudFront => cloudfront(status, &text),
            Api::Akamai if is_success => json["purgeId"].is_string().then_some(Self::Accepted),
            // Its gateway answers 400 to a wrong clock or token.
            Api::Akamai => ["pep-authn", "Invalid timestamp", "Invalid authorization"]
                .iter()
                .any(|words| text.contains(words))
                .then_some(Self::Down),
        };
        own.unwrap_or(match status {
            400 | 413..=415 | 422 => Self::Invalid,
            402..=407 | 409..=412 | 500 => Self::Refused,
            _ => Self::Down,
        })
    }
}

/// Codes from 1000 to 1999 concern the purge. The others concern credentials, zone and rate, and come with any status.
fn cloudflare(status: u16, answer: &Value) -> Option<Verdict> {
    Some(match (status, answer["errors"][0]["code"].as_u64()) {
        (200..300, _) if answer["success"] == true => Verdict::Accepted,
        (502.., _) => return None,
        (_, Some(971 | 1134)) => Verdict::Down,
        // "Unable to purge" passes.
        (_, Some(1015)) => Verdict::Refused,
        (200..300, Some(1000..2000)) => Verdict::Invalid,
        (_, Some(1000..2000)) => return None,
        (_, Some(_)) | (403 | 404, None) => Verdict::Denied,
        _ => return None,
    })
}

fn fastly(call: &Call, status: u16, answer: &Value) -> Option<Verdict> {
    let has_all_keys = || {
        let sent: Value = serde_json::from_str(&call.body).unwrap_or_default();
        let has_id = |key: &Value| key.as_str().is_some_and(|key| answer[key].is_string());
        sent["surrogate_keys"].as_array().is_some_and(|keys| keys.iter().all(has_id))
    };
    Some(match (call.kind, status) {
        (_, 200..300) if answer["status"] == "ok" || has_all_keys() => Verdict::Accepted,
        // No service has the host.
        (Kind::Url, 404) => Verdict::Invalid,
        (Kind::Url, 400 | 413..=415 | 422) => return None,
        // The purge of a URL passes the code of its service, which can answer anything.
        (Kind::Url, _) => Verdict::Refused,
        (Kind::Tag, 200..300) if answer.is_object() => Verdict::Refused,
        (_, 403 | 404) => Verdict::Denied,
        _ => return None,
    })
}

fn cloudfront(status: u16, answer: &str) -> Option<Verdict> {
    let code = answer.split_once("<Code>").and_then(|(_, rest)| Some(rest.split_once('<')?.0));
    Some(match (status, code) {
        (200..300, _) if answer.contains("<Invalidation") && answer.contains("<Id>") => Verdict::Accepted,
        (_, Some("InvalidArgument" | "BatchTooLarge")) => Verdict::Invalid,
        // Wildcards and plain paths each have their own limit.
        (_, Some("TooManyInvalidationsInProgress")) => Verdict::Denied,
        (_, Some(_)) | (403 | 404, None) => Verdict::Down,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::{Verdict::*, *};

    #[test]
    fn only_an_acknowledgement_is_a_success_and_no_refusal_of_credentials_is_final() {
        let cloudflare = |code| format!(r#"{{"success": false, "errors": [{{"code": {code}}}]}}"#);
        let cloudfront = |code| format!("<ErrorResponse><Error><Code>{code}</Code></Error></ErrorResponse>");
        let call = |kind| {
            let body = r#"{"surrogate_keys":["a","b"]}"#.to_owned();
            Call { kind, path: String::new(), body, is_soft: false }
        };
        for (api, kind, status, body, verdict) in [
            (Api::Cloudflare, Kind::Url, 200, r#"{"success":true}"#, Accepted),
            (Api::Cloudflare, Kind::Url, 400, &cloudflare(9106), Denied),
            (Api::Cloudflare, Kind::Url, 400, &cloudflare(6003), Denied),
            (Api::Cloudflare, Kind::Url, 200, &cloudflare(10000), Denied),
            (Api::Cloudflare, Kind::Url, 400, &cloudflare(1134), Down),
            (Api::Cloudflare, Kind::Tag, 400, &cloudflare(1107), Invalid),
            (Api::Fastly, Kind::Tag, 200, r#"{"a":"1","b":"2"}"#, Accepted),
            (Api::Fastly, Kind::Tag, 200, r#"{"a":"1"}"#, Refused),
            (Api::Fastly, Kind::Url, 403, "", Refused),
            (Api::Fastly, Kind::Url, 503, "", Refused),
            (Api::Fastly, Kind::Url, 404, "", Invalid),
            (Api::Fastly, Kind::All, 403, "", Denied),
            (Api::CloudFront, Kind::Url, 201, "<Invalidation><Id>I1</Id></Invalidation>", Accepted),
            (Api::CloudFront, Kind::Url, 400, &cloudfront("InvalidArgument"), Invalid),
            (Api::CloudFront, Kind::Url, 400, &cloudfront("IncompleteSignature"), Down),
            (Api::CloudFront, Kind::Prefix, 400, &cloudfront("TooManyInvalidationsInProgress"), Denied),
            (Api::Akamai, Kind::Url, 201, r#"{"httpStatus":201,"purgeId":"1"}"#, Accepted),
            (Api::Akamai, Kind::Url, 400, r#"{"detail":"Invalid timestamp"}"#, Down),
            (Api::Akamai, Kind::Url, 403, r#"{"title":"unauthorized arl"}"#, Refused),
        ] {
            assert_eq!(
                Verdict::of(api, &call(kind), status, body.as_bytes()),
                verdict,
                "{api:?} {status} {body}"
            );
        }
        for api in [Api::Cloudflare, Api::Fastly, Api::CloudFront, Api::Akamai] {
            for kind in [Kind::All, Kind::Url, Kind::Tag] {
                for (status, body) in
                    [(200, "<html>Welcome</html>"), (200, "{}"), (204, ""), (401, ""), (403, "")]
                {
                    let verdict = Verdict::of(api, &call(kind), status, body.as_bytes());
                    assert!(!matches!(verdict, Accepted | Invalid), "{api:?} {kind:?} {status} {body}");
                }
            }
        }
    }
}
