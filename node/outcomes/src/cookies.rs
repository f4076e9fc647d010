//! The names of the cookies that cost hits, and of those that origins set. Values are never kept.

use std::{
    collections::{BTreeSet, HashSet},
    sync::Arc,
};

use parking_lot::Mutex;
use starling_proto::cache::cookies::name_of;

/// A request names at most this many cookies.
const NAMES_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 64;
/// So many cookies that origins have set wait to be taken.
const WAITING_MAX: usize = 1_024;
/// Stands for a cookie without a proper name. No name has parentheses.
pub const MALFORMED: &str = "(malformed)";

/// What a mesh knows of the source of a cookie.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CookieSource {
    /// It is listed as harmless.
    Harmless,
    /// It has no proper name, so no list can make it harmless.
    Malformed,
    Origin,
    /// No response of the origin has set it lately.
    Elsewhere,
    /// The record of the origin's cookies has gaps.
    Unknown,
}

/// The cookies that origins have set.
#[derive(Default)]
pub struct SetCookies {
    /// Each is a service and a name.
    pub names: HashSet<(Arc<str>, String)>,
    /// The services whose further names found no room.
    pub incomplete: HashSet<Arc<str>>,
}

/// Collects [`SetCookies`]. It takes no samples, since a rare login would then pass for a script's cookie.
#[derive(Default)]
pub struct SetCookieLog(Mutex<SetCookies>);

impl SetCookieLog {
    pub fn note(&self, service: &Arc<str>, set_cookie_line: &[u8]) {
        let cookie = (Arc::clone(service), shown_name(set_cookie_line));
        let mut waiting = self.0.lock();
        if waiting.names.len() < WAITING_MAX {
            waiting.names.insert(cookie);
        } else if !waiting.names.contains(&cookie) {
            waiting.incomplete.insert(cookie.0);
        }
    }

    pub fn take(&self) -> SetCookies {
        std::mem::take(&mut *self.0.lock())
    }
}

impl CookieSource {
    /// What an operator can do about a cookie from this source that costs hits.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Harmless => {
                "The cookie is harmless. Set `preset = \"auto\"`, or name the cookies that the origin needs in \
                 `keep_cookies` of a rule."
            }
            Self::Malformed => {
                "The cookie has no proper name. Name the cookies that the origin needs in `keep_cookies` of a rule."
            }
            Self::Origin => {
                "The cookie may be a session, whose pages must not be shared. If guests get it too, have the origin set it \
                 only at the login."
            }
            Self::Elsewhere | Self::Unknown => {
                "If the origin never reads the cookie, add it to `policy.harmless_cookies`, or name the cookies that the \
                 origin needs in `keep_cookies` of a rule."
            }
        }
    }
}

/// The distinct names of the first cookies, each of which is written as `name=value`.
pub fn shown_names<'a>(cookies: impl Iterator<Item = &'a [u8]>) -> BTreeSet<String> {
    cookies.take(NAMES_MAX).map(shown_name).collect()
}

fn shown_name(cookie: &[u8]) -> String {
    let name = name_of(cookie).unwrap_or(MALFORMED.as_bytes());
    String::from_utf8_lossy(&name[..name.len().min(NAME_BYTES_MAX)]).into_owned()
}
