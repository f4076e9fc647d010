//! Log line formats.

use std::{
    io::Write as _,
    time::{Duration, SystemTime},
};

use super::NodeLabels;
use starling_base::access_log::{
    self, Record,
    Value::{self, Absent, Digits, Ip, Null, Number, Text, Time, Word},
};

type Derive = for<'a> fn(&'a Record, &'a NodeLabels) -> Value<'a>;

/// Fields that filters and formats have beside those of the access log.
const DERIVED: &[(&str, Derive)] = &[
    ("client_ip", |r, _| r.peer.map_or(Null, |peer| Ip(peer.ip()))),
    ("node", |_, labels| Text(labels.node.as_bytes())),
    ("pop", |_, labels| Text(labels.pop.as_bytes())),
    ("region", |_, labels| Text(labels.region.as_bytes())),
];

/// Fields of Cloudflare's data set `http_requests`, which has empty strings and zeros in place of nulls.
const CLOUDFLARE: &[(&str, Derive)] = &[
    ("CacheCacheStatus", |r, _| Word(cloudflare_cache_status(r))),
    ("ClientIP", |r, _| r.peer.map_or(Word(""), |peer| Ip(peer.ip()))),
    ("ClientRequestHost", |r, _| r.host.value()),
    ("ClientRequestMethod", |r, _| r.method.value()),
    ("ClientRequestPath", |r, _| {
        Text(r.path.as_bytes().split(|byte| *byte == b'?').next().unwrap_or_default())
    }),
    ("ClientRequestProtocol", |r, _| {
        Word(if r.protocol == "HTTP/1.0" { r.protocol } else { r.protocol.trim_end_matches(".0") })
    }),
    ("ClientRequestReferer", |r, _| Text(r.referer.as_bytes())),
    ("ClientRequestScheme", |r, _| Word(r.scheme)),
    ("ClientRequestURI", |r, _| r.path.value()),
    ("ClientRequestUserAgent", |r, _| Text(r.user_agent.as_bytes())),
    ("ClientSrcPort", |r, _| Number(r.peer.map_or(0, |peer| peer.port().into()))),
    ("EdgeColoCode", |_, labels| Text(labels.pop.as_bytes())),
    ("EdgeEndTimestamp", |r, _| Time(millis(r.time + r.duration))),
    ("EdgeResponseBodyBytes", |r, _| Number(r.sent_bytes)),
    ("EdgeResponseBytes", |r, _| Number(r.sent_bytes)),
    ("EdgeResponseStatus", |r, _| Number(r.status.into())),
    ("EdgeStartTimestamp", |r, _| Time(millis(r.time))),
    ("EdgeTimeToFirstByteMs", |r, _| Number(millis(r.first_byte))),
    ("OriginResponseStatus", |r, _| Number(r.origin_status.map_or(0, u64::from))),
    ("RayID", |r, _| Digits(r.request_id)),
    ("ZoneName", |r, _| Text(r.service.as_bytes())),
];

/// A field that an operator named.
#[derive(Clone, Copy, Debug)]
pub(super) enum Field {
    Logged(access_log::Getter),
    Derived(Derive),
}

impl Field {
    fn own() -> Vec<(&'static str, Self)> {
        let logged = access_log::FIELDS.iter().map(|(name, get)| (*name, Self::Logged(*get)));
        logged.chain(Self::of_table(DERIVED)).collect()
    }

