//! Request filters, such as `status>=500 and (path~^/api/ or not cache=hit)`.

use std::{cmp::Ordering, str::FromStr};

use regex::bytes::{Regex, RegexBuilder};
use starling_base::access_log::{Record, Value};

use super::{NodeLabels, format::Field};

/// Filters run for every request, so their size is bounded.
const TEXT_BYTES_MAX: usize = 1_024;
const REGEX_BYTES_MAX: usize = 64 << 10;
const DEPTH_MAX: usize = 16;
/// Longer operators come before their prefixes.
const OPERATORS: [&str; 10] = [">=", "<=", "!=", "==", "=~", "!~", "=", ">", "<", "~"];

/// A condition on the fields of a request. The default, like empty text, matches all.
#[derive(Clone, Debug, Default)]
pub struct Filter(Option<Condition>);

#[derive(Clone, Debug)]
enum Condition {
    Any(Vec<Condition>),
    All(Vec<Condition>),
    Not(Box<Condition>),
    Number(Field, fn(Ordering) -> bool, f64),
    Equals(Field, String),
    Matches(Field, Regex),
}

impl Filter {
    /// `scratch` is left empty.
    pub(super) fn matches(&self, record: &Record, labels: &NodeLabels, scratch: &mut Vec<u8>) -> bool {
        let matches = self.0.as_ref().is_none_or(|condition| condition.holds(record, labels, scratch));
        scratch.clear();
        matches
    }
}

impl Condition {
    fn holds(&self, record: &Record, labels: &NodeLabels, scratch: &mut Vec<u8>) -> bool {
        match self {
            Self::Any(all) => all.iter().any(|one| one.holds(record, labels, scratch)),
            Self::All(all) => all.iter().all(|one| one.holds(record, labels, scratch)),
            Self::Not(one) => !one.holds(record, labels, scratch),
            Self::Number(field, is_wanted, limit) => number(field.of(record, labels))
                .and_then(|found| found.partial_cmp(limit))
                .is_some_and(is_wanted),
            Self::Equals(field, wanted) => text(field.of(record, labels), scratch) == wanted.as_bytes(),
            Self::Matches(field, regex) => regex.is_match(text(field.of(record, labels), scratch)),
        }
    }
}

fn number(value: Value<'_>) -> Option<f64> {
    match value {
        Value::Number(number) => Some(number as f64),
        Value::Millis(duration) => Some(duration.as_secs_f64() * 1e3),
        _ => None,
    }
}

fn text<'a>(value: Value<'a>, scratch: &'a mut Vec<u8>) -> &'a [u8] {
    if let Value::Text(text) = value {
        return text;
    }
    scratch.clear();
    value.write(scratch);
    scratch
}

impl FromStr for Filter {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(format!("a filter has at most {TEXT_BYTES_MAX} bytes"));
        }
        let mut parser = Parser(text.trim());
        let condition = (!parser.0.is_empty()).then(|| parser.any(0)).transpose()?;
        if parser.0.is_empty() { Ok(Self(condition)) } else { Err(parser.expected("`and` or `or`")) }
    }
}

/// Recursive descent over the text that is left, which never begins with a space.
struct Parser<'a>(&'a str);

impl<'a> Parser<'a> {
    fn any(&mut self, depth: usize) -> Result<Condition, String> {
        let mut any = vec![self.all(depth)?];
        while self.keyword("or") || self.symbol("||") {
            any.push(self.all(depth)?);
        }
        Ok(Condition::Any(any))
    }

    fn all(&mut self, depth: usize) -> Result<Condition, String> {
        let mut all = vec![self.term(depth)?];
        while self.keyword("and") || self.symbol("&&") {
            all.push(self.term(depth)?);
        }
        Ok(Condition::All(all))
    }

    fn term(&mut self, depth: usize) -> Result<Condition, String> {
        if depth > DEPTH_MAX {
            Err(format!("a filter is nested at most {DEPTH_MAX} deep"))
        } else if self.keyword("not") {
            Ok(Condition::Not(Box::new(self.term(depth + 1)?)))
        } else if self.symbol("(") {
            let inner = self.any(depth + 1)?;
            if self.symbol(")") { Ok(inner) } else { Err(self.expected("`)`")) }
        } else {
            self.comparison()
        }
    }

