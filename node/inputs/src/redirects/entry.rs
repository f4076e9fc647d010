//! One redirect. Its line is `SOURCE TARGET STATUS [OPTION…]`, in printable ASCII, and records store it so.

use std::{fmt, net::IpAddr, str::FromStr};

use starling_proto::cache::key::{encode, split_query};

use crate::table::{is_url, quoted};

const URL_BYTES_MAX: usize = 8 << 10;
pub const DEFAULT_STATUS: u16 = 301;

/// A valid redirect in its one spelling.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redirect {
    line: String,
    source_end: usize,
}

/// The first four options are those of Cloudflare's bulk redirects, and the others give nginx's behaviour.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    pub include_subdomains: bool,
    pub subpath_matching: bool,
    pub preserve_path_suffix: bool,
    /// The request's query replaces that of the target.
    pub preserve_query_string: bool,
    /// The request's query follows that of the target.
    pub append_query_string: bool,
    pub ignore_case: bool,
    /// The source is compared with the target that the client sent, without decoding or rewrites.
    pub raw: bool,
}

/// The words of a line.
pub struct Line<'a> {
    pub source: &'a str,
    pub target: &'a str,
    pub status: u16,
    pub options: Options,
}

/// The parts of a source. A scheme or host that it leaves out is empty.
pub struct Source<'a> {
    pub scheme: &'a str,
    pub host: &'a str,
    pub path: &'a str,
    pub query: Option<&'a str>,
}

/// Whether an entry of a list is meant as a redirect. No other entry has both a space and a slash.
pub fn is_entry(entry: &str) -> bool {
    entry.trim().split_once(' ').is_some_and(|(_, rest)| rest.contains('/'))
}

/// Whether a word is meant as the source of a redirect, and not as a network.
pub fn is_source(word: &str) -> bool {
    is_url(word) && word.split('/').next().is_some_and(|start| start.parse::<IpAddr>().is_err())
}

/// The source of a line, by which a redirect is replaced or removed.
pub fn source_in(line: &str) -> &str {
    line.split_once(' ').map_or(line, |(source, _)| source)
}

/// The one spelling of a source.
pub fn spell_source(text: &str) -> Result<String, String> {
    let refusal = |why: &str| Err(format!("the source {} {why}", quoted(text)));
    let encoded = encode(text);
    if encoded.len() > URL_BYTES_MAX {
        return refusal("is longer than 8 KiB");
    }
    if text.contains('#') {
        return refusal("has a fragment, which browsers do not send");
    }
    if text.ends_with('*') {
        return refusal("ends with a wildcard: leave that out, and add `subpath_matching`");
    }
    if text.starts_with('/') {
        return Ok(encoded.into_owned());
    }

    let Source { scheme, host, path, query } = Source::split(&encoded);
    let is_host =
        host.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.'));
    let has_site = if scheme.is_empty() { host.contains('.') } else { is_http(scheme) };
    if !is_host || !has_site {
        return refusal("is neither /PATH nor a URL with an ASCII host and no port");
    }
    let mut source =
        [scheme, if scheme.is_empty() { "" } else { "://" }, host.trim_end_matches('.')].concat();
    source.make_ascii_lowercase();
    source.push_str(path);
    if let Some(query) = query {
        source.extend(["?", query]);
    }
    Ok(source)
}

fn is_http(scheme: &str) -> bool {
    scheme.eq_ignore_ascii_case("https") || scheme.eq_ignore_ascii_case("http")
}

impl Redirect {
    /// Escapes what a URL cannot hold. The error is a message for the operator.
    pub fn new(source: &str, target: &str, status: u16, mut options: Options) -> Result<Self, String> {
        let source = spell_source(source)?;
        let target = encode(target);
        let from = Source::split(&source);
        let without_fragment = target.split_once('#').map_or(&*target, |(url, _)| url);
        let to = Source::split(without_fragment.strip_prefix("//").unwrap_or(without_fragment));

        let is_absolute = is_http(to.scheme) && !to.host.is_empty();
        if !(is_absolute || target.starts_with('/')) || target.len() > URL_BYTES_MAX {
            return Err(format!("the target {} is no /PATH or https://URL of up to 8 KiB", quoted(&target)));
        }
        if !matches!(status, 301..=303 | 307 | 308) {
            return Err(format!("the status is {status}, and may be 301, 302, 303, 307 or 308"));
        }
        if options.include_subdomains && from.host.is_empty() {
            return Err(format!("`include_subdomains` needs a host in the source {}", quoted(&source)));
        }
        if options.preserve_query_string && options.append_query_string {
            return Err("`preserve_query_string` and `append_query_string` exclude each other".to_owned());
        }
        if from.covers(&to, options) {
            return Err(format!("the source {} matches its own target, which is a loop", quoted(&source)));
        }

        let mut line = format!("{source} {target} {status}");
        for (name, is_set) in &options.by_name() {
            if **is_set {
                line.push(' ');
                line.push_str(name);
            }
        }
        Ok(Self { line, source_end: source.len() })
    }

