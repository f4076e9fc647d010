//! The secret that all nodes of a cluster share. It encrypts keys between nodes, and data that one node issues and
//! another must decrypt.

use std::{fmt, fs, io, os::unix::fs::PermissionsExt as _, path::Path};

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};

use crate::text;

/// A shorter text could be guessed.
const CHARACTERS_MIN: usize = 32;
const SALT_BYTES: usize = 16;

#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    #[error("cannot be read: {0}")]
    Read(#[from] io::Error),
    /// It can be guessed.
    #[error(
        "holds no secret: it should be a line of {CHARACTERS_MIN} characters or more; `starling cluster init` makes one"
    )]
    Short,
    /// Everybody can read it.
    #[error(
        "may be read by everybody (mode {0:03o}): give it to the group of the node's user, and set it to 640"
    )]
    Exposed(u32),
}

/// The shared key for sealing and opening.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterSecret([u8; 32]);

impl ClusterSecret {
    pub fn read(file: &Path) -> Result<Self, SecretError> {
        let text = text::read(file)?;
        let mode = fs::metadata(file)?.permissions().mode() & 0o777;
        if mode & 0o007 != 0 {
            return Err(SecretError::Exposed(mode));
        }
        match text.trim() {
            text if text.len() < CHARACTERS_MIN => Err(SecretError::Short),
            text => Ok(Self::derive(text.as_bytes())),
        }
    }

    /// Derives a secret from key material.
    pub fn derive(material: &[u8]) -> Self {
        Self(blake3::derive_key("starling cluster secret", material))
    }

    /// Encrypts and authenticates bytes, bound to `purpose`.
    pub fn seal(&self, purpose: &str, plain: &[u8]) -> Option<Vec<u8>> {
        let salt: [u8; SALT_BYTES] = rand::random();
        let mut sealed = plain.to_vec();
        let nonce = self.key(purpose, &salt)?.seal_in_place_append_tag(Aad::empty(), &mut sealed).ok()?;
        Some([&salt, &nonce.as_ref()[..], &sealed].concat())
    }

    /// Returns `None` if the bytes are damaged or were not sealed for `purpose`.
    pub fn open(&self, purpose: &str, sealed: &[u8]) -> Option<Vec<u8>> {
        let (salt, rest) = sealed.split_at_checked(SALT_BYTES)?;
        let (nonce, rest) = rest.split_at_checked(NONCE_LEN)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
        let mut plain = rest.to_vec();
        let length = self.key(purpose, salt)?.open_in_place(nonce, Aad::empty(), &mut plain).ok()?.len();
        plain.truncate(length);
        Some(plain)
    }

    /// Derives a key for another algorithm.
    pub fn subkey<const BYTES: usize>(&self, purpose: &str) -> [u8; BYTES] {
        let mut key = [0; BYTES];
        blake3::Hasher::new_keyed(&self.0).update(purpose.as_bytes()).finalize_xof().fill(&mut key);
        key
    }

    /// Each message has its own key, because random nonces from many nodes could collide under one.
    fn key(&self, purpose: &str, salt: &[u8]) -> Option<RandomizedNonceKey> {
        let key = blake3::keyed_hash(&self.0, &[purpose.as_bytes(), b"\0", salt].concat());
        RandomizedNonceKey::new(&AES_256_GCM, key.as_bytes()).ok()
    }
}

impl fmt::Debug for ClusterSecret {
    /// Distinguishes secrets without revealing them.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mark = blake3::keyed_hash(&self.0, b"mark").to_hex();
        write!(f, "ClusterSecret({})", &mark[..8])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(text: &str) -> Result<ClusterSecret, SecretError> {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("cluster.secret");
        crate::identity::write_secret(&file, text).expect("written");
        ClusterSecret::read(&file)
    }

    #[test]
    fn a_sealed_message_opens_only_with_its_purpose_and_secret() {
        let [one, other] = ["a", "b"].map(|letter| secret(&letter.repeat(32)).expect("long enough"));
        let sealed = one.seal("tickets", b"plain").expect("sealed");
        assert_eq!(one.open("tickets", &sealed).as_deref(), Some(&b"plain"[..]));
        assert_eq!(one.open("records", &sealed), None);
        assert_eq!(other.open("tickets", &sealed), None);
        for at in 0..sealed.len() {
            let mut damaged = sealed.clone();
            damaged[at] ^= 1;
            assert_eq!(one.open("tickets", &damaged), None, "byte {at}");
            assert_eq!(one.open("tickets", &sealed[..at]), None, "cut at {at}");
        }
        assert_ne!(one.seal("tickets", b"plain"), Some(sealed));
    }

    #[test]
    fn a_secret_that_others_may_know_is_refused() {
        assert!(matches!(secret("short"), Err(SecretError::Short)));
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("cluster.secret");
        fs::write(&file, "c".repeat(64)).expect("written");
        fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).expect("set");
        assert!(matches!(ClusterSecret::read(&file), Err(SecretError::Exposed(0o644))));
    }
}
