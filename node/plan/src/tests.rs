use std::collections::BTreeMap;

use serde_json::json;

use super::*;

fn try_plan(name: &str, stated: &[(&str, &str)], observed: &Observed) -> Result<Plan, PlanError> {
    let stated: BTreeMap<_, _> =
        stated.iter().map(|(name, text)| (name.to_string(), text.to_string())).collect();
    Calculator::named(name).unwrap().run(&stated, observed)
}

fn plan(name: &str, stated: &[(&str, &str)]) -> Plan {
    try_plan(name, stated, &Observed::default()).unwrap()
}

fn numbers<const N: usize>(plan: &Plan, names: [&str; N]) -> [f64; N] {
    names.map(|name| plan.number(name).unwrap())
}

fn text<'a>(plan: &'a Plan, name: &str) -> &'a str {
    plan.figures.iter().find(|figure| figure.name == name).unwrap().value.as_str().unwrap()
}

fn read(lines: impl Iterator<Item = String>) -> Result<Observed, PlanError> {
    let (mut reader, mut parser) = (LogReader::new().unwrap(), starling_logfile::Reader::new(None, true));
    lines.filter_map(|line| parser.read(&line)?.ok()).for_each(|record| reader.add(&record).unwrap());
    reader.finish(|_| ())
}

fn line(second: u64, path: &str, cache: &str, reason: &str, bytes: u64) -> String {
    let time = starling_base::access_log::timestamp(1_800_000_000_000 + 1000 * second);
    json!({ "time": time, "method": "GET", "host": "a.test", "path": path, "status": 200, "sent_bytes": bytes,
        "cache": cache, "reason": reason, "service": "site", "country": "DE" })
    .to_string()
}

#[test]
fn the_defaults_give_the_worked_examples() {
    let latency = plan("latency", &[]);
    assert_eq!(numbers(&latency, ["without_cdn", "hit", "miss", "with_cdn"]), [580.0, 55.0, 265.0, 76.0]);
    let capacity = plan("capacity", &[]);
    assert_eq!(
        numbers(&capacity, ["mean_bandwidth", "monthly_egress", "origin_saved"]),
        [8e9, 2_592_000.0, 7.6e9]
    );
    let several = numbers(&plan("multi-cdn", &[]), ["downtime_one", "all_down", "longest_outage"]);
    assert_eq!(several.map(|seconds| (100.0 * seconds).round()), [129_600.0, 65.0, 15_000.0]);
}

#[test]
fn every_figure_has_a_formula_and_a_value_over_the_range_of_every_input() {
    for calculator in &CALCULATORS {
        for input in calculator.question.inputs.iter().filter(|input| input.unit != Unit::Text) {
            for end in [input.range.0, input.range.1] {
                let plan = plan(calculator.question.name, &[(input.name, &end.to_string())]);
                let is_whole = |figure: &Figure| !figure.formula.is_empty() && !figure.value.is_null();
                assert!(plan.figures.iter().all(is_whole) && !plan.curves.is_empty(), "{} {end}", input.name);
            }
        }
    }
}

#[test]
fn a_wrong_input_is_named() {
    for (name, input, value, why) in [
        ("latency", "hit_ratio", "101", "between 0 and 100"),
        ("latency", "origin_rtt", "far", "is not a time"),
        ("latency", "origin_rtt", "NaN", "between"),
        ("latency", "rtt", "1", "the inputs are origin_rtt"),
        ("capacity", "pop_count", "0", "more than 0"),
        ("pops", "place", "Atlantis", "LATITUDE"),
        ("pops", "place", "Frankfort", "did you mean Frankfurt?"),
        ("capacity", "users", "1,5", "is not a number"),
        ("pops", "pops", "", "no known city"),
        ("pops", "visitors", "ZZ=3", "known place"),
    ] {
        let error = try_plan(name, &[(input, value)], &Observed::default()).unwrap_err().to_string();
        assert!(error.starts_with(input) && error.contains(why), "{error}");
    }
}

#[test]
fn values_are_shown_with_their_units() {
    let shown = [
        (Unit::Gigabytes, 2_592_000.0),
        (Unit::Seconds, 1296.0),
        (Unit::Millis, 0.036),
        (Unit::Count, -100.0),
    ];
    assert_eq!(
        shown.map(|(unit, value)| unit.show(&value.into())),
        ["2,592,000 GB", "21.6 min", "0.036 ms", "-100"]
    );
}

#[test]
fn places_and_counts_are_read_as_people_write_them() {
    for (written, pop) in [("Munich", "muc"), ("São Paulo", "gru"), ("ZÜRICH", "zrh"), ("SF", "sfo")] {
        let plan = plan("pops", &[("place", written), ("pops", "muc,gru,zrh,sfo")]);
        assert_eq!((text(&plan, "nearest_pop"), plan.number("edge_rtt")), (pop, Some(5.0)));
    }
    let rate = |users| plan("capacity", &[("users", users)]).number("rate");
    assert_eq!(["1M", "1,000,000", "1000 k"].map(rate), [rate("1e6"); 3]);
}

