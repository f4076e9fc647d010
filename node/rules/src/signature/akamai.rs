//! Akamai's EdgeAuth token: fields such as `exp=…`, joined by `~`. A token without `acl` is for one path,
//! which only the HMAC holds.

use aws_lc_rs::{
    constant_time::verify_slices_are_equal,
    hmac::{self, HMAC_SHA1_FOR_LEGACY_USE_ONLY, HMAC_SHA256},
};
use md5::{Digest, Md5};
use percent_encoding::percent_decode_str;
use starling_inputs::list::range_of;
use starling_proto::cache::key::split_query;

use super::{Grant, Invalid, Signed, SigningKey};
use crate::list::Networks;

pub(super) fn sign(grant: &Grant<'_>, key: &SigningKey) -> String {
    let acl = grant.prefix.map(|prefix| format!("~acl={prefix}*"));
    let url = if acl.is_some() { String::new() } else { format!("~url={}", grant.target) };
    let claim = format!("exp={}{}", grant.expires_s, acl.unwrap_or_default());
    format!("{claim}~hmac={}", hex::encode(mac_of(key, &format!("{claim}{url}"), 32)))
}

/// Returns when the token expires.
pub(super) fn verify(signed: &Signed<'_>, token: &str, keys: &[SigningKey]) -> Result<u64, Invalid> {
    // Some clients escape the whole token.
    let token =
        if token.contains("~hmac=") { token.into() } else { percent_decode_str(token).decode_utf8_lossy() };
    let (claim, mac) = token.rsplit_once("~hmac=").ok_or(Invalid::Wrong)?;
    let mac = hex::decode(mac).map_err(|_| Invalid::Wrong)?;
    let field = |name: &str| field_of(claim, name);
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
        messages.iter().any(|message| verify_slices_are_equal(&mac_of(key, message, mac.len()), &mac).is_ok())
    };
    // With a field `url`, the text that was signed for one path could pass for a token with the `acl` in that path.
    Invalid::Wrong.unless(field("url").is_none() && keys.iter().any(is_signed))?;
    let time = |name| field(name).map(|time| time.parse::<u64>().map_err(|_| Invalid::Wrong)).transpose();
    let valid_s = time("st")?.unwrap_or(0)..time("exp")?.ok_or(Invalid::Wrong)?;
    Invalid::Expired.unless(valid_s.contains(&signed.now_s))?;
    let is_client = |ip: &str| {
        Networks::from_iter(range_of(&percent_decode_str(ip).decode_utf8_lossy())).contains(signed.address())
    };
    let is_covered = |acl: &str| {
        // Older generators apply "escape early" to the ACL too.
        let unescaped = || percent_decode_str(&acl.replace('+', " ")).decode_utf8_lossy().into_owned();
        let acl = if acl.contains('/') || acl.starts_with('*') { acl.to_owned() } else { unescaped() };
        acl.split('!').any(|pattern| signed.is_within(pattern))
    };
    Invalid::Scope.unless(field("ip").is_none_or(is_client) && field("acl").is_none_or(is_covered))?;
    Ok(valid_s.end)
}

/// A `~` ends a value only before the name of a field, since a path may have one too.
fn field_of<'a>(claim: &'a str, name: &str) -> Option<&'a str> {
    let is_end =
        |at: &usize| claim[at + 1..].trim_start_matches(|c: char| c.is_ascii_lowercase()).starts_with('=');
    let mut ends = claim.match_indices('~').map(|(at, _)| at).filter(is_end).chain([claim.len()]);
    let mut start = 0;
    ends.find_map(|end| {
        claim[std::mem::replace(&mut start, end + 1)..end].strip_prefix(name)?.strip_prefix('=')
    })
}

/// The HMAC with MD5, SHA-1 or SHA-256, whichever has this length.
fn mac_of(key: &SigningKey, message: &str, bytes: usize) -> Vec<u8> {
    let message =
        key.salt.as_ref().map_or_else(|| message.to_owned(), |salt| format!("{message}~salt={salt}"));
    let with =
        |algorithm| hmac::sign(&hmac::Key::new(algorithm, &key.key), message.as_bytes()).as_ref().to_vec();
    match bytes {
        // RFC 2104. The library of the other two has no MD5.
        16 => {
            let mut block = if key.key.len() > 64 { Md5::digest(&key.key).to_vec() } else { key.key.clone() };
            block.resize(64, 0);
            let hash = |pad: u8, text: &[u8]| {
                let padded: Vec<_> = block.iter().map(|byte| byte ^ pad).collect();
                Md5::digest([&padded, text].concat()).to_vec()
            };
            hash(0x5c, &hash(0x36, message.as_bytes()))
        }
        20 => with(HMAC_SHA1_FOR_LEGACY_USE_ONLY),
        _ => with(HMAC_SHA256),
    }
}

/// A URL as the option "escape early" signs it.
fn escaped(url: &str) -> String {
    let escape = |byte: u8| match byte {
        _ if byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) => char::from(byte).to_string(),
        _ => format!("%{byte:02x}"),
    };
    url.bytes().map(escape).collect()
}
