use proptest::{collection::vec, prelude::*};
use serde_json::Value;

use crate::{
    Limit,
    body::{Error, Format, Items},
    fuzz,
    language::Variable,
};

type Pairs = Vec<(String, String)>;

fn parse(format: Format, body: &str, variable: Variable) -> (Pairs, Result<(), Error>) {
    let mut items = Items::new(1000, body.as_bytes());
    let outcome = items.parse(format, b"multipart/form-data; boundary=\"b\"", body.as_bytes());
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let items = items.items.iter().filter(|item| item.variable == variable);
    (items.map(|item| (text(&item.name), text(&item.value))).collect(), outcome)
}

fn json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        "(?s).{0,8}".prop_map(Value::from),
    ];
    leaf.prop_recursive(4, 24, 4, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map(Value::from),
            vec((".{0,4}", inner), 0..4).prop_map(Value::from_iter)
        ]
    })
}

fn leaves(name: String, value: &Value) -> Pairs {
    match value {
        Value::Null => vec![(name, String::new())],
        Value::String(text) => vec![(name, text.clone())],
        Value::Array(list) => {
            list.iter().zip(0..).flat_map(|(value, at)| leaves(format!("{name}.array_{at}"), value)).collect()
        }
        Value::Object(map) => {
            map.iter().flat_map(|(key, value)| leaves(format!("{name}.{key}"), value)).collect()
        }
        other => vec![(name, other.to_string())],
    }
}

proptest! {
    #![proptest_config(super::seeded())]

    #[test]
    fn a_form_gives_back_its_pairs(pairs in vec(("(?s).{0,6}", "(?s).{0,12}"), 0..5)) {
        let encode = |text: &str| text.bytes().map(|byte| format!("%{byte:02x}")).collect::<String>().replace("%20", "+");
        let body: Vec<_> = pairs.iter().map(|(name, value)| format!("{}={}", encode(name), encode(value))).collect();
        fuzz::form(body.join("&").as_bytes());
        prop_assert_eq!(parse(Format::UrlEncoded, &body.join("&"), Variable::Args), (pairs, Ok(())));
    }

    #[test]
    fn json_gives_back_its_values(value in json()) {
        for body in [format!("{value}"), format!("{value:#}")] {
            fuzz::json(body.as_bytes());
            prop_assert_eq!(parse(Format::Json, &body, Variable::Args), (leaves("json".into(), &value), Ok(())));
        }
    }

    #[test]
    fn json_is_valid_when_another_parser_reads_it(tokens in vec(r#"[\[\]{}:, ]|"a"|"\\.?"|-?[01]\.?[0e]?|null"#, 1..7)) {
        let body = tokens.concat();
        let is_valid = serde_json::from_str::<Value>(&body).is_ok();
        prop_assert_eq!(parse(Format::Json, &body, Variable::Args).1.is_ok(), is_valid);
    }

    #[test]
    fn multipart_gives_back_its_fields(pairs in vec((r#"[a-z ;="\\é]{0,6}"#, "[-ac\r\n\0é]{0,12}"), 0..4)) {
        let part = |(name, value): &(String, String)| {
            format!("--b\r\nContent-Disposition: form-data; name={name:?}\r\n\r\n{value}\r\n")
        };
        let file = "--b\r\ncontent-disposition: form-data; name=f; filename=\"a.png\"\r\n\r\nPNG\r\n--b--\r\n";
        let body = pairs.iter().map(part).collect::<String>() + file;
        fuzz::multipart(body.as_bytes());
        prop_assert_eq!(parse(Format::Multipart, &body, Variable::Args), (pairs, Ok(())));
        prop_assert_eq!(parse(Format::Multipart, &body, Variable::Files).0, [("f".into(), "a.png".into())]);
    }

    #[test]
    fn xml_gives_back_its_text_and_attributes(pairs in vec(("[ -~é]{0,8}", "[ -Z\né]{0,8}"), 0..4)) {
        let escape = |text: &str| text.replace('&', "&amp;").replace('<', "&#60;").replace('\'', "&#x27;");
        let element = |(attribute, text): &(String, String)| {
            format!("<e a='{}'>{}<!-- c --><![CDATA[{text}]]></e>", escape(attribute), escape(text))
        };
        let elements: String = pairs.iter().map(element).collect();
        let body = format!("<?xml version='1.0' encoding='UTF-8'?><!DOCTYPE r SYSTEM 'a>['><r xmlns='x'>{elements}<z/></r>");
        fuzz::xml(body.as_bytes());
        let text = pairs.iter().map(|(_, text)| text.repeat(2)).collect();
        prop_assert_eq!(parse(Format::Xml, &body, Variable::XmlText), (vec![(String::new(), text)], Ok(())));
        let attributes: Pairs = pairs.into_iter().map(|(attribute, _)| (String::new(), attribute)).collect();
        prop_assert_eq!(parse(Format::Xml, &body, Variable::XmlAttributes).0, attributes);
    }
}

#[test]
fn repeated_keys_and_a_value_that_is_cut_off_are_read() {
    let (pairs, outcome) = parse(Format::Json, r#"{"a":"\ud83d\ude42\ud83d","a":"cut\n of"#, Variable::Args);
    assert_eq!(pairs, [("json.a".into(), "🙂?".into()), ("json.a".into(), "cut\n of".into())]);
    assert_eq!(outcome, Err(Error::Incomplete));
    let cut = "--b\r\nContent-Disposition: form-data; name=a\r\n\r\ncut of";
    assert_eq!(parse(Format::Multipart, cut, Variable::Args).0[0].1, "cut of");
    assert_eq!(parse(Format::Xml, "<a>cut <![CDATA[of", Variable::XmlText).0[0].1, "cut of");
}

#[test]
fn a_body_that_servers_may_read_differently_is_malformed() {
    let part = |head: &str, data: &str| {
        format!("--b\r\nContent-Disposition: form-data; {head}\r\n\r\n{data}\r\n--b--")
    };
    let bodies = [
        (Format::Multipart, part("name=a; name=b", "")),
        (Format::Multipart, part("name='a'", "")),
        (Format::Multipart, part("name=a; filename*=utf-8''b", "")),
        (Format::Multipart, part("name=a\r\n ; filename=b", "")),
        (Format::Multipart, part("name=a\nX: y", "")),
        (
            Format::Multipart,
            part("name=a; filename=b", "x\n--b\nContent-Disposition: form-data; name=c\n\nd"),
        ),
        (Format::Multipart, part("name=a", "") + "\r\n" + &part("name=b", "")),
        (Format::Xml, "<!DOCTYPE a [<!ENTITY b 'c'>]><a>&b;</a>".into()),
        (Format::Xml, "<?xml version='1.0' encoding='UTF-7'?><a/>".into()),
        (Format::Xml, "<a></a><b/>".into()),
        (Format::Json, "{} {}".into()),
    ];
    for (format, body) in bodies {
        assert!(matches!(parse(format, &body, Variable::Args).1, Err(Error::Malformed(_))), "{body}");
    }
}

#[test]
fn depth_and_names_have_limits() {
    let long_names = format!("{{\"{}\":[{}1]}}", "k".repeat(10_000), "1,".repeat(500));
    for (format, body, limit) in [
        (Format::Json, "[".repeat(513), Limit::Depth),
        (Format::Xml, "<a>".repeat(257), Limit::Depth),
        (Format::Json, long_names, Limit::Arguments),
    ] {
        assert_eq!(parse(format, &body, Variable::Args).1, Err(Error::Exceeded(limit)));
    }
}
