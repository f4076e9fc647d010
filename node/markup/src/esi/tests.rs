//! What Varnish also has is compared with it in `tests/tests/single_node/pages/varnish.rs`.

use proptest::{collection::vec, prelude::*, sample::select, test_runner::RngSeed};

use super::*;

struct Browser<'a>(&'a str);

impl Visitor for Browser<'_> {
    fn target(&self) -> &str {
        "/shop/a%20b?q=tea+%26+%3Ccake%3E&page=10&up=.."
    }

    fn field(&self, name: &str) -> Option<&[u8]> {
        let value = match name {
            "host" => "example.org:8443",
            "cookie" => "subgroup=x; group=gold",
            "accept-language" => "de-CH, en;q=0.8",
            "authorization" => "Basic secret",
            "x-name" => self.0,
            _ => return None,
        };
        Some(value.as_bytes())
    }
}

fn evaluate(page: &str, name: &str) -> Result<Evaluated, LimitError> {
    Template::parse(&Bytes::copy_from_slice(page.as_bytes()), false)?.evaluate(&Browser(name))
}

fn show(parts: &[Part]) -> String {
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let show_part = |part: &Part| match part {
        Part::Text(bytes) => text(bytes),
        Part::Include(Include { src, alt, is_optional }) => {
            let alt = alt.as_ref().map(|alt| format!(" or {}", text(alt))).unwrap_or_default();
            format!("[{}{alt}{}]", text(src), if *is_optional { "?" } else { "" })
        }
        Part::Try { attempt, except } => format!("try({})({})", show(attempt), show(except)),
    };
    parts.iter().map(show_part).collect()
}

fn shown(page: &str) -> String {
    show(&evaluate(page, "a'b <i>").unwrap().parts)
}

