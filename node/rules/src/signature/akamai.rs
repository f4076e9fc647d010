//! Akamai's EdgeAuth token with HMAC-SHA-256: fields such as `exp=…`, joined by `~`. A token without `acl` is for one path,
//! which only the HMAC holds.

use aws_lc_rs::hmac::{self, HMAC_SHA256};
use percent_encoding::percent_decode_str;
use starling_proto::cache::key::split_query;

use super::{Grant, Invalid, Signed, SigningKey};
use crate::list::{Networks, range_of};

pub(super) fn sign(grant: &Grant<'_>, key: &SigningKey) -> String {
    let acl = grant.prefix.map(|prefix| format!("~acl={prefix}*"));
    let url = if acl.is_some() { String::new() } else { format!("~url={}", grant.target) };
    let claim = format!("exp={}{}", grant.expires_s, acl.unwrap_or_default());
    let mac = hmac::sign(&hmac::Key::new(HMAC_SHA256, &key.key), format!("{claim}{url}").as_bytes());
    format!("{claim}~hmac={}", hex::encode(mac))
}

pub(super) fn verify(signed: &Signed<'_>, token: &str, keys: &[SigningKey]) -> Result<(), Invalid> {
    // Some clients escape the whole token.
    let token =
        if token.contains("~hmac=") { token.into() } else { percent_decode_str(token).decode_utf8_lossy() };
    let (claim, mac) = token.rsplit_once("~hmac=").ok_or(Invalid::Wrong)?;
    let mac = hex::decode(mac).map_err(|_| Invalid::Wrong)?;
    let field = |name: &str| claim.split('~').find_map(|field| field.strip_prefix(name)?.strip_prefix('='));
    let messages = match field("acl") {
        Some(_) => vec![claim.to_owned()],
        None => {
            let urls = [signed.target, split_query(signed.target).0];
            urls.into_iter()
                .flat_map(|url| [url.to_owned(), escaped(url)])
                .map(|url| format!("{claim}~url={url}"))
                .collect()
        }
    };
    let is_signed = |key: &SigningKey| {
        let key = hmac::Key::new(HMAC_SHA256, &key.key);
        messages.iter().any(|message| hmac::verify(&key, message.as_bytes(), &mac).is_ok())
    };
    // With a field `url`, the text that was signed for one path could pass for a token with the `acl` in that path.
    Invalid::Wrong.unless(field("url").is_none() && keys.iter().any(is_signed))?;
    let time = |name| field(name).map(|time| time.parse::<u64>().map_err(|_| Invalid::Wrong)).transpose();
    Invalid::Expired
        .unless((time("st")?.unwrap_or(0)..time("exp")?.ok_or(Invalid::Wrong)?).contains(&signed.now_s))?;
    let is_client = |ip: &str| {
        Networks::from_iter(range_of(&percent_decode_str(ip).decode_utf8_lossy())).contains(signed.address())
    };
    let is_covered = |acl: &str| acl.split('!').any(|pattern| signed.is_within(pattern));
    Invalid::Scope.unless(field("ip").is_none_or(is_client) && field("acl").is_none_or(is_covered))
}

/// A URL as the option "escape early" signs it.
fn escaped(url: &str) -> String {
    let escape = |byte: u8| match byte {
        _ if byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) => char::from(byte).to_string(),
        _ => format!("%{byte:02x}"),
    };
    url.bytes().map(escape).collect()
}
