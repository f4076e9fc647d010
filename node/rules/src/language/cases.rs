//! Runs the table of `cases.txt`, and checks that it covers all that the language accepts.

use std::{collections::BTreeSet, sync::Arc};

use starling_base::handler::{Request, Scheme};
use starling_proto::{
    Authority, FieldList,
    cache::{
        key::split_query,
        path::{self, Reading},
    },
};

use super::{
    functions::FUNCTIONS,
    parser::{OPERATORS, PREDICATES},
    scanner::{Escapes, Scanner},
};
use crate::{
    Condition, Expression,
    facts::{CRAWLERS, Environment, FACTS, Facts, PAIRS},
};

const TABLE: &str = include_str!("cases.txt");
const REFUSED: &str = "refused: ";

/// What the lines before a case have said.
#[derive(Default)]
struct Scene {
    url: &'static str,
    rewritten: Option<&'static str>,
    client: Option<&'static str>,
    request: FieldList,
    response: FieldList,
}

impl Scene {
    fn result(&self, text: &str) -> String {
        let (scheme, rest) = self.url.split_once("://").unwrap();
        let (authority, target) = rest.split_at(rest.find('/').unwrap());
        let scheme = if scheme == "https" { Scheme::Https } else { Scheme::Http };
        let peer = (self.client.unwrap_or("192.0.2.7").parse::<std::net::IpAddr>().unwrap(), 9).into();
        let request =
            Request::get(scheme, authority.to_owned(), target.to_owned(), self.request.clone(), peer);
        let mut environment = Environment::default();
        for (name, entries) in [
            ("office", ["192.0.2.0/28", "64500", "*.example.org"]),
            (CRAWLERS, ["203.0.113.1"; 3]),
            ("moved", ["/A%20b/1.css /b 301"; 3]),
        ] {
            environment.lists.0.insert(name.to_owned(), vec![Arc::new(entries.into_iter().collect())]);
        }
        let target = self.rewritten.unwrap_or(target);
        let (path, resolved) = (path::normalised(target), path::resolved(target));
        let facts = Facts {
            request: &request,
            host: Authority::split(authority).name(),
            path: &path,
            reading: Reading::of_resolved(&resolved),
            query: split_query(target).1,
            has_pass: false,
            hides_authorization: false,
            cache_status: "miss",
            response: Some((403, &self.response)),
            hosts: &["*.example.org", "badexample.org"].map(str::to_owned),
            harmless_cookies: &["seen_*".to_owned()],
            environment: &environment,
            now: 1_484_063_137_857,
        };
        match (text.parse::<Condition>(), text.parse::<Expression>()) {
            (Ok(condition), _) => condition.holds(&facts).to_string(),
            (_, Ok(expression)) => expression.value(&facts).to_string(),
            (Err(why), _) => format!("{REFUSED}{why}"),
        }
    }
}

fn case(line: &str) -> Option<(&str, &str)> {
    line.rsplit_once(" => ").map(|(text, expected)| (text.trim(), expected))
}

#[test]
fn each_case_has_the_result_that_cloudflare_documents() {
    let (mut scene, mut wrong) = (Scene::default(), Vec::new());
    for (line, number) in
        TABLE.lines().zip(1..).filter(|(line, _)| !line.is_empty() && !line.starts_with('#'))
    {
        let field = |line: &'static str| {
            line.split_once(':').map(|(name, value)| (name.to_ascii_lowercase(), value.trim())).unwrap()
        };
        match line.split_once(' ').unwrap() {
            ("GET", url) => scene = Scene { url, ..Scene::default() },
            ("REWRITTEN", target) => scene.rewritten = Some(target),
            ("FROM", address) => scene.client = Some(address),
            (">", line) => scene.request.add(field(line).0, field(line).1),
            ("<", line) => scene.response.add(field(line).0, field(line).1),
            _ => {
                let (text, expected) = case(line).unwrap();
                let found = scene.result(text);
                let is_right = match expected.strip_prefix(REFUSED) {
                    Some(reason) => found.starts_with(REFUSED) && found.contains(reason),
                    None => found == expected,
                };
                wrong.extend(
                    (!is_right).then(|| format!("line {number}: {text} gives {found}, not {expected}")),
                );
            }
        }
    }
    assert!(wrong.is_empty(), "{} cases fail:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn each_operator_function_and_field_has_a_case() {
    let mut covered = BTreeSet::new();
    for (text, _) in TABLE.lines().filter_map(case).filter(|(_, expected)| !expected.starts_with(REFUSED)) {
        let mut rest = Scanner(text);
        while let Some(first) = rest.0.chars().next() {
            if rest.string(Escapes::Quotes).unwrap().is_none() {
                let symbols = rest.0.find(|c| !"<>=!~&|^".contains(c)).unwrap_or(rest.0.len());
                covered.insert(rest.take(rest.word().len().max(symbols).max(first.len_utf8())).to_owned());
            }
        }
    }
    let operators =
        OPERATORS.iter().flat_map(|(keyword, symbols, ..)| symbols.iter().chain([keyword]).copied());
    let lists = FUNCTIONS.map(|(names, _)| names).into_iter().chain(FACTS.iter().map(|(names, ..)| *names));
    let words = lists.chain(["not ! and && xor ^^ or || true false"]).flat_map(|names| names.split(' '));
    let maps = PAIRS.iter().flat_map(|(map, _)| ["", ".names", ".values"].map(|side| format!("{map}{side}")));
    let all = operators.chain(PREDICATES).chain(words).map(str::to_owned).chain(maps);
    assert_eq!(Vec::from_iter(all.filter(|name| !covered.contains(name))), [""; 0], "these have no case");
}

#[test]
fn a_length_that_can_never_be_zero_is_found() {
    let futile = |text: &str| text.parse::<Condition>().unwrap().futile_comparison().is_some();
    for (test, expected) in
        [("eq 0", true), ("lt 1", true), ("ge 0", false), ("ne 0", false), ("gt 0", false)]
    {
        assert_eq!(futile(&format!("ssl and len(http.request.headers[\"a\"]) {test}")), expected, "{test}");
    }
    assert!(!futile("len(http.request.uri.args.names) eq 0"));
}