    fn of_table(table: &[(&'static str, Derive)]) -> Vec<(&'static str, Self)> {
        table.iter().map(|(name, get)| (*name, Self::Derived(*get))).collect()
    }

    pub fn named(name: &str) -> Result<Self, String> {
        find(&Self::own(), name).map(|(_, field)| field)
    }

    pub fn of<'a>(self, record: &'a Record, labels: &'a NodeLabels) -> Value<'a> {
        match self {
            Self::Logged(get) => get(record),
            Self::Derived(get) => get(record, labels),
        }
    }
}

fn find(fields: &[(&'static str, Field)], name: &str) -> Result<(&'static str, Field), String> {
    fields.iter().find(|(known, _)| *known == name).copied().ok_or_else(|| {
        let names: Vec<_> = fields.iter().map(|(name, _)| *name).collect();
        format!("there is no field `{name}`; the fields are {}", names.join(", "))
    })
}

/// The shape of a line.
#[derive(Clone, Debug)]
pub struct Format(Shape);

#[derive(Clone, Debug)]
enum Shape {
    Object(Vec<(&'static str, Field)>),
    /// Literal text, each piece with the field that follows it.
    Template(Vec<(String, Option<Field>)>),
    Common {
        is_combined: bool,
    },
}

impl Default for Format {
    fn default() -> Self {
        Self(Shape::Object(Field::own()))
    }
}

impl Format {
    /// JSON with Cloudflare's field names.
    pub fn cloudflare() -> Self {
        Self(Shape::Object(Field::of_table(CLOUDFLARE)))
    }

    /// The common log format; the combined one adds `Referer` and `User-Agent`.
    pub fn common(is_combined: bool) -> Self {
        Self(Shape::Common { is_combined })
    }

    /// Text in which `${name}` stands for a field.
    pub fn template(text: &str) -> Result<Self, String> {
        let mut rest = text.trim_end_matches(['\r', '\n']);
        if rest.contains(['\r', '\n']) || !rest.contains("${") {
            return Err("a template is one line with fields in it, such as \"${status} ${path}\"".to_owned());
        }
        let mut pieces = Vec::new();
        while let Some((literal, after)) = rest.split_once("${") {
            let (name, after) = after.split_once('}').ok_or("a `${` has no `}`")?;
            pieces.push((literal.to_owned(), Some(Field::named(name.trim())?)));
            rest = after;
        }
        pieces.push((rest.to_owned(), None));
        Ok(Self(Shape::Template(pieces)))
    }

    /// The same JSON format with these fields alone.
    pub fn select(&self, names: &[&str]) -> Result<Self, String> {
        match &self.0 {
            Shape::Object(_) if names.is_empty() => Err("the list names no field".to_owned()),
            Shape::Object(all) => {
                Ok(Self(Shape::Object(names.iter().map(|name| find(all, name)).collect::<Result<_, _>>()?)))
            }
            _ => Err("only the formats \"starling\" and \"cloudflare\" have a list of fields".to_owned()),
        }
    }

    pub(super) fn content_type(&self) -> &'static str {
        match self.0 {
            Shape::Object(_) => "application/x-ndjson",
            _ => "text/plain; charset=utf-8",
        }
    }

    /// Appends one line with its line feed.
    pub(super) fn write(&self, record: &Record, labels: &NodeLabels, out: &mut Vec<u8>) {
        match &self.0 {
            Shape::Object(fields) => {
                out.push(b'{');
                for (name, field) in fields {
                    let value = field.of(record, labels);
                    if !matches!(value, Absent) {
                        Word(name).write_json(out);
                        out.push(b':');
                        value.write_json(out);
                        out.push(b',');
                    }
                }
                out.pop_if(|last| *last == b',');
                out.push(b'}');
            }
            Shape::Template(pieces) => {
                for (literal, field) in pieces {
                    out.extend_from_slice(literal.as_bytes());
                    field.iter().for_each(|field| or_dash(field.of(record, labels), out));
                }
            }
            Shape::Common { is_combined } => common(record, *is_combined, out),
        }
        out.push(b'\n');
    }
}

fn common(record: &Record, is_combined: bool, out: &mut Vec<u8>) {
    or_dash(record.peer.map_or(Null, |peer| Ip(peer.ip())), out);
    // An HTTP date has the same parts at fixed places: `Tue, 29 Feb 2000 00:00:00 GMT`.
    let date = httpdate::fmt_http_date(SystemTime::UNIX_EPOCH + record.time);
    let (day, month, year, time) = (&date[5..7], &date[8..11], &date[12..16], &date[17..25]);
    write!(out, " - - [{day}/{month}/{year}:{time} +0000]").expect("a vector takes all");
    let pieces = [
        (" \"", record.method.value(), " "),
        ("", record.path.value(), " "),
        ("", Word(record.protocol), "\""),
        (" ", Number(record.status.into()), ""),
        (" ", Number(record.sent_bytes), ""),
    ];
    let combined = [(" \"", record.referer.value(), "\""), (" \"", record.user_agent.value(), "\"")];
    for (before, value, after) in pieces.into_iter().chain(combined.into_iter().filter(|_| is_combined)) {
        out.extend_from_slice(before.as_bytes());
        or_dash(value, out);
        out.extend_from_slice(after.as_bytes());
    }
}

fn or_dash(value: Value<'_>, out: &mut Vec<u8>) {
    let start = out.len();
    value.write(out);
    if out.len() == start {
        out.push(b'-');
    }
}

fn cloudflare_cache_status(record: &Record) -> &'static str {
    match record.cache {
        "uncacheable" => "bypass",
        "pass" => "dynamic",
        "answered" => "unknown",
        same => same,
    }
}

fn millis(duration: Duration) -> u64 {
    duration.as_millis() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(format: &Format) -> String {
        let (labels, mut out) = (NodeLabels { pop: "lon".to_owned(), ..NodeLabels::default() }, Vec::new());
        format.write(&Record::example("/a?b"), &labels, &mut out);
        String::from_utf8(out).unwrap().strip_suffix('\n').unwrap().to_owned()
    }

    #[test]
    fn each_format_escapes_what_the_client_chose() {
        let common = r#"192.0.2.10 - - [29/Feb/2000:00:00:00 +0000] "GET /a?b HTTP/1.1" 200 1234"#;
        assert_eq!(line(&Format::common(false)), common);
        assert_eq!(line(&Format::common(true)), format!(r#"{common} "-" "evil\n\"agent\"""#));
        let template = Format::template("{\"a\":\"${user_agent}\",\"r\":\"${referer}\",\"s\":${status}}\r\n");
        assert_eq!(line(&template.unwrap()), r#"{"a":"evil\n\"agent\"","r":"-","s":200}"#);
        let some = Format::cloudflare().select(&["RayID", "ClientRequestPath", "EdgeColoCode"]).unwrap();
        assert_eq!(line(&some), r#"{"RayID":"7","ClientRequestPath":"/a","EdgeColoCode":"lon"}"#);
        assert_eq!(line(&Format::default().select(&["trace_id"]).unwrap()), "{}");
    }

    #[test]
    fn the_manual_names_every_field() {
        let page =
            std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/logs.md"))
                .unwrap();
        for (name, _) in Field::own().into_iter().chain(Field::of_table(CLOUDFLARE)) {
            assert!(page.contains(&format!("`{name}`")), "{name}");
        }
    }
}
