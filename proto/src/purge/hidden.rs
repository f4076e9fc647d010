//! How a purge names a URL that holds a secret, such as `?access_token=`, without the secret.
//!
//! A new variant of [`Selector`] would stop the logs of earlier releases. So a hidden URL is a [`Selector::Url`] of two or three
//! words, which no real URL can be, since it has its spaces encoded:
//!
//! | word | text |
//! | --- | --- |
//! | 1 | the URL before its first parameter |
//! | 2 | the first 8 bytes of the URL's BLAKE3 hash, in hex |
//! | 3, if other CDNs need the URL | the encrypted URL |
//!
//! The hash has no key, because a node with another key would miss the purge. URLs of one path that share a hash purge each other.

use super::Selector;
use crate::cache::key::encode;

const HASH_BYTES: usize = 8;

/// A URL without its parameters, in the text of a selector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HiddenUrl<'a> {
    /// The path and the hash, by which the purge table knows the URL.
    pub name: &'a str,
    /// `host/path`, before the first parameter.
    pub path: &'a str,
    pub sealed: Option<&'a str>,
}

impl<'a> HiddenUrl<'a> {
    /// The level of rules from which a node understands such a selector. An earlier one applies it, and purges nothing.
    pub const LEVEL: u8 = 4;

    /// The name that hides the parameters of a URL; `None` if it has none. The browsers' spelling of a URL has the same name.
    pub fn name_of(url: &str) -> Option<String> {
        let url = encode(url);
        let path = &url[..url.find(['?', ';', '#'])?];
        let hash = blake3::hash(url.as_bytes());
        Some(format!("{path} {}", hex::encode(&hash.as_bytes()[..HASH_BYTES])))
    }

    /// `None` for any other selector.
    pub fn of(selector: &'a Selector) -> Option<Self> {
        let Selector::Url(text) = selector else { return None };
        let mut words = text.split(' ');
        let path = words.next()?;
        let hash = words.next().filter(|hash| hash.len() == 2 * HASH_BYTES)?;
        Some(Self { name: &text[..path.len() + 1 + hash.len()], path, sealed: words.next() })
    }

    /// The selector with this name, and with the encrypted URL, which has no spaces.
    pub fn sealed_selector(name: &str, sealed: &str) -> Selector {
        Selector::Url(format!("{name} {sealed}"))
    }

    /// The selector without the encrypted URL. All purges of one URL have it in common.
    pub fn bare_selector(self) -> Selector {
        Selector::Url(self.name.to_owned())
    }

    /// A selector that covers the URL for those who know no hashes.
    pub fn wider_selector(self) -> Selector {
        Selector::Prefix(self.path.to_owned())
    }
}
