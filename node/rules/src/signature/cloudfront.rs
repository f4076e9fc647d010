//! CloudFront's signed URLs and cookies, with a canned or a custom policy.

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_ASN1, RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY, RSA_PKCS1_2048_8192_SHA256,
    UnparsedPublicKey, VerificationAlgorithm,
};
use base64::{Engine, prelude::BASE64_STANDARD};
use percent_encoding::percent_decode_str;
use serde_json::Value;
use starling_inputs::list::range_of;
use starling_proto::cache::key::split_query;

use super::{Invalid, Signed, SigningKey, glob};
use crate::list::Networks;

pub(super) const PARAMETERS: [&str; 5] = ["Expires", "Policy", "Signature", "Key-Pair-Id", "Hash-Algorithm"];

/// Returns when the signature expires.
pub(super) fn verify(signed: &Signed<'_>, keys: &[SigningKey]) -> Result<u64, Invalid> {
    let is_in_url = signed.argument("Signature").is_some();
    let part = |name: &str| {
        if is_in_url { signed.argument(name) } else { signed.cookie(&format!("CloudFront-{name}")) }
    };
    let (signature, id) = (decode(&part("Signature").ok_or(Invalid::Missing)?)?, part("Key-Pair-Id"));
    let key = keys.iter().find(|key| Some(&key.id) == id.as_ref()).ok_or(Invalid::Wrong)?;
    let origin = format!("{}://{}", signed.request.scheme.as_str(), signed.request.authority);
    let expires_s = part("Expires").and_then(|expires_s| expires_s.parse::<u64>().ok());
    let custom = part("Policy").map(|policy| decode(&policy)).transpose()?;
    let canned = |expires_s| {
        let (resource, condition) =
            (Value::from(format!("{origin}{}", signed.target)), "\"DateLessThan\":{\"AWS:EpochTime\"");
        format!(r#"{{"Statement":[{{"Resource":{resource},"Condition":{{{condition}:{expires_s}}}}}}}]}}"#)
            .into_bytes()
    };
    let policy = custom.clone().or_else(|| expires_s.map(canned)).ok_or(Invalid::Wrong)?;
    let algorithms: [&'static dyn VerificationAlgorithm; 3] =
        [&RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY, &RSA_PKCS1_2048_8192_SHA256, &ECDSA_P256_SHA256_ASN1];
    let verifies =
        |algorithm| UnparsedPublicKey::new(algorithm, &key.key).verify(&policy, &signature).is_ok();
    Invalid::Wrong.unless(algorithms.into_iter().any(verifies))?;

    let policy: Value = serde_json::from_slice(&policy).map_err(|_| Invalid::Wrong)?;
    let statement = &policy["Statement"][0];
    let time = |name: &str| statement["Condition"][name]["AWS:EpochTime"].as_u64();
    let valid_s = time("DateGreaterThan").unwrap_or(0)..time("DateLessThan").ok_or(Invalid::Wrong)?;
    Invalid::Expired.unless(valid_s.contains(&signed.now_s))?;
    let is_client = |network: &str| Networks::from_iter(range_of(network)).contains(signed.address());
    let resource = statement["Resource"].as_str().filter(|_| custom.is_some());
    Invalid::Scope.unless(
        statement["Condition"]["IpAddress"]["AWS:SourceIp"].as_str().is_none_or(is_client)
            && resource.is_none_or(|resource| covers(resource, &origin, signed)),
    )?;
    Ok(valid_s.end)
}

/// Matches origin, path and query each by itself, so that a wildcard for the host cannot take in a part of the path.
fn covers(resource: &str, origin: &str, signed: &Signed<'_>) -> bool {
    let resource = resource.replace("\\?", "?");
    let start = resource.find("://").map_or(0, |scheme| scheme + 3);
    let (of_origin, target) = match resource[start..].find('/') {
        Some(slash) => resource.split_at(start + slash),
        None => (&*resource, if resource.ends_with('*') { "*" } else { "/" }),
    };
    let (path, query) = split_query(target);
    let query = query.unwrap_or(if path.ends_with('*') { "*" } else { "" });
    glob(of_origin.as_bytes(), origin.as_bytes())
        && signed.is_within(path)
        && glob(query.as_bytes(), split_query(signed.target).1.unwrap_or_default().as_bytes())
}

/// CloudFront's Base64 has `-`, `_` and `~` for `+`, `=` and `/`.
fn decode(text: &str) -> Result<Vec<u8>, Invalid> {
    let text =
        percent_decode_str(text).decode_utf8_lossy().replace('-', "+").replace('_', "=").replace('~', "/");
    BASE64_STANDARD.decode(text).map_err(|_| Invalid::Wrong)
}
