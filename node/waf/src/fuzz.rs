//! Fuzz targets. Each takes any bytes, and panics if a property fails.

use std::{net::Ipv4Addr, sync::LazyLock};

use crate::{
    Options, Request, RuleSet,
    body::{Error, Format, Items},
    transformation,
};

const MULTIPART: &[u8] = b"multipart/form-data; boundary=b";

pub fn form(bytes: &[u8]) {
    body(Format::UrlEncoded, bytes);
}

/// The boundary is `b`.
pub fn multipart(bytes: &[u8]) {
    body(Format::Multipart, bytes);
    _ = Items::new(1, b"").parse(Format::Multipart, bytes, b"--b--");
}

pub fn json(bytes: &[u8]) {
    body(Format::Json, bytes);
}

pub fn xml(bytes: &[u8]) {
    body(Format::Xml, bytes);
}

/// A value passes the transformations and libinjection.
pub fn value(bytes: &[u8]) {
    static DETECTORS: LazyLock<RuleSet> = LazyLock::new(|| {
        let rules = "SecRule REQUEST_BODY @detectSQLi id:1\nSecRule REQUEST_BODY @detectXSS id:2";
        RuleSet::compile(&[("a.conf", rules)]).expect("the rules are valid")
    });
    for (name, transformation) in transformation::ALL {
        let result = transformation.apply(bytes);
        assert!(result.len() <= 3 * bytes.len() + 1, "{name} grows too much");
        assert!(
            result == bytes || transformation::affecting(bytes) & transformation.bit() != 0,
            "{name} is skipped"
        );
    }
    inspect(&DETECTORS, bytes);
}

/// Rules are refused with a line of their file, or else they run.
pub fn rules(bytes: &[u8]) {
    match RuleSet::compile(&[("a.conf", bytes), ("a.data", b"one\ntwo")]) {
        Ok(set) => inspect(&set, b"a=1+or+1%3D1&b=%3Cb%3Etwo&a=../x"),
        Err(error) => {
            assert!((1..=bytes.split(|byte| *byte == b'\n').count()).contains(&error.line), "{error}")
        }
    }
}

/// The output is no larger than the input allows, and the start of a valid body is never malformed.
fn body(format: Format, bytes: &[u8]) {
    let mut items = Items::new(100, bytes);
    let outcome = items.parse(format, MULTIPART, bytes);
    assert!(items.items.iter().map(|item| item.value.len()).sum::<usize>() <= 2 * bytes.len());
    if outcome.is_ok() {
        for length in (0..bytes.len()).step_by(1 + bytes.len() / 64) {
            let outcome = Items::new(100, bytes).parse(format, MULTIPART, &bytes[..length]);
            assert!(!matches!(outcome, Err(Error::Malformed(_))), "{outcome:?} after {length} bytes");
        }
    }
}

fn inspect(set: &RuleSet, body: &[u8]) {
    let request = Request {
        method: "POST",
        target: b"/a/b.php?q=One",
        protocol: "HTTP/1.1",
        fields: &[(b"content-type", b"application/x-www-form-urlencoded"), (b"cookie", b"a=b; c=d")],
        client: Ipv4Addr::LOCALHOST.into(),
        body,
        is_truncated: false,
    };
    set.inspect(&request, &Options::default(), &|| false);
}
