use proptest::{collection::vec, prelude::*, sample::select};
use starling_proto::FieldList;

use super::{HINTS_MAX, find, header};

const STYLE: &str = "</a>; rel=preload; as=style";
const SCRIPT: &str = "</a>; rel=preload; as=script";

fn hints(fields: &[(&str, &str)], html: &str) -> String {
    let fields: FieldList = fields.iter().copied().collect();
    let found = find("https://site.test/shop/page", &fields, || html.as_bytes().to_vec());
    found.into_iter().map(|hint| hint.value).collect::<Vec<_>>().join(", ")
}

#[test]
fn link_headers_are_written_anew() {
    for (line, expected) in [
        (r#"<https://site.test/a#b>;REL="Preload"; title="\", <c>"; as=style; nonce=abc; nopush"#, STYLE),
        ("</b>; rel=next, </a>; rel=preload; as=style, </a>; rel=preload; as=style", STYLE),
        ("<a,b>; rel=modulepreload", "</shop/a,b>; rel=modulepreload"),
        ("</.//b.test/>; rel=modulepreload", "<https://site.test//b.test/>; rel=modulepreload"),
        ("<//b.test>; crossorigin; rel=preconnect", "<https://b.test/>; rel=preconnect; crossorigin"),
        ("</a>; rel=preload", ""),
        (r#"</a>; rel=preload; as=image; imagesrcset="/b 2x""#, ""),
        ("<https://ada:secret@b.test/>; rel=modulepreload", ""),
        ("<http://b.test/>; rel=modulepreload, <data:,a>; rel=modulepreload, <>; rel=modulepreload", ""),
    ] {
        assert_eq!(hints(&[("link", line)], ""), expected, "{line}");
    }
}

#[test]
fn only_what_blocks_the_first_paint_is_taken_from_the_head() {
    for (html, expected) in [
        ("<html><head><title><b></title><LINK REL=StyleSheet href=/a media=all>", STYLE),
        ("<script src=/a nonce=abc></script><script src=/cut", SCRIPT),
        ("<base href=/><base href=/b/><script src=a></script>", SCRIPT),
        ("<template><p><script src=/b></script></p></template><script src=/a></script>", SCRIPT),
        ("<noscript><img><link rel=stylesheet href=/b></noscript><script src=/a></script>", SCRIPT),
        (
            "<script type=module blocking=render src='/a?b&amp;c&#038;d&e=f'>",
            "</a?b&c&d&e=f>; rel=modulepreload",
        ),
        (
            "<script src=/a crossorigin=anonymous integrity='sha256-A+/='>",
            r#"</a>; rel=preload; as=script; crossorigin; integrity="sha256-A+/=""#,
        ),
        ("<script src=/a defer></script><script src=/a async></script><script src=/a nomodule>", ""),
        ("<script src=/a type=module></script><script src=/a type=text/plain>", ""),
        ("<link rel=stylesheet href=/a media=print><link rel='alternate stylesheet' href=/a>", ""),
        ("<script src='/a&lt;'></script><script src=''></script><!-- <script src=/a> -->", ""),
        ("<body><script src=/a></script>", ""),
    ] {
        assert_eq!(hints(&[], html), expected, "{html}");
    }
}

#[test]
fn a_preload_in_a_header_replaces_the_head() {
    let html = "<script src=/a></script>";
    let preconnect = "<https://b.test/>; rel=preconnect";
    assert_eq!(hints(&[("link", STYLE)], html), STYLE);
    assert_eq!(hints(&[("link", preconnect)], html), format!("{preconnect}, {SCRIPT}"));
}

#[test]
fn a_policy_keeps_other_sites_out() {
    let html = "<script src=//b.test/b></script><script src=/a></script>";
    assert!(hints(&[], html).contains("b.test"));
    assert_eq!(hints(&[("content-security-policy", "script-src 'self'")], html), SCRIPT);
    assert_eq!(hints(&[("referrer-policy", "no-referrer")], html), SCRIPT);
    assert_eq!(hints(&[], &format!("<meta http-equiv=Content-Security-Policy>{html}")), SCRIPT);
}

#[test]
fn a_page_has_a_limited_number_of_hints() {
    let tags: Vec<_> = (0..100).map(|number| format!("<script src=/{number}></script>")).collect();
    assert_eq!(header::parse(&hints(&[], &tags.concat())).len(), HINTS_MAX);
}

proptest! {
    #[test]
    fn the_text_of_a_page_stays_text(
        pieces in vec(select(vec!["a", "/", "?", "<", ">", "\"", "\\", ",", ";", " ", "\r\n", "\0", "=", "é"]), 0..12),
    ) {
        let text = pieces.concat();
        for html in [format!("<script integrity=a src='{text}'>"), format!("<script src=/a integrity='{text}'>")] {
            let line = hints(&[], &html);
            assert!(line.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic()), "{line:?}");
            let links = header::parse(&line);
            assert_eq!(links.len(), usize::from(!line.is_empty()), "{line:?}");
            assert!(links.iter().all(|link| link.parameters.len() == 3), "{line:?}");
        }
    }
}
