//! Cache rules, and what Cloudflare caches without any.
//!
//! For each setting, the last rule that matches wins, at Cloudflare and in Starling. But no rule of Starling can take a setting
//! back, as `respect_origin` does. So a rule excludes the later ones that would leave some of its effect in place, and that can
//! match the same request. Excluding all later ones would make the service grow with the square of the rules.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value, json};
use starling_rules::{index::reads_ending, language::quote};

use super::{
    condition::{self, all, unless},
    headers::Edited,
    overlap::Outline,
    step::{Step, Verdict, read, seconds},
};
use crate::CheckDraft;

/// Without a rule, Cloudflare caches only these files and `/robots.txt`.
const EXTENSIONS: &str = "7z apk avi avif bin bmp bz2 class css csv dmg doc docx ejs eot eps exe flac gif gz ico iso jar jpeg jpg \
                          js mid midi mkv mp3 mp4 ogg otf pdf pict pls png ppt pptx ps rar svg svgz swf tar tif tiff ttf webm \
                          webp woff woff2 xls xlsx zip zst";
/// The lifetimes in seconds of responses that state none. No other status is cached by default.
const LIFETIMES: [(&[u16], u32); 3] = [(&[200, 206, 301], 7_200), (&[302, 303], 1_200), (&[404, 410], 180)];
/// These settings decide neither what is stored nor who gets it.
const TUNING: &str = "additional_cacheable_ports cache_reserve origin_cache_control origin_error_page_passthru read_timeout \
                      respect_strong_etags serve_stale";
/// The armor against cache deception refuses these types under other endings.
const PAGES: [(&str, &str); 3] =
    [("text/html", "html"), ("application/json", "json"), ("application/xml", "xml")];

/// What earlier rules have to know of a cache rule.
struct Rival {
    when: String,
    outline: Outline,
    /// Its rules apply to all requests that it may match.
    is_exact: bool,
    reads_ending: bool,
    settings: Map<String, Value>,
    /// The TTL that it gives each status.
    ttls: BTreeMap<u16, i64>,
}

