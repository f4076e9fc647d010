use std::{cell::Cell, net::Ipv4Addr};

use crate::*;

/// A small set in the manner of the Core Rule Set.
const RULES: &str = r#"
SecAction "id:1,phase:1,nolog,setvar:tx.paranoia_level=4,setvar:tx.points=5"
SecRule REQUEST_PROTOCOL "!@within HTTP/1.1 HTTP/2.0" "id:2,phase:1,deny,msg:'Old'"
SecRule REQUEST_FILENAME "@streq /own" "id:3,phase:1,nolog,ctl:ruleRemoveTargetByTag=words;ARGS:a"
SecRule ARGS|REQUEST_URI|REQUEST_BODY|REQUEST_COOKIES|!REQUEST_COOKIES:/^(x|y)/|REQUEST_HEADERS "@pmFromFile a.data" \
    "id:10,tag:words,severity:CRITICAL,msg:'A bad word (%{MATCHED_VAR})',\
    setvar:'tx.anomaly_score_pl1=+%{tx.points}'"
SecRule ARGS "@rx ^http://(.*)" "id:11,msg:'Elsewhere',capture,t:lowercase,setvar:tx.to_%{MATCHED_VAR_NAME}=%{TX.1},chain"
    SecRule TX:/^to_/ "!@streq %{REQUEST_HEADERS.host}" "setvar:tx.anomaly_score_pl1=+3"
SecRule TX:PARANOIA_LEVEL "@lt 2" "id:19,nolog,skipAfter:END"
SecRule ARGS "@contains odd" "id:20,msg:'Odd',setvar:tx.anomaly_score_pl1=+5"
SecMarker END
SecRule TX:anomaly_score_pl1 "@ge %{tx.inbound_anomaly_score_threshold}" "id:30,deny,msg:'Too much'"
SecRule RESPONSE_BODY "@rx ." "id:40,phase:4,deny"
"#;

const FORM: &[(&[u8], &[u8])] =
    &[(b"host", b"here"), (b"content-type", b"application/x-www-form-urlencoded")];

fn set() -> RuleSet {
    RuleSet::compile(&[("r/a.conf", RULES), ("r/a.data", "# words\n\nevil\n")]).unwrap()
}

fn post<'a>(target: &'a str, body: &'a str) -> Request<'a> {
    let (target, body, client) = (target.as_bytes(), body.as_bytes(), Ipv4Addr::LOCALHOST.into());
    Request { method: "POST", target, protocol: "HTTP/3.0", fields: FORM, client, body, is_truncated: false }
}

fn inspect(request: Request, options: Options) -> Inspection {
    set().inspect(&request, &options, &|| false)
}

fn variables(request: Request, exclusions: &[Exclusion]) -> Vec<String> {
    let inspection = inspect(request, Options { exclusions, ..Options::default() });
    inspection.matches.into_iter().map(|found| found.variable).collect()
}

#[test]
fn a_match_names_the_parameter_that_caused_it() {
    let inspection = inspect(post("/", "a=so+EVIL&b=http://here&c=http://There"), Options::default());
    let word = Match {
        rule: 10,
        message: "A bad word".into(),
        severity: Some(Severity::Critical),
        score: 10,
        variable: "ARGS:a".into(),
        part: Some(Part::Parameter("a".into())),
        excerpt: "so EVIL".into(),
    };
    assert_eq!((inspection.is_blocked, inspection.score, inspection.matches.len()), (true, 13, 2));
    assert_eq!(inspection.matches[0], word);
    assert_eq!((&*inspection.matches[1].variable, inspection.matches[1].score), ("ARGS:c", 3));
}

#[test]
fn options_take_precedence_over_the_setup() {
    let is_blocked = |paranoia, threshold| {
        inspect(post("/", "a=odd"), Options { paranoia, threshold, ..Options::default() }).is_blocked
    };
    assert_eq!([is_blocked(1, 5), is_blocked(2, 5), is_blocked(2, 6)], [false, true, false]);
}

#[test]
fn an_exclusion_frees_only_its_part_and_its_paths() {
    let part = Some(Part::Parameter("list[*].TEXT".into()));
    let prefix =
        [Exclusion { rules: Rules::Tag("words".into()), part, paths: Paths::Prefix("/blog/".into()) }];
    assert_eq!(variables(post("/blog/a?list[0].text=evil", "list[1].text=evil"), &prefix), [""; 0]);
    assert_eq!(
        variables(post("/blog/a", "list[1].text=evil&list[1].texts=evil"), &prefix),
        ["ARGS:list[1].texts"]
    );
    assert_eq!(variables(post("/blog/evil", "list[1].text=evil"), &prefix), ["REQUEST_URI"]);
    for path in ["/shop/", "/blog/../shop", "/blog/%2e%252E/shop"] {
        assert_eq!(variables(post(path, "list[1].text=evil"), &prefix), ["ARGS:list[1].text"]);
    }

    let with_cookies =
        Request { fields: &[(b"cookie", b"x=evil; a=evil"), (b"a", b"evil")], ..post("/", "") };
    let of = |part| [Exclusion { rules: Rules::Id(10), part, paths: Paths::Exact("/".into()) }];
    assert_eq!(variables(with_cookies, &[]), ["REQUEST_COOKIES:a", "REQUEST_HEADERS:a"]);
    assert_eq!(variables(with_cookies, &of(Some(Part::Cookie("a".into())))), ["REQUEST_HEADERS:a"]);
    assert_eq!(variables(with_cookies, &of(Some(Part::Header("A".into())))), ["REQUEST_COOKIES:a"]);
    assert_eq!(variables(with_cookies, &of(None)), [""; 0]);
    assert_eq!(variables(post("/own", "a=%65vil&b=%65vil"), &[]), ["ARGS:b"]);
}