    fn comparison(&mut self) -> Result<Condition, String> {
        let name = self.take(self.word().len());
        if name.is_empty() {
            return Err(self.expected("a field"));
        }
        let field = Field::named(name)?;
        let operator = OPERATORS.into_iter().find(|operator| self.symbol(operator));
        let operator = operator.ok_or_else(|| self.expected("one of = != < <= > >= ~ !~"))?;
        let value = self.value()?;
        let compare = |is_wanted: fn(Ordering) -> bool| match value.parse() {
            _ if !is_numeric(field) => Err(format!("`{name}` is text: compare it with = != ~ or !~")),
            Ok(limit) => Ok(Condition::Number(field, is_wanted, limit)),
            Err(_) => Err(format!("`{name}` is a number, and `{value}` is not")),
        };
        let condition = match operator {
            ">" => compare(Ordering::is_gt)?,
            ">=" => compare(Ordering::is_ge)?,
            "<" => compare(Ordering::is_lt)?,
            "<=" => compare(Ordering::is_le)?,
            "~" | "=~" | "!~" => {
                let regex = RegexBuilder::new(value).unicode(false).size_limit(REGEX_BYTES_MAX).build();
                Condition::Matches(field, regex.map_err(|error| error.to_string())?)
            }
            _ if is_numeric(field) && !value.is_empty() => compare(Ordering::is_eq)?,
            _ => Condition::Equals(field, value.to_owned()),
        };
        Ok(if operator.starts_with('!') { Condition::Not(Box::new(condition)) } else { condition })
    }

    fn value(&mut self) -> Result<&'a str, String> {
        if let Some(quote) = self.0.chars().next().filter(|first| matches!(first, '"' | '\'')) {
            let length = self.0[1..].find(quote).ok_or("a quote is not closed")?;
            return Ok(&self.take(length + 2)[1..=length]);
        }
        let ends =
            [self.0.find(|c: char| c.is_whitespace() || c == ')'), self.0.find("&&"), self.0.find("||")];
        match ends.into_iter().flatten().min().unwrap_or(self.0.len()) {
            0 => Err(self.expected("a value")),
            length => Ok(self.take(length)),
        }
    }

    fn word(&self) -> &'a str {
        self.0.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
    }

    fn keyword(&mut self, keyword: &str) -> bool {
        self.word().eq_ignore_ascii_case(keyword) && self.symbol(self.word())
    }

    fn symbol(&mut self, symbol: &str) -> bool {
        self.0.starts_with(symbol) && self.take(symbol.len()) == symbol
    }

    fn take(&mut self, length: usize) -> &'a str {
        let (taken, rest) = self.0.split_at(length);
        self.0 = rest.trim_start();
        taken
    }

    fn expected(&self, what: &str) -> String {
        match self.0 {
            "" => format!("{what} is missing at the end"),
            rest => format!("{what} is missing before `{rest}`"),
        }
    }
}

fn is_numeric(field: Field) -> bool {
    let mut record = Record::default();
    record.origin_status = Some(0);
    number(field.of(&record, &NodeLabels::default())).is_some()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn conditions_are_evaluated() {
        for (text, expected) in [
            (" ", true),
            ("status>=500", false),
            ("status >= 200 AND status<201&&duration_ms>1.5", true),
            ("status>200 or status<=199", false),
            ("cache=hit or status=1 and status=2", true),
            ("(cache=hit or status=1) and status=2", false),
            ("not (host != example.org) and whole=true", true),
            (r"path~'^/(api|v1)/\w' and client_ip=192.0.2.10 and status~^2", true),
            ("path!~api", false),
            ("referer='' and origin_status=\"\" and origin_status!=200", true),
            ("origin_status<500", false),
        ] {
            let filter: Filter = text.parse().unwrap();
            let matches = filter.matches(&Record::example("/api/a"), &NodeLabels::default(), &mut Vec::new());
            assert_eq!(matches, expected, "{text}");
        }
    }

    #[test]
    fn a_mistake_is_named() {
        for (text, expected) in [
            ("code=5", "no field `code`"),
            ("status", "one of ="),
            ("status>=", "a value is missing"),
            ("status=5xx", "is a number"),
            ("path>3", "is text"),
            ("status=1 cache=hit", "before `cache=hit`"),
            ("(status=1", "`)`"),
            ("path='a", "quote"),
            ("path~[", "unclosed"),
            (&"(".repeat(500), "nested"),
        ] {
            let error = text.parse::<Filter>().unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    proptest! {
        #[test]
        fn no_text_panics(text in "(path|status|not| or |[()=!~<'\"&| ä1\u{a0}]){0,12}") {
            let _ = text.parse::<Filter>();
        }
    }
}
