//! The files `_redirects` and `_headers` of a site, in the format that static hosts share.

use std::collections::HashSet;

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use starling_api::buckets::{error::BucketError, file::field};
use starling_proto::{Authority, UrlParts, cache::key, text};

use super::syntax::{Dialect, HeaderLine, RedirectLine, lines};

pub const REDIRECTS: &str = "_redirects";
pub const HEADERS: &str = "_headers";
/// The files that hold rules. They are never served.
pub const RULE_FILES: [&str; 2] = [REDIRECTS, HEADERS];
const BYTES_MAX: u64 = 256 << 10;
const FIELDS_MAX: usize = 4_096;
/// Browsers reject a second value of these, so the last rule wins.
static SINGLE_FIELDS: [HeaderName; 3] =
    [header::CONTENT_TYPE, header::CONTENT_DISPOSITION, header::ACCESS_CONTROL_ALLOW_ORIGIN];

/// Characters to escape when a decoded path goes into a URL.
const PATH: &AsciiSet =
    &CONTROLS.add(b' ').add(b'"').add(b'#').add(b'%').add(b'<').add(b'>').add(b'?').add(b'\\');

/// The rules of one of the two files.
#[derive(Default)]
pub struct Rules {
    redirects: Vec<Redirect>,
    headers: Vec<(Pattern, Vec<FieldEdit>)>,
    /// The number of edits in `headers`.
    fields: usize,
    /// The first line that does not do what its author meant. Stored releases may have one, and new ones may not.
    mistake: Option<String>,
}

/// A field to set, or without a value, to remove.
type FieldEdit = (HeaderName, Option<HeaderValue>);

struct Redirect {
    from: Pattern,
    to: String,
    status: StatusCode,
    /// It applies even if a file has the path.
    is_forced: bool,
}

/// A decoded path. `:name` stands for one segment, `:name.ext` for one with that ending, and one `*` for any text.
struct Pattern {
    /// The scheme and host, if the pattern is a URL.
    site: Option<String>,
    before: String,
    /// The text after the `*`, if there is one.
    after: Option<String>,
}

/// Checks the content of a file as a release would. Only `_redirects` and `_headers` are read, and can be wrong.
pub fn check_rules<E: From<BucketError>>(
    key: &str,
    length: u64,
    read: impl FnOnce() -> Result<Vec<u8>, E>,
) -> Result<(), E> {
    if RULE_FILES.contains(&key) {
        check_length(key, length)?;
        Rules::parse(key, read()?)?.check()?;
    }
    Ok(())
}

pub fn check_length(key: &str, length: u64) -> Result<(), BucketError> {
    if length > BYTES_MAX {
        return Err(BucketError::TooLarge(format!("{key} has {length} bytes, and may have {BYTES_MAX}")));
    }
    Ok(())
}

pub fn encode_path(path: &str) -> String {
    utf8_percent_encode(path, PATH).to_string()
}

impl Rules {
    pub fn parse(key: &str, bytes: Vec<u8>) -> Result<Self, BucketError> {
        let mut rules = Self::default();
        for (number, line) in lines(&text::lossy(bytes)) {
            let added = if key == REDIRECTS { rules.add_redirect(line) } else { rules.add_header(line) };
            let located = |why: &str| format!("{key}, line {number}: {why}");
            added.map_err(|why| BucketError::Invalid(located(&why)))?;
            if rules.mistake.is_none() {
                let unfilled = rules.redirects.last().and_then(Redirect::unfilled);
                rules.mistake = mistake_in(key, line).or(unfilled.as_deref()).map(located);
            }
        }
        Ok(rules)
    }

    /// Refuses rules that a new release must not have.
    pub fn check(self) -> Result<(), BucketError> {
        self.mistake.map_or(Ok(()), |why| Err(BucketError::Invalid(why)))
    }