    pub fn source(&self) -> &str {
        &self.line[..self.source_end]
    }

    pub fn line(&self) -> &str {
        &self.line
    }
}

impl FromStr for Redirect {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Line { source, target, status, options } = Line::parse(text.trim())?;
        Self::new(source, target, status, options)
    }
}

impl fmt::Display for Redirect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.line)
    }
}

impl Options {
    fn by_name(&mut self) -> [(&'static str, &mut bool); 7] {
        [
            ("include_subdomains", &mut self.include_subdomains),
            ("subpath_matching", &mut self.subpath_matching),
            ("preserve_path_suffix", &mut self.preserve_path_suffix),
            ("preserve_query_string", &mut self.preserve_query_string),
            ("append_query_string", &mut self.append_query_string),
            ("ignore_case", &mut self.ignore_case),
            ("raw", &mut self.raw),
        ]
    }

    pub fn named(&mut self, name: &str) -> Option<&mut bool> {
        self.by_name().into_iter().find(|(known, _)| *known == name).map(|(_, option)| option)
    }
}

impl<'a> Line<'a> {
    pub fn new(source: &'a str, target: &'a str) -> Self {
        Self { source, target, status: DEFAULT_STATUS, options: Options::default() }
    }

    pub fn parse(text: &'a str) -> Result<Self, String> {
        let mut words = text.split(' ').filter(|word| !word.is_empty());
        let (Some(source), Some(target)) = (words.next(), words.next()) else {
            return Err(format!("{} is not SOURCE TARGET [STATUS] [OPTION…]", quoted(text)));
        };
        let mut line = Self::new(source, target);
        for word in words {
            line.set(word)?;
        }
        Ok(line)
    }

    /// Takes a status, or the name of an option.
    pub fn set(&mut self, word: &str) -> Result<(), String> {
        if let Ok(status) = word.parse() {
            self.status = status;
        } else if let Some(option) = self.options.named(word) {
            *option = true;
        } else {
            let names = self.options.by_name().map(|(name, _)| name).join(", ");
            return Err(format!("{} is no status, and none of {names}", quoted(word)));
        }
        Ok(())
    }
}

impl<'a> Source<'a> {
    pub fn split(text: &'a str) -> Self {
        let (url, query) = split_query(text);
        if url.starts_with('/') {
            return Self { scheme: "", host: "", path: url, query };
        }
        let (scheme, rest) = match url.split_once('/') {
            Some((start, rest)) if start.ends_with(':') && rest.starts_with('/') => {
                (&start[..start.len() - 1], &rest[1..])
            }
            _ => ("", url),
        };
        let (host, path) = rest.find('/').map_or((rest, "/"), |at| rest.split_at(at));
        Self { scheme, host, path, query }
    }

    /// Whether a client that follows the redirect to `target` surely gets it again.
    fn covers(&self, target: &Source<'_>, options: Options) -> bool {
        let has_path = self.path == target.path
            || (options.ignore_case && self.path.eq_ignore_ascii_case(target.path))
            || (options.subpath_matching && is_below(target.path, self.path));
        let has_scheme = self.scheme.is_empty() || target.scheme.is_empty() || self.scheme == target.scheme;
        let has_host = target.host.is_empty() || self.host == target.host;
        let has_query = self.query.is_none_or(|query| query == target.query.unwrap_or_default());
        has_path && has_scheme && has_host && has_query
    }
}

/// Whether `path` has all segments of `folder`, and a slash after them.
pub fn is_below(path: &str, folder: &str) -> bool {
    path.strip_prefix(folder.trim_end_matches('/')).is_some_and(|rest| rest.starts_with('/'))
}
