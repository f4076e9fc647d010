//! `run_worker_first`, `_redirects` and `_headers` as Cloudflare reads them.
//!
//! A pushed site reads the two files as Netlify does. Here a pattern matches the encoded path exactly, a redirect goes before a
//! file and is a 302 by default, and placeholders may stand anywhere.

use std::{collections::HashSet, sync::LazyLock};

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use percent_encoding::{CONTROLS, utf8_percent_encode};
use regex::{Captures, Regex};

use super::{
    IgnoredFiles,
    settings::{AssetSettings, HtmlHandling, WorkerFirst},
    syntax::{Dialect, HeaderLine, RedirectLine, lines},
};

const TEXT_BYTES_MAX: usize = 256 << 10;
const PATTERN_BYTES_MAX: usize = 2_000;
/// The patterns with a `*` or a placeholder. Cloudflare allows 100 in each of the three lists.
const WILDCARDS_MAX: usize = 300;

static PLACEHOLDER: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(":([A-Za-z][A-Za-z0-9_]*)").expect("the expression is valid"));

pub struct Rules {
    /// Whether the script goes first for a pattern. The exceptions come first.
    routes: Vec<(Pattern, bool)>,
    redirects: Vec<(Pattern, StatusCode, String)>,
    headers: Vec<(Pattern, Vec<FieldEdit>)>,
    pub ignored: IgnoredFiles,
    pub wildcards: usize,
    pub skipped: Vec<String>,
}

/// A field to set, or without a value, to remove.
type FieldEdit = (HeaderName, Option<String>);

struct Pattern {
    text: String,
    wildcard: Option<Regex>,
}

/// The values of the placeholders of a pattern that has matched.
struct Matched<'a>(Option<Captures<'a>>);

impl Rules {
    pub fn new(settings: &AssetSettings) -> Result<Self, String> {
        let AssetSettings { headers, redirects, ignore, .. } = settings;
        if [headers, redirects, ignore].iter().any(|text| text.len() > TEXT_BYTES_MAX) {
            return Err(format!(
                "_headers, _redirects and .assetsignore may have {TEXT_BYTES_MAX} bytes each"
            ));
        }
        let mut rules = Self {
            routes: Vec::new(),
            redirects: Vec::new(),
            headers: Vec::new(),
            ignored: IgnoredFiles::parse(ignore)?,
            wildcards: 0,
            skipped: Vec::new(),
        };
        match &settings.run_worker_first {
            Some(WorkerFirst::Always(true)) => rules.add_route("/*"),
            Some(WorkerFirst::Paths(paths)) => paths.iter().try_for_each(|path| rules.add_route(path)),
            _ => Ok(()),
        }
        .map_err(|why| format!("run_worker_first: {why}"))?;
        for (number, line) in lines(redirects) {
            if let Err(why) = rules.add_redirect(line, settings.html_handling) {
                rules.skipped.push(format!("_redirects, line {number} is skipped: {why}"));
            }
        }
        for (number, line) in lines(headers) {
            rules.add_header(line).map_err(|why| format!("_headers, line {number}: {why}"))?;
        }
        rules.routes.sort_by_key(|(_, is_script)| *is_script);
        rules.headers.sort_by(|(one, _), (other, _)| one.text.cmp(&other.text));
        rules.headers.iter_mut().for_each(|(_, edits)| edits.sort_by_key(|(_, value)| value.is_some()));
        Ok(rules)
    }

    /// Whether `run_worker_first` gives a path to the script or to the assets, if it names the path.
    pub fn script_goes_first(&self, path: &str) -> Option<bool> {
        self.routes.iter().find_map(|(pattern, is_script)| pattern.matches(path).map(|_| *is_script))
    }

    pub fn has_routes(&self) -> bool {
        !self.routes.is_empty()
    }

    /// The status and the target of the first rule for a path.
    pub fn redirect(&self, path: &str) -> Option<(StatusCode, String)> {
        self.redirects.iter().find_map(|(from, status, to)| {
            let target = from.matches(path)?.fill(to);
            // A visitor's path must not turn a target into `//another.host`.
            let local = || format!("/{}", target.trim_start_matches(['/', '\\']));
            Some((*status, if is_url(to) { target } else { local() }))
        })
    }

    /// Rules replace the fields of a response, and add to each other's.
    pub fn edit(&self, host: &str, path: &str, headers: &mut HeaderMap) {
        let (url, mut set) = (format!("https://{host}{path}"), HashSet::new());
        for (pattern, edits) in &self.headers {
            let Some(matched) = pattern.matches(if is_url(&pattern.text) { &url } else { path }) else {
                continue;
            };
            for (name, value) in edits {
                let earlier = headers.remove(name);
                let Some(value) = value else { continue };
                let earlier = if set.insert(name.as_str()) { None } else { earlier };
                let mut joined =
                    earlier.map_or_else(Vec::new, |earlier| [earlier.as_bytes(), b", "].concat());
                joined.extend(matched.fill(value).bytes());
                headers.extend(HeaderValue::try_from(joined).map(|value| (name.clone(), value)));
            }
        }
    }

