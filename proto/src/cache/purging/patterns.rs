//! Reads the regular expressions that cache plugins send to Varnish. None is ever run: the forms that only list
//! tags, hosts or the start of a path are taken apart, and all others give `None`.

/// Regex metacharacters, except `.`, which is common in names.
pub(super) const SPECIAL: &[char] = &['(', ')', '[', ']', '{', '}', '|', '^', '$', '+', '?', '*', '\\'];
/// What plugins put around a tag so that it matches one member of a list.
const TAG_BOUNDARIES: [&str; 6] = ["(^|,)", "(,|$)", "($|,)", "(,.+)?$", r"(^|\s)", r"(\s|$)"];

/// The meaning of a path pattern.
pub(super) enum Path {
    Exact(String),
    Prefix(String),
}

/// Whether a pattern matches everything.
pub(super) fn is_all(pattern: &str) -> bool {
    pattern == "." || matches!(unanchored(pattern), ".*" | ".+" | "(.*)")
}

/// The tags of `a|b`, `(^|,)(a|b)(,|$)` or `((^|,)a(,|$))|((^|,)b(,|$))`.
pub(super) fn tags(pattern: &str) -> Option<Vec<String>> {
    alternatives(&TAG_BOUNDARIES.iter().fold(pattern.to_owned(), |rest, boundary| rest.replace(boundary, "")))
}

/// The hosts of `^(a|b)$` or `a`.
pub(super) fn hosts(pattern: &str) -> Option<Vec<String>> {
    alternatives(unanchored(pattern))
}

/// `^/a$` is one URL; `^/a`, `^/a.*` and `/a.*` are all that start with `/a`.
pub(super) fn path(pattern: &str) -> Option<Path> {
    let inner = unanchored(pattern);
    let start = inner.strip_suffix(".*").or_else(|| inner.strip_suffix("(.*)"));
    let path = literal(start.unwrap_or(inner)).filter(|path| path.starts_with('/'))?;
    if start.is_none() && pattern.ends_with('$') {
        return Some(Path::Exact(path));
    }
    // A prefix is never compared with the query.
    Some(Path::Prefix(path.split('?').next()?.to_owned()))
}

fn unanchored(pattern: &str) -> &str {
    let pattern = pattern.strip_prefix('^').unwrap_or(pattern);
    pattern.strip_suffix('$').unwrap_or(pattern)
}

fn literal(pattern: &str) -> Option<String> {
    let [only] = alternatives(pattern)?.try_into().ok()?;
    Some(only)
}

/// Literals between `|`. Parentheses may only stand before and after a literal, where they change nothing.
fn alternatives(pattern: &str) -> Option<Vec<String>> {
    let (mut all, mut one, mut is_closed) = (Vec::new(), String::new(), false);
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match character {
            '|' => {
                all.push(std::mem::take(&mut one));
                is_closed = false;
            }
            '(' if one.is_empty() => {}
            ')' => is_closed = true,
            _ if is_closed => return None,
            '\\' => one.push(characters.next().filter(|escaped| !escaped.is_alphanumeric())?),
            _ if SPECIAL.contains(&character) => return None,
            _ => one.push(character),
        }
    }
    all.push(one);
    all.iter().all(|one| !one.is_empty()).then_some(all)
}
