//! The challenge for browsers: a proof of work, or a wait without JavaScript.
//!
//! The page sets the cookie `TIME.MAC`, which is bound to the client's network and `User-Agent`. The script appends a number
//! that gives the whole a SHA-256 with [`WORK_BITS`] leading zeros. Without that number the cookie counts after
//! [`WAIT_S`]. All tabs of a browser share the cookie, so a token that still waits is kept: a new one would restart the wait of the
//! others. No node stores anything.

use std::net::IpAddr;

use aws_lc_rs::digest::{SHA256, digest};
use memchr::memmem;
use starling_base::handler::Request;
use starling_proto::cache::{key::split_query, path::Readings};

use crate::{facts, rate::network_of};

pub const COOKIE: &str = "starling_pass";
const WORK_BITS: u32 = 16;
const WAIT_S: u64 = 10;
/// The page without JavaScript waits so much longer, for the rounding of times.
const REFRESH_MARGIN_S: u64 = 2;
const LIFETIME_S: u64 = 24 * 3_600;
/// The clocks of nodes may differ by this much.
const SKEW_S: u64 = 300;
/// The names of feeds at the end of a path, or as the value of `feed` or `format`.
const FEEDS: [&str; 5] = ["feed", "rss", "rss2", "atom", "rdf"];

/// Issues and checks passes. All nodes have the same key.
#[derive(Clone, Copy, Default)]
pub struct Passes(pub [u8; 32]);

/// The cookie of a client that has not passed yet, without the number.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    issued_s: u64,
    mac: String,
    /// The client has this cookie already.
    is_kept: bool,
}

/// How far a client has come.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    Passed,
    /// Its token counts after the wait.
    Waits(Token),
    Unknown,
}

/// What a client without a pass can be shown.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shown {
    /// The page, which then repeats the request.
    Page,
    /// The page, which then asks the person to send the form again. A refresh would turn the request into a GET.
    PageAfterForm,
    /// The client takes no HTML, and is refused.
    Nothing,
}

/// The requests that a rule's challenge can let through.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exemption {
    /// The address is in the list of verified crawlers.
    Crawlers,
    /// The URL looks like that of a feed, an API or another file for programs.
    ProgramUrls,
    /// The request is no navigation, and says that it comes from a page of the same site.
    Subresources,
    /// The request is no navigation.
    NonNavigations,
}

impl Exemption {
    pub const ALL: [Self; 4] = [Self::Crawlers, Self::ProgramUrls, Self::Subresources, Self::NonNavigations];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Crawlers => "crawlers",
            Self::ProgramUrls => "program-urls",
            Self::Subresources => "subresources",
            Self::NonNavigations => "non-navigations",
        }
    }

    pub fn covers(self, request: &Request, is_crawler: impl FnOnce() -> bool) -> bool {
        match self {
            Self::Crawlers => is_crawler(),
            Self::ProgramUrls => is_for_programs(&request.target),
            Self::Subresources => !loads_page(request) && comes_from_own_site(request),
            Self::NonNavigations => !loads_page(request),
        }
    }
}

impl Shown {
    /// Any client that takes HTML gets the page, since service workers and libraries such as Turbo show what they fetch.
    pub fn to(request: &Request) -> Self {
        if !accepts(request, "text/html") || request.options.upgrade.is_some() {
            return Self::Nothing;
        }
        match request.method.as_str() {
            "GET" | "HEAD" => Self::Page,
            "POST" => Self::PageAfterForm,
            _ => Self::Nothing,
        }
    }
}

/// Whether a browser loads the request as a page, and its URL is none for programs.
pub fn is_navigation(request: &Request) -> bool {
    loads_page(request) && !is_for_programs(&request.target)
}

fn loads_page(request: &Request) -> bool {
    request.method == "GET"
        && request.options.upgrade.is_none()
        && request.fields.get("sec-fetch-mode").is_none_or(|mode| mode == b"navigate")
        && accepts(request, "text/html")
        && !["rss+xml", "atom+xml", "json"].into_iter().any(|word| accepts(request, word))
}

fn accepts(request: &Request, word: &str) -> bool {
    memmem::find(request.fields.get("accept").unwrap_or_default(), word.as_bytes()).is_some()
}

/// Every reading of the path must agree, or `/api/../blame` and `/blame;.json` would pass.
fn is_for_programs(target: &str) -> bool {
    let is_feed = |word: &str| FEEDS.contains(&word.strip_prefix("comments-").unwrap_or(word));
    let names_feed = |(name, value)| matches!(name, "feed" | "format") && is_feed(value);
    let query = split_query(target).1.unwrap_or_default();
    if query.split('&').filter_map(|pair| pair.split_once('=')).any(names_feed) {
        return true;
    }
    Readings::of(target).all(|reading| {
        let path = reading.path();
        let path = path.strip_suffix(".gz").unwrap_or(path).trim_end_matches('/');
        [".xml", ".json", ".txt"].iter().any(|end| path.ends_with(end))
            || path.rsplit(['/', '.']).next().is_some_and(is_feed)
            || ["/api/", "/.well-known/"].iter().any(|start| path.starts_with(start))
    })
}

