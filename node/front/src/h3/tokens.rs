//! Address validation tokens that work at any node (RFC 9000 section 8.1.3).
//!
//! Until a client has proven its address, a server may send only three times what it has received. A long chain of certificates
//! or a response to 0-RTT data then waits for a round trip. A token from an earlier connection is that proof.

use std::{
    collections::HashSet,
    sync::Arc,
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use quinn::{
    ServerConfig, TokenLog, TokenReuseError,
    crypto::{AeadKey, CryptoError, HandshakeTokenKey},
};
use starling_base::secret::ClusterSecret;

/// A token lasts as long as a session ticket.
const LIFETIME: Duration = Duration::from_secs(86_400);
const TOKENS_PER_CONNECTION: u32 = 2;
/// A listener remembers between this many used tokens and twice as many.
const USED_MAX: usize = 50_000;

/// Makes a listener issue and accept tokens. Without a secret, they are valid only at that listener.
pub(super) fn enable(config: &mut ServerConfig, secret: Option<&ClusterSecret>) {
    config
        .validation_token
        .lifetime(LIFETIME)
        .sent(TOKENS_PER_CONNECTION)
        .log(Arc::new(UsedTokens::default()));
    if let Some(secret) = secret {
        config.token_key(Arc::new(MeshKey(secret.clone())));
    }
}

struct MeshKey(ClusterSecret);

impl HandshakeTokenKey for MeshKey {
    fn aead_from_hkdf(&self, nonce: &[u8]) -> Box<dyn AeadKey> {
        Box::new(TokenKey { secret: self.0.clone(), nonce: nonce.to_vec() })
    }
}

/// The key of one token. It depends on the nonce, so that a used token cannot pass under another.
struct TokenKey {
    secret: ClusterSecret,
    nonce: Vec<u8>,
}

impl TokenKey {
    fn purpose(&self, additional: &[u8]) -> String {
        format!("QUIC token \"{}\" \"{}\"", self.nonce.escape_ascii(), additional.escape_ascii())
    }
}

impl AeadKey for TokenKey {
    fn seal(&self, data: &mut Vec<u8>, additional: &[u8]) -> Result<(), CryptoError> {
        *data = self.secret.seal(&self.purpose(additional), data).ok_or(CryptoError)?;
        Ok(())
    }

    fn open<'a>(&self, data: &'a mut [u8], additional: &[u8]) -> Result<&'a mut [u8], CryptoError> {
        let plain = self.secret.open(&self.purpose(additional), data).ok_or(CryptoError)?;
        let opened = &mut data[..plain.len()];
        opened.copy_from_slice(&plain);
        Ok(opened)
    }
}

/// Limits replays, with which a former holder of an address could direct traffic at it (section 8.1.4).
#[derive(Default)]
struct UsedTokens(Mutex<Nonces>);

/// The lower halves of random nonces. A collision only costs its client the token.
#[derive(Default)]
struct Nonces {
    recent: HashSet<u64>,
    older: HashSet<u64>,
}

impl TokenLog for UsedTokens {
    fn check_and_insert(&self, nonce: u128, _: SystemTime, _: Duration) -> Result<(), TokenReuseError> {
        let nonce = nonce as u64;
        let mut used = self.0.lock();
        if used.older.contains(&nonce) || !used.recent.insert(nonce) {
            return Err(TokenReuseError);
        }
        if used.recent.len() == USED_MAX {
            used.older = std::mem::take(&mut used.recent);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_used_token_is_refused_until_many_others_have_followed() {
        let used = UsedTokens::default();
        let accepts =
            |nonce: usize| used.check_and_insert(nonce as u128, SystemTime::UNIX_EPOCH, LIFETIME).is_ok();
        assert!((0..=USED_MAX).all(accepts));
        assert!(!accepts(0) && !accepts(USED_MAX));
        assert!((USED_MAX + 1..2 * USED_MAX).all(accepts));
        assert!(accepts(0), "the memory has no bound");
    }

    #[test]
    fn a_token_opens_only_with_its_secret_and_nonce() {
        let key = |secret: &[u8], nonce: &[u8]| MeshKey(ClusterSecret::derive(secret)).aead_from_hkdf(nonce);
        let mut token = b"address".to_vec();
        assert!(key(b"mesh", b"1").seal(&mut token, &[]).is_ok());
        assert!(key(b"mesh", b"2").open(&mut token, &[]).is_err());
        assert!(key(b"other", b"1").open(&mut token, &[]).is_err());
        assert!(key(b"mesh", b"1").open(&mut token, &[]).is_ok_and(|plain| plain == b"address"));
    }
}
