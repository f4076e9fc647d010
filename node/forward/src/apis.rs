//! Translates purges into the calls of each API.

use std::collections::BTreeSet;

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use quick_xml::escape::escape;
use serde_json::{Value, json};
use starling_base::sigv4::sha256;
use starling_proto::purge::{Mode, Selector};

use crate::{Target, settings::Api};

/// Akamai takes bodies of up to 50 kB.
const ITEMS_BYTES_MAX: usize = 40_000;
/// What cannot stand in the target of a request.
const UNSAFE: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`').add(b'#');

/// A POST that is not signed yet.
#[derive(Debug, PartialEq, Eq)]
pub struct Call {
    pub path: String,
    pub body: String,
    pub is_soft: bool,
}

/// The selectors of one mode, each once.
#[derive(Default)]
pub struct Selectors {
    urls: BTreeSet<String>,
    tags: BTreeSet<String>,
    hosts: BTreeSet<String>,
    prefixes: BTreeSet<String>,
    is_all: bool,
}

impl Call {
    /// Whether the CDN finds the site by the host of a URL, as Fastly and Akamai do.
    pub fn is_by_host(&self) -> bool {
        self.path.starts_with("/purge/") || self.path.ends_with("/url/production")
    }
}

impl Selectors {
    pub fn add(&mut self, selector: &Selector) {
        match selector {
            Selector::Url(url) => self.urls.extend([url.clone()]),
            // No other CDN has tags with separators.
            Selector::Tag(tag) => {
                self.tags
                    .extend(tag.split([' ', '\t', ',']).filter(|word| !word.is_empty()).map(str::to_owned));
            }
            Selector::Host(host) => self.hosts.extend([host.clone()]),
            Selector::Prefix(prefix) => self.prefixes.extend([prefix.clone()]),
            Selector::Service => self.is_all = true,
        }
    }

    /// The calls, or why the API cannot do it. `reference` names these purges, and no others.
    pub fn calls(&self, target: &Target, mode: Mode, reference: &str) -> Result<Vec<Call>, String> {
        let is_lacking = match target.api {
            Api::Cloudflare | Api::CloudFront => false,
            Api::Fastly | Api::Akamai => !self.hosts.is_empty() || !self.prefixes.is_empty(),
        };
        if is_lacking && !self.is_all && !target.widen {
            return Err("the API cannot purge a host or a prefix, and `widen` is false".to_owned());
        }
        let all = Self { is_all: true, ..Self::default() };
        let (own, id, is_soft) =
            (if self.is_all || is_lacking { &all } else { self }, &target.id, mode == Mode::Soft);
        let calls = match target.api {
            Api::Cloudflare => own.cloudflare(id, is_soft),
            Api::Fastly => own.fastly(id),
            Api::CloudFront => own.cloudfront(id, reference),
            Api::Akamai => own.akamai(id, is_soft),
        };
        Ok(calls.into_iter().map(|(path, body)| Call { path, body, is_soft }).collect())
    }

    fn cloudflare(&self, zone: &str, is_soft: bool) -> Vec<(String, String)> {
        let path = format!("/client/v4/zones/{zone}/{}_cache", if is_soft { "invalidate" } else { "purge" });
        let files =
            self.urls.iter().flat_map(|url| [format!("https://{url}"), format!("http://{url}")]).collect();
        let lists =
            [("files", &files), ("tags", &self.tags), ("hosts", &self.hosts), ("prefixes", &self.prefixes)];
        let bodies = lists
            .into_iter()
            .flat_map(|(field, items)| chunks(items, 100).map(move |part| json!({ field: part })));
        let bodies = bodies.chain(self.is_all.then(|| json!({ "purge_everything": true })));
        bodies.map(|body| (path.clone(), body.to_string())).collect()
    }

    fn fastly(&self, service: &str) -> Vec<(String, String)> {
        let urls = self
            .urls
            .iter()
            .map(|url| (format!("/purge/{}", utf8_percent_encode(url, UNSAFE)), String::new()));
        let keys =
            |part| (format!("/service/{service}/purge"), json!({ "surrogate_keys": part }).to_string());
        let all = self.is_all.then(|| (format!("/service/{service}/purge_all"), String::new()));
        chunks(&self.tags, 256).map(keys).chain(urls).chain(all).collect()
    }

    /// A distribution's paths have no host, and it works on 15 wildcards at a time.
    fn cloudfront(&self, distribution: &str, reference: &str) -> Vec<(String, String)> {
        let path =
            |url: &str| utf8_percent_encode(url.find('/').map_or("/", |at| &url[at..]), UNSAFE).to_string();
        let mut plain: BTreeSet<_> = self.urls.iter().map(|url| path(url)).collect();
        plain.extend(self.tags.iter().map(|tag| format!("#{tag}")));
        let mut wild: BTreeSet<_> = self.prefixes.iter().map(|prefix| path(prefix) + "*").collect();
        wild.extend(plain.extract_if(.., |path| path.starts_with('/') && path.ends_with('*')));
        if self.is_all || !self.hosts.is_empty() {
            (plain, wild) = (BTreeSet::new(), ["/*".to_owned()].into());
        }
        let call = |part: Vec<&str>| {
            let items: String = part.iter().map(|item| format!("<Path>{}</Path>", escape(*item))).collect();
            let body = format!(
                "<InvalidationBatch xmlns=\"http://cloudfront.amazonaws.com/doc/2020-05-31/\"><Paths><Quantity>{}</Quantity>\
                 <Items>{items}</Items></Paths><CallerReference>{}</CallerReference></InvalidationBatch>",
                part.len(),
                sha256(format!("{reference}{items}").as_bytes()),
            );
            (format!("/2020-05-31/distribution/{distribution}/invalidation"), body)
        };
        chunks(&plain, 1000).chain(chunks(&wild, 15)).map(call).collect()
    }

    fn akamai(&self, code: &str, is_soft: bool) -> Vec<(String, String)> {
        let action = if is_soft { "invalidate" } else { "delete" };
        let call = |kind: &str, objects: Value| {
            (format!("/ccu/v3/{action}/{kind}/production"), json!({ "objects": objects }).to_string())
        };
        let urls = self.urls.iter().map(|url| format!("https://{url}")).collect();
        let all = self.is_all.then(|| call("cpcode", json!([code.parse::<u64>().unwrap_or(0)])));
        let tags = chunks(&self.tags, 500).map(|part| call("tag", part.into()));
        chunks(&urls, 500).map(|part| call("url", part.into())).chain(tags).chain(all).collect()
    }
}

fn chunks(items: &BTreeSet<String>, count_max: usize) -> impl Iterator<Item = Vec<&str>> {
    let mut items = items.iter().peekable();
    std::iter::from_fn(move || {
        let mut part = vec![items.next()?.as_str()];
        let mut bytes = part[0].len();
        while let Some(item) =
            items.next_if(|item| part.len() < count_max && bytes + item.len() <= ITEMS_BYTES_MAX)
        {
            bytes += item.len() + "\"\",".len();
            part.push(item);
        }
        Some(part)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn calls(
        api: Api,
        widen: bool,
        selectors: impl IntoIterator<Item = Selector>,
    ) -> Result<Vec<Call>, String> {
        let mut all = Selectors::default();
        selectors.into_iter().for_each(|selector| all.add(&selector));
        all.calls(&Target { api, widen, id: "7".into(), ..Target::default() }, Mode::Soft, "eu/1/1")
    }

    #[test]
    fn long_lists_are_cut_at_the_limits_of_each_api() {
        let count = |api, of: fn(String) -> Selector, length: usize| {
            let calls = calls(api, true, (0..300).map(|at| of(format!("a.test/{at:length$}")))).unwrap();
            assert!(calls.iter().all(|call| call.body.len() < 50_000));
            calls.len()
        };
        assert_eq!(count(Api::Cloudflare, Selector::Url, 1), 6);
        assert_eq!(count(Api::Fastly, Selector::Tag, 1), 2);
        assert_eq!(count(Api::CloudFront, Selector::Prefix, 1), 20);
        assert_eq!(count(Api::CloudFront, |url| Selector::Url(url + "*"), 1), 20);
        assert_eq!(count(Api::Akamai, Selector::Url, 300), 3);
    }

    #[test]
    fn a_prefix_becomes_everything_where_the_api_lacks_it_unless_that_is_forbidden() {
        let selectors = || [Selector::Prefix("a.test/img/".into()), Selector::Tag("t".into())];
        let [call] = &calls(Api::Akamai, true, selectors()).unwrap()[..] else {
            panic!("one call is enough")
        };
        assert_eq!(
            (&*call.path, &*call.body),
            ("/ccu/v3/invalidate/cpcode/production", r#"{"objects":[7]}"#)
        );
        assert_eq!(calls(Api::Fastly, true, selectors()).unwrap()[0].path, "/service/7/purge_all");
        assert!(calls(Api::Fastly, false, selectors()).unwrap_err().contains("widen"));
    }

    #[test]
    fn a_url_is_escaped_for_its_place() {
        let url = || [Selector::Url("a.test/é?a=<1>&b".into())];
        assert_eq!(calls(Api::Fastly, true, url()).unwrap()[0].path, "/purge/a.test/%C3%A9?a=%3C1%3E&b");
        assert!(
            calls(Api::CloudFront, true, url()).unwrap()[0]
                .body
                .contains("<Path>/%C3%A9?a=%3C1%3E&amp;b</Path>")
        );
    }
}
