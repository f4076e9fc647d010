//! The keys of origins.

use starling_proto::settings::{Content, Declared, Entry, Reader, Source, Value};

use crate::{HttpVersion, PoolSettings, released};

fn value(content: Content) -> Value {
    Value { content, source: Source::File(0) }
}

fn text(text: &str) -> Value {
    value(Content::Text(text.to_owned()))
}

fn table<const N: usize>(entries: [(&str, Value); N]) -> Value {
    let entry = |(name, value): (&str, Value)| Entry { name: name.to_owned(), alias: None, offset: 0, value };
    value(Content::Table(entries.map(entry).into()))
}

/// The settings of an origin with `http_version = "1.1"`, and the keys that have a problem.
fn read_http1(url: &str) -> (PoolSettings, Vec<String>) {
    let root = table([("origins", text(url)), ("origin", table([("http_version", text("1.1"))]))]);
    let reader = Reader::new(&root, false);
    let settings = PoolSettings::read(&reader.root());
    (settings, reader.finish().into_iter().map(|(key, _)| key).collect())
}

#[test]
fn http1_is_refused_only_beside_an_h2c_origin() {
    assert!(read_http1("https://a.example").1.is_empty());
    assert_eq!(read_http1("h2c://a.example").1, ["origin.http_version"]);
}

#[test]
fn the_http_version_survives_the_released_settings() {
    let (settings, _) = read_http1("https://a.example");
    assert_eq!(settings.http_version, HttpVersion::Http1);

    assert_eq!(PoolSettings::from(released::PoolSettings::from(settings.clone())), settings);
}
