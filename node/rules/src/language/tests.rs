use std::sync::Arc;

use proptest::prelude::*;
use starling_base::handler::{Request, Scheme};
use starling_proto::cache::{key::split_query, path::Reading};

use crate::{
    Condition, Expression,
    facts::{Environment, Facts},
    index::{Candidates, Index},
    template::Template,
};

const FIELDS: [(&str, &str); 7] = [
    ("user-agent", "Mozilla/5.0 \"Bot\""),
    ("cookie", "theme=dark; session_7=x"),
    ("x-tag", "one"),
    ("x-tag", "two"),
    ("accept-language", "de-CH, en;q=0.5"),
    ("starling-country", "DE"),
    ("starling-asn", "64500"),
];

fn with_facts<T>(host: &str, target: &str, read: impl FnOnce(&Facts<'_>) -> T) -> T {
    let (fields, peer) = (FIELDS.into_iter().collect(), ([192, 0, 2, 7], 9).into());
    let request = Request::get(Scheme::Https, host.to_owned(), target.to_owned(), fields, peer);
    let mut environment = Environment::default();
    environment.lists.0.insert("office".to_owned(), vec![Arc::new(["192.0.2.0/28"].into_iter().collect())]);
    let ((path, query), hosts) = (split_query(target), &["*.example.org".to_owned()]);
    let (reading, environment) = (Reading::of_resolved(path), &environment);
    read(&Facts {
        request: &request,
        host,
        path,
        reading,
        query,
        has_pass: false,
        hides_authorization: false,
        cache_status: "",
        response: None,
        hosts,
        harmless_cookies: &[],
        environment,
        now: 0,
    })
}

fn example<T>(read: impl FnOnce(&Facts<'_>) -> T) -> T {
    with_facts("www.example.org", "/Shop/a.b/cart.JS?id=7&q=a+b%21&i%64=8", read)
}

#[test]
fn conditions_have_cloudflares_meaning() {
    let holding = r##"
        true
        ssl and not cf.client.bot and cf.edge.server_port in {80 400..500}
        http.host eq "www.example.org" && cf.zone.name == "example.org"
        http.request.uri.path wildcard "/shop/*.js" and not http.request.uri.path strict wildcard "/shop/*"
        http.request.full_uri wildcard r"http*://*.example.org/*?id=*"
        http.request.uri.path matches "^/Shop/a\.b/" and http.request.uri.path ~ r#"(?i)\.js$|""#
        http.request.uri.path.extension in {"css" "js"}
        http.user_agent contains "\"B\x6ft\"" and len(http.referer) == 0
        starts_with(lower(http.request.uri.path), "/shop/") and !ends_with(http.request.uri, "x")
        ip.src in {10.0.0.0/8 2001:db8::/32 192.0.2.1..192.0.2.9} and ip.src ne 192.0.2.8 and ip.src in $office
        not ip.src in $unknown and cidr(ip.src, 24, 64) eq 192.0.2.0
        ip.geoip.country in {"DE" "FR"} and ip.src.continent eq "EU" and ip.src.is_in_european_union and ip.src.asnum gt 64499
        any(http.request.headers["X-Tag"][*] eq "two") and not all(http.request.headers["x-tag"][*] eq "two")
        http.request.headers["x-tag"][1] eq "two" and len(http.request.headers["x-tag"]) eq 2
        http.request.headers["none"][0] ne "a" and not http.request.headers["none"][0] eq ""
        any(upper(http.request.headers.names[*])[*] contains "X-T") and has_key(http.request.cookies, "theme")
        any(starts_with(http.request.cookies.names[*], "session_")) and http.request.cookies["theme"][0] eq "dark"
        url_decode(http.request.uri.args["q"][0]) eq "a b!" and any(http.request.uri.args["id"][*] eq "8")
        http.request.accepted_languages[0] eq "de-CH" and has_value(http.request.accepted_languages, "en")
        true or true and false
        true or true xor true
        not (true xor true and true) and not not true
        http.request.method lt "POST" and http.request.version eq "HTTP/1.1""##;
    for text in holding.trim().lines() {
        let [condition, negation] =
            [text.to_owned(), format!("not ({text})")].map(|text| text.parse::<Condition>().unwrap());
        assert!(example(|facts| condition.holds(facts) && !negation.holds(facts)), "{text}");
    }
}

#[test]
fn expressions_compute_text() {
    for (text, expected) in [
        (
            r#"concat("https://", http.host, ":", cf.edge.server_port, "/", ip.src)"#,
            "https://www.example.org:443/192.0.2.7",
        ),
        (r#"wildcard_replace(http.request.uri.path, "/shop/*/*", "/${2}/${1}/$$")"#, "/cart.JS/a.b/$"),
        (r#"wildcard_replace(http.host, "WWW.*", "${1}", "s")"#, "www.example.org"),
        (r#"regex_replace(http.request.uri.path, "^/(\w+)/", "/${1}s/")"#, "/Shops/a.b/cart.JS"),
        (r#"remove_bytes(substring(http.host, 4, -1), ".")"#, "exampleor"),
        (r#"if(ssl and ip.src.country eq "DE", url_encode("a&ü"), "")"#, "a%26%C3%BC"),
    ] {
        let expression: Expression = text.parse().unwrap();
        assert_eq!(
            example(|facts| expression.value(facts).into_text().into_owned()),
            expected.as_bytes(),
            "{text}"
        );
    }
}

#[test]
fn a_mistake_is_named_when_the_text_is_read() {
    for (text, expected) in [
        ("cf.threat_score gt 14", "`cf.threat_score` is a reputation score"),
        ("ssl or cf.bot_management.score lt 30", "`cf.bot_management.score` is a reputation score"),
        ("ip.src in $cf.anonymizer", "`$cf.anonymizer` is a reputation list"),
        ("http.request.uri.pth eq \"/\"", "did you mean `http.request.uri.path`?"),
        ("http.host eq example.org", "text in double quotes is missing"),
        ("ip.src eq 192.0.2", "is not an address"),
        ("ip.src.asnum contains \"1\"", "is a number"),
        ("http.host", "an operator"),
        ("http.request.headers[\"a\"] eq \"b\"", "gives an array"),
        ("http.request.headers[\"a\"][*] eq \"b\"", "needs `any"),
        ("lower(ip.src) eq \"a\"", "write `lower(TEXT)`"),
        ("http.host matches \"(?!a)\"", "look-around"),
        ("ssl ssl", "before `ssl`"),
        ("(ssl", "`)` is missing"),
        (&"lower(".repeat(5_000), "nested"),
    ] {
        let error = text.parse::<Condition>().unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn a_request_cannot_break_out_of_a_template() {
    let render = |template: &str, target| {
        with_facts("a.example", target, |facts| Template::parse(template, None).unwrap().render(facts))
    };
    assert_eq!(
        render("https://{host}/{if(ip.src.country in {\"DE\"}, \"de\", \"en\")}{uri}", "/a?b"),
        "https://a.example/de/a?b"
    );
    let next = "/{url_decode(http.request.uri.args[\"to\"][0])}";
    assert_eq!(render(next, "/?to=/b.example"), "/b.example");
    assert_eq!(render(next, "/?to=%5Cb.example%0d%0aa:+b"), "/%5Cb.example%0D%0Aa:%20b");
    assert_eq!(render("{query}", "/?https://b.example"), "/https://b.example");
}

fn conditions() -> impl Strategy<Value = String> {
    let fields = [
        "http.host",
        "http.request.uri.path",
        "lower(http.request.uri.path)",
        "http.request.uri",
        "http.request.uri.path.extension",
    ];
    let tests = [
        "F eq \"T\"",
        "F in {\"T\" \"/a\"}",
        "F wildcard \"T\"",
        "starts_with(F, \"T\")",
        "ends_with(F, \"T\")",
        "F matches \"^xT\"",
        "F matches \"^/aT\"",
        "path_starts_with(\"T\")",
        "http.request.full_uri wildcard \"https://aT\"",
    ];
    let leaf = (prop::sample::select(fields.to_vec()), prop::sample::select(tests.to_vec()), "[/aA.*?]{0,3}");
    leaf.prop_map(|(field, test, text)| test.replace('F', field).replace('T', &text)).prop_recursive(
        3,
        8,
        2,
        |inner| {
            (inner.clone(), prop::sample::select(vec!["and", "or", "and not"]), inner)
                .prop_map(|(one, word, other)| format!("({one} {word} {other})"))
        },
    )
}

proptest! {
    #[test]
    fn the_index_leaves_out_no_rule_that_matches(
        texts in prop::collection::vec(conditions(), 8),
        requests in prop::collection::vec(("a[a.]{0,2}a?", "/[/aA.?]{0,3}"), 8),
    ) {
        let (conditions, mut index) = (Vec::from_iter(texts.iter().filter_map(|text| text.parse::<Condition>().ok())), Index::default());
        // These positions lie on both sides of the 64 that are bits.
        conditions.iter().zip(60..).for_each(|(condition, position)| index.insert(position, condition));
        for (host, target) in requests {
            let mut found = Candidates::default();
            index.find(&host, split_query(&target).0, &mut found);
            let found = Vec::from_iter(found.in_order());
            prop_assert!(found.is_sorted_by(|one, next| one < next), "{found:?}");
            for (condition, position) in conditions.iter().zip(60..) {
                let holds = with_facts(&host, &target, |facts| condition.holds(facts));
                prop_assert!(!holds || found.contains(&position), "{condition:?} for {host}{target}");
            }
        }
    }

    #[test]
    fn no_text_panics(text in r##"(http\.host|ip\.src|http\.cookie|any|len|if| in | eq |not|r#|[()\[\]{}*"\\$,~ 1xä]){0,14}"##) {
        let _ = text.parse::<Condition>().map(|condition| example(|facts| condition.explain(facts)));
        let _ = Template::parse(&format!("/{text}"), None);
    }
}

proptest! {
    #[test]
    fn a_cookie_is_found_as_if_all_names_were_decoded(
        lines in prop::collection::vec("(a|b|%61|%|=|;|; | ){0,12}", 0..3),
        wanted in "[ab]{0,2}",
    ) {
        let fields = lines.iter().map(|line| ("cookie", line.as_str())).collect();
        let peer = ([192, 0, 2, 7], 9).into();
        let request = Request::get(Scheme::Https, "a.test".to_owned(), "/".to_owned(), fields, peer);
        let names: Vec<Vec<u8>> = crate::facts::cookies(&request.fields)
            .map(|(name, _)| percent_encoding::percent_decode(name).collect())
            .collect();
        let holds = |text: String| {
            let condition: Condition = text.parse().unwrap();
            with_facts("a.test", "/", |facts| condition.holds(&Facts { request: &request, ..*facts }))
        };

        let has_start = holds(format!("any(starts_with(http.request.cookies.names[*], {wanted:?}))"));
        prop_assert_eq!(has_start, names.iter().any(|name| name.starts_with(wanted.as_bytes())));
        let has_name = holds(format!("has_key(http.request.cookies, {wanted:?})"));
        prop_assert_eq!(has_name, names.contains(&wanted.into_bytes()));
    }
}
