//! Parses a `Link` header (RFC 8288 section 3).

use super::link::Link;

/// The links of one line, up to the first that is malformed.
pub(super) fn parse(line: &str) -> Vec<Link> {
    let mut links = Vec::new();
    let mut rest = line;
    while let Some((link, after)) = split_link(rest) {
        links.push(link);
        rest = after;
    }
    links
}

fn split_link(text: &str) -> Option<(Link, &str)> {
    let (reference, mut rest) =
        text.trim_start_matches([' ', '\t', ',']).strip_prefix('<')?.split_once('>')?;
    let mut parameters = Vec::new();
    while let Some(parameter) = rest.trim_start().strip_prefix(';') {
        let (name, after_name) =
            parameter.split_at(parameter.find(['=', ';', ',']).unwrap_or(parameter.len()));
        let (value, after_value) = match after_name.strip_prefix('=') {
            Some(value) => split_value(value.trim_start())?,
            None => (String::new(), after_name),
        };
        parameters.push((name.trim().to_ascii_lowercase(), value));
        rest = after_value;
    }
    Some((Link { reference: reference.to_owned(), parameters }, rest))
}

/// Splits a token or a quoted string from what follows it.
fn split_value(text: &str) -> Option<(String, &str)> {
    let Some(quoted) = text.strip_prefix('"') else {
        let (token, rest) = text.split_at(text.find([';', ',']).unwrap_or(text.len()));
        return Some((token.trim_end().to_owned(), rest));
    };
    let mut value = String::new();
    let mut letters = quoted.chars();
    loop {
        match letters.next()? {
            '"' => return Some((value, letters.as_str())),
            '\\' => value.push(letters.next()?),
            letter => value.push(letter),
        }
    }
}
