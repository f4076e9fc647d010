//! Translates selectors into the items that each API takes, and items into its calls.

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use quick_xml::escape::escape;
use serde_json::json;
use starling_base::sigv4::sha256;
use starling_proto::purge::Selector;

use crate::{Target, settings::Api};

/// Akamai takes bodies of up to 50 kB. Fastly and CloudFront repeat the items in a response, of which 64 KiB are read.
pub const CALL_BYTES_MAX: usize = 40_000;
const CLOUDFLARE_SLASHES_MAX: usize = 31;
const CLOUDFRONT_PATH_BYTES_MAX: usize = 4_000;
/// CloudFront refuses a path with one of these, and an escape would name another object.
const CLOUDFRONT_REFUSED: [char; 9] = ['~', '\'', '[', ']', '{', '}', '|', '\\', '^'];
/// What cannot stand in the target of a request.
const UNSAFE: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`').add(b'#');

/// A call has items of one kind. Everything comes first, because it makes the others needless.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    All,
    Url,
    Tag,
    Host,
    Prefix,
}

/// A POST that is not signed yet.
#[derive(Debug)]
pub struct Call {
    pub kind: Kind,
    pub path: String,
    pub body: String,
    pub is_soft: bool,
}

/// The items that purge at least what a selector names, or why the API cannot do it.
pub fn items(target: &Target, selector: &Selector) -> Result<Vec<(Kind, String)>, &'static str> {
    let all = || vec![(Kind::All, String::new())];
    Ok(match (target.api, selector) {
        (_, Selector::Service) | (Api::CloudFront, Selector::Host(_)) => all(),
        // No other CDN has tags with separators.
        (api, Selector::Tag(tag)) => {
            let words = tag.split([' ', '\t', ',']).filter(|word| !word.is_empty());
            let mark = if api == Api::CloudFront { "#" } else { "" };
            words.map(|word| (Kind::Tag, [mark, word].concat())).collect()
        }
        (Api::Cloudflare, Selector::Url(url)) => {
            ["https://", "http://"].map(|scheme| (Kind::Url, [scheme, url].concat())).into()
        }
        (Api::Cloudflare, Selector::Host(host)) => vec![(Kind::Host, host.clone())],
        (Api::Cloudflare, Selector::Prefix(prefix)) => {
            let end =
                prefix.match_indices('/').nth(CLOUDFLARE_SLASHES_MAX).map_or(prefix.len(), |(at, _)| at);
            vec![(Kind::Prefix, prefix[..end].to_owned())]
        }
        (Api::Fastly, Selector::Url(url)) => vec![(Kind::Url, utf8_percent_encode(url, UNSAFE).to_string())],
        (Api::Akamai, Selector::Url(url)) => vec![(Kind::Url, format!("https://{url}"))],
        (Api::Fastly | Api::Akamai, _) if target.widen => all(),
        (Api::Fastly | Api::Akamai, _) => {
            return Err("the API cannot purge a host or a prefix, and `widen` is false");
        }
        (Api::CloudFront, Selector::Url(url) | Selector::Prefix(url)) => {
            // A distribution's paths have no host.
            let path = utf8_percent_encode(url.find('/').map_or("/", |at| &url[at..]), UNSAFE).to_string();
            let start = cloudfront_start(&path);
            if start == "/" && path != "/" && !target.widen {
                return Err("the API does not take the first character of a path, and `widen` is false");
            }
            let is_exact = matches!(selector, Selector::Url(_)) && start == path && !path.ends_with('*');
            let wildcard = || (Kind::Prefix, format!("{}*", start.trim_end_matches('*')));
            vec![if is_exact { (Kind::Url, path.clone()) } else { wildcard() }]
        }
    })
}

/// The longest start of an ASCII path that CloudFront takes before a wildcard.
fn cloudfront_start(path: &str) -> &str {
    let path = &path[..path.len().min(CLOUDFRONT_PATH_BYTES_MAX - 1)];
    let is_escape = |at: usize| {
        path.get(at + 1..at + 3).is_some_and(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()))
    };
    let refused =
        path.char_indices().find(|&(at, c)| CLOUDFRONT_REFUSED.contains(&c) || (c == '%' && !is_escape(at)));
    &path[..refused.map_or(path.len(), |(at, _)| at)]
}

/// How many items one call takes.
pub fn count_max(api: Api, kind: Kind) -> usize {
    match (api, kind) {
        (Api::Cloudflare, _) => 100,
        (Api::Fastly, Kind::Url) => 1,
        (Api::Fastly, _) => 256,
        // A distribution works on so many wildcards at a time.
        (Api::CloudFront, Kind::Prefix) => 15,
        (Api::CloudFront, _) => 1000,
        (Api::Akamai, _) => 500,
    }
}

/// The most that an item adds to a body, in JSON or XML.
pub fn item_bytes(text: &str) -> usize {
    text.len() + 5 * text.matches(['&', '<', '>', '"', '\'', '\\']).count() + "<Path></Path>".len()
}

/// `reference` names the purges behind these items, and no others.
pub fn call(target: &Target, (is_soft, kind): (bool, Kind), items: &[&str], reference: &str) -> Call {
    let id = &target.id;
    let (path, body) = match target.api {
        Api::Cloudflare => {
            let body = match kind {
                Kind::All => json!({ "purge_everything": true }),
                Kind::Url => json!({ "files": items }),
                Kind::Tag => json!({ "tags": items }),
                Kind::Host => json!({ "hosts": items }),
                Kind::Prefix => json!({ "prefixes": items }),
            };
            let action = if is_soft { "invalidate" } else { "purge" };
            (format!("/client/v4/zones/{id}/{action}_cache"), body.to_string())
        }
        Api::Fastly => match kind {
            Kind::Url => (format!("/purge/{}", items.concat()), String::new()),
            Kind::Tag => (format!("/service/{id}/purge"), json!({ "surrogate_keys": items }).to_string()),
            Kind::All | Kind::Host | Kind::Prefix => (format!("/service/{id}/purge_all"), String::new()),
        },
        Api::CloudFront => {
            let items = if kind == Kind::All { &["/*"] } else { items };
            let paths: String = items.iter().map(|item| format!("<Path>{}</Path>", escape(*item))).collect();
            let body = format!(
                "<InvalidationBatch xmlns=\"http://cloudfront.amazonaws.com/doc/2020-05-31/\"><Paths><Quantity>{}</Quantity>\
                 <Items>{paths}</Items></Paths><CallerReference>{}</CallerReference></InvalidationBatch>",
                items.len(),
                sha256(format!("{reference}{paths}").as_bytes()),
            );
            (format!("/2020-05-31/distribution/{id}/invalidation"), body)
        }
        Api::Akamai => {
            let (by, objects) = match kind {
                Kind::Url => ("url", json!(items)),
                Kind::Tag => ("tag", json!(items)),
                Kind::All | Kind::Host | Kind::Prefix => ("cpcode", json!([id.parse::<u64>().unwrap_or(0)])),
            };
            let action = if is_soft { "invalidate" } else { "delete" };
            (format!("/ccu/v3/{action}/{by}/production"), json!({ "objects": objects }).to_string())
        }
    };
    Call { kind, path, body, is_soft }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(api: Api, widen: bool, selector: Selector) -> Result<String, &'static str> {
        let target = Target { api, widen, id: "7".into(), ..Target::default() };
        let items = items(&target, &selector)?;
        Ok(items.iter().map(|(kind, text)| format!("{kind:?} {text}")).collect())
    }

    #[test]
    fn what_an_api_does_not_take_becomes_wider() {
        let (url, prefix) =
            (|text: &str| Selector::Url(text.into()), |text: &str| Selector::Prefix(text.into()));
        let (long, deep) = (format!("/{}", "a".repeat(3_997)), format!("a.test{}", "/a".repeat(31)));
        for (api, selector, item) in [
            (Api::CloudFront, url("a.test/runtime~main.js"), "Prefix /runtime*"),
            (Api::CloudFront, url("a.test/s?a[]=1"), "Prefix /s?a*"),
            (Api::CloudFront, url("a.test/100%.png"), "Prefix /100*"),
            (Api::CloudFront, url("a.test/a*"), "Prefix /a*"),
            (Api::CloudFront, url(&format!("a.test{long}%20b")), &format!("Prefix {long}*")),
            (Api::CloudFront, url("a.test/é?a=<1>&b"), "Url /%C3%A9?a=%3C1%3E&b"),
            (Api::CloudFront, prefix("a.test/~ann/"), "Prefix /*"),
            (Api::Cloudflare, prefix(&format!("{deep}/b/c")), &format!("Prefix {deep}")),
            (Api::Fastly, url("a.test/é?a=<1>&b"), "Url a.test/%C3%A9?a=%3C1%3E&b"),
            (Api::Fastly, prefix("a.test/img/"), "All "),
            (Api::Akamai, Selector::Host("a.test".into()), "All "),
        ] {
            assert_eq!(texts(api, true, selector).as_deref(), Ok(item));
        }
        assert!(texts(Api::Fastly, false, prefix("a.test/img/")).unwrap_err().contains("widen"));
        assert!(texts(Api::CloudFront, false, url("a.test/~ann")).unwrap_err().contains("widen"));
        assert_eq!(texts(Api::CloudFront, false, url("a.test/a~b")).as_deref(), Ok("Prefix /a*"));
    }
}