#[test]
fn an_availability_keeps_its_nines_and_curves_have_round_steps() {
    let several = plan("multi-cdn", &[("availability", "99.99"), ("check_interval", "5"), ("dns_ttl", "20")]);
    assert_eq!(Unit::Percent.show(&several.number("availability_several").into()), "99.9986 %");
    for curve in CALCULATORS.iter().flat_map(|calculator| plan(calculator.question.name, &[]).curves) {
        let Table { title, columns, rows, .. } = curve.table;
        let steps: Vec<_> = rows.iter().map(|row| columns[0].1.show(&row[0]).replace(".0 ", " ")).collect();
        let is_round = |step: &String| !step.contains('.') || step.starts_with("0.") || step.contains(".5 ");
        assert!(steps.len() > 8 && steps.iter().all(is_round), "{title}: {steps:?}");
    }
}

#[test]
fn one_object_follows_the_formula_for_random_arrivals() {
    let plan = plan("hit-ratio", &[("objects", "1"), ("rate", "0.15"), ("lifetime", "1m"), ("changes", "0")]);
    assert_eq!(numbers(&plan, ["hit_ratio", "mean_age"]).map(f64::round), [90.0, 30.0]);
}

#[test]
fn cold_videos_are_pulled_and_a_small_popular_site_is_pushed() {
    let videos = plan("push-or-pull", &[("objects", "50e6"), ("object_size", "500MB"), ("rate", "6000")]);
    assert!(text(&videos, "recommendation").starts_with("pull"));
    assert_eq!(
        text(&plan("push-or-pull", &[("objects", "2000"), ("changes", "20")]), "recommendation"),
        "push"
    );
}

#[test]
fn the_next_pop_stands_where_the_distant_visitors_are() {
    let stated =
        [("place", "Osaka"), ("pops", "eu-lon1,tokyo,home@40/-75"), ("visitors", "GB=60,Sao Paulo=30,ZZ=10")];
    let plan = plan("pops", &stated);
    assert_eq!(
        ["nearest_pop", "shield", "next_pop"].map(|name| text(&plan, name)),
        ["tokyo", "home", "Sao Paulo"]
    );
    assert!(plan.notes[0].starts_with("10.0 %"), "{:?}", plan.notes);
}

#[test]
fn a_combined_log_expires_by_its_times_and_gives_other_plans_their_inputs() {
    let line = |at: u64| {
        let time = format!("03/Mar/2026:10:{:02}:{:02} +0000", at / 60, at % 60);
        format!("192.0.2.7 - - [{time}] \"GET /a HTTP/1.1\" 200 512 \"-\" \"curl\"")
    };
    let log = read((0..600).map(line)).unwrap();
    let plan = try_plan("hit-ratio", &[("lifetime", "10s")], &log).unwrap();
    assert_eq!(plan.number("hit_ratio"), Some(90.0));
    let capacity = try_plan("capacity", &[("rate", "2")], &log).unwrap();
    assert_eq!(capacity.number("mean_bandwidth"), Some(8.0 * 2.0 * 512.0));
    assert!(matches!(read(["a b c".to_owned()].into_iter()), Err(PlanError::NoRequests)));
}

#[test]
fn personal_pages_meaningful_parameters_and_odd_paths_get_no_advice() {
    let lines = (0..300).flat_map(|at| {
        [
            line(at, "/news/today", "uncacheable", "no-store", 900),
            line(at, "/inbox/all", "uncacheable", "no-store", 900 + at),
            line(at, "/cart/view", "uncacheable", "no-store", 900),
            line(at, "/a\")'/b", "uncacheable", "cookie", 900),
            line(at, &format!("/list?page={at}"), "miss", "uri-miss", 900 + at),
            line(at, &format!("/app.js?v={at}"), "miss", "uri-miss", 900),
            line(at, &format!("/feed?_={at}"), "miss", "uri-miss", 900),
        ]
    });
    let plan = try_plan("hit-ratio", &[], &read(lines).unwrap()).unwrap();
    let change = |cause: &str| plan.changes.iter().find(|change| change.cause == cause).unwrap();
    assert_eq!(plan.changes.len(), 2, "{:#?}", plan.changes);
    assert!(change("no-store").finding.ends_with("for /news/."));
    assert_eq!(change("query").paste, "[[services.rules]]\ndrop_query = [\"_\"]\n");
}