    /// The status and the target, as a URL, of the first rule for a path. `site` is the request's scheme and host.
    /// No rule redirects a path to itself.
    pub fn redirect(&self, site: &str, path: &str, has_file: bool) -> Option<(StatusCode, String)> {
        self.redirects.iter().filter(|rule| rule.is_forced || !has_file).find_map(|rule| {
            let captures = rule.from.captures(site, path)?;
            let mut pieces = rule.to.split(':');
            let mut target = pieces.next()?.to_owned();
            for piece in pieces {
                let (wanted, rest) = split_name(piece);
                match captures.iter().find(|(name, _)| *name == wanted) {
                    Some((_, value)) => target.extend([&encode_path(value), rest]),
                    None => target.extend([":", piece]),
                }
            }
            (!(rule.status.is_redirection() && leads_to(site, &target, path)))
                .then_some((rule.status, target))
        })
    }

    /// Whether a rule redirects one path to another.
    pub fn redirects(&self, site: &str, from: &str, to: &str) -> bool {
        self.redirect(site, from, true)
            .is_some_and(|(status, target)| status.is_redirection() && leads_to(site, &target, to))
    }

    /// Applies all rules for a path. They replace the file's own fields, and add to each other's.
    pub fn edit(&self, site: &str, path: &str, headers: &mut HeaderMap) {
        let mut set = HeaderMap::new();
        let rules = self.headers.iter().filter(|(pattern, _)| pattern.captures(site, path).is_some());
        for (name, value) in rules.flat_map(|(_, edits)| edits) {
            headers.remove(name);
            match value {
                Some(value) if SINGLE_FIELDS.contains(name) => drop(set.insert(name, value.clone())),
                Some(value) => drop(set.append(name, value.clone())),
                None => drop(set.remove(name)),
            }
        }
        headers.extend(set);
    }

    fn add_redirect(&mut self, line: &str) -> Result<(), String> {
        let RedirectLine { from, to, status, is_forced } = Dialect::Netlify.redirect(line)?;
        let is_url = status.is_redirection() && (to.starts_with("https://") || to.starts_with("http://"));
        if !is_url && (to.contains("://") || to.starts_with("//")) {
            return Err(format!(
                "found {to:?}, but a target is a path, or for a status 3xx a URL; to proxy, give the service a route with `origins`"
            ));
        }
        let slash = if is_url || to.starts_with('/') { "" } else { "/" };
        let to = format!("{slash}{}", utf8_percent_encode(to, CONTROLS));
        self.redirects.push(Redirect { from: Pattern::parse(from)?, to, status, is_forced });
        Ok(())
    }

    fn add_header(&mut self, line: &str) -> Result<(), String> {
        let HeaderLine::Field { name, value } = Dialect::Netlify.header(line)? else {
            self.headers.push((Pattern::parse(line)?, Vec::new()));
            return Ok(());
        };
        if is_password(line) {
            return Ok(());
        }
        let (name, checked) = field(name.trim(), value.unwrap_or_default())?;
        let edit = (name, value.and(Some(checked)));
        self.fields += 1;
        if self.fields > FIELDS_MAX {
            return Err(format!("the file may have {FIELDS_MAX} fields"));
        }
        self.headers.last_mut().ok_or("a path must come before the first field")?.1.push(edit);
        Ok(())
    }
}

impl Redirect {
    /// Names a placeholder of the target that stands in the pattern, but gets no value there.
    fn unfilled(&self) -> Option<String> {
        let Pattern { before, after, .. } = &self.from;
        let filled: HashSet<_> = before.split('/').filter_map(placeholder).map(|(name, _)| name).collect();
        let written: HashSet<_> = (after.iter().chain([before]))
            .flat_map(|text| text.split(':').skip(1))
            .map(|piece| split_name(piece).0)
            .collect();
        // After a letter or a digit it is text, as in `/wiki/Special:Search`.
        let name = (self.to.match_indices(':'))
            .filter(|(at, _)| !self.to[..*at].ends_with(char::is_alphanumeric))
            .map(|(at, _)| split_name(&self.to[at + 1..]).0)
            .find(|name| !name.is_empty() && written.contains(name) && !filled.contains(name))?;
        Some(format!(
            "`:{name}` gets no value: a placeholder is a segment before any `*`, as `:{name}` or `:{name}.html`"
        ))
    }
}

