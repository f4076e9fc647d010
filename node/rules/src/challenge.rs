//! The challenge for browsers: a proof of work, or a wait without JavaScript.
//!
//! The page sets the cookie `TIME.MAC`, which is bound to the client's network and `User-Agent`. The script appends a number
//! that gives the whole a SHA-256 with [`WORK_BITS`] leading zeros. Without that number the cookie counts after
//! [`WAIT_S`]. No node stores anything.

use std::net::IpAddr;

use aws_lc_rs::digest::{SHA256, digest};
use memchr::memmem;
use starling_base::handler::Request;

use crate::{facts, rate::network_of};

pub const COOKIE: &str = "starling_pass";
const WORK_BITS: u32 = 16;
const WAIT_S: u64 = 10;
const LIFETIME_S: u64 = 24 * 3_600;
/// The clocks of nodes may differ by this much.
const SKEW_S: u64 = 300;
/// The names of feeds at the end of a path, or as the value of `feed` or `format`.
const FEEDS: [&str; 5] = ["feed", "rss", "rss2", "atom", "rdf"];

/// Issues and checks passes. All nodes have the same key.
#[derive(Clone, Copy, Default)]
pub struct Passes(pub [u8; 32]);

/// Whether a browser loads the request as a page, and can therefore show a challenge.
pub fn is_navigation(request: &Request) -> bool {
    let (path, query) = starling_proto::cache::key::split_query(&request.target);
    let path = path.strip_suffix(".gz").unwrap_or(path).trim_end_matches('/');
    let is_feed = |word: &str| FEEDS.contains(&word.strip_prefix("comments-").unwrap_or(word));
    let names_feed = |(name, value)| matches!(name, "feed" | "format") && is_feed(value);
    let is_for_programs = [".xml", ".json", ".txt"].iter().any(|end| path.ends_with(end))
        || path.rsplit(['/', '.']).next().is_some_and(is_feed)
        || query.unwrap_or_default().split('&').filter_map(|pair| pair.split_once('=')).any(names_feed)
        || ["/api/", "/.well-known/"].iter().any(|start| path.starts_with(start));
    let accept = request.fields.get("accept").unwrap_or_default();
    let has = |word: &str| memmem::find(accept, word.as_bytes()).is_some();
    request.method == "GET"
        && request.options.upgrade.is_none()
        && request.fields.get("sec-fetch-mode").is_none_or(|mode| mode == b"navigate")
        && has("text/html")
        && !["rss+xml", "atom+xml", "json"].into_iter().any(has)
        && !is_for_programs
}

impl Passes {
    /// The page, and the value of its `Set-Cookie`. Neither holds text of the request.
    pub fn challenge(&self, request: &Request, now_s: u64) -> (String, String) {
        let token = format!("{now_s}.{}", self.mac(request, now_s));
        let attributes = format!("; Path=/; Max-Age={LIFETIME_S}; SameSite=Lax");
        let page = include_str!("challenge.html")
            .replace("{cookie}", &format!("{COOKIE}="))
            .replace("{token}", &token)
            .replace("{attributes}", &attributes)
            .replace("{bits}", &WORK_BITS.to_string())
            .replace("{wait}", &(WAIT_S + 2).to_string());
        (page, format!("{COOKIE}={token}{attributes}"))
    }

    pub fn has_pass(&self, request: &Request, now_s: u64) -> bool {
        let mut passes =
            facts::cookies(&request.fields).filter(|(name, _)| *name == COOKIE.as_bytes()).take(2);
        passes.any(|(_, pass)| self.is_valid(request, pass, now_s) == Some(true))
    }

    fn is_valid(&self, request: &Request, pass: &[u8], now_s: u64) -> Option<bool> {
        let mut parts = str::from_utf8(pass).ok()?.split('.');
        let (issued_s, mac): (u64, _) = (parts.next()?.parse().ok()?, parts.next()?);
        let is_ours = blake3::hash(mac.as_bytes()) == blake3::hash(self.mac(request, issued_s).as_bytes());
        let is_current = (now_s.saturating_sub(LIFETIME_S)..now_s + SKEW_S).contains(&issued_s);
        Some(is_ours && is_current && (now_s >= issued_s + WAIT_S || has_work(pass)))
    }

    fn mac(&self, request: &Request, issued_s: u64) -> String {
        // A phone changes its address within its network.
        let network = match network_of(request.peer.ip(), 24, 48) {
            IpAddr::V4(network) => network.to_ipv6_mapped(),
            IpAddr::V6(network) => network,
        };
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        hasher.update(&issued_s.to_be_bytes()).update(&network.octets());
        hasher.update(request.fields.get("user-agent").unwrap_or_default()).finalize().to_hex()[..24]
            .to_owned()
    }
}

fn has_work(pass: &[u8]) -> bool {
    let hash = digest(&SHA256, pass);
    hash.as_ref().first_chunk().is_some_and(|first| u32::from_be_bytes(*first).leading_zeros() >= WORK_BITS)
}

#[cfg(test)]
mod tests {
    use starling_base::handler::Scheme;

    use super::*;

    fn request(target: &str, fields: &[(&str, &str)], network: u8) -> Request {
        let (fields, peer) = (fields.iter().copied().collect(), ([10, 0, network, 1], 9).into());
        Request::get(Scheme::Https, "example.org".to_owned(), target.to_owned(), fields, peer)
    }

    #[test]
    fn a_pass_needs_work_or_a_wait_and_is_bound_to_its_client() {
        const NOW_S: u64 = 1_800_000_000;
        let passes = Passes([7; 32]);
        let (_, cookie) = passes.challenge(&request("/", &[], 0), NOW_S);
        let token = cookie.split([';', '=']).nth(1).unwrap();
        let worked =
            (0..).map(|number| format!("{token}.{number}")).find(|pass| has_work(pass.as_bytes())).unwrap();
        let is_valid = |passes: Passes, pass: &str, network, now_s| {
            passes.has_pass(&request("/", &[("cookie", &format!("a=b; {COOKIE}={pass}"))], network), now_s)
        };
        assert!(is_valid(passes, &worked, 0, NOW_S) && is_valid(passes, token, 0, NOW_S + WAIT_S));
        assert!(!is_valid(passes, token, 0, NOW_S + WAIT_S - 1));
        assert!(!is_valid(passes, &worked, 1, NOW_S), "another network");
        assert!(!is_valid(passes, &worked, 0, NOW_S + LIFETIME_S + 1));
        assert!(!is_valid(Passes([8; 32]), &worked, 0, NOW_S));
    }

    #[test]
    fn feeds_and_programs_are_no_navigations() {
        let page = ("accept", "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8");
        for target in ["/a?feed.xml", "/?feed=1", "/?q=rss", "/feeds", "/birdfeed", "/a.tar.gz"] {
            assert!(is_navigation(&request(target, &[page], 0)), "{target}");
        }
        for other in [
            request("/blog/feed/", &[page], 0),
            request("/feed/rss2/", &[page], 0),
            request("/news.atom", &[page], 0),
            request("/?feed=rss2", &[page], 0),
            request("/?p=1&feed=comments-rss2", &[page], 0),
            request("/index.php?format=feed&type=rss", &[page], 0),
            request("/sitemap.xml.gz", &[page], 0),
            request("/robots.txt", &[page], 0),
            request("/a", &[page, ("sec-fetch-mode", "cors")], 0),
            request("/a", &[("accept", "application/rss+xml, text/html")], 0),
            request("/a", &[("accept", "*/*")], 0),
        ] {
            assert!(!is_navigation(&other), "{other:?}");
        }
    }
}
