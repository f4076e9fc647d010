//! The files `_redirects` and `_headers` of a site, in the format that static hosts share.

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use starling_base::text;

use super::{BucketError, file::field};

pub(super) const REDIRECTS: &str = "_redirects";
pub(super) const HEADERS: &str = "_headers";
/// The files that hold rules. They are never served.
pub const FILES: [&str; 2] = [REDIRECTS, HEADERS];
const BYTES_MAX: u64 = 256 << 10;
const FIELDS_MAX: usize = 4_096;

/// Characters to escape when a decoded path goes into a URL.
const PATH: &AsciiSet =
    &CONTROLS.add(b' ').add(b'"').add(b'#').add(b'%').add(b'<').add(b'>').add(b'?').add(b'\\');

/// The rules of one of the two files.
#[derive(Default)]
pub(super) struct Rules {
    redirects: Vec<Redirect>,
    headers: Vec<(Pattern, Vec<FieldEdit>)>,
    /// The number of edits in `headers`.
    fields: usize,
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

/// A decoded path. `:name` stands for one segment, and one `*` for any text.
struct Pattern {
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
    if FILES.contains(&key) {
        check_length(key, length)?;
        Rules::parse(key, read()?)?;
    }
    Ok(())
}

pub(super) fn check_length(key: &str, length: u64) -> Result<(), BucketError> {
    if length > BYTES_MAX {
        return Err(BucketError::TooLarge(format!("{key} has {length} bytes, and may have {BYTES_MAX}")));
    }
    Ok(())
}

pub(super) fn encode_path(path: &str) -> String {
    utf8_percent_encode(path, PATH).to_string()
}

impl Rules {
    pub fn parse(key: &str, bytes: Vec<u8>) -> Result<Self, BucketError> {
        let mut rules = Self::default();
        for (at, line) in text::lossy(bytes).split('\n').enumerate() {
            for line in
                line.split('\r').map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
            {
                let added = if key == REDIRECTS { rules.add_redirect(line) } else { rules.add_header(line) };
                added.map_err(|why| BucketError::Invalid(format!("{key}, line {}: {why}", at + 1)))?;
            }
        }
        Ok(rules)
    }

    /// The status and the target, as a URL, of the first rule for a path.
    pub fn redirect(&self, path: &str, has_file: bool) -> Option<(StatusCode, String)> {
        self.redirects.iter().filter(|rule| rule.is_forced || !has_file).find_map(|rule| {
            let captures = rule.from.captures(path)?;
            let mut pieces = rule.to.split(':');
            let mut target = pieces.next()?.to_owned();
            for piece in pieces {
                let end = piece.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(piece.len());
                match captures.iter().find(|(name, _)| *name == &piece[..end]) {
                    Some((_, value)) => target.extend([&encode_path(value), &piece[end..]]),
                    None => target.extend([":", piece]),
                }
            }
            Some((rule.status, target))
        })
    }

    /// Applies all rules for a path. They replace the file's own fields, and add to each other's.
    pub fn edit(&self, path: &str, headers: &mut HeaderMap) {
        let mut set = HeaderMap::new();
        let rules = self.headers.iter().filter(|(pattern, _)| pattern.captures(path).is_some());
        for (name, value) in rules.flat_map(|(_, edits)| edits) {
            headers.remove(name);
            match value {
                Some(value) => drop(set.append(name, value.clone())),
                None => drop(set.remove(name)),
            }
        }
        headers.extend(set);
    }

    fn add_redirect(&mut self, line: &str) -> Result<(), String> {
        let words: Vec<&str> = line.split_whitespace().take_while(|word| !word.starts_with('#')).collect();
        let (from, to, code) = match words[..] {
            [from, to] => (from, to, "301"),
            [from, to, code] => (from, to, code),
            _ => return Err("a rule is `/from /to` or `/from /to STATUS`".to_owned()),
        };
        let status = code.trim_end_matches('!').parse::<StatusCode>().ok();
        let status = status
            .filter(|status| matches!(status.as_u16(), 200 | 301..=303 | 307 | 308 | 404 | 410))
            .ok_or_else(|| {
                format!("found {code:?}, but a status is 200, 301, 302, 303, 307, 308, 404 or 410")
            })?;
        let is_url = status.is_redirection() && (to.starts_with("https://") || to.starts_with("http://"));
        if !is_url && (!to.starts_with('/') || to.starts_with("//")) {
            return Err(format!("found {to:?}, but a target is a path, or for a status 3xx a URL"));
        }
        let to = utf8_percent_encode(to, CONTROLS).to_string();
        self.redirects.push(Redirect {
            from: Pattern::parse(from)?,
            to,
            status,
            is_forced: code.ends_with('!'),
        });
        Ok(())
    }

    fn add_header(&mut self, line: &str) -> Result<(), String> {
        if ["/", "http://", "https://"].iter().any(|start| line.starts_with(start)) {
            self.headers.push((Pattern::parse(line)?, Vec::new()));
            return Ok(());
        }
        let edit = match (line.strip_prefix('!'), line.split_once(':')) {
            (Some(name), _) => (field(name.trim(), "")?.0, None),
            (None, Some((name, value))) => {
                field(name.trim(), value.trim()).map(|(name, value)| (name, Some(value)))?
            }
            (None, None) => return Err("a line is a path, `Name: value` or `! Name`".to_owned()),
        };
        self.fields += 1;
        if self.fields > FIELDS_MAX {
            return Err(format!("the file may have {FIELDS_MAX} fields"));
        }
        self.headers.last_mut().ok_or("a path must come before the first field")?.1.push(edit);
        Ok(())
    }
}

impl Pattern {
    fn parse(text: &str) -> Result<Self, String> {
        if !text.starts_with('/') || text.matches('*').count() > 1 {
            return Err(format!("found {text:?}, but a pattern begins with `/` and has at most one `*`"));
        }
        let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
        Ok(match text.split_once('*') {
            Some((before, after)) => Self { before: decode(before), after: Some(decode(after)) },
            None => Self { before: decode(text.trim_end_matches('/')), after: None },
        })
    }

    /// The values of the placeholders, if the path matches. A trailing slash makes no difference.
    fn captures<'a>(&'a self, path: &'a str) -> Option<Vec<(&'a str, &'a str)>> {
        let (mut rest, mut captures) = (path, Vec::new());
        for segment in self.before.split('/').skip(1) {
            // `/blog/*` matches `/blog`.
            if rest.is_empty() && segment.is_empty() {
                continue;
            }
            rest = rest.strip_prefix('/')?;
            rest = match segment.strip_prefix(':') {
                Some(name) => {
                    let (value, rest) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
                    captures.push((name, Some(value).filter(|value| !value.is_empty())?));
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
