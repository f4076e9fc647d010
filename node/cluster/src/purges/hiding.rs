//! Keeps the secrets in URLs out of the logs. Every purge passes [`Purges::hide_urls`] before it is proposed.
//!
//! | the purge | a URL with a secret becomes |
//! | --- | --- |
//! | of visitors' writes | its [`HiddenUrl`] |
//! | of anybody else | that, with the encrypted URL for other CDNs |
//! | while a member may run an earlier release | nothing else, since that node would miss the purge |

use base64::prelude::*;
use starling_base::secret::ClusterSecret;
use starling_proto::{
    purge::{Change, Entry, HiddenUrl, Purge, Selector},
    roster::Roster,
};

use super::{LogParts, Purges};

const PURPOSE: &str = "purged URL";

/// Whether a URL of a service holds a secret. Its arguments are the service and the URL.
pub type UrlHasSecret = Box<dyn Fn(&str, &str) -> bool + Send + Sync>;

pub struct UrlHiding {
    pub has_secret: UrlHasSecret,
    /// All nodes have the same one.
    pub key: ClusterSecret,
}

impl Purges {
    /// Hides the URLs with secrets in all later purges. Only the first call counts.
    #[doc(hidden)]
    pub fn hide_urls_with(&self, hiding: UrlHiding) {
        let _ = self.0.hiding.set(hiding);
    }

    /// A selector of the log as other CDNs need it. A hidden URL that cannot be decrypted becomes the prefix of its path.
    #[doc(hidden)]
    pub fn reveal(&self, selector: &Selector) -> Selector {
        let Some(hidden) = HiddenUrl::of(selector) else { return selector.clone() };
        let url = self.0.hiding.get().and_then(|hiding| hiding.open(hidden.sealed?));
        url.map_or_else(|| hidden.wider_selector(), Selector::Url)
    }

    /// Gives the selectors of a purge the form that they have in the log. `key` is that of its entry.
    pub(super) fn hide_urls(&self, purge: &mut Purge, key: u128) {
        if let Some(hiding) = self.0.hiding.get() {
            let readers = if Entry::is_key_of_writes(key) { Readers::Nodes } else { Readers::NodesAndCdns };
            hiding.apply(purge, || if self.has_earlier_member() { Readers::EarlierRelease } else { readers });
        }
    }

    fn has_earlier_member(&self) -> bool {
        let LogParts { store, replication, .. } = &self.0.parts;
        let Some(replication) = replication else { return false };
        let catalog = store.catalog().borrow().clone();
        let view = replication.view.borrow().clone();
        !Roster::of(&catalog).members_below(HiddenUrl::LEVEL, &view).is_empty()
    }
}

/// Who has to understand a purge.
#[derive(Clone, Copy, PartialEq)]
enum Readers {
    Nodes,
    NodesAndCdns,
    EarlierRelease,
}

impl UrlHiding {
    /// Most purges have no secret, and do not call `readers`.
    fn apply(&self, purge: &mut Purge, readers: impl FnOnce() -> Readers) {
        let secret_url = |selector: &Selector| match selector {
            Selector::Url(url) if (self.has_secret)(&purge.service, url) => Some(url.clone()),
            _ => None,
        };
        let secret_urls = Vec::from_iter(purge.selectors.iter().map(secret_url));
        let has_hidden_urls = purge.selectors.iter().any(|selector| HiddenUrl::of(selector).is_some());
        if !has_hidden_urls && secret_urls.iter().all(Option::is_none) {
            return;
        }

        let readers = readers();
        if readers == Readers::EarlierRelease {
            // An orphan is committed again in the form that it had, and its URL is lost by then.
            for selector in &mut purge.selectors {
                if let Some(hidden) = HiddenUrl::of(selector) {
                    *selector = hidden.wider_selector();
                }
            }
            return;
        }

        let mut hidden = Vec::new();
        for (index, url) in secret_urls.into_iter().enumerate() {
            if let Some(url) = url
                && let Some(name) = HiddenUrl::name_of(&url)
            {
                purge.selectors[index] = Selector::Url(name.clone());
                hidden.push((index, name, url));
            }
        }
        if readers == Readers::Nodes {
            return;
        }

        // An entry that is too large would be refused. Other CDNs purge more for the URLs that find no room.
        let mut room = Change::TEXT_BYTES_MAX.saturating_sub(purge.text_bytes());
        for (index, name, url) in hidden {
            let Some(sealed) = self.seal(&url) else { continue };
            let selector = HiddenUrl::sealed_selector(&name, &sealed);
            if let Some(left) = room.checked_sub(selector.text_bytes() - name.len()) {
                room = left;
                purge.selectors[index] = selector;
            }
        }
    }

