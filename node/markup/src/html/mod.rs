//! Rewrites HTML as it streams: links to HTTPS, lazy loading of images, and a script tag.

mod links;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use lol_html::{
    AsciiCompatibleEncoding, HandlerResult, MemorySettings, OutputSink, element,
    html_content::{ContentType, EndTag},
    send::{Element, HtmlRewriter, Settings},
    text,
};
use parking_lot::Mutex;

use self::links::{Hosts, StyleSheet};

/// What the parser may hold: an unfinished tag, and the open elements.
const MEMORY_BYTES_MAX: usize = 4 << 20;

/// What to change in a page.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// `http://` links to these hosts become `https://`. `*.example.org` stands for all subdomains.
    pub https_hosts: Vec<String>,
    /// The images after so many get `loading="lazy"`.
    pub eager_images: Option<usize>,
    /// The URL of a script, whose tag goes to the end of the head.
    pub script: Option<String>,
    /// The URL of the script that measures the page, whose tag follows.
    pub rum_script: Option<String>,
    /// The page's `Content-Security-Policy`, whose nonce the script tag needs.
    pub policy: String,
}

/// Rewrites one page.
pub struct Rewriter {
    /// `None` once the rest passes unchanged.
    parser: Option<HtmlRewriter<'static, Output>>,
    output: Output,
    is_at_start: bool,
}

#[derive(Clone, Default)]
struct Output(Arc<Mutex<Vec<u8>>>);

impl OutputSink for Output {
    fn handle_chunk(&mut self, chunk: &[u8]) {
        self.0.lock().extend_from_slice(chunk);
    }
}

impl Rewriter {
    pub fn new(options: Options) -> Self {
        // This charset maps each byte to a character and back, so the page's real one does not matter.
        let bytewise = AsciiCompatibleEncoding::new(encoding_rs::WINDOWS_1252).expect("it extends ASCII");
        let memory = MemorySettings::new()
            .with_max_allowed_memory_usage(MEMORY_BYTES_MAX)
            .with_graceful_bail_out_on_memory_limit_exceeded(true);
        // A strict parser gives up at ambiguous markup, and loses what it holds.
        let mut settings = Settings::new_send()
            .with_encoding(bytewise)
            .with_memory_settings(memory)
            .with_strict(false)
            .with_enable_esi_tags(true);
        if !options.https_hosts.is_empty() {
            settings = with_https_links(settings, Hosts(options.https_hosts.into()));
        }
        if let Some(eager) = options.eager_images {
            settings = with_lazy_images(settings, eager);
        }
        let urls: Vec<_> = options.script.into_iter().chain(options.rum_script).collect();
        if !urls.is_empty() {
            settings = with_script(settings, Script { urls, nonce: nonce_of(&options.policy) });
        }
        let output = Output::default();
        Self { parser: Some(HtmlRewriter::new(settings, output.clone())), output, is_at_start: true }
    }

    /// Returns as much of the result as is known, which may be nothing.
    pub fn write(&mut self, chunk: Bytes) -> Bytes {
        // The first byte of a byte order mark of UTF-16.
        if !chunk.is_empty() && std::mem::take(&mut self.is_at_start) && chunk[0] >= 0xfe {
            self.parser = None;
        }
        let Some(parser) = &mut self.parser else { return chunk };
        if parser.write(&chunk).is_err() {
            self.parser = None;
        }
        std::mem::take(&mut *self.output.0.lock()).into()
    }

    /// Returns the rest.
    pub fn end(self) -> Bytes {
        // At its limit, the parser has passed on all that it held.
        let _ = self.parser.map(HtmlRewriter::end);
        std::mem::take(&mut *self.output.0.lock()).into()
    }
}

type Handlers = Settings<'static, 'static>;

fn with_https_links(settings: Handlers, hosts: Hosts) -> Handlers {
    let mut sheet = StyleSheet::new(hosts.clone());
    settings
        .append_element_content_handler(element!("*", move |element: &mut Element<'_, '_>| {
            let upgraded: Vec<_> = (element.attributes().iter())
                .filter_map(|attribute| {
                    let name = attribute.name();
                    hosts.upgrade_attribute(&name, || attribute.value()).map(|value| (name, value))
                })
                .collect();
            // Of two attributes with one name, the first counts.
            for (name, value) in upgraded {
                let first = || element.get_attribute(&name).unwrap_or_default();
                if !element.tag_name().starts_with("esi:") && hosts.upgrade_attribute(&name, first).is_some()
                {
                    element.set_attribute(&name, &value)?;
                }
            }
            Ok(())
        }))
        .append_element_content_handler(text!("style", move |chunk| {
            let upgraded = sheet.upgrade(chunk.as_str(), chunk.last_in_text_node());
            chunk.replace(&upgraded, ContentType::Html);
            Ok(())
        }))
}

fn with_lazy_images(settings: Handlers, eager: usize) -> Handlers {
    let mut seen = 0;
    settings.append_element_content_handler(element!("img", move |image: &mut Element<'_, '_>| {
        seen += 1;
        let is_urgent =
            image.get_attribute("fetchpriority").is_some_and(|value| value.eq_ignore_ascii_case("high"));
        if seen > eager && !is_urgent && !image.has_attribute("loading") {
            image.set_attribute("loading", "lazy")?;
        }
        Ok(())
    }))
}

struct Script {
    /// Empty once the tags are written.
    urls: Vec<String>,
    nonce: Option<String>,
}

impl Script {
    fn take_tag(&mut self) -> String {
        let escaped = |url: String| url.replace('&', "&amp;").replace('"', "&quot;").replace('<', "&lt;");
        let nonce = self.nonce.as_ref().map(|nonce| format!(" nonce=\"{nonce}\"")).unwrap_or_default();
        self.urls
            .drain(..)
            .map(|url| format!("<script src=\"{}\"{nonce} defer></script>", escaped(url)))
            .collect()
    }
}

/// The tag goes before `</head>` or `<body>`, whichever comes first. A fragment of a page has neither.
fn with_script(settings: Handlers, script: Script) -> Handlers {
    let script = Arc::new(Mutex::new(script));
    settings.append_element_content_handler(element!(
        "head, body, meta[http-equiv]",
        move |element: &mut Element<'_, '_>| {
            match element.tag_name().as_str() {
                "body" => element.before(&script.lock().take_tag(), ContentType::Html),
                "head" => {
                    let script = Arc::clone(&script);
                    let at_end = move |end: &mut EndTag<'_>| -> HandlerResult {
                        end.before(&script.lock().take_tag(), ContentType::Html);
                        Ok(())
                    };
                    if let Some(handlers) = element.end_tag_handlers() {
                        handlers.push(Box::new(at_end));
                    }
                }
                _ => {
                    let mut script = script.lock();
                    script.nonce =
                        script.nonce.take().or_else(|| nonce_of(&element.get_attribute("content")?));
                }
            }
            Ok(())
        }
    ))
}

/// The nonce that a content security policy demands of script elements.
fn nonce_of(policy: &str) -> Option<String> {
    let sources = |name: &str| {
        let mut directives = policy.split([';', ',']).map(str::split_ascii_whitespace);
        directives.find_map(|mut words| words.next()?.eq_ignore_ascii_case(name).then_some(words))
    };
    let mut sources = ["script-src-elem", "script-src", "default-src"].into_iter().find_map(sources)?;
    let nonce = sources.find_map(|source| source.strip_prefix("'nonce-")?.strip_suffix('\''))?;
    nonce
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"+/-_=".contains(&byte))
        .then(|| nonce.to_owned())
}
