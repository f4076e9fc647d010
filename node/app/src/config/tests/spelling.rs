//! The ways to write a key and a service.

use starling_proto::settings::Shape;

use super::*;
use crate::config::{schema::SCHEMA, spelling as spell};

const START: &str = "hosts = ['a']\norigins = ['http://b']\n";

#[test]
fn every_name_leads_to_its_own_key_and_no_time_has_a_unit_in_it() {
    let mut tables = vec![""];
    while let Some(table) = tables.pop() {
        for key in SCHEMA.keys(table) {
            assert!(!spell::name(key).ends_with("_ms"), "{}", key.path);
            spell::names(key).for_each(|name| assert_eq!(spell::find(table, name).unwrap().0.path, key.path));
            tables.extend(matches!(key.shape, Shape::Table | Shape::Tables).then_some(key.path.as_str()));
        }
    }
}

#[test]
fn a_time_has_the_same_names_in_files_flags_and_variables() {
    for (name, value, is_valid) in
        [("idle_timeout", "\"7s\"", true), ("idle_timeout_ms", "7000", true), ("idle_timeout", "7", false)]
    {
        let flag = Override { flag: "--set".to_owned(), values: vec![value.to_owned()] };
        let flags = [(format!("limits.{name}"), flag)].into();
        let environment = [(format!("STARLING_LIMITS_{}", name.to_uppercase()), value.to_owned())].into();
        for (line, sources) in [
            (format!("{name} = {value}"), Sources::default()),
            ("idle_timeout = '1s'".to_owned(), Sources { flags, ..Sources::default() }),
            ("idle_timeout_ms = 1000".to_owned(), Sources { environment, ..Sources::default() }),
        ] {
            let read = parse("a.toml", &format!("{START}[limits]\n{line}"), &sources);
            assert_eq!(
                read.ok().map(|config| config.front.limits.idle_timeout.as_secs()),
                is_valid.then_some(7),
                "{sources:?}"
            );
        }
    }
}

/// The right sides are what 0.3.0 reads.
#[test]
fn a_service_is_stored_in_the_released_spelling() {
    for (written, stored) in [
        ("policy.default_ttl = '1h' # why\n", "policy.'default_ttl_ms' = '1h' # why\n"),
        (
            "images = true\nrum = false\ncompression = false",
            "images = {}\n# rum = false\ncompression = { enabled = false }",
        ),
        (
            "[[services.rules]]\nttl = 0\n[[rules]]\nlast = true",
            "[[rules]]\n'ttl_ms' = 0\n[[rules]]\nlast = true",
        ),
    ] {
        assert_eq!(definition("a", &[START, written].concat()).unwrap().text, [START, stored].concat());
    }
}

#[test]
fn the_stored_form_means_the_same_where_the_layout_cannot_stay() {
    for written in [
        format!("{START}rules = [{{ ttl = '1h', limit = false }}]\n[[services.rules]]\nlast = true"),
        format!("{START}waf = {{ rules = 'crs' }}\n[[services.waf.exclusions]]\nrules = [1]"),
        format!("{START}[[services.rules]]\nrespond = 200\nbody = '''\n[services.a]\n'''"),
        format!("[acme]\n[[services]]\nname = 'z'\n[[services]]\nname = 'a'\n{START}images = true"),
    ] {
        let stored = definition("a", &written).unwrap().text;
        let document = Document::of_service("a", &stored, "a").unwrap();
        assert!(document.edits.is_empty() && !document.is_rearranged, "{stored}");
        assert_eq!(parse_service("a", &stored, 1).unwrap(), parse_service("a", &written, 1).unwrap());
    }
}

#[test]
fn what_is_ambiguous_is_refused() {
    for (keys, message) in [
        ("rules = [{ ttl = '1h', ttl_ms = 5 }]", "which is set too"),
        ("waf.rules = 'a'\n[services.waf]\nrules = 'b'", "5:1: `rules` is set twice"),
        ("policy = false", "this is a table"),
        ("[[services]]\nname = 'a'", "begins a second service"),
    ] {
        let found = parse_service("a", &[START, keys].concat(), 1).unwrap_err().to_string();
        assert!(found.contains(message), "{found}");
    }
}