#[test]
fn logged_keys_show_ignored_parameters_and_cookies_that_split_the_cache() {
    let keyed = |at, path: &str, key: String, cache, reason| {
        line(at, path, cache, reason, 900).replacen('{', &format!("{{\"key\":\"{key}\","), 1)
    };
    let lines = (0..300).flat_map(|at| {
        let (cache, reason) = if at == 0 { ("miss", "uri-miss") } else { ("hit", "") };
        [
            keyed(at, &format!("/a?gclid={at}"), "a".into(), cache, reason),
            keyed(at, "/shop/b", format!("b{at}"), "miss", "uri-miss"),
        ]
    });
    let plan = try_plan("hit-ratio", &[], &read(lines).unwrap()).unwrap();
    let changes: Vec<_> =
        plan.changes.iter().map(|change| (&*change.cause, change.gain_points.round())).collect();
    assert_eq!(changes, [("key", 50.0)]);
}

fn advice(lines: impl Iterator<Item = String>) -> Plan {
    try_plan("hit-ratio", &[], &read(lines).unwrap()).unwrap()
}

fn gains(plan: &Plan) -> Vec<(&str, f64)> {
    plan.changes.iter().map(|change| (&*change.cause, change.gain_points.round())).collect()
}

#[test]
fn two_causes_of_one_request_are_both_named() {
    let plan =
        advice((0..300).map(|at| line(at, &format!("/a/1?fbclid={at}"), "uncacheable", "no-store", 900)));
    assert_eq!(gains(&plan), [("query", 100.0), ("no-store", 100.0)]);
    assert!(plan.changes[0].finding.ends_with("needs the other changes too."));
}

#[test]
fn parameters_that_change_together_are_dropped_but_not_one_that_never_changes() {
    let plan =
        advice((0..300).map(|at| line(at, &format!("/a?as=json&sid={at}&t={at}"), "miss", "uri-miss", 900)));
    assert_eq!(plan.changes[0].paste, "[[services.rules]]\ndrop_query = [\"sid\", \"t\"]\n");
}

#[test]
fn a_size_for_each_coding_is_the_same_content_and_more_sizes_get_a_note() {
    let with =
        |sizes| advice((0..300).map(|at| line(at, "/a/1", "uncacheable", "no-store", 900 + at % sizes)));
    assert_eq!(gains(&with(3)), [("no-store", 100.0)]);
    let plan = with(50);
    assert!(plan.changes.is_empty() && plan.notes.concat().contains("`no-store` in /a/"), "{:?}", plan.notes);
}

#[test]
fn a_rule_covers_many_pages_in_the_root_or_in_a_language_without_the_personal_ones() {
    for (start, name) in [("/story-", "/A-TITLE"), ("/en/", "/en/NAME"), ("/en-gb/news/", "/en-gb/news/")] {
        let path = |at| if at % 2 == 0 { format!("{start}{}", at % 200) } else { format!("{start}cart") };
        let plan = advice((0..1000).map(|at| line(at, &path(at), "uncacheable", "cookie", 900)));
        assert_eq!(gains(&plan), [("cookie", 40.0)]);
        let Change { finding, paste, .. } = &plan.changes[0];
        assert!(finding.ends_with(&format!("in {name} (but not paths with `cart`).")), "{finding}");
        assert!(paste.contains("|cart|") && paste.contains("http.request.method"), "{paste}");
    }
}

#[test]
fn cookies_are_not_removed_for_an_origin_that_would_set_new_ones() {
    let reason = |at| if at % 10 == 0 { "set-cookie" } else { "cookie" };
    let plan = advice((0..300).map(|at| line(at, "/a/1", "uncacheable", reason(at), 900)));
    assert_eq!(gains(&plan), [("set-cookie", 100.0)]);
}

#[test]
fn variants_for_one_user_agent_are_not_blamed_on_it() {
    let plan = advice((0..300).map(|at| line(at, "/a/1", "miss", "vary-miss", 900)));
    assert_eq!(plan.changes[0].paste, "Vary: Accept-Encoding\n");
}

#[test]
fn merged_objects_expire_like_their_neighbours() {
    let campaign = (0..98).map(|at| line(10 * at, &format!("/a/2?gclid={at}"), "miss", "uri-miss", 900));
    let neighbour = [line(0, "/a/1", "miss", "uri-miss", 900), line(20, "/a/1", "miss", "stale", 900)];
    assert!(gains(&advice(neighbour.into_iter().chain(campaign))).contains(&("query", 49.0)));
}

#[test]
fn a_trace_whose_objects_change_their_sizes_gets_both_ratios() {
    let plan = advice(["1 10", "1 10", "1 20", "1 20"].map(str::to_owned).into_iter());
    assert_eq!(numbers(&plan, ["hit_ratio", "hit_ratio_sizes_apart"]), [75.0, 50.0]);
}
