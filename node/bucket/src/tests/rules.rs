//! `_redirects` and `_headers`.

use http::HeaderMap;

use crate::rules::{HEADERS, REDIRECTS, Rules};

#[test]
fn the_first_redirect_that_matches_applies() {
    let text = "\u{feff}# moved\r\n/ /en/ 302\r\n/old/ /new # why\r\n\r\n/news/:year/:y\t/:y/:year.html 308!\r\n\
                /blog/* https://b.example:8443/:splat\r\n/caf%C3%A9 /thé";
    let rules = Rules::parse(REDIRECTS, text.into()).unwrap();
    let to = |path, has_file| {
        rules.redirect(path, has_file).map(|(status, to)| format!("{} {to}", status.as_u16()))
    };
    for (path, has_file, wanted) in [
        ("/", false, Some("302 /en/")),
        ("/old", false, Some("301 /new")),
        ("/old", true, None),
        ("/older", false, None),
        ("/news/2020/a b", true, Some("308 /a%20b/2020.html")),
        ("/news/2020/", false, None),
        ("/blog", false, Some("301 https://b.example:8443/")),
        ("/blog/a/\r\n", false, Some("301 https://b.example:8443/a/%0D%0A")),
        ("/blogs", false, None),
        ("/café", false, Some("301 /th%C3%A9")),
    ] {
        assert_eq!(to(path, has_file).as_deref(), wanted, "{path}");
    }
}

#[test]
fn all_header_rules_that_match_apply() {
    let text = "/*\n  Link: <a>\n  X-Frame-Options: DENY\n/*.svg\n  Link: <b>\n  ! X-Frame-Options\n";
    let mut headers = HeaderMap::from_iter([(http::header::LINK, "<own>".parse().unwrap())]);
    Rules::parse(HEADERS, text.into()).unwrap().edit("/img/a.svg", &mut headers);
    assert_eq!(format!("{headers:?}"), r#"{"link": "<a>", "link": "<b>"}"#);
}

#[test]
fn a_wrong_rule_is_refused_with_its_line() {
    for (file, line) in [
        (REDIRECTS, "/a"),
        (REDIRECTS, "/a /b 500"),
        (REDIRECTS, "/a https://b.example/ 200"),
        (REDIRECTS, "/a /b 302 Country=de"),
        (REDIRECTS, "/*/* /b"),
        (HEADERS, "X-Before: any path"),
        (HEADERS, "Content-Length: 1"),
    ] {
        let error = Rules::parse(file, format!("\n{line}").into()).err().expect(line).to_string();
        assert!(error.starts_with(&format!("{file}, line 2: ")), "{error}");
    }
}
