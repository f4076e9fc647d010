//! The targets of redirects and rewrites: text with `{…}` in it, or an expression.

use percent_encoding::percent_encode;
use starling_proto::cache::key::NO_URI;

use crate::{Expression, facts::Facts, language::quote};

/// Short names for parts of the request, as it came.
const WORDS: [(&str, &str); 4] = [
    ("host", "http.host"),
    ("path", "raw.http.request.uri.path"),
    ("query", "raw.http.request.uri.query"),
    ("uri", "raw.http.request.uri"),
];

#[derive(Clone, Debug, PartialEq)]
pub struct Template {
    pub expression: Expression,
    /// The operator wrote a path, so no request may make it name a host.
    is_path: bool,
}

impl Template {
    /// `{1}` to `{9}` are the groups of `pattern` in the decoded path.
    pub fn parse(text: &str, pattern: Option<&str>) -> Result<Self, String> {
        let is_url = text.starts_with("http://") || text.starts_with("https://");
        if !is_url && !text.starts_with(['/', '{']) {
            let hint =
                |why| format!("this is no URL, no path that begins with `/`, and no expression: {why}");
            return Ok(Self { expression: text.parse().map_err(hint)?, is_path: false });
        }
        let (mut parts, mut rest) = (Vec::new(), text);
        while let Some((before, after)) = rest.split_once('{') {
            // An expression may hold braces, so it ends at the first one after which it is complete.
            let mut candidates = after
                .match_indices('}')
                .map(|(end, _)| placeholder(&after[..end], pattern).map(|part| (part, end)));
            let first = candidates.next().ok_or("a `{` has no `}`")?;
            let (part, end) = first.or_else(|why| candidates.find_map(Result::ok).ok_or(why))?;
            parts.extend([quote(before), part]);
            rest = &after[end + 1..];
        }
        parts.push(quote(rest));
        Ok(Self { expression: format!("concat({})", parts.join(", ")).parse()?, is_path: !is_url })
    }

    /// The target, with all that a URL cannot hold escaped.
    pub fn render(&self, facts: &Facts<'_>) -> String {
        let target = percent_encode(&self.expression.value(facts).into_text(), NO_URI).to_string();
        // Two slashes would name another host.
        match target.starts_with("//") || (self.is_path && !target.starts_with('/')) {
            true => format!("/{}", target.trim_start_matches('/')),
            false => target,
        }
    }
}

fn placeholder(text: &str, pattern: Option<&str>) -> Result<String, String> {
    if let Some((_, field)) = WORDS.iter().find(|(word, _)| *word == text) {
        return Ok((*field).to_owned());
    }
    if let Ok(group) = text.parse::<u8>() {
        let pattern = quote(&format!(
            "(?u){}",
            pattern.ok_or(format!("`{{{group}}}` needs a pattern: use `regex_group`"))?
        ));
        return Ok(format!("path_encode(regex_group(http.request.uri.path.decoded, {pattern}, {group}))"));
    }
    text.parse::<Expression>().map(|_| text.to_owned())
}
