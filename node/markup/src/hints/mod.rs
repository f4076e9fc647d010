//! Finds what a browser should fetch before it has a page: the preloads in the page's `Link` headers, or else the blocking
//! styles and scripts in its head.

mod head;
mod header;
mod link;
#[cfg(test)]
mod tests;

use starling_proto::FieldList;
use url::Url;

pub use self::link::Hint;
use self::link::Link;

const HINTS_MAX: usize = 16;
/// All hints of a page fit into a connection's first window, beside the handshake.
const HINTS_BYTES_MAX: usize = 4 << 10;

/// The hints for the page at `url` with these response fields. `html` supplies the start of its body, if that is needed.
pub fn find(url: &str, fields: &FieldList, html: impl FnOnce() -> Vec<u8>) -> Vec<Hint> {
    let Ok(page) = Url::parse(url) else { return Vec::new() };
    let links = fields.all("link").flat_map(|line| header::parse(&String::from_utf8_lossy(line)));
    let mut found: Vec<Hint> = links.filter_map(|link| link.to_hint(&page)).collect();

    if found.iter().all(|hint| hint.preloaded_url.is_none()) {
        let head = head::parse(&html(), &page);
        // A browser follows hints before it knows the page's policies, which may keep it away from other sites.
        let is_restricted = head.is_restricted
            || fields.has("content-security-policy")
            || fields.all("referrer-policy").any(|line| head::hides_referrer(&String::from_utf8_lossy(line)));
        let is_allowed = |link: &&Link| !is_restricted || link.has_origin_of(&page);
        found.extend(head.links.iter().filter(is_allowed).filter_map(|link| link.to_hint(&page)));
    }

    let mut hints = Vec::new();
    let mut bytes = 0;
    for hint in found {
        let fits = hints.len() < HINTS_MAX && bytes + hint.value.len() <= HINTS_BYTES_MAX;
        if fits && !hints.contains(&hint) {
            bytes += hint.value.len();
            hints.push(hint);
        }
    }
    hints
}
