//! Starling's token: `ID.EXPIRES.PREFIX.MAC`. `docs/reference/signed-urls.md` defines it.

use aws_lc_rs::hmac::{self, HMAC_SHA256};
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use starling_proto::cache::key;

use super::{Grant, Invalid, Signed, SigningKey};

pub(super) fn sign(grant: &Grant<'_>, key: &SigningKey) -> String {
    let claim = format!("{}.{}.{}", key.id, grant.expires_s, BASE64.encode(grant.prefix.unwrap_or_default()));
    let message = message(&claim, grant.authority, if grant.prefix.is_some() { "" } else { grant.target });
    format!(
        "{claim}.{}",
        BASE64.encode(hmac::sign(&hmac::Key::new(HMAC_SHA256, &key.key), message.as_bytes()))
    )
}

/// Returns when the token expires.
pub(super) fn verify(signed: &Signed<'_>, token: &str, keys: &[SigningKey]) -> Result<u64, Invalid> {
    let (claim, mac) = token.rsplit_once('.').ok_or(Invalid::Wrong)?;
    let [id, expires_s, prefix] = claim.split('.').collect::<Vec<_>>()[..] else {
        return Err(Invalid::Wrong);
    };
    let key = keys.iter().find(|key| key.id == id).ok_or(Invalid::Wrong)?;
    let decode = |text| BASE64.decode(text).map_err(|_| Invalid::Wrong);
    let message =
        message(claim, &signed.request.authority, if prefix.is_empty() { signed.target } else { "" });
    hmac::verify(&hmac::Key::new(HMAC_SHA256, &key.key), message.as_bytes(), &decode(mac)?)
        .map_err(|_| Invalid::Wrong)?;
    let expires_s: u64 = expires_s.parse().map_err(|_| Invalid::Expired)?;
    Invalid::Expired.unless(signed.now_s < expires_s)?;
    let prefix = String::from_utf8_lossy(&decode(prefix)?).into_owned();
    Invalid::Scope.unless(prefix.is_empty() || signed.is_within(&format!("{prefix}*")))?;
    Ok(expires_s)
}

fn message(claim: &str, authority: &str, target: &str) -> String {
    format!("{claim}\n{}\n{}", key::normalise_host(authority), key::origin_target(target))
}