    fn seal(&self, url: &str) -> Option<String> {
        Some(BASE64_URL_SAFE_NO_PAD.encode(self.key.seal(PURPOSE, url.as_bytes())?))
    }

    fn open(&self, sealed: &str) -> Option<String> {
        let sealed = BASE64_URL_SAFE_NO_PAD.decode(sealed).ok()?;
        String::from_utf8(self.key.open(PURPOSE, &sealed)?).ok()
    }
}

#[cfg(test)]
mod tests {
    use starling_proto::purge::Mode;

    use super::{super::tests::alone, *};

    const URL: &str = "shop.org/feed?access_token=abc";
    /// [`URL`] as the key `fixture` hides it, which later releases must read.
    const FIXTURE: &str = "shop.org/feed 18782c2f2e55ef57 \
        WTcT8osQz4OS206eo3la9PbwE4r3ngzgKgjwLnWG1OSxxD_AVBi5OoaU3V1kj5eobrusv56SNKse3lV0wOX1XxVgUQqZq4Rr3cA";

    fn hiding(key: &str) -> UrlHiding {
        let has_secret = Box::new(|_: &str, url: &str| url.contains("token="));
        UrlHiding { has_secret, key: ClusterSecret::derive(key.as_bytes()) }
    }

    fn url(text: &str) -> Selector {
        Selector::Url(text.to_owned())
    }

    fn hidden_for(readers: Readers, selectors: Vec<Selector>) -> Purge {
        let mut purge = Purge { service: "shop".to_owned(), selectors, mode: Mode::Hard };
        hiding("fixture").apply(&mut purge, || readers);
        purge
    }

    #[test]
    fn a_write_is_logged_by_the_hash_of_its_url_unless_an_earlier_release_has_to_read_it() {
        let (hashed, ordinary) = (url(&HiddenUrl::name_of(URL).unwrap()), url("shop.org/feed?page=2"));
        let selectors = vec![url(URL), ordinary.clone(), hashed.clone()];
        assert_eq!(
            hidden_for(Readers::Nodes, selectors.clone()).selectors,
            [hashed.clone(), ordinary.clone(), hashed]
        );
        assert_eq!(
            hidden_for(Readers::EarlierRelease, selectors).selectors,
            [url(URL), ordinary, Selector::Prefix("shop.org/feed".to_owned())]
        );
    }

    #[tokio::test]
    async fn other_cdns_get_the_url_with_the_key_and_its_path_without() {
        let sealed = hidden_for(Readers::NodesAndCdns, vec![url(URL)]).selectors.remove(0);
        for (key, revealed) in
            [("fixture", url(URL)), ("other", Selector::Prefix("shop.org/feed".to_owned()))]
        {
            let dir = tempfile::tempdir().expect("a directory");
            let purges = alone(&dir).await;
            purges.hide_urls_with(hiding(key));
            assert_eq!(purges.reveal(&sealed), revealed);
            assert_eq!(purges.reveal(&url(FIXTURE)), revealed);
        }
    }

    #[test]
    fn encrypted_urls_make_no_purge_too_large() {
        let urls = (0..1_000).map(|number| url(&format!("shop.org/{number:0500}?token=abc")));
        let purge = hidden_for(Readers::NodesAndCdns, urls.collect());
        assert!(purge.text_bytes() <= Change::TEXT_BYTES_MAX);
        let hidden = Vec::from_iter(purge.selectors.iter().filter_map(HiddenUrl::of));
        assert_eq!(hidden.len(), 1_000);
        assert!(hidden[0].sealed.is_some() && hidden[999].sealed.is_none());
    }
}
