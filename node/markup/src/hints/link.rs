//! Turns a link of a page into the value of a header. Each part is checked and written anew, so no text becomes syntax.

use url::{Position, Url};

const DESTINATIONS: [&str; 6] = ["style", "script", "font", "image", "fetch", "track"];
/// A browser reuses a preload only if it was made like the page's own request. A nonce holds for one response, and is left out.
pub(super) const COPIED: [&str; 3] = ["integrity", "referrerpolicy", "fetchpriority"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hint {
    /// One member of a `Link` header, in printable ASCII.
    pub value: String,
    /// The absolute URL that the browser fetches; `None` if it only connects.
    pub preloaded_url: Option<String>,
}

/// A link as the origin wrote it.
pub(super) struct Link {
    pub reference: String,
    /// The names are in lower case.
    pub parameters: Vec<(String, String)>,
}

impl Link {
    pub fn has_origin_of(&self, page: &Url) -> bool {
        page.join(&self.reference).is_ok_and(|url| url.origin() == page.origin())
    }

    /// Returns `None` for a link that is of no use before the page, or that only some browsers would follow.
    pub fn to_hint(&self, page: &Url) -> Option<Hint> {
        let relations = self.get("rel")?;
        let relation = ["preload", "modulepreload", "preconnect"]
            .into_iter()
            .find(|known| has_word(relations, known))?;
        if self.depends_on_viewport() || self.get("anchor").is_some() {
            return None;
        }
        let url = self.resolve(page)?;

        // A path that begins with two slashes would be read as a host.
        let is_local = url.origin() == page.origin() && !url.path().starts_with("//");
        let reference = if is_local { &url[Position::BeforePath..] } else { url.as_str() };
        let mut value = format!("<{reference}>; rel={relation}");
        if relation == "preload" {
            let written = self.get("as")?;
            value.push_str("; as=");
            value.push_str(DESTINATIONS.into_iter().find(|known| written.eq_ignore_ascii_case(known))?);
        }
        match self.get("crossorigin") {
            Some(mode) if mode.eq_ignore_ascii_case("use-credentials") => {
                value.push_str("; crossorigin=use-credentials");
            }
            Some(_) => value.push_str("; crossorigin"),
            None => {}
        }
        for name in COPIED.into_iter().chain(["type"]) {
            let Some(text) = self.get(name) else { continue };
            if !text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b" +-./=_".contains(&byte)) {
                return None;
            }
            value.push_str(&format!("; {name}=\"{text}\""));
        }

        let preloaded_url = if relation == "preconnect" { None } else { Some(String::from(url)) };
        Some(Hint { value, preloaded_url })
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.parameters.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// A browser has no viewport while it follows hints.
    fn depends_on_viewport(&self) -> bool {
        let media = self.get("media").unwrap_or_default().to_ascii_lowercase();
        let is_for_screens = media.split(',').any(|query| matches!(query.trim(), "" | "all" | "screen"));
        !is_for_screens || self.get("imagesrcset").is_some()
    }

    /// Parsing a URL escapes spaces and angle brackets, and removes line breaks.
    fn resolve(&self, page: &Url) -> Option<Url> {
        let mut url = page.join(&self.reference).ok()?;
        url.set_fragment(None);
        let is_fetchable = url.scheme() == "https" || url.scheme() == page.scheme();
        let has_login = !url.username().is_empty() || url.password().is_some();
        if !is_fetchable || has_login || url == *page {
            return None;
        }
        Some(url)
    }
}

pub(super) fn has_word(words: &str, wanted: &str) -> bool {
    words.split_ascii_whitespace().any(|word| word.eq_ignore_ascii_case(wanted))
}
