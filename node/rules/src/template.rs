//! The targets of redirects and rewrites: text with `{…}` in it, or an expression.

use percent_encoding::{percent_encode, percent_encode_byte};
use starling_proto::cache::key::NO_URI;

use crate::{
    Expression,
    facts::{Fact, Facts},
    language::{
        Term, Value,
        functions::{Function, expand},
        quote,
    },
};

const SEPARATORS: &[u8] = b"?&;#+";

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

    /// The target of a redirect, with all that a URL cannot hold escaped.
    pub fn render(&self, facts: &Facts<'_>) -> String {
        self.build(facts, false)
    }

    /// The target of a rewrite. No value of the request can begin its query, or add a parameter beside a written one.
    pub fn render_for_origin(&self, facts: &Facts<'_>) -> String {
        self.build(facts, true).replace('#', "%23")
    }

    /// Whether the operator has written this parameter into it.
    pub fn has_parameter(&self, name: &str) -> bool {
        ['?', '&'].iter().any(|separator| self.expression.text().contains(&format!("{separator}{name}=")))
    }

    fn build(&self, facts: &Facts<'_>, is_for_origin: bool) -> String {
        let mut target = Target { text: Vec::with_capacity(64), is_for_origin };
        target.push_term(self.expression.root(), facts);
        let target = percent_encode(&target.text, NO_URI).to_string();
        // Two slashes would name another host.
        match target.starts_with("//") || (self.is_path && !target.starts_with('/')) {
            true => format!("/{}", target.trim_start_matches('/')),
            false => target,
        }
    }
}

/// A target in the making. Written text gives it its structure, and values fill in segments and parameters.
struct Target {
    text: Vec<u8>,
    is_for_origin: bool,
}

impl Target {
    fn push_term(&mut self, term: &Term<Fact>, facts: &Facts<'_>) {
        match term {
            Term::Call(Function::Concat, terms) => terms.iter().for_each(|term| self.push_term(term, facts)),
            Term::If(parts) => {
                self.push_term(
                    if parts.0.holds(facts, &Value::Missing) { &parts.1 } else { &parts.2 },
                    facts,
                );
            }
            Term::Call(function, terms)
                if !has_structure(&terms[0]) && self.push_replaced(function, &terms[0], facts).is_some() => {}
            _ => {
                let text = term.value(facts, &Value::Missing).into_text();
                // In `?next={uri}`, the whole target is one value.
                let is_value = self.is_for_origin
                    && matches!(term, Term::Field(_))
                    && self.has_query()
                    && self.text.ends_with(b"=");
                match matches!(term, Term::Literal(_)) || (has_structure(term) && !is_value) {
                    true => self.text.extend_from_slice(&text),
                    false => self.push_value(&text, term),
                }
            }
        }
    }

    /// Appends the result of a replacement, whose groups are values. It does nothing unless there is a match.
    fn push_replaced(&mut self, function: &Function, source: &Term<Fact>, facts: &Facts<'_>) -> Option<()> {
        let (Function::RegexReplace(_, with) | Function::WildcardReplace(_, with)) = function else {
            return None;
        };
        let text = source.value(facts, &Value::Missing).into_text();
        let (mut groups, mut captures) = (Vec::new(), None);
        let matched = match function {
            Function::RegexReplace(regex, _) => captures.insert(regex.captures(&text)).get_match()?.range(),
            Function::WildcardReplace(pattern, _) => {
                pattern.captures(&text, |range| groups.push(range)).then_some(0..text.len())?
            }
            _ => return None,
        };
        self.push_value(&text[..matched.start], source);
        // Between its separators, a replacement has only text that needs no escapes.
        for piece in with.split_inclusive(|byte| SEPARATORS.contains(byte)) {
            let has_separator = piece.last().is_some_and(|byte| SEPARATORS.contains(byte));
            let (piece, separator) = piece.split_at(piece.len() - usize::from(has_separator));
            let mut value = Vec::new();
            match &captures {
                Some(captures) => captures.interpolate_bytes_into(&text, piece, &mut value),
                None => {
                    value = expand(piece, |group| Some(&text[groups.get(group.checked_sub(1)?)?.clone()]))
                }
            }
            self.push_value(&value, source);
            self.text.extend_from_slice(separator);
        }
        self.push_value(&text[matched.end..], source);
        Some(())
    }

    fn push_value(&mut self, value: &[u8], source: &Term<Fact>) {
        let separators: &[u8] = match source {
            _ if !self.has_query() => {
                if self.is_for_origin {
                    b"?"
                } else {
                    b""
                }
            }
            // Its `+` is a space already.
            Term::Nth(array, _) if array.read().0.is_of_target() => b"&;#",
            _ => b"&;#+",
        };
        for byte in value {
            match separators.contains(byte) {
                true => self.text.extend_from_slice(percent_encode_byte(*byte).as_bytes()),
                false => self.text.push(*byte),
            }
        }
    }

    fn has_query(&self) -> bool {
        self.text.contains(&b'?')
    }
}

/// Whether the separators in a term's value are those of the request's query, or were written by the operator.
fn has_structure(term: &Term<Fact>) -> bool {
    let has_separator = |text: &[u8]| text.iter().any(|byte| b"?&".contains(byte));
    match term {
        Term::Field(fact) => fact.has_query(),
        Term::Literal(Value::Text(text)) => has_separator(text),
        Term::Call(Function::RegexReplace(_, with) | Function::WildcardReplace(_, with), _)
            if has_separator(with) =>
        {
            true
        }
        Term::Call(_, terms) => terms.iter().any(has_structure),
        Term::If(parts) => has_structure(&parts.1) || has_structure(&parts.2),
        _ => false,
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
