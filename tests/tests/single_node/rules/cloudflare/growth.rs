//! Large zones fit into a service.

use rand::{Rng, SeedableRng, rngs::StdRng};

use super::*;

/// A cache rule with its TTLs for the edge and for browsers. 0 stands for the origin's own.
fn lifetimes(when: &str, ttls: [Option<u32>; 2]) -> Value {
    let [edge, browser] = ttls.map(|ttl| match ttl? {
        0 => Some(json!({ "mode": "respect_origin" })),
        ttl => Some(json!({ "mode": "override_origin", "default": ttl })),
    });
    rule(when, "set_cache_settings", json!({ "cache": true, "edge_ttl": edge, "browser_ttl": browser }))
}

async fn import_cache_rules(rules: impl Iterator<Item = Value>) -> Output {
    let export = ruleset("http_request_cache_settings", rules.collect());
    import_files(ZONE, "http://127.0.0.1:1", &[("", envelope(&export))]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn cache_rules_grow_linearly() {
    let overlapping = |number: u32| {
        lifetimes(&format!("http.request.uri.path contains \"/{number}/\""), [Some(60 + number); 2])
    };
    let alternating = |number: u32| lifetimes(&at(&format!("/{number}/*")), [Some(number % 2 * number); 2]);
    for rule in [overlapping, alternating] {
        let few = import_cache_rules((0..12).map(rule)).await;
        let many = import_cache_rules((0..120).map(rule)).await;
        assert!(many.code == Some(0) && !many.stderr.contains("cannot be applied"), "{}", many.stderr);
        assert!(
            many.stdout.len() < few.stdout.len() * 10,
            "{} and {} bytes",
            few.stdout.len(),
            many.stdout.len()
        );
    }
    let long = (0..40).map(|number| lifetimes(&at(&format!("/{number:02000}")), [None; 2]));
    assert_has(
        &import_cache_rules(long).await.stderr,
        &["cannot be applied", "65536", "the file of each node"],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_matching_cache_rule_gives_each_lifetime() {
    const PATTERNS: [(&str, &str); 6] =
        [("/", ""), ("/a/", ""), ("/a/b/", ""), ("/b/", ""), ("/", ".css"), ("/a/", ".js")];
    const OF_ORIGIN: u32 = 50_000;
    let mut random = StdRng::seed_from_u64(1);
    let mut rules = Vec::new();
    for (site, number) in (0..12).flat_map(|site| (1..=6).map(move |number| (site, number))) {
        let (start, end) = PATTERNS[random.random_range(0..PATTERNS.len())];
        let choices = [None, Some(0), Some(number * 1_000), Some(number * 1_000)];
        rules.push((format!("/{site}{start}"), end, [(); 2].map(|()| choices[random.random_range(0..4)])));
    }
    let written = rules.iter().map(|(start, end, ttls)| lifetimes(&at(&format!("{start}*{end}")), *ttls));
    let (origin, node, _) =
        imported(&[ruleset("http_request_cache_settings", written.collect())], &[], 0).await;
    origin.answer(|_| Reply::new(200).header("cache-control", &format!("max-age={OF_ORIGIN}")).body("a"));

    for path in (0..12)
        .flat_map(|site| ["x.js", "a/x.css", "a/b/x.js", "b/x.png"].map(|file| format!("/{site}/{file}")))
    {
        let matching = rules.iter().filter(|(start, end, _)| path.starts_with(start) && path.ends_with(end));
        let [edge, browser] = [0, 1].map(|side| {
            matching
                .clone()
                .filter_map(|(.., ttls)| ttls[side])
                .next_back()
                .filter(|ttl| *ttl > 0)
                .unwrap_or(OF_ORIGIN)
        });
        let response = get(&node, &path, &[]).await;
        let left: u32 = response
            .cache_status()
            .split("; ")
            .find_map(|part| part.strip_prefix("ttl="))
            .unwrap()
            .parse()
            .unwrap();
        assert_eq!(
            (left.next_multiple_of(1_000), response.joined("cache-control")),
            (edge, format!("max-age={browser}")),
            "{path}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn thousands_of_bulk_redirects_can_be_applied() {
    let list = json!({ "from_list": { "name": "moves", "key": "http.request.full_uri" } });
    let bulk =
        ruleset("http_request_redirect", json!([rule("http.request.full_uri in $moves", "redirect", list)]));
    let item = |at| json!({ "redirect": { "source_url": format!("{HOST}/{at}"), "target_url": format!("https://b.example/{at}") } });
    let files = [("", envelope(&bulk)), ("moves", envelope(&(0..3_000).map(item).collect()))];
    let node = import::applied(&import_files(ZONE, "http://127.0.0.1:1", &files).await).await;
    expect_outcomes(&node, &[("/2999", "301 https://b.example/2999"), ("/3000", "502")]).await;
}
