//! PCRE patterns, as far as the patterns of rules can mean the same.

use std::collections::BTreeSet;

use regex::bytes::{Regex, RegexBuilder};
use starling_rules::language::quote;

use super::values::{Doubt, Part, Test, Value};

pub(super) struct Pattern {
    regex: Regex,
    /// What a look-ahead excludes.
    unwanted: Option<Regex>,
    /// Every match begins with this, at the start of the text.
    start: String,
}

/// The groups of a match, by their numbers and names.
pub(super) type Groups = Vec<(String, Value)>;

impl Pattern {
    pub fn new(text: &str, ignores_case: bool) -> Result<Self, String> {
        let compile = |text: &str| {
            let text = format!("{}{}", if ignores_case { "(?i)" } else { "" }, same_meaning(text)?);
            RegexBuilder::new(&text).unicode(false).size_limit(1 << 19).build().map_err(|error| {
                error.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
            })
        };
        let (regex, unwanted) = match (anchored_look_ahead(text), without_look_ahead(text)) {
            (Some([wanted, unwanted]), _) => (compile(&wanted)?, Some(compile(&unwanted)?)),
            (_, Some((head, tail))) if head.ends_with(['.', '/']) => {
                (compile(&format!("{head}{tail}"))?, None)
            }
            _ => (compile(text)?, None),
        };
        Ok(Self { regex, unwanted, start: if ignores_case { "" } else { literal_start(text) }.to_owned() })
    }

    pub fn matches(&self, value: &Value) -> Test {
        let start = value.start();
        let holds = |regex: &Regex| {
            value.test(
                |text| regex.is_match(text.as_bytes()),
                |subject| format!("{subject} matches {}", quote(regex.as_str())),
            )
        };
        match self.regex.as_str() {
            _ if !start.starts_with(&self.start) && !self.start.starts_with(start) => Test::Is(false),
            "^" | ".*" | "(.*)" => Test::Is(true),
            "^/" | "^/.*" | "^/(.*)" | "^/(.*)$" | "^(.*)$" | "^(/.*)$" | "^.*$" | "^(.*)"
                if start.starts_with('/') =>
            {
                Test::Is(true)
            }
            _ => holds(&self.regex)
                .and(self.unwanted.as_ref().map_or(Test::Is(true), |regex| holds(regex).not())),
        }
    }

    pub fn may_match(&self, text: &str) -> bool {
        self.regex.is_match(text.as_bytes())
    }

    /// The groups in a value that matches.
    pub fn groups(&self, value: &Value) -> Groups {
        let constant = value.text().map(|text| self.regex.captures(text.as_bytes()));
        let group = |number| match (&constant, value.doubt()) {
            (Some(found), _) => {
                let found = found.as_ref().and_then(|found| found.get(number));
                Value::of(&String::from_utf8_lossy(found.map_or(&[][..], |found| found.as_bytes())))
            }
            (_, Some(doubt)) => Value::unknown(doubt.clone()),
            _ => Value::part(Part::Field {
                expression: format!(
                    "regex_group({}, {}, {number})",
                    value.expression(),
                    quote(self.regex.as_str())
                )
                .into(),
                is_decoded: value.is_decoded(),
                start: "".into(),
            }),
        };
        let named = self.regex.capture_names().enumerate().skip(1);
        let names = named.flat_map(|(number, name)| {
            name.map(str::to_ascii_lowercase)
                .into_iter()
                .chain([number.to_string()])
                .map(move |name| (name, number))
        });
        names.map(|(name, number)| (name, group(number))).collect()
    }
}

/// The groups of a pattern that is not understood.
pub(super) fn unknown_groups(text: &str, doubt: &Doubt) -> Groups {
    let names = (1..=9).map(|number| number.to_string()).chain(group_names(text));
    names.map(|name| (name, Value::unknown(doubt.clone()))).collect()
}

pub(super) fn group_names(text: &str) -> impl Iterator<Item = String> {
    let names = text
        .split("(?")
        .skip(1)
        .filter_map(|rest| rest.trim_start_matches('P').strip_prefix('<')?.split_once('>'));
    names.map(|(name, _)| name.to_ascii_lowercase())
}

