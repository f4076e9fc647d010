//! Finds the `http://` links to a site's hosts in attributes and style sheets.

use std::sync::Arc;

use starling_proto::HostPattern;

const HTTP: &str = "http://";
/// The longest start of a link that can still become a link to another host.
const LINK_START_BYTES_MAX: usize = 300;

#[derive(Clone)]
pub struct Hosts(pub Arc<[String]>);

impl Hosts {
    /// The new value, if it differs.
    pub fn upgrade_attribute(&self, name: &str, value: impl FnOnce() -> String) -> Option<String> {
        match name {
            "href" | "src" | "action" | "formaction" | "poster" | "data" | "background" | "data-src" => {
                self.upgrade(&value(), |before| before.trim_ascii_end().is_empty())
            }
            "srcset" | "imagesrcset" | "data-srcset" => self.upgrade(&value(), |before| {
                before.trim_ascii_end().is_empty() || before.trim_ascii_end().ends_with(',')
            }),
            "style" => self.upgrade(&value(), starts_css_url),
            _ => None,
        }
    }

    /// `starts_url` gets the text before a link. A link inside another URL stays, since a signature may cover it.
    fn upgrade(&self, text: &str, starts_url: impl Fn(&str) -> bool) -> Option<String> {
        let (mut upgraded, mut copied) = (String::new(), 0);
        for (colon, _) in text.match_indices("://") {
            let Some(start) = colon.checked_sub("http".len()) else { continue };
            let is_http = text.get(start..colon).is_some_and(|scheme| scheme.eq_ignore_ascii_case("http"));
            if is_http && self.has_host_of(&text[start + HTTP.len()..]) && starts_url(&text[..start]) {
                upgraded.extend([&text[copied..start], "https"]);
                copied = colon;
            }
        }
        (copied > 0).then(|| upgraded + &text[copied..])
    }

    /// A link with a port or a user has none, because HTTPS would not answer there.
    fn has_host_of(&self, link: &str) -> bool {
        let end = link.find(|letter: char| !(letter.is_ascii_alphanumeric() || "-._".contains(letter)));
        let (host, rest) = link.split_at(end.unwrap_or(link.len()));
        let host = host.to_ascii_lowercase();
        (rest.is_empty() || rest.starts_with(['/', '?', '#', '"', '\'', ')', ' ']))
            && self.0.iter().any(|known| HostPattern(known).matches(&host))
    }
}

fn starts_css_url(before: &str) -> bool {
    ["(", "\"", "'", "&quot;"].iter().any(|start| before.trim_ascii_end().ends_with(start))
}

/// The text of a `<style>`, which arrives in pieces.
pub struct StyleSheet {
    hosts: Hosts,
    /// The end of the text so far, if a link may be unfinished there.
    held: String,
}

impl StyleSheet {
    pub fn new(hosts: Hosts) -> Self {
        Self { hosts, held: String::new() }
    }

    pub fn upgrade(&mut self, piece: &str, is_last: bool) -> String {
        let mut text = std::mem::take(&mut self.held) + piece;
        let open =
            text.rfind(['(', '"', '\'']).filter(|at| !is_last && text.len() - at <= LINK_START_BYTES_MAX);
        if let Some(at) = open {
            self.held = text.split_off(at);
        }
        self.hosts.upgrade(&text, starts_css_url).unwrap_or(text)
    }
}
