//! Finds the styles and scripts in a page's head that block its first paint.

use std::cell::Cell;

use lol_html::{HandlerResult, HtmlRewriter, Settings, element, html_content::Element};
use url::Url;

use super::link::{COPIED, Link, has_word};

/// Each link repeats the page's base, so both need a limit.
const LINKS_MAX: usize = 64;
const URL_BYTES_MAX: usize = 2 << 10;
const AMPERSANDS: [&str; 4] = ["amp;", "#38;", "#038;", "#x26;"];

#[derive(Default)]
pub(super) struct Head {
    /// Their references are absolute.
    pub links: Vec<Link>,
    /// A `<meta>` sets a content security policy, or hides the page from other sites.
    pub is_restricted: bool,
    base: Option<Url>,
}

/// Reads the start of a page, which may end anywhere.
pub(super) fn parse(html: &[u8], page: &Url) -> Head {
    let mut head = Head::default();
    // Handlers run in their order, so the first marks an element for the second. The parser takes `<noscript>` for text.
    let is_inert = Cell::new(false);
    let settings = Settings::new()
        .append_element_content_handler(element!("template *", |_: &mut Element<'_, '_>| {
            is_inert.set(true);
            Ok(())
        }))
        .append_element_content_handler(element!("*", |element: &mut Element<'_, '_>| {
            if is_inert.take() { Ok(()) } else { head.add(element, page) }
        }));
    // Only an error stops the parser. What it has found until then holds.
    let _ = HtmlRewriter::new(settings, |_: &[u8]| {}).write(html);
    head
}

/// Whether a referrer policy keeps even the page's host from other sites.
pub(super) fn hides_referrer(policy: &str) -> bool {
    policy.split(',').any(|name| has_word("no-referrer same-origin never none", name.trim()))
}

impl Head {
    fn add(&mut self, element: &Element<'_, '_>, page: &Url) -> HandlerResult {
        let attribute = |name: &str| element.get_attribute(name).unwrap_or_default().to_ascii_lowercase();
        match element.tag_name().as_str() {
            "base" if self.base.is_none() && element.has_attribute("href") => {
                self.base = Some(url_in(element, "href", page).ok_or("the base is unreadable")?);
            }
            "meta" => {
                self.is_restricted |= attribute("http-equiv") == "content-security-policy"
                    || (attribute("name") == "referrer" && hides_referrer(&attribute("content")));
            }
            "link" | "script" => {
                let link = blocking_link(element, self.base.as_ref().unwrap_or(page));
                self.links.extend(link);
                self.links.truncate(LINKS_MAX);
            }
            "html" | "head" | "base" | "title" | "style" | "noscript" | "template" => {}
            _ => return Err("the body begins".into()),
        }
        Ok(())
    }
}

/// The preload for a `<link>` or a `<script>`, if the first paint waits for it.
fn blocking_link(element: &Element<'_, '_>, base: &Url) -> Option<Link> {
    let attribute = |name: &str| element.get_attribute(name).unwrap_or_default().to_ascii_lowercase();
    let is_style = has_word(&attribute("rel"), "stylesheet")
        && !has_word(&attribute("rel"), "alternate")
        && !element.has_attribute("disabled");
    let blocks_rendering = has_word(&attribute("blocking"), "render");
    let blocks_parsing = !element.has_attribute("async") && !element.has_attribute("defer");
    let is_awaited = (blocks_parsing || blocks_rendering) && !element.has_attribute("nomodule");

    let (source, relation, destination) = match (element.tag_name().as_str(), attribute("type").trim()) {
        ("link", "" | "text/css") if is_style => ("href", "preload", "style"),
        ("script", "" | "text/javascript" | "application/javascript") if is_awaited => {
            ("src", "preload", "script")
        }
        ("script", "module") if blocks_rendering => ("src", "modulepreload", "script"),
        _ => return None,
    };
    let mut parameters =
        vec![("rel".to_owned(), relation.to_owned()), ("as".to_owned(), destination.to_owned())];
    for name in COPIED.into_iter().chain(["crossorigin", "media"]) {
        if let Some(value) = element.get_attribute(name) {
            parameters.push((name.to_owned(), value));
        }
    }
    Some(Link { reference: url_in(element, source, base)?.into(), parameters })
}

/// The URL in an attribute, unless it depends on the page's charset or has a character reference other than that for `&`.
fn url_in(element: &Element<'_, '_>, name: &str, base: &Url) -> Option<Url> {
    let written = element.get_attribute(name)?;
    if written.trim().is_empty() || written.len() > URL_BYTES_MAX || !written.is_ascii() {
        return None;
    }
    let mut parts = written.split('&');
    let mut decoded = parts.next()?.to_owned();
    for part in parts {
        decoded.push('&');
        match AMPERSANDS.into_iter().find_map(|ampersand| part.strip_prefix(ampersand)) {
            Some(rest) => decoded.push_str(rest),
            None if part.trim_start_matches(char::is_alphanumeric).starts_with([';', '#']) => return None,
            None => decoded.push_str(part),
        }
    }
    base.join(&decoded).ok()
}