#[test]
fn a_limit_is_named_and_keeps_the_verdict_on_the_rest() {
    let few = Options { arguments_max: 2, ..Options::default() };
    let summary = |inspection: Inspection| (inspection.is_blocked, inspection.exceeded);
    assert_eq!(summary(inspect(post("/?a", "b"), few)), (false, None));
    assert_eq!(summary(inspect(post("/", "a&b&c=%65vil"), few)), (false, Some(Limit::Arguments)));
    assert_eq!(summary(inspect(post("/?a&b&c", "d=%65vil"), few)), (true, Some(Limit::Arguments)));

    let (body, has_begun) = (format!("a=evil&b={}", "x".repeat(10_000)), Cell::new(false));
    assert_eq!(summary(set().inspect(&post("/", &body), &few, &|| true)), (false, Some(Limit::Time)));
    let late = set().inspect(&post("/", &body), &few, &|| has_begun.replace(true));
    assert_eq!((late.matches.len(), summary(late)), (1, (true, Some(Limit::Time))));
    assert_eq!(inspect(post("/", &"a=evil&".repeat(500)), Options::default()).matches.len(), 99);
}

#[test]
fn a_body_may_end_early_only_if_it_is_truncated() {
    let cut = Request { fields: &[(b"Content-Type", b"application/ld+json")], ..post("/", r#"{"a":["b"#) };
    let inspection = inspect(cut, Options::default());
    assert_eq!((inspection.is_blocked, inspection.matches[0].rule), (true, 200_002));
    assert_eq!(inspect(Request { is_truncated: true, ..cut }, Options::default()), Inspection::default());
}

#[test]
fn a_directive_that_is_not_understood_is_refused_with_its_line() {
    for (directive, reason) in [
        ("SecRuleScript a.lua", "`SecRuleScript` with 1 arguments is not supported"),
        ("SecRule ARG a id:1", "the variable `ARG`"),
        ("SecRule ARGS \"@fuzzyHash a\" id:1", "the operator `@fuzzyHash`"),
        ("SecRule ARGS a id:1,exec:a.sh", "the action `exec:a.sh`"),
        ("SecRule ARGS a id:1,t:rot13", "the action `t:rot13`"),
        ("SecRule RESPONSE_BODY a( id:1,phase:4", "invalid pattern"),
        ("SecRule ARGS (a{999}){999} id:1", "too large"),
        ("SecRule ARGS \"@pmFromFile b.data\" id:1", "`b.data` is missing"),
        ("SecRule IP:count \"@gt 1\" id:1", "`IP` is not supported"),
        ("SecRule TX:1 a id:1", "need a `capture`"),
        ("SecRule ARGS a id:1,chain", "needs a following SecRule"),
        ("SecRule ARGS \"a id:1", "closing \" is missing"),
        ("SecAction id:7", "another rule has the id 7"),
        ("SecAction id:1,skipAfter:A", "no marker `A`"),
        ("SecAction id:900700,setvar:tx.dos_burst_time_slice=60", "use a rate limit"),
    ] {
        let text = format!("\u{feff}# A comment\r\nSecAction \\\r\n  id:7\r\n\r\n{directive}");
        let error = RuleSet::compile(&[("a.conf", text)]).unwrap_err().to_string();
        assert!(error.starts_with("a.conf:5: ") && error.contains(reason), "{error}");
    }
    let files = [("a.conf", "SecRuleRemoveById 7"), ("b.conf", "SecAction id:7")];
    assert!(
        RuleSet::compile(&files).unwrap_err().to_string().contains("an earlier directive changes the rule 7")
    );
}

#[test]
fn files_load_in_the_order_of_the_core_rule_set() {
    let order = |paths: &[&'static str]| {
        let files: Vec<_> = paths.iter().rev().map(|path| (*path, [].as_slice())).collect();
        files::in_order(&files).into_iter().map(|(path, _)| path).collect::<Vec<_>>()
    };
    let debian = [
        "/etc/crs/crs-setup.conf",
        "/etc/crs/REQUEST-900-BEFORE.conf",
        "/usr/crs/rules/REQUEST-901-INITIALIZATION.conf",
        "/etc/crs/RESPONSE-999-AFTER.conf",
        "/usr/crs/util/a.conf",
        "/usr/crs/crs-setup.conf.example",
    ];
    assert_eq!(order(&debian), debian[..4]);
    let release = [
        "tests/v4/crs-setup.conf.example",
        "tests/v4/plugins/a-config.conf",
        "tests/v4/plugins/a-before.conf",
        "tests/v4/rules/REQUEST-901-INITIALIZATION.conf",
        "tests/v4/plugins/a-after.conf",
        "tests/v4/tests/a.conf",
        "tests/v4/rules/REQUEST-900-BEFORE.conf.example",
    ];
    assert_eq!(order(&release), release[..5]);
}

#[test]
fn the_self_test_fails_a_set_that_blocks_too_little_or_too_much() {
    let error = |rules| RuleSet::compile(&[("a.conf", rules)]).unwrap().self_test().unwrap_err().to_string();
    assert!(error("SecRule ARGS @detectSQLi id:1,deny").ends_with("they do not block cross-site scripting"));
    assert!(error("SecRule ARGS tea id:1,deny,msg:Tea").ends_with("rule 1 blocks plain JSON: Tea"));
}
