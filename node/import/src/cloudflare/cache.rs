//! Cache rules, and what Cloudflare caches without any.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value, json};
use starling_rules::language::quote;

use super::{
    condition::{self, all, unless},
    headers::Edited,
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
    let needs_header = steps.iter().enumerate().filter_map(|(index, step)| {
        let mode = &step.rule.action_parameters.get("edge_ttl")?["mode"];
        (mode == "bypass_by_default").then(|| decisive(&step.when.wide, "edge_ttl", &steps[index + 1..]))
    });
    let when = unless("true", needs_header);
    for (statuses, lifetime) in LIFETIMES {
        step.add(&when, json!({ "default_ttl": seconds(lifetime), "ttl_statuses": statuses }));
    }
    step
}

pub(super) fn translate(steps: &mut [Step], edited: &Edited) {
    for index in 0..steps.len() {
        let [step, later @ ..] = &mut steps[index..] else { continue };
        step.attempt(|step| settings(step, later, edited), Step::leave_uncached);
    }
}

/// Where a rule is the last to set a setting.
fn decisive(when: &str, setting: &str, later: &[Step]) -> String {
    unless(
        when,
        later.iter().filter(|one| one.rule.action_parameters.contains_key(setting)).map(|one| &one.when.wide),
    )
}

fn settings(step: &mut Step, later: &[Step], edited: &Edited) -> Result<(), String> {
    if let Some(why) = edited.read_in(&step.when.wide) {
        let wide = step.when.wide.parse::<starling_rules::Condition>()?.relaxed(|fact| fact.is_of_visitor());
        step.when.wide = wide.text().to_owned();
        return Err(why);
    }
    let wide = step.when.known()?;
    let narrow = step.when.narrow.clone();
    for (setting, value) in step.parameters::<Map<String, Value>>("set_cache_settings")? {
        match &*setting {
            "cache" if read(value.clone())? => step.add(&narrow, json!({ "bypass": false })),
            "cache" => step.add(&wide, json!({ "bypass": true })),
            "edge_ttl" => edge_lifetime(step, &decisive(&narrow, &setting, later), read(value)?)?,
            "browser_ttl" => browser_lifetime(step, &decisive(&narrow, &setting, later), read(value)?)?,
            "cache_key" => key(step, &wide, later, read(value)?, edited)?,
            _ if TUNING.split(' ').any(|known| known == setting) => {
                step.note(Verdict::Differs, format!("`{setting}` is left out"))
            }
            _ => return Err(format!("the setting `{setting}` is not known")),
        }
    }
    Ok(())
}

fn edge_lifetime(step: &mut Step, when: &str, lifetime: Lifetime) -> Result<(), String> {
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
    for (statuses, ttl) in lines.into_iter().filter(|(statuses, _)| !statuses.is_empty()) {
        step.add(
            when,
            json!({ "ttl": seconds(ttl.max(0)), "ttl_statuses": statuses, "ignore_no_cache": ttl > 0 }),
        );
        if ttl > 0 {
            step.note(Verdict::Differs, "a response with `private`, `no-store` or a cookie is not stored");
        } else if ttl < 0 {
            let is_status =
                format!("http.response.code in {{{}..{}}}", statuses[0], statuses[statuses.len() - 1]);
            step.add(&all([when, &is_status]), json!({ "store": false }));
        }
    }
    Ok(())
}

fn browser_lifetime(step: &mut Step, when: &str, lifetime: Lifetime) -> Result<(), String> {
    match (&*lifetime.mode, lifetime.default) {
        ("override_origin", Some(ttl)) => {
            step.add(when, json!({ "browser_ttl": seconds(ttl) }));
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
fn key(step: &mut Step, when: &str, later: &[Step], key: Key, edited: &Edited) -> Result<(), String> {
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
        step.add(&decisive(&step.when.narrow, "cache_key", later), keys);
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