/// The name and the ending of a placeholder.
fn placeholder(segment: &str) -> Option<(&str, &str)> {
    let whole = segment.strip_prefix(':')?;
    let (name, ending) = split_name(whole);
    Some(if ending.len() > 1 && ending.starts_with('.') && !ending.contains(':') {
        (name, ending)
    } else {
        (whole, "")
    })
}

fn split_name(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len()))
}

/// Whether a target has this decoded path. Patterns ignore the query.
fn leads_to(site: &str, target: &str, path: &str) -> bool {
    let to = target.strip_prefix(site).unwrap_or(target).split(['?', '#']).next().unwrap_or_default();
    percent_decode_str(if to.is_empty() { "/" } else { to }).decode_utf8_lossy() == path
}

/// Why a line that can be read would not do what it does at other hosts.
fn mistake_in(key: &str, line: &str) -> Option<&'static str> {
    let has_pattern = key == REDIRECTS || Dialect::Netlify.header(line) == Ok(HeaderLine::Pattern);
    let pattern = if has_pattern { line.split_whitespace().next() } else { None };
    match pattern {
        Some(pattern) if pattern.contains('?') => {
            Some("a pattern cannot match the query; write `%3F` for a `?` in a name")
        }
        Some(pattern) if pattern.contains('{') => Some("a pattern has no `{a,b}`: write one rule for each"),
        None if is_password(line) => Some("`Basic-Auth` is not supported, so these pages would be public"),
        _ => None,
    }
}

/// Netlify asks for this password, and never sends the field.
fn is_password(line: &str) -> bool {
    line.split_once(':').is_some_and(|(name, _)| name.trim().eq_ignore_ascii_case("basic-auth"))
}

impl Pattern {
    fn parse(written: &str) -> Result<Self, String> {
        let (site, text) = match UrlParts::split(written) {
            Some(url @ UrlParts { scheme, authority, target }) if url.is_http() => {
                if Authority::parse(authority).is_none() || target.starts_with(['?', '#']) {
                    return Err(format!("found {written:?}, but a host has no wildcard or placeholder"));
                }
                let path = if target.is_empty() { "/" } else { target };
                (Some(format!("{scheme}://{}", key::normalise_host(authority))), path)
            }
            _ => (None, written),
        };
        if !text.starts_with('/') || text.matches('*').count() > 1 {
            return Err(format!("found {written:?}, but a pattern is a path or a URL with at most one `*`"));
        }
        let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
        Ok(match text.split_once('*') {
            Some((before, after)) => Self { site, before: decode(before), after: Some(decode(after)) },
            None => Self { site, before: decode(text.trim_end_matches('/')), after: None },
        })
    }

    /// The values of the placeholders, if the path matches. A trailing slash makes no difference.
    fn captures<'a>(&'a self, site: &str, path: &'a str) -> Option<Vec<(&'a str, &'a str)>> {
        self.site.as_ref().is_none_or(|wanted| wanted == site).then_some(())?;
        let (mut rest, mut captures) = (path, Vec::new());
        for segment in self.before.split('/').skip(1) {
            // `/blog/*` matches `/blog`.
            if rest.is_empty() && segment.is_empty() {
                continue;
            }
            rest = rest.strip_prefix('/')?;
            rest = match placeholder(segment) {
                Some((name, ending)) => {
                    let (value, rest) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
                    captures.push((name, value.strip_suffix(ending).filter(|value| !value.is_empty())?));
                    rest
                }
                None => rest.strip_prefix(segment)?,
            };
        }
        match &self.after {
            Some(after) => captures.push(("splat", rest.strip_suffix(after.as_str())?)),
            None if matches!(rest, "" | "/") => {}
            None => return None,
        }
        Some(captures)
    }
}
