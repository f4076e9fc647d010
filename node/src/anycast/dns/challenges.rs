//! Texts that come and go beside what the zones have: by them an authority sees whose a name is (RFC 8555 section 8.4).

use std::collections::HashMap;

use hickory_proto::rr::Name;
use parking_lot::RwLock;

/// How long they stand: an authority looks within minutes. After that the name is its operator's again.
const LIFETIME_MS: u64 = 10 * 60_000;

/// Texts by the name at which they stand (lower case, without the dot at its end), and until when.
#[derive(Default)]
pub(super) struct Challenges(RwLock<HashMap<String, (u64, Vec<String>)>>);

impl Challenges {
    pub(super) fn set(&self, name: &str, texts: Vec<String>, now_ms: u64) {
        let mut all = self.0.write();
        all.retain(|_, (until, _)| *until > now_ms);
        all.insert(name.to_owned(), (now_ms + LIFETIME_MS, texts));
    }

    /// None where the zones alone decide.
    pub(super) fn at(&self, name: &Name, now_ms: u64) -> Option<Vec<String>> {
        let all = self.0.read();
        if all.is_empty() {
            return None;
        }
        let (until, texts) = all.get(name.to_string().to_ascii_lowercase().trim_end_matches('.'))?;
        (*until > now_ms).then(|| texts.clone())
    }
}