    fn add_route(&mut self, route: &str) -> Result<(), String> {
        let path = route.strip_prefix('!').unwrap_or(route);
        if !path.starts_with('/') {
            return Err(format!("found {route:?}, but a pattern begins with `/` or `!/`"));
        }
        let pattern = self.compile(path, |escaped| escaped.replace(r"\*", ".*"))?;
        self.routes.push((pattern, path == route));
        Ok(())
    }

    fn add_redirect(&mut self, line: &str, html: HtmlHandling) -> Result<(), String> {
        let RedirectLine { from, to, status, .. } = Dialect::Cloudflare.redirect(line)?;
        if is_url(from) || from.contains('?') || (status == StatusCode::OK && is_url(to)) {
            return Err("a pattern, and the target of a 200, is only a path".to_owned());
        }
        let takes_folder = from.ends_with("/*") || (from.ends_with('/') && html != HtmlHandling::None);
        if takes_folder && !is_url(to) && to.trim_end_matches(".html").ends_with("/index") {
            return Err("it would loop; see `not_found_handling`".to_owned());
        }
        let from = self.pattern(&format!("/{}", from.trim_start_matches('/')))?;
        self.redirects.push((from, status, utf8_percent_encode(to, CONTROLS).to_string()));
        Ok(())
    }

    fn add_header(&mut self, line: &str) -> Result<(), String> {
        let HeaderLine::Field { name, value } = Dialect::Cloudflare.header(line)? else {
            return self.pattern(line).map(|pattern| self.headers.push((pattern, Vec::new())));
        };
        let name: HeaderName =
            name.trim().parse().map_err(|_| format!("{name:?} is not the name of a field"))?;
        if name == "basic-auth"
            || name == "content-length"
            || HeaderValue::from_bytes(value.unwrap_or_default().as_bytes()).is_err()
        {
            return Err(format!("`{name}` cannot be set to this value"));
        }
        let (_, edits) = self.headers.last_mut().ok_or("a path must come before the first field")?;
        edits.push((name, value.map(str::to_owned)));
        Ok(())
    }

    fn pattern(&mut self, text: &str) -> Result<Pattern, String> {
        self.compile(text, |escaped| {
            let group = |found: &Captures| {
                let before = &escaped[..found.get_match().start()];
                let is_in_host = before.strip_prefix("https://").is_some_and(|host| !host.contains('/'));
                format!("(?<{}>[^/{}]+)", &found[1], if is_in_host { "." } else { "" })
            };
            PLACEHOLDER.replace_all(escaped, group).replace(r"\*", "(?<splat>.*)")
        })
    }

    fn compile(&mut self, text: &str, expand: impl FnOnce(&str) -> String) -> Result<Pattern, String> {
        let text = utf8_percent_encode(text, CONTROLS).to_string().replace(' ', "%20");
        let escaped = regex::escape(&text);
        let expanded = expand(&escaped);
        if expanded == escaped {
            return Ok(Pattern { text, wildcard: None });
        }
        if self.wildcards == WILDCARDS_MAX || text.len() > PATTERN_BYTES_MAX {
            return Err(format!(
                "a project may have {WILDCARDS_MAX} patterns with wildcards, of {PATTERN_BYTES_MAX} bytes each"
            ));
        }
        self.wildcards += 1;
        let wildcard = Regex::new(&format!("^{expanded}$"))
            .map_err(|_| "a pattern has `*` and each placeholder at most once")?;
        Ok(Pattern { text, wildcard: Some(wildcard) })
    }
}

impl Pattern {
    fn matches<'a>(&self, path: &'a str) -> Option<Matched<'a>> {
        match &self.wildcard {
            Some(wildcard) => wildcard.captures(path).map(|values| Matched(Some(values))),
            None => (self.text == path).then_some(Matched(None)),
        }
    }
}

impl Matched<'_> {
    fn fill(&self, template: &str) -> String {
        let value = |found: &Captures| {
            let value = self.0.as_ref().and_then(|values| values.name(&found[1]));
            value.map_or(&found[0], |value| value.as_str()).to_owned()
        };
        PLACEHOLDER.replace_all(template, value).into_owned()
    }
}

fn is_url(text: &str) -> bool {
    ["https://", "http://", "//"].iter().any(|start| text.starts_with(start))
}
