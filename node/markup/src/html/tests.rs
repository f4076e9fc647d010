use proptest::{collection::vec, prelude::*, sample::select, test_runner::RngSeed};

use super::*;

const TAG: &str = r#"<script src="/s.js?a&amp;b" defer></script>"#;

fn options() -> Options {
    Options {
        https_hosts: vec!["a.org".to_owned(), "*.b.org".to_owned()],
        eager_images: Some(1),
        script: Some("/s.js?a&b".to_owned()),
        rum_script: None,
        policy: String::new(),
    }
}

fn rewrite(options: Options, page: &[u8], piece_bytes: usize) -> Vec<u8> {
    let mut rewriter = Rewriter::new(options);
    let mut pieces: Vec<_> =
        page.chunks(piece_bytes).map(|piece| rewriter.write(Bytes::copy_from_slice(piece))).collect();
    pieces.push(rewriter.end());
    pieces.concat()
}

fn rewritten(page: &str) -> String {
    String::from_utf8(rewrite(options(), page.as_bytes(), 7)).unwrap()
}

#[test]
fn only_links_to_the_listed_hosts_get_https() {
    // `httpS` marks the links that change.
    for page in [
        r#"<a href="httpS://a.org" title="http://a.org/">http://a.org/</a><form action=" httpS://X.b.org?ä">"#,
        r#"<source srcset="httpS://a.org/1 1x,httpS://a.org/2?http://a.org/ 2x, http://c.org/3 3x">"#,
        r#"<p style="background: url(&quot;httpS://a.org/ü&quot;)">"#,
        "<style>@import 'httpS://a.org/s'; p > a { background: url( httpS://a.org/ü) url(http://a.org.c.org/) }</style>",
        "<a href='http://a.org:8080/'><a href=http://a.org@c.org/><a href='http://b.org/'><a href='/?http://a.org/'>",
        "<script>'<a href=\"http://a.org/\">'</script><!-- <a href='http://a.org/'> --><esi:include src='http://a.org/'/>",
    ] {
        assert_eq!(rewritten(&page.replace("httpS", "http")), page.replace("httpS", "https"));
    }
}

#[test]
fn images_after_the_first_load_lazily_unless_the_page_decides() {
    let decided = "<img src=a><img loading=eager><img fetchpriority=high>";
    assert_eq!(rewritten(&format!("{decided}<img src=b>")), format!("{decided}<img src=b loading=\"lazy\">"));
}

#[test]
fn a_page_gets_one_script_tag_with_its_nonce() {
    for page in
        ["<head><title>a</title>@</head><body>", "<html><head><title>a</title>@<body></html>", "<p>a</p>"]
    {
        assert_eq!(rewritten(&page.replace('@', "")), page.replace('@', TAG));
    }
    let policy = "default-src 'nonce-other'; script-src 'self' 'nonce-a+b='";
    let with_nonce = TAG.replace(" defer", " nonce=\"a+b=\" defer");
    let by_field = rewrite(Options { policy: policy.to_owned(), ..options() }, b"<body>", 7);
    assert_eq!(String::from_utf8(by_field).unwrap(), format!("{with_nonce}<body>"));
    assert!(
        rewritten(&format!("<meta http-equiv=content-security-policy content=\"{policy}\"><body>"))
            .contains(&with_nonce)
    );
    assert_eq!(nonce_of("script-src 'nonce-\"><b'"), None);
}

#[test]
fn bytes_of_any_charset_survive() {
    let high: Vec<u8> = (0x80..=0xff).collect();
    let page = |scheme: &[u8]| {
        [b"<a href=\"", scheme, b"://a.org/", &high, b"\">", &high, b"<style>", &high, b"</style>"].concat()
    };
    assert_eq!(rewrite(options(), &page(b"http"), 7), page(b"https"));
    assert_eq!(rewrite(options(), b"\xff\xfe<body>", 1), b"\xff\xfe<body>");
}

#[test]
fn the_rest_of_a_page_passes_unchanged_at_the_memory_limit() {
    let rest = format!("<img src='{}'><img src='http://a.org/'>", "a".repeat(2 * MEMORY_BYTES_MAX));
    let result = rewrite(options(), format!("<body>{rest}").as_bytes(), 1 << 20);
    assert!(result == format!("{TAG}<body>{rest}").as_bytes());
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(34), ..ProptestConfig::default() })]

    #[test]
    fn the_result_does_not_depend_on_the_pieces_and_loses_no_text(
        tokens in vec(select(&[
            "<style>", "</style>", "url(", ")", "'", "http://a.org", ".c.org", "/", "<a href=", "<img ", ">", "<", "ä", "<head>",
            "</head>", "<body>", "<select>", "<svg>", "<!--", "-->", "&amp;",
        ][..]), 0..24),
        piece_bytes in 1..9_usize,
    ) {
        let page = tokens.concat();
        let whole = String::from_utf8(rewrite(options(), page.as_bytes(), usize::MAX)).unwrap();
        prop_assert_eq!(&String::from_utf8(rewrite(options(), page.as_bytes(), piece_bytes)).unwrap(), &whole);
        prop_assert_eq!(whole.matches('ä').count(), page.matches('ä').count());
    }
}