/// Escapes or refuses what both kinds of patterns accept with different meanings.
fn same_meaning(pattern: &str) -> Result<String, String> {
    let mut text = String::new();
    let mut rest = pattern;
    let mut is_in_class = false;
    let mut is_repeated = false;
    while let Some(first) = rest.chars().next() {
        let mut length = first.len_utf8();
        let second = rest[length..].chars().next().unwrap_or_default();
        match first {
            '\\' if matches!(second, '<' | '>') => (rest, length) = (&rest[1..], 1),
            '\\' if second == 'v' => return Err("`\\v` has another meaning in rules".to_owned()),
            '\\' => length = (1 + second.len_utf8()).min(rest.len()),
            '[' if is_in_class && second == ':' => length = rest.find(":]").map_or(1, |end| end + 2),
            '[' | '&' | '~' if is_in_class => text.push('\\'),
            '-' if is_in_class && second == '-' => return Err("`--` has another meaning in rules".to_owned()),
            '[' => {
                // A `]` at the start belongs to the class.
                length += usize::from(second == '^');
                length += usize::from(rest[length..].starts_with(']'));
                is_in_class = true;
            }
            ']' => is_in_class = false,
            '+' if is_repeated => return Err("rules have no possessive repetition".to_owned()),
            _ => {}
        }
        is_repeated = !is_in_class && matches!(first, '*' | '+' | '?' | '}');
        text += &rest[..length];
        rest = &rest[length..];
    }
    Ok(text)
}

/// The plain text after the `^` of a pattern, unless a `|` offers another beginning.
pub(super) fn literal_start(pattern: &str) -> &str {
    let rest = pattern.strip_prefix('^').filter(|rest| !rest.contains('|')).unwrap_or_default();
    let length =
        rest.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || b"/-_".contains(byte)).count();
    &rest[..length.saturating_sub(rest[length..].starts_with(['?', '*', '{']).into())]
}

/// The paths of a pattern such as `^/a\.html$` or `^/a/?$`. A bare `.` counts as the dot that its author means.
pub(super) fn literal_paths(pattern: &str) -> Option<Vec<String>> {
    let inner = pattern.strip_prefix('^')?.strip_suffix('$')?;
    let without_slash = inner.strip_suffix("/?");
    let mut path = Vec::with_capacity(inner.len());
    let mut rest = without_slash.unwrap_or(inner).as_bytes().iter();
    while let Some(byte) = rest.next() {
        path.push(match byte {
            b'\\' => *rest.next().filter(|escaped| !escaped.is_ascii_alphanumeric())?,
            b'^' | b'$' | b'*' | b'+' | b'?' | b'|' | b'(' | b')' | b'[' | b'{' => return None,
            // In `/..$` or `/v./`, it stands for any character.
            b'.' if !rest.as_slice().first().is_some_and(u8::is_ascii_alphanumeric) => return None,
            _ => *byte,
        });
    }
    let path = String::from_utf8(path).ok()?;
    Some(if without_slash.is_some() { vec![format!("{path}/"), path] } else { vec![path] })
}

/// Splits a pattern such as `^/(?!a|b)c`, whose look-ahead has a fixed position, into what must match and what must not.
fn anchored_look_ahead(pattern: &str) -> Option<[String; 2]> {
    let (head, ahead) = pattern.split_once("(?!")?;
    let is_fixed =
        head.strip_prefix('^')?.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_/".contains(&byte));
    let mut parts = ahead.match_indices(')').map(|(at, _)| (&ahead[..at], &ahead[at + 1..]));
    let (inside, rest) = parts.find(|(inside, _)| regex::Regex::new(inside).is_ok())?;
    // Groups in the look-ahead count in the numbers of later ones.
    let keeps_groups = !inside.contains('(') || !rest.contains('(');
    (is_fixed && keeps_groups && !rest.contains('|'))
        .then(|| [format!("{head}{rest}"), format!("{head}(?:{inside})")])
}

/// Splits a pattern that ends with a negative look-ahead for plain words, as in `/\.(?!well-known)`, into its start and a
/// pattern for all that begins with none of the words.
fn without_look_ahead(pattern: &str) -> Option<(&str, String)> {
    fn none_of(words: &[&str]) -> String {
        let firsts: BTreeSet<char> = words.iter().filter_map(|word| word.chars().next()).collect();
        let escaped = |first: &char| regex::escape(&first.to_string());
        let longer = firsts.iter().filter_map(|first| {
            let rests: Vec<_> = words.iter().filter_map(|word| word.strip_prefix(*first)).collect();
            (!rests.contains(&"")).then(|| format!("|{}{}", escaped(first), none_of(&rests)))
        });
        format!("(?:$|[^{}]{})", firsts.iter().map(escaped).collect::<String>(), longer.collect::<String>())
    }
    let (head, ahead) = pattern.split_once("(?!")?;
    let (words, rest) = ahead.split_once(')')?;
    let words = words.replace("\\/", "/").replace("\\-", "-");
    let is_plain = |word: &str| {
        (1..=40).contains(&word.len())
            && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_/".contains(&byte))
    };
    let words: Vec<_> = words.split('|').collect();
    (matches!(rest, "" | ".*" | ".*$") && words.iter().all(|word| is_plain(word)))
        .then(|| (head, none_of(&words)))
}