#[test]
fn elements_nest_and_stray_ones_are_dropped() {
    for (page, expected) in [
        (r#"<esi:include src="/a" alt='/b?c&amp;d' onerror="continue"/>"#, "[/a or /b?c&d?]"),
        ("<esi:try> x <esi:attempt>a</esi:attempt> y <esi:except>b</esi:except></esi:try>c", "try(a)(b)c"),
        ("<esi:try><esi:attempt>a<esi:try><esi:attempt>b</esi:try>c", "try(atry(b)()c)()"),
        ("a<esi:when test='1'>b</esi:when></esi:choose>c", "ac"),
        ("<esi:choose><esi:when test='1'/><esi:otherwise>a</esi:otherwise></esi:choose>", ""),
        ("<esi:remove><esi:vars></esi:remove>$(HTTP_HOST)", "$(HTTP_HOST)"),
        ("<!--esi <esi:vars>$(HTTP_HOST)</esi:vars>-->", " example.org:8443"),
    ] {
        assert_eq!(shown(page), expected, "{page}");
    }
}

#[test]
fn a_variable_is_escaped_for_its_place() {
    for (text, expected) in [
        ("$(QUERY_STRING{q})", "tea &#38; &#60;cake&#62;"),
        ("$(HTTP_COOKIE{group}) $(HTTP_COOKIE{'no'}|'a )') $(HTTP_NO|b)$(HTTP_AUTHORIZATION)", "gold a ) b"),
        ("$(document) $(HTTP_HOST $(", "$(document) $(HTTP_HOST $("),
        (
            "<p title='>$(HTTP_X_NAME)' id=$(HTTP_X_NAME)>",
            "<p title='>a&#39;b &#60;i&#62;' id=a%27b%20%3Ci%3E>",
        ),
        ("<a HREF = \"$(HTTP_X_NAME)\">", "<a HREF = \"a%27b%20%3Ci%3E\">"),
        ("<a onclick=\"f('$(HTTP_X_NAME)')\">", r#"<a onclick="f('a\u0027b\u0020\u003ci\u003e')">"#),
        (
            "<script>a<b>'$(HTTP_X_NAME)'</script>$(HTTP_X_NAME)",
            r"<script>a<b>'a\u0027b\u0020\u003ci\u003e'</script>a&#39;b &#60;i&#62;",
        ),
        (
            "<esi:include src='http://$(HTTP_HOST)$(REQUEST_PATH)/$(QUERY_STRING{up})/$(QUERY_STRING{q})?$(QUERY_STRING)'/>",
            "[http://example.org:8443/shop/a%20b//tea%20%26%20%3Ccake%3E?q=tea+%26+%3Ccake%3E&page=10&up=..]",
        ),
    ] {
        assert_eq!(shown(&format!("<esi:vars>{text}</esi:vars>")), expected, "{text}");
    }
    let json = Template::parse(&Bytes::from(r#"["<esi:vars>$(HTTP_X_NAME)</esi:vars>"]"#), true).unwrap();
    assert_eq!(show(&json.evaluate(&Browser("\"")).unwrap().parts), r#"["\u0022"]"#);
}

#[test]
fn the_first_condition_that_holds_is_chosen() {
    for (test, holds, is_personal) in [
        ("$(HTTP_COOKIE{group})=='gold'", true, true),
        ("$(HTTP_COOKIE{no})", false, true),
        ("$(HTTP_ACCEPT_LANGUAGE{de}) &amp; !$(HTTP_ACCEPT_LANGUAGE{e})", true, true),
        ("$(QUERY_STRING{page}) > 9", true, false),
        ("$(QUERY_STRING{page}) >= '9a'", false, false),
        ("1==1 | 1==2 & 1==2", true, false),
        ("!(1==1 || 1==2) && $(HTTP_HOST) != ''", false, false),
        ("1==1 )", false, false),
    ] {
        let page = format!(
            "<esi:choose> <esi:when test=\"{test}\">true</esi:when> <esi:when test='1'>false</esi:when>\
             <esi:otherwise>$(HTTP_X_NAME)</esi:otherwise> </esi:choose>"
        );
        let evaluated = evaluate(&page, "").unwrap();
        assert_eq!(
            (show(&evaluated.parts), evaluated.is_personal),
            (holds.to_string(), is_personal),
            "{test}"
        );
    }
}

#[test]
fn a_page_past_a_limit_is_refused() {
    let error = |page: String| evaluate(&page, &"a".repeat(1 << 10)).err();
    assert_eq!(error("<esi:vars>".repeat(NESTING_MAX)), None);
    assert_eq!(error("<esi:vars>".repeat(NESTING_MAX + 1)), Some(LimitError::Nesting));
    assert_eq!(error(format!("<esi:when test='{}'>", "(".repeat(100_000))), Some(LimitError::Nesting));
    assert_eq!(error("<esi:comment/>".repeat(ITEMS_MAX + 1)), Some(LimitError::Items));
    assert_eq!(error(format!("<esi:vars>{}", "$(HTTP_X_NAME)".repeat(1_025))), Some(LimitError::Values));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(34), ..ProptestConfig::default() })]

    #[test]
    fn a_value_adds_no_delimiter_to_any_page(
        tokens in vec(select(&[
            "<", ">", "a", " ", "=", "\"", "'", "<script>", "</script>", "<style>", "<a href=", "<a onclick=", "<!--", "-->",
            "<!--esi", "$(HTTP_X_NAME)", "$(HTTP_X_NAME)", "<esi:include src='/$(HTTP_X_NAME)'/>",
        ][..]), 0..20),
        name in "[<>\"'`a\n]{1,8}",
    ) {
        let page = format!("<esi:vars>{}", tokens.concat());
        let delimiters = |name| {
            show(&evaluate(&page, name).unwrap().parts).replace(|letter| !"<>\"'`\n".contains(letter), "")
        };
        prop_assert_eq!(delimiters(&name), delimiters("a"));
    }

    #[test]
    fn a_page_without_markup_stays_as_it_is(page in "(<|</|esi|:|<!--|-->|<!\\[CDATA\\[|\\]\\]>|\\$\\(HTTP_HOST\\)|ä| ){0,20}") {
        prop_assume!(!has_markup(page.as_bytes()));
        prop_assert_eq!(shown(&page), page);
    }
}
