//! A layout that the operator states: Starling's `template`, nginx's `log_format` or Apache's `LogFormat`.

use std::str::FromStr;

use crate::{
    common::{unescape, until},
    names::{Field, Name, Values},
    record::time_ms,
};

/// The length of `03/Mar/2026:10:00:00 +0000`, which has a space in it.
const COMMON_TIME_BYTES: usize = 26;

/// The text before the first value, and each value with the text that follows it.
#[derive(Clone, Debug)]
pub struct Template {
    start: String,
    pieces: Vec<(Option<Name>, String)>,
}

impl FromStr for Template {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim().replace("\\\"", "\"").replace("\\t", "\t");
        let sign = if text.contains('$') { '$' } else { '%' };
        let mut parts = text.split(sign);
        let mut template = Self { start: parts.next().unwrap_or_default().to_owned(), pieces: Vec::new() };
        for part in parts {
            let (name, literal) = if sign == '$' { variable(part) } else { directive(part) }
                .ok_or_else(|| format!("`{sign}{part}` names no field"))?;
            match template.pieces.last_mut().filter(|(_, between)| between.is_empty()) {
                Some((before, after)) if is(*before, Field::Path) => literal.clone_into(after),
                Some((before, _)) if !is(*before, Field::Host) => {
                    return Err(format!("nothing separates `{sign}{part}` from the field before it"));
                }
                _ => template.pieces.push((Name::of(name), literal.to_owned())),
            }
        }
        let has = |field| template.pieces.iter().any(|(name, _)| is(*name, field));
        let has_request =
            has(Field::RequestLine) || (has(Field::Method) && (has(Field::Target) || has(Field::Path)));
        if !has_request || !has(Field::Status) {
            return Err("a layout needs the method, the path and the status, as in '$request $status'".into());
        }
        Ok(template)
    }
}

impl Template {
    pub(crate) fn parse(&self, line: &str) -> Option<Values> {
        let (mut values, mut rest) = (Values::new(), line.strip_prefix(&self.start)?);
        for (number, (name, literal)) in (1..).zip(&self.pieces) {
            let is_last = number == self.pieces.len();
            let has_space = is(*name, Field::Time) && rest.trim_start_matches('[').get(2..3) == Some("/");
            let least = if has_space { COMMON_TIME_BYTES } else { 0 };
            let length = match literal.as_str() {
                "" if is_last => rest.len(),
                "" => rest.find('/')?,
                // A request line without quotes ends with its protocol.
                " " if is(*name, Field::RequestLine) => rest.match_indices(' ').nth(2)?.0,
                _ => least + until(rest.get(least..)?, literal)?.0.len(),
            };
            let value = &rest[..length];
            rest = &rest[length + literal.len()..];
            // A value of the wrong form shows that the line has another layout.
            match name {
                Some(name) if name.field == Field::Time => {
                    let time = value.trim_matches(['[', ']']);
                    time_ms(time)?;
                    values.offer(*name, time);
                }
                Some(Name { field: Field::Client | Field::Host, .. }) if value.contains(' ') => return None,
                Some(name) => values.offer(*name, &unescape(value)),
                None => {}
            }
        }
        Some(values)
    }
}

fn is(name: Option<Name>, field: Field) -> bool {
    name.is_some_and(|name| name.field == field)
}

/// Splits `{name}text` or `name text`.
fn variable(part: &str) -> Option<(&str, &str)> {
    let end = part.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(part.len());
    let (name, literal) =
        part.strip_prefix('{').map_or(Some(part.split_at(end)), |rest| rest.split_once('}'))?;
    (!name.is_empty()).then_some((name.trim(), literal))
}

/// Splits a directive of Apache, such as `>s` or `{Referer}i`, and gives it nginx's name.
fn directive(part: &str) -> Option<(&str, &str)> {
    let part = part.trim_start_matches(['<', '>']);
    let (argument, rest) = part.strip_prefix('{').map_or(Some(("", part)), |rest| rest.split_once('}'))?;
    let (letter, literal) = rest.split_at_checked(1)?;
    let name = match (letter, argument.to_ascii_lowercase().as_str()) {
        ("h" | "a", "") => "remote_addr",
        ("t", "") => "time",
        ("r", _) => "request",
        ("m", _) => "method",
        ("U", _) => "path",
        ("q", _) => "query",
        ("s", _) => "status",
        ("b" | "B", _) => "body_bytes_sent",
        ("O", _) => "bytes_sent",
        ("v" | "V", _) => "server_name",
        ("i", "host") => "host",
        ("i", "referer") => "referer",
        ("i", "user-agent") => "user_agent",
        _ => "",
    };
    Some((name, literal))
}
