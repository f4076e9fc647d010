//! Request filters in the language of rules, which may be as short as `status>=500 and (path~^/api/ or not cache=hit)`.

use std::{collections::BTreeSet, str::FromStr};

use starling_base::access_log::{Record, Value as Logged};
use starling_proto::{Authority, cache::key::split_query};
use starling_rules::language::{self, Condition, Shape, Subject, Type, Value};

use super::{NodeLabels, format::Field};

/// Filters run for every request, so their size is bounded.
const TEXT_BYTES_MAX: usize = 1_024;

/// The names that rules have for what a log line holds, with the part of the log's field that they mean.
const OF_RULES: [(&str, &str, Part); 13] = [
    ("http.host", "host", |host| Authority::split(host).name()),
    ("http.request.uri", "path", |target| target),
    ("http.request.uri.path", "path", |target| split_query(target).0),
    ("http.request.uri.query", "path", |target| split_query(target).1.unwrap_or_default()),
    ("http.request.method", "method", |method| method),
    ("http.request.scheme", "scheme", |scheme| scheme),
    ("http.user_agent", "user_agent", |agent| agent),
    ("http.referer", "referer", |referer| referer),
    ("http.response.code", "status", |status| status),
    ("ip.src", "client_ip", |address| address),
    ("ip.src.country", "country", |country| country),
    ("ip.geoip.country", "country", |country| country),
    ("ip.src.asnum", "asn", |asn| asn),
];

type Part = fn(&str) -> &str;

/// A condition on the fields of a request. The default, like empty text, matches all.
#[derive(Clone, Debug, Default)]
pub struct Filter(Option<Condition<Column>>);

#[derive(Clone, Copy, Debug)]
struct Column {
    field: Field,
    kind: Type,
    part: Option<Part>,
}

struct Line<'a>(&'a Record, &'a NodeLabels);

impl Filter {
    pub(super) fn matches(&self, record: &Record, labels: &NodeLabels) -> bool {
        self.0.as_ref().is_none_or(|condition| condition.holds(&Line(record, labels)))
    }
}

/// Whether a token that is limited to these services may see the request.
pub(super) fn is_of(services: Option<&BTreeSet<String>>, record: &Record) -> bool {
    services
        .is_none_or(|names| str::from_utf8(record.service.as_bytes()).is_ok_and(|name| names.contains(name)))
}

impl FromStr for Filter {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(format!("a filter has at most {TEXT_BYTES_MAX} bytes"));
        }
        (!text.trim().is_empty()).then(|| text.parse()).transpose().map(Self)
    }
}

impl language::Field for Column {
    const IS_TERSE: bool = true;

    fn named(name: &str) -> Result<(Self, Shape), String> {
        let of_rules = OF_RULES.iter().find(|(known, ..)| *known == name);
        let field = Field::named(of_rules.map_or(name, |(_, logged, _)| logged))?;
        let mut record = Record::example("/");
        record.origin_status = Some(0);
        record.asn.set(Some("0"));
        let kind = match field.of(&record, &NodeLabels::default()) {
            Logged::Number(_) | Logged::Millis(_) => Type::Number,
            Logged::Ip(_) => Type::Address,
            _ => Type::Text,
        };
        Ok((Self { field, kind, part: of_rules.map(|(.., part)| *part) }, Shape::One(kind)))
    }
}

impl Subject<Column> for Line<'_> {
    fn value(&self, column: Column) -> Value<'_> {
        match (column.field.of(self.0, self.1), column.part) {
            (Logged::Number(number), _) => Value::Number(number as f64),
            (Logged::Millis(duration), _) => Value::Number(duration.as_secs_f64() * 1e3),
            (Logged::Ip(address), _) => Value::Address(address),
            (Logged::Text(text), Some(part)) => {
                str::from_utf8(text).map_or(Value::of(text), |text| Value::of(part(text)))
            }
            (Logged::Text(text), None) => Value::of(text),
            (Logged::Word(word), _) => Value::of(word),
            _ if column.kind != Type::Text => Value::Missing,
            (other, _) => {
                let mut text = Vec::new();
                other.write(&mut text);
                Value::owned(text)
            }
        }
    }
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
            (
                r#"http.request.uri.path wildcard "/API/*" and ip.src in {192.0.2.0/24} and status in {200..299}"#,
                true,
            ),
            ("http.host eq \"example.org\" and http.response.code ge 400", false),
        ] {
            let filter: Filter = text.parse().unwrap();
            let matches = filter.matches(&Record::example("/api/a"), &NodeLabels::default());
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
