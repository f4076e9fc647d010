//! Temporary TXT records for ACME DNS-01 challenges (RFC 8555 section 8.4).

use std::collections::HashMap;

use hickory_proto::rr::Name;
use parking_lot::RwLock;

/// A CA validates within minutes. After this time the configured records apply again.
const LIFETIME_MS: u64 = 10 * 60_000;

/// Expiry and TXT values by name (lower case, no trailing dot).
#[derive(Default)]
pub(super) struct Challenges(RwLock<HashMap<String, (u64, Vec<String>)>>);

impl Challenges {
    pub(super) fn set(&self, name: &str, texts: Vec<String>, now_ms: u64) {
        let mut all = self.0.write();
        all.retain(|_, (until, _)| *until > now_ms);
        all.insert(name.to_owned(), (now_ms + LIFETIME_MS, texts));
    }

    /// Returns `None` if the name has no active challenge.
    pub(super) fn at(&self, name: &Name, now_ms: u64) -> Option<Vec<String>> {
        let all = self.0.read();
        if all.is_empty() {
            return None;
        }
        let (until, texts) = all.get(name.to_string().to_ascii_lowercase().trim_end_matches('.'))?;
        (*until > now_ms).then(|| texts.clone())
    }
}
