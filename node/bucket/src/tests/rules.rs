//! `_redirects` and `_headers`.

use http::HeaderMap;
use starling_inputs::site::pushed::{HEADERS, REDIRECTS, Rules};

#[test]
fn the_first_redirect_that_matches_applies() {
    let text = "\u{feff}# moved\r\n/ /en/ 302\r\n/old/ /new # why\r\n\r\n/news/:year/:y\t/:y/:year.html 308!\r\n\
                /blog/* https://b.example:8443/:splat\r\n/caf%C3%A9 /thé\n\
                https://old.example/* /never\nhttp://a.example/* /never\nhttps://A.example/here/* index.html 200";
    let rules = Rules::parse(REDIRECTS, text.into()).unwrap();
    let to = |path, has_file| {
        rules
            .redirect("https://a.example", path, has_file)
            .map(|(status, to)| format!("{} {to}", status.as_u16()))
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
        ("/here/a", false, Some("200 /index.html")),
        ("/café", false, Some("301 /th%C3%A9")),
    ] {
        assert_eq!(to(path, has_file).as_deref(), wanted, "{path}");
    }
}

#[test]
fn a_placeholder_may_have_an_ending_and_no_rule_leads_to_its_own_path() {
    for (rule, path, wanted) in [
        ("/posts/:slug.html /blog/:slug", "/posts/hello.html", Some("/blog/hello")),
        ("/posts/:slug.html /blog/:slug", "/posts/a.b.html", Some("/blog/a.b")),
        ("/posts/:slug.html /blog/:slug", "/posts/hello.css", None),
        ("/posts/:slug.html /blog/:slug", "/posts/.html", None),
        ("/:post-id/comments /comments", "/7/comments", Some("/comments")),
        ("/wiki/Special:Search /w/Special:Search", "/wiki/Special:Search", Some("/w/Special:Search")),
        ("/shop /shop/", "/shop", Some("/shop/")),
        ("/shop /shop/", "/shop/", None),
        ("/shop /shop/\n/* /next", "/shop/", Some("/next")),
        ("/:page /:page/#top", "/é/", None),
        ("/* https://a.example/:splat", "/a", None),
        ("/ https://a.example", "/", None),
        ("/* https://a.example.org/:splat", "/a", Some("https://a.example.org/a")),
        ("/* /index.html 200", "/index.html", Some("/index.html")),
    ] {
        let rules = Rules::parse(REDIRECTS, rule.into()).unwrap();
        let found = rules.redirect("https://a.example", path, false).map(|(_, to)| to);
        assert_eq!(found.as_deref(), wanted, "{rule} for {path}");
        rules.check().expect(rule);
    }
}

#[test]
fn all_header_rules_that_match_apply() {
    let text = "/*\n  Link: <a>\n  X-Frame-Options: DENY\n/*.svg\n  Link: <b>\n  ! X-Frame-Options\n";
    let mut headers = HeaderMap::from_iter([(http::header::LINK, "<own>".parse().unwrap())]);
    Rules::parse(HEADERS, text.into()).unwrap().edit("https://a.example", "/img/a.svg", &mut headers);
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
        (REDIRECTS, "/post-:id /posts/:id"),
        (REDIRECTS, "/:year-:month /:year/:month"),
        (REDIRECTS, "/:name.:type /:type/:name"),
        (REDIRECTS, "/*/:name /:name"),
        (REDIRECTS, "/old?id=1 /new 301"),
        (REDIRECTS, "https://*.example/* /b"),
        (HEADERS, "/*.{js,css}"),
        (HEADERS, "Basic-Auth: anna:secret"),
        (HEADERS, "X-Before: any path"),
        (HEADERS, "Content-Length: 1"),
    ] {
        let error = Rules::parse(file, format!("\n{line}").into())
            .and_then(Rules::check)
            .expect_err(line)
            .to_string();
        assert!(error.starts_with(&format!("{file}, line 2: ")), "{error}");
    }
}

#[test]
fn a_stored_release_with_a_password_is_served_without_it() {
    let mut headers = HeaderMap::new();
    let rules = Rules::parse(HEADERS, "/*\n  Basic-Auth: anna:secret\n  A: b".into()).unwrap();
    rules.edit("https://a.example", "/", &mut headers);
    assert_eq!(format!("{headers:?}"), r#"{"a": "b"}"#);
}
