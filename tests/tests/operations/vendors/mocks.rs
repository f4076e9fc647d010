//! The purge APIs of four CDNs, with the limits and refusals that their documents and their users' reports name.

#![allow(clippy::result_large_err, reason = "a refusal is a reply, like a success")]

use std::sync::{Arc, Mutex, MutexGuard};

use serde_json::{Value, json};
use starling_tests::{Received, Reply, TestOrigin};

pub const APIS: [&str; 4] = ["cloudflare", "fastly", "cloudfront", "akamai"];
/// A narrow token of Fastly or Akamai does not cover this host.
pub const FOREIGN: &str = "img.example.net";

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Mood {
    Working,
    /// The token may not purge everything, nor the host [`FOREIGN`].
    Narrow,
    RefusingCredentials,
    Throttling,
    /// Something else answers 200 in its place.
    Absent,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Item {
    /// At CloudFront, this and a prefix have no host.
    Url(String),
    Prefix(String),
    Tag(String),
    All,
}

pub struct State {
    pub mood: Mood,
    /// What it has purged, and whether softly.
    pub purged: Vec<(Item, bool)>,
}

pub struct Cdn {
    pub api: &'static str,
    pub server: TestOrigin,
    state: Arc<Mutex<State>>,
}

/// The items and the acknowledgement, or a refusal of the whole call.
type Answer = Result<(Vec<Item>, Reply), Reply>;

impl Cdn {
    pub async fn start(api: &'static str) -> Self {
        let state = Arc::new(Mutex::new(State { mood: Mood::Working, purged: Vec::new() }));
        let shared = Arc::clone(&state);
        let server = TestOrigin::start(move |request| {
            let mut state = shared.lock().unwrap();
            let answer = match api {
                _ if state.mood == Mood::Absent => Err(Reply::new(200).body("<html>Welcome</html>")),
                "cloudflare" => cloudflare(request, state.mood),
                "fastly" => fastly(request, state.mood),
                "cloudfront" => cloudfront(request, state.mood),
                _ => akamai(request, state.mood),
            };
            let is_soft = request.header("fastly-soft-purge").is_some()
                || ["/invalidate/", "/invalidate_cache"].iter().any(|word| request.target.contains(word));
            let (items, reply) = answer.unwrap_or_else(|refusal| (Vec::new(), refusal));
            state.purged.extend(items.into_iter().map(|item| (item, is_soft)));
            reply
        })
        .await;
        Self { api, server, state }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Whether an object there can have this tag.
    pub fn takes_tag(&self, tag: &str) -> bool {
        takes_tag(self.api, tag)
    }

    /// Whether it has purged all that `wanted` names, after its first `since` items.
    pub fn has_purged(&self, wanted: &Item, is_soft: bool, since: usize) -> bool {
        let own =
            |url: &str| url[if self.api == "cloudfront" { url.find('/').unwrap() } else { 0 }..].to_owned();
        let covers = |item: &Item| match (item, wanted) {
            (Item::All, _) => true,
            (Item::Url(url), Item::Url(wanted)) => *url == own(wanted),
            (Item::Prefix(start), Item::Url(wanted) | Item::Prefix(wanted)) => own(wanted).starts_with(start),
            _ => item == wanted,
        };
        self.state().purged[since..].iter().any(|(item, was_soft)| (is_soft || !was_soft) && covers(item))
    }
}

fn takes_tag(api: &str, tag: &str) -> bool {
    let bytes_max = match api {
        "akamai" => 128,
        "cloudfront" => 256,
        _ => 1_024,
    };
    tag.len() <= bytes_max && (api == "fastly" || tag.bytes().all(|byte| byte.is_ascii_graphic()))
}

fn reply(status: u16, body: Value) -> Reply {
    Reply::new(status).body(body.to_string())
}

fn refuse_if(is_refused: bool, refusal: Reply) -> Result<(), Reply> {
    if is_refused { Err(refusal) } else { Ok(()) }
}

fn texts(request: &Received, field: &str) -> Vec<String> {
    let body: Value = serde_json::from_slice(&request.body).unwrap_or_default();
    serde_json::from_value(body[field].clone()).unwrap_or_default()
}

fn https(urls: &[String]) -> impl Iterator<Item = Item> {
    urls.iter().filter_map(|url| Some(Item::Url(url.strip_prefix("https://")?.to_owned())))
}

fn cloudflare(request: &Received, mood: Mood) -> Answer {
    let error = |status, code: u32| reply(status, json!({ "success": false, "errors": [{ "code": code }] }));
    refuse_if(mood == Mood::RefusingCredentials, error(400, 9106))?;
    refuse_if(mood == Mood::Throttling, error(429, 971))?;
    let [files, tags, prefixes] = ["files", "tags", "prefixes"].map(|field| texts(request, field));
    let counts = [files.len(), tags.len(), prefixes.len()];
    refuse_if(counts.iter().filter(|count| **count > 0).count() != 1, error(400, 1012))?;
    let is_wrong = counts.iter().any(|count| *count > 100)
        || tags.iter().any(|tag| !takes_tag("cloudflare", tag))
        || prefixes.iter().any(|prefix| prefix.contains('?') || prefix.matches('/').count() > 31);
    refuse_if(is_wrong, error(400, 1014))?;
    let items =
        https(&files).chain(tags.into_iter().map(Item::Tag)).chain(prefixes.into_iter().map(Item::Prefix));
    Ok((items.collect(), reply(200, json!({ "success": true, "errors": [], "result": { "id": "7" } }))))
}

fn fastly(request: &Received, mood: Mood) -> Answer {
    let error = |status| reply(status, json!({ "msg": "no" }));
    refuse_if(mood == Mood::RefusingCredentials, error(403))?;
    refuse_if(mood == Mood::Throttling, error(429))?;
    let ok = reply(200, json!({ "status": "ok" }));
    if let Some(url) = request.target.strip_prefix("/purge/") {
        refuse_if(mood == Mood::Narrow && url.starts_with(FOREIGN), error(403))?;
        return Ok((vec![Item::Url(url.to_owned())], ok));
    }
    if request.target == "/service/7/purge_all" {
        return refuse_if(mood == Mood::Narrow, error(403)).map(|()| (vec![Item::All], ok));
    }
    let keys = texts(request, "surrogate_keys");
    refuse_if(!(1..=256).contains(&keys.len()), error(400))?;
    let ids = keys.iter().map(|key| (key.clone(), json!("1-2-3"))).collect();
    Ok((keys.into_iter().map(Item::Tag).collect(), reply(200, Value::Object(ids))))
}

fn cloudfront(request: &Received, mood: Mood) -> Answer {
    let error = |status, code: &str| {
        Reply::new(status).body(format!("<ErrorResponse><Error><Code>{code}</Code></Error></ErrorResponse>"))
    };
    refuse_if(mood == Mood::RefusingCredentials, error(403, "InvalidClientTokenId"))?;
    refuse_if(mood == Mood::Throttling, error(400, "Throttling"))?;
    let batch = String::from_utf8_lossy(&request.body);
    let item = |text: &str| {
        let path = text.split_once("</Path>")?.0.replace("&apos;", "'").replace("&amp;", "&");
        if let Some(tag) = path.strip_prefix('#') {
            return takes_tag("cloudfront", tag).then(|| Item::Tag(tag.to_owned()));
        }
        // These are the characters that RFC 1738 calls safe or reserved, without the apostrophe.
        let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || b"$-_.+!*(),;/?:@=&%".contains(&byte);
        (path.starts_with('/') && path.len() <= 4_000 && path.bytes().all(is_safe)).then_some(())?;
        Some(path.strip_suffix('*').map_or(Item::Url(path.clone()), |start| Item::Prefix(start.to_owned())))
    };
    let items: Option<Vec<_>> = batch.split("<Path>").skip(1).map(item).collect();
    let items = items.ok_or_else(|| error(400, "InvalidArgument"))?;
    let wildcards = items.iter().filter(|item| matches!(item, Item::Prefix(_))).count();
    refuse_if(wildcards > 15 || items.len() > 3_000, error(400, "TooManyInvalidationsInProgress"))?;
    Ok((items, Reply::new(201).body(format!("<Invalidation><Id>I1</Id>{batch}</Invalidation>"))))
}

fn akamai(request: &Received, mood: Mood) -> Answer {
    let error = |status, title: &str| reply(status, json!({ "httpStatus": status, "title": title }));
    refuse_if(mood == Mood::RefusingCredentials, error(403, "Forbidden"))?;
    refuse_if(mood == Mood::Throttling, error(429, "Rate limit exceeded"))?;
    refuse_if(request.body.len() > 50_000, error(413, "Request entity too large"))?;
    let objects = texts(request, "objects");
    let items = if request.target.contains("/cpcode/") {
        refuse_if(mood == Mood::Narrow, error(403, "unauthorized cpcode"))?;
        vec![Item::All]
    } else if request.target.contains("/tag/") {
        refuse_if(objects.iter().any(|tag| !takes_tag("akamai", tag)), error(400, "invalid tag"))?;
        objects.into_iter().map(Item::Tag).collect()
    } else {
        let is_foreign = objects.iter().any(|url| url.contains(FOREIGN));
        refuse_if(mood == Mood::Narrow && is_foreign, error(403, "unauthorized arl"))?;
        https(&objects).collect()
    };
    Ok((items, reply(201, json!({ "httpStatus": 201, "purgeId": "1", "estimatedSeconds": 5 }))))
}