/// A cache rule, and the later ones that may match the same request.
struct Contest<'a> {
    own: &'a Rival,
    later: Vec<&'a Rival>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Lifetime {
    mode: String,
    default: Option<u32>,
    #[serde(default)]
    status_code_ttl: Vec<OfStatus>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OfStatus {
    status_code: Option<u16>,
    status_code_range: Option<Range>,
    /// 0 is `no-cache`, and -1 `no-store`.
    value: i64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Range {
    from: Option<u16>,
    to: Option<u16>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Key {
    cache_by_device_type: bool,
    cache_deception_armor: bool,
    ignore_query_strings_order: bool,
    custom_key: CustomKey,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct CustomKey {
    query_string: BTreeMap<String, Value>,
    header: Names,
    cookie: Names,
    user: User,
    host: Host,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Names {
    include: Vec<String>,
    check_presence: Vec<String>,
    contains: BTreeMap<String, Value>,
    exclude_origin: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct User {
    device_type: bool,
    geo: bool,
    lang: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Host {
    resolved: bool,
}

/// The keys with which a service stores nothing that Cloudflare would not.
pub(super) fn service_keys() -> Value {
    json!({
        "key": { "headers": ["origin"] },
        "policy": { "heuristic_percent": 0, "read_surrogate_control": false, "store_set_cookie": "never" },
    })
}

/// What holds unless one of these cache rules says otherwise.
pub(super) fn defaults(steps: &[Step], check_draft: CheckDraft) -> Step {
    let mut step = Step::implied(
        "cloudflare-cache",
        "Without a cache rule, Cloudflare caches only static files.",
        check_draft,
    );
    let extensions = Vec::from_iter(EXTENSIONS.split(' ').map(quote)).join(" ");
    let is_static = format!(
        "http.request.uri.path.extension in {{{extensions}}} or http.request.uri.path eq \"/robots.txt\""
    );
    step.add(&condition::not(&is_static), json!({ "bypass": true }));
    let rivals: Vec<_> = steps.iter().map(Rival::of).collect();
    let has_no_default = |one: &Rival| one.mode("edge_ttl") == "bypass_by_default";
    let needs_header =
        rivals.iter().enumerate().filter(|(_, own)| has_no_default(own)).map(|(index, own)| {
            let needs_no_default = |later: &Rival| later.mode("edge_ttl") != "respect_origin";
            Contest::of(&rivals[index..]).decisive(&own.when, "edge_ttl", needs_no_default)
        });
    let when = unless("true", needs_header);
    for (statuses, lifetime) in LIFETIMES {
        step.add(&when, json!({ "default_ttl": seconds(lifetime), "ttl_statuses": statuses }));
    }
    step
}

pub(super) fn translate(steps: &mut [Step], edited: &Edited) {
    let rivals: Vec<_> = steps.iter().map(Rival::of).collect();
    for (index, step) in steps.iter_mut().enumerate() {
        step.attempt(|step| settings(step, &Contest::of(&rivals[index..]), edited), Step::leave_uncached);
    }
}

/// The report's line on what is cached.
pub(super) fn summary(steps: &[Step]) -> String {
    let caches = |step: &&Step| {
        step.verdict != Verdict::Uncached && step.rule.action_parameters.get("cache") == Some(&json!(true))
    };
    match steps.iter().filter(caches).count() {
        0 => "the service caches only static files, as Cloudflare does".to_owned(),
        count => format!("the service caches static files, and the requests of {count} of its cache rules"),
    }
}

impl Rival {
    fn of(step: &Step) -> Self {
        let settings = step.rule.action_parameters.clone();
        let lines = settings.get("edge_ttl").and_then(|value| read(value.clone()).and_then(edge_ttls).ok());
        let ttls = lines
            .into_iter()
            .flatten()
            .flat_map(|(statuses, ttl)| statuses.into_iter().map(move |status| (status, ttl)));
        Self {
            when: step.when.wide.clone(),
            outline: Outline::of(&step.when.wide),
            is_exact: step.when.wide == step.when.narrow,
            reads_ending: step.when.wide.parse().is_ok_and(|when| reads_ending(&when)),
            ttls: ttls.collect(),
            settings,
        }
    }

    fn mode(&self, setting: &str) -> &str {
        self.settings.get(setting).and_then(|value| value["mode"].as_str()).unwrap_or_default()
    }
}

impl<'a> Contest<'a> {
    /// The contest of the first of these rules.
    fn of(rivals: &'a [Rival]) -> Self {
        let own = &rivals[0];
        Self {
            own,
            later: rivals[1..].iter().filter(|later| !own.outline.excludes(&later.outline)).collect(),
        }
    }

    /// Where the rule's setting may apply. `replaces` says whether a later rule leaves nothing of it.
    fn decisive(&self, when: &str, setting: &str, replaces: impl Fn(&Rival) -> bool) -> String {
        let setting = self.later.iter().filter(|later| later.settings.contains_key(setting));
        unless(when, setting.filter(|later| !later.is_exact || !replaces(later)).map(|later| &later.when))
    }

    /// Where the rule's TTL for these statuses may apply.
    fn decisive_for(&self, when: &str, statuses: &[u16]) -> String {
        // The TTL of a rule on file endings spares pages for visitors with cookies, which must not get this rule's instead.
        // Excluding one such rule makes this one spare them too.
        let sparing = self
            .later
            .iter()
            .find(|later| later.reads_ending && !later.ttls.is_empty() && !self.own.reads_ending);
        self.decisive(when, "edge_ttl", |later| {
            sparing.is_none_or(|sparing| !std::ptr::eq(*sparing, later))
                && statuses.iter().all(|status| later.ttls.contains_key(status))
        })
    }
}

fn settings(step: &mut Step, contest: &Contest<'_>, edited: &Edited) -> Result<(), String> {
    if let Some(why) = edited.read_in(&step.when.wide) {
        let wide = step.when.wide.parse::<starling_rules::Condition>()?.relaxed(|fact| fact.is_of_visitor());
        step.when.wide = wide.text().to_owned();
        return Err(why);
    }
    let wide = step.when.known()?;
    let narrow = step.when.narrow.clone();
    for (setting, value) in step.parameters::<Map<String, Value>>("set_cache_settings")? {
        match &*setting {
            "cache" if read(value.clone())? => step.merge(&narrow, json!({ "bypass": false })),
            "cache" => step.add(&wide, json!({ "bypass": true })),
            "edge_ttl" => edge_lifetime(step, &narrow, contest, read(value)?)?,
            "browser_ttl" => {
                let replaces = |later: &Rival| {
                    later.mode(&setting) == contest.own.mode(&setting)
                        || later.mode(&setting).starts_with("bypass")
                };
                browser_lifetime(step, &contest.decisive(&narrow, &setting, replaces), read(value)?)?;
            }
            "cache_key" => key(step, &wide, contest, read(value)?, edited)?,
            _ if TUNING.split(' ').any(|known| known == setting) => {
                step.note(Verdict::Differs, format!("`{setting}` is left out"))
            }
            _ => return Err(format!("the setting `{setting}` is not known")),
        }
    }
    Ok(())
}

/// The statuses for which a rule sets each TTL. A later line wins.
fn edge_ttls(lifetime: Lifetime) -> Result<Vec<(Vec<u16>, i64)>, String> {
    let mut lines = match (&*lifetime.mode, lifetime.default) {
        ("override_origin", Some(ttl)) => {
            vec![(
                LIFETIMES.iter().flat_map(|(statuses, _)| statuses.iter().copied()).collect(),
                i64::from(ttl),
            )]
        }
        ("respect_origin" | "bypass_by_default", _) => Vec::new(),
        (mode, _) => return Err(format!("the mode `{mode}` of `edge_ttl` is not known, or lacks its time")),
    };
    for OfStatus { status_code, status_code_range, value } in lifetime.status_code_ttl {
        let Range { from, to } = status_code_range.unwrap_or(Range { from: status_code, to: status_code });
        lines.push((Vec::from_iter(from.unwrap_or(0).max(200)..=to.unwrap_or(599).min(599)), value));
    }
    lines.retain(|(statuses, _)| !statuses.is_empty());
    Ok(lines)
}

fn edge_lifetime(
    step: &mut Step,
    when: &str,
    contest: &Contest<'_>,
    lifetime: Lifetime,
) -> Result<(), String> {
    for (statuses, ttl) in edge_ttls(lifetime)? {
        step.merge(
            &contest.decisive_for(when, &statuses),
            json!({ "ttl": seconds(ttl.max(0)), "ttl_statuses": statuses, "ignore_no_cache": ttl > 0 }),
        );
        if ttl > 0 {
            step.note(Verdict::Differs, "a response with `private`, `no-store` or a cookie is not stored");
        } else if ttl < 0 {
            let is_status =
                format!("http.response.code in {{{}..{}}}", statuses[0], statuses[statuses.len() - 1]);
            let stores_none = |later: &Rival| {
                statuses.iter().all(|status| later.ttls.get(status).is_some_and(|ttl| *ttl < 0))
            };
            step.add(
                &all([contest.decisive(when, "edge_ttl", stores_none), is_status]),
                json!({ "store": false }),
            );
        }
    }
    Ok(())
}

fn browser_lifetime(step: &mut Step, when: &str, lifetime: Lifetime) -> Result<(), String> {
    match (&*lifetime.mode, lifetime.default) {
        ("override_origin", Some(ttl)) => {
            step.merge(when, json!({ "browser_ttl": seconds(ttl) }));
            step.note(
                Verdict::Differs,
                "errors and responses with `private` or `no-store` keep their Cache-Control",
            );
        }
        ("bypass" | "bypass_by_default", _) => {
            step.add(when, json!({ "response_headers": [{ "set": "cache-control", "value": "no-store" }] }));
        }
        ("respect_origin", _) => {}
        (mode, _) => {
            return Err(format!("the mode `{mode}` of `browser_ttl` is not known, or lacks its time"));
        }
    }
    Ok(())
}

/// A key may have more parts than Cloudflare's, and never fewer. So only the choice of parameters gives way to later rules.
fn key(step: &mut Step, when: &str, contest: &Contest<'_>, key: Key, edited: &Edited) -> Result<(), String> {
    let CustomKey { query_string, header, cookie, user, host } = key.custom_key;
    let mut parts = Vec::new();
    for (map, names, separator) in [("headers", &header, ","), ("cookies", &cookie, ";")] {
        let values = names.include.iter().chain(names.contains.keys());
        parts
            .extend(values.map(|name| format!("join(http.request.{map}[{}], \"{separator}\")", quote(name))));
        parts.extend(
            names.check_presence.iter().map(|name| format!("len(http.request.{map}[{}])", quote(name))),
        );
    }
    let by_device = key.cache_by_device_type || user.device_type;
    parts.extend(user.geo.then(|| "ip.src.country".to_owned()));
    parts.extend(user.lang.then(|| "http.request.headers[\"accept-language\"][0]".to_owned()));
    parts.extend(by_device.then(|| "http.user_agent".to_owned()));
    for (differs, note) in [
        (by_device, "the key has the whole User-Agent, and the origin gets no CF-Device-Type"),
        (user.lang || !header.contains.is_empty(), "the key has the whole value of a header"),
        (header.exclude_origin, "Origin stays in the key"),
        (host.resolved, "the client's host stays in the key"),
        (
            key.ignore_query_strings_order,
            "the order of parameters stays in the key, unless you set `key.sort_query`",
        ),
        (key.cache_deception_armor, "the armor refuses only HTML, JSON and XML under another ending"),
    ] {
        if differs {
            step.note(Verdict::Differs, note);
        }
    }
    for part in &parts {
        edited.read_by(&condition::value(part)?.reads()).map_or(Ok(()), Err)?;
    }
    if !parts.is_empty() {
        step.add(when, json!({ "key": parts }));
    }
    if let Some(keys) = parameters(&query_string)? {
        let own = json!(query_string);
        let is_same = |later: &Rival| later.settings["cache_key"]["custom_key"]["query_string"] == own;
        step.merge(&contest.decisive(&step.when.narrow, "cache_key", is_same), keys);
    }
    if key.cache_deception_armor {
        let is_disguised = PAGES.map(|(kind, ending)| {
            format!("http.response.content_type.media_type eq \"{kind}\" and not http.request.uri.path.extension in {{\"\" \"{ending}\"}}")
        });
        step.add(&all([when, &condition::any(is_disguised)]), json!({ "store": false }));
    }
    Ok(())
}

/// The keys that choose the parameters of the cache key, unless it has all. The API has had several spellings for them.
fn parameters(query: &BTreeMap<String, Value>) -> Result<Option<Value>, String> {
    let names = |value: &Value| match value {
        _ if value == "*" || value["all"] == true => Ok(vec!["*".to_owned()]),
        Value::Object(members) if members.keys().all(|key| key == "all" || key == "list") => {
            members.get("list").map_or(Ok(Vec::new()), |list| read(list.clone()))
        }
        other => read::<Vec<String>>(other.clone()),
    };
    let mut chosen = Vec::new();
    for (mode, value) in query {
        chosen.extend(Some((mode.as_str(), names(value)?)).filter(|(_, names)| !names.is_empty()));
    }
    match &chosen[..] {
        [] => Ok(None),
        [("include", names)] if names == &["*"] => Ok(None),
        [(_, names)] if names != &["*"] && names.iter().any(|name| name.ends_with('*')) => {
            Err("the name of a parameter ends with `*`".to_owned())
        }
        [("include", names)] => Ok(Some(json!({ "query_allow": names }))),
        [("exclude", names)] => Ok(Some(json!({ "query_deny": names }))),
        _ => Err("`query_string` must have either `include` or `exclude`".to_owned()),
    }
}