/// Browsers send `Sec-Fetch-Site` only over HTTPS, and not for WebSockets. `Origin` and `Referer` stand in for it.
fn comes_from_own_site(request: &Request) -> bool {
    if let Some(site) = request.fields.get("sec-fetch-site") {
        return matches!(site, b"same-origin" | b"same-site");
    }
    ["origin", "referer"].into_iter().filter_map(|name| request.fields.get(name)).any(|url| {
        let authority = url.split(|byte| *byte == b'/').nth(2).unwrap_or_default();
        authority.eq_ignore_ascii_case(request.authority.as_bytes())
    })
}

impl Token {
    /// The value of `Set-Cookie`, unless the client has the cookie. Setting it again could undo another tab's proof of work.
    pub fn cookie(&self) -> Option<String> {
        (!self.is_kept).then(|| format!("{COOKIE}={}{}", self.text(), attributes()))
    }

    /// The page of the challenge, which holds no text of the request.
    pub fn page(&self, shown: Shown, now_s: u64) -> String {
        let wait_s = (self.issued_s + WAIT_S).saturating_sub(now_s) + REFRESH_MARGIN_S;
        let (refresh, next, finish) = if shown == Shown::PageAfterForm {
            (
                "",
                "Your form has not been sent. Go back, and send it again.",
                "state.textContent = state.dataset.next",
            )
        } else {
            (
                r#"<meta http-equiv="refresh" content="{wait}">"#,
                "The page then loads by itself.",
                "location.reload()",
            )
        };
        include_str!("challenge.html")
            .replace("{refresh}", refresh)
            .replace("{next}", next)
            .replace("{finish}", finish)
            .replace("{cookie}", &format!("{COOKIE}="))
            .replace("{token}", &self.text())
            .replace("{attributes}", &attributes())
            .replace("{bits}", &WORK_BITS.to_string())
            .replace("{wait}", &wait_s.to_string())
    }

    fn text(&self) -> String {
        format!("{}.{}", self.issued_s, self.mac)
    }
}

fn attributes() -> String {
    format!("; Path=/; Max-Age={LIFETIME_S}; SameSite=Lax")
}

impl Passes {
    /// The page with a new token, and the value of its `Set-Cookie`.
    pub fn challenge(&self, request: &Request, now_s: u64) -> (String, String) {
        let token = self.issue(request, now_s);
        (token.page(Shown::Page, now_s), token.cookie().unwrap_or_default())
    }

    #[doc(hidden)]
    pub fn issue(&self, request: &Request, now_s: u64) -> Token {
        Token { issued_s: now_s, mac: self.mac(request, now_s), is_kept: false }
    }

    pub fn has_pass(&self, request: &Request, now_s: u64) -> bool {
        self.standing(request, now_s) == Standing::Passed
    }

    #[doc(hidden)]
    pub fn standing(&self, request: &Request, now_s: u64) -> Standing {
        let mut standing = Standing::Unknown;
        for (_, pass) in
            facts::cookies(&request.fields).filter(|(name, _)| *name == COOKIE.as_bytes()).take(2)
        {
            let Some(token) = self.token_of(request, pass, now_s) else { continue };
            if now_s >= token.issued_s + WAIT_S || has_work(pass) {
                return Standing::Passed;
            }
            // The token of a node whose clock is far ahead would make the client wait for minutes.
            if token.issued_s <= now_s + WAIT_S {
                standing = Standing::Waits(token);
            }
        }
        standing
    }

    /// The token in a cookie, if the mesh has issued it to this client and it has not expired.
    fn token_of(&self, request: &Request, pass: &[u8], now_s: u64) -> Option<Token> {
        let mut parts = str::from_utf8(pass).ok()?.split('.');
        let issued_s: u64 = parts.next()?.parse().ok()?;
        let mac = self.mac(request, issued_s);
        let is_ours = blake3::hash(parts.next()?.as_bytes()) == blake3::hash(mac.as_bytes());
        let is_current = (now_s.saturating_sub(LIFETIME_S)..now_s + SKEW_S).contains(&issued_s);
        (is_ours && is_current).then_some(Token { issued_s, mac, is_kept: true })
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
    fn five_tabs_without_javascript_all_pass_at_their_first_refresh() {
        const NOW_S: u64 = 1_800_000_000;
        let passes = Passes([7; 32]);
        let cookie = passes.issue(&request("/", &[], 0), NOW_S).cookie().unwrap();
        let tab = request("/", &[("cookie", cookie.split(';').next().unwrap())], 0);
        for opened_s in [0, 2, 4, 6, 8] {
            let Standing::Waits(token) = passes.standing(&tab, NOW_S + opened_s) else {
                panic!("it has no token")
            };
            assert_eq!(token.cookie(), None);
            let refresh = format!(r#"http-equiv="refresh" content="{}""#, 12 - opened_s);
            assert!(token.page(Shown::Page, NOW_S + opened_s).contains(&refresh));
        }
        assert!(passes.has_pass(&tab, NOW_S + 12));
        assert_eq!(passes.standing(&tab, NOW_S - 60), Standing::Unknown, "the issuer's clock is far ahead");
    }

    #[test]
    fn feeds_and_programs_are_no_navigations() {
        let page = ("accept", "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8");
        for target in [
            "/a?feed.xml",
            "/?feed=1",
            "/?q=rss",
            "/feeds",
            "/birdfeed",
            "/a.tar.gz",
            "/api/../a",
            "/a;.json",
        ] {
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
