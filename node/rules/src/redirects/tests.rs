use std::sync::Arc;

use proptest::prelude::*;
use starling_base::handler::{Request, Scheme};
use starling_inputs::redirects::entry::Line;
use starling_proto::cache::{
    key::split_query,
    path::{self, Reading},
};

use super::*;
use crate::facts::{Environment, Facts};

/// Gives `judge` a request for the URL, at a node that has these redirects in the list `moved`.
fn with_request<T>(redirects: &[Redirect], url: &str, judge: impl FnOnce(&Facts<'_>) -> T) -> T {
    let (scheme, rest) = url.split_once("://").unwrap();
    let (host, target) = rest.split_at(rest.find('/').unwrap());
    let scheme = if scheme == "https" { Scheme::Https } else { Scheme::Http };
    let peer = ([192, 0, 2, 1], 9).into();
    let mut environment = Environment::default();
    environment
        .lists
        .0
        .insert("moved".to_owned(), vec![Arc::new(redirects.iter().map(Redirect::line).collect())]);
    judge(&Facts {
        request: &Request::get(scheme, host.to_owned(), target.to_owned(), Default::default(), peer),
        host,
        path: &path::normalised(target),
        reading: Reading::of_resolved(&path::resolved(target)),
        query: split_query(target).1,
        has_pass: false,
        hides_authorization: false,
        cache_status: "",
        response: None,
        hosts: &[],
        harmless_cookies: &[],
        environment: &environment,
        now: 0,
    })
}

#[test]
fn a_request_gets_the_most_specific_redirect() {
    let redirects = read(
        "/a /any
         a.example/a /host
         https://a.example/a /scheme
         b.example/a /domain include_subdomains
         /a?id=1 /query
         /café /thé
         /docs/ https://d.example/v2/?own#top subpath_matching preserve_path_suffix preserve_query_string
         /docs/old /gone subpath_matching
         /en / subpath_matching preserve_path_suffix
         /Map? //m.example/ raw ignore_case
         /more /b?own append_query_string",
    )
    .unwrap();
    for (url, expected) in [
        ("http://w.a.example/a?x", "/any"),
        ("http://a.example/x/../%61", "/host"),
        ("https://a.example/a", "/scheme"),
        ("http://v.w.b.example/a", "/domain"),
        ("http://bb.example/a", "/any"),
        ("http://a.example/a?id=1", "/query"),
        ("http://h/a/", ""),
        ("http://h/A", ""),
        ("http://h/caf%c3%a9", "/th%C3%A9"),
        ("http://h/docs/", "https://d.example/v2/#top"),
        ("http://h/docs/older/a%0D%3Fb?q", "https://d.example/v2/older/a%0D%3Fb?q#top"),
        ("http://h/docs/old/a", "/gone"),
        ("http://h/docs", ""),
        ("http://h/en//other.example", "/other.example"),
        ("http://h/en/\\other.example", "/%5Cother.example"),
        ("https://h/mAP", "https://m.example/"),
        ("http://h/map?q", ""),
        ("http://h/m%61p", ""),
        ("http://h/more?q", "/b?own&q"),
    ] {
        let (_, location) =
            with_request(&redirects, url, |facts| facts.redirect("moved")).unwrap_or_default();
        assert_eq!(location, expected, "{url}");
    }
}

proptest! {
    #[test]
    fn the_index_agrees_with_a_scan(
        lines in prop::collection::vec(
            "(https://)?((w\\.)?a\\.org)?(/(a|A|%61|)){1,2}(\\?[qQ]?)? https://t/( raw)?( ignore_case)?( subpath_matching)?( include_subdomains)?",
            0..24,
        ),
        urls in prop::collection::vec("https?://(w\\.){0,2}a\\.org(/(a|A|%61|)){1,3}(\\?[qQ]?)?", 8),
    ) {
        let redirects = Vec::from_iter(lines.iter().filter_map(|line| line.parse::<Redirect>().ok()));
        for url in urls {
            let agrees = with_request(&redirects, &url, |facts| {
                let scanned = redirects.iter().filter_map(|one| Found::of(Line::parse(one.line()).unwrap(), facts));
                let indexed = facts.environment.lists.redirect("moved", facts);
                scanned.map(|found| found.specificity).max() == indexed.map(|found| found.specificity)
            });
            prop_assert!(agrees, "{url}");
        }
    }
}

#[test]
fn the_tables_of_people_and_programs_are_read() {
    for (text, expected) in [
        ("/a,b /c;d 302 raw # a remark", "/a,b /c;d 302 raw"),
        ("  \"/a\"   /b;", "/a /b 301"),
        ("\"/a,1\", /my page,308", "/a,1 /my%20page 308"),
        (
            "Moved pages\r\nNew URL;Old URL;Clicks\r\n/b;HTTP://A.example;302\r\n;;",
            "http://a.example/ /b 301",
        ),
        ("Von\tNach\tArt\tIgnore case\n/a\t/b\t307\tTRUE", "/a /b 307 ignore_case"),
        ("source,target,regex,code,type,hits,title,status\n/a,/b,0,302,url,7,,active", "/a /b 302"),
        (
            "a.example,https://b.example,301,,FALSE,TRUE,1",
            "a.example/ https://b.example 301 subpath_matching preserve_path_suffix",
        ),
    ] {
        assert!(is_table(text), "{text}");
        assert_eq!(read(text), Ok(vec![expected.parse().unwrap()]), "{text}");
    }
    for text in ["10.0.0.0/8 10.1.0.0/16", "a.example // https://b.example/why", "/ip firewall address-list"]
    {
        assert!(!is_table(text), "{text}");
    }
}

#[test]
fn what_is_no_certain_redirect_is_refused_with_its_line() {
    for (row, why) in [
        ("/a", "needs a source and a target"),
        ("a.html,/b", "needs a source and a target"),
        ("/a,/b,/c", "more than two URLs"),
        ("/a,/b,c", "need a heading"),
        ("/a,/b,200", "may be 301"),
        ("/a,ftp://b/", "the target"),
        ("/a/*,/b", "subpath_matching"),
        ("/a/:id /b/:id", "placeholder"),
        ("/a#top,/b", "fragment"),
        ("a.example:81/,/b", "no port"),
        ("/a,/a?b", "loop"),
        ("/a /a/b subpath_matching", "loop"),
    ] {
        let refusal = read(&format!("/x,/y\n{row}")).unwrap_err();
        assert!(refusal.starts_with("line 2") && refusal.contains(why), "{row}: {refusal}");
    }
    assert!(read("a.html,b.html\n/x,/y").unwrap_err().starts_with("line 1"));
}

#[test]
fn a_source_has_one_target_and_a_loop_gets_a_warning() {
    assert_eq!(check(&["/a /b 301", "/a /b 301", "/b /c 301", "/d /b 301"]), Ok(None));
    assert!(check(&["/a /b 301", "/a /c 301"]).is_err());
    assert!(check(&["/a /b 301", "/b /c 301", "/c /b 301"]).unwrap().unwrap().contains("from /b"));
}
