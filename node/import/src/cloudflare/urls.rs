//! Single redirects, bulk redirects and URL rewrites.

use std::cmp::Reverse;

use anyhow::Result;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use starling_proto::cache::{key, path};
use starling_rules::language::quote;

use super::{
    condition::{self, Bounds, all, any, conjuncts, with_fields},
    export::Export,
    step::{Step, Verdict, read},
};

const PATH: &str = "http.request.uri.path";

/// Fixed text, or an expression.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Text {
    Value(String),
    Expression(String),
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Redirect {
    FromValue {
        target_url: Text,
        status_code: Option<u16>,
        #[serde(default)]
        preserve_query_string: bool,
    },
    FromList {
        name: String,
        key: String,
    },
}

#[derive(Deserialize)]
struct Listed {
    source_url: String,
    target_url: String,
    status_code: Option<u16>,
    #[serde(default)]
    include_subdomains: bool,
    #[serde(default)]
    subpath_matching: bool,
    #[serde(default)]
    preserve_query_string: bool,
    preserve_path_suffix: Option<bool>,
    #[serde(flatten)]
    others: Map<String, Value>,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Rewrite {
    Uri { path: Option<Text>, query: Option<Text> },
}

pub(super) fn redirects(steps: &mut [Step]) {
    steps.iter_mut().for_each(|step| step.attempt(redirect, Step::close));
}

fn redirect(step: &mut Step) -> Result<(), String> {
    let Redirect::FromValue { target_url, status_code, preserve_query_string } =
        step.parameters("redirect")?
    else {
        return Err("`from_list` belongs to bulk redirects".to_owned());
    };
    let target = match target_url {
        Text::Value(url) => fixed_target(&url, preserve_query_string.then_some(""), quote),
        Text::Expression(text) if preserve_query_string => {
            let expression = condition::value(&text)?;
            let text = expression.text();
            if text.replace("r#", "").replace("\"#", "").contains('#') {
                step.note(Verdict::Differs, "the query follows a fragment of the target");
            }
            // The request's query replaces that of the target.
            if text.contains('?') || expression.uses().fields.iter().any(|fact| fact.has_query()) {
                format!("concat(regex_group({text}, \"^[^?]*\", 0), {})", query(""))
            } else {
                format!("concat({text}, {})", query(""))
            }
        }
        text => text.expression()?,
    };
    step.add(
        &step.when.known()?,
        json!({ "redirect": target, "redirect_status": status_code.unwrap_or(301) }),
    );
    Ok(())
}

/// Each redirect of a list becomes a rule, the most specific first.
pub(super) fn bulk_redirects(steps: &mut [Step], export: &Export, zone: &str) -> Result<()> {
    for step in steps {
        let name = step.rule.action_parameters.get("from_list").and_then(|list| list["name"].as_str());
        let items = name.map(|name| export.items(name)).transpose()?.unwrap_or_default();
        // The rules of the list say themselves which URLs it has.
        let lookup = ["full_uri", "in", &format!("${}", name.unwrap_or_default())].join(" ");
        let is_lookup = |part: &String| {
            Vec::from_iter(part.split_whitespace())
                .join(" ")
                .trim_start_matches("raw.")
                .strip_prefix("http.request.")
                == Some(&lookup)
        };
        step.when = Bounds::of(&all(conjuncts(&step.rule.expression).iter().filter(|part| !is_lookup(part))));
        step.attempt(|step| bulk_redirect(step, items, zone), Step::close);
    }
    Ok(())
}

fn bulk_redirect(step: &mut Step, items: &[Value], zone: &str) -> Result<(), String> {
    let raw = match step.parameters("redirect")? {
        Redirect::FromList { key, .. } if key == "http.request.full_uri" => "",
        Redirect::FromList { key, .. } if key == "raw.http.request.full_uri" => "raw.",
        Redirect::FromList { name, key } => return Err(format!("the list {name} is searched for `{key}`")),
        Redirect::FromValue { .. } => return Err("`from_value` belongs to single redirects".to_owned()),
    };
    let mut rules = Vec::new();
    let field = format!("{raw}{PATH}");
    for item in items {
        let one: Listed = read(item["redirect"].clone())?;
        let (scheme, rest) = match one.source_url.split_once("://") {
            Some((scheme, rest)) if !scheme.contains('/') => (scheme.to_ascii_lowercase(), rest),
            _ => (String::new(), &*one.source_url),
        };
        let (host, path) = rest.find('/').map_or((rest, "/"), |at| rest.split_at(at));
        let host = host.to_ascii_lowercase();
        let path = key::encode(path);
        // An account's list may serve other zones too.
        if !(is_within(&host, zone) || (one.include_subdomains && is_within(zone, &host))) {
            continue;
        }
        let path = if raw.is_empty() { path::normalised(&path) } else { path.into_owned() };
        let is_path = format!("{field} eq {}", quote(&path));
        let folder = path.trim_end_matches('/');
        let subdomains = format!("ends_with(http.host, {})", quote(&format!(".{host}")));
        let subpaths = format!("starts_with({field}, {})", quote(&format!("{folder}/")));
        let when = all([
            any([format!("http.host eq {}", quote(&host))]
                .into_iter()
                .chain(one.include_subdomains.then_some(subdomains))),
            any([is_path.clone()].into_iter().chain(one.subpath_matching.then_some(subpaths))),
            if scheme.is_empty() {
                "true".to_owned()
            } else {
                format!("http.request.scheme eq {}", quote(&scheme))
            },
        ]);
        let target = fixed_target(&one.target_url, one.preserve_query_string.then_some(raw), |url| {
            let longer =
                format!("concat({}, substring({field}, {}))", quote(url.trim_end_matches('/')), folder.len());
            if one.subpath_matching && one.preserve_path_suffix != Some(false) {
                format!("if({is_path}, {}, {longer})", quote(url))
            } else {
                quote(url)
            }
        });
        let rank = (
            Reverse(path.len()),
            one.include_subdomains,
            Reverse(host.len()),
            scheme.is_empty(),
            one.subpath_matching,
        );
        let keys = match one.others.keys().next() {
            None => json!({ "redirect": target, "redirect_status": one.status_code.unwrap_or(301) }),
            Some(key) => {
                step.note(Verdict::Closed, format!("the redirects with the unknown key `{key}` get 403"));
                json!({ "respond": 403 })
            }
        };
        rules.push((rank, when, keys));
    }
    rules.sort_by_key(|(rank, ..)| *rank);
    step.note(
        Verdict::Translated,
        format!("{} of the list's {} redirects are for this zone", rules.len(), items.len()),
    );
    step.note_unknown(Verdict::Closed);
    for (_, when, keys) in rules {
        step.add(&all([&when, &step.when.wide]), keys);
    }
    Ok(())
}

/// All rewrites read the URL as it came, and the last change of its path and of its query wins. Later phases see only the result.
pub(super) fn rewrites(steps: &mut [Step]) {
    for (index, step) in steps.iter_mut().enumerate() {
        let as_it_came =
            |text: &str| with_fields(text, |field| if index > 0 { unrewritten(field) } else { None });
        step.when.wide = as_it_came(&step.when.wide);
        let translate = |step: &mut Step| {
            let Rewrite::Uri { path, query } = step.parameters("rewrite")?;
            let [path, query] =
                [path, query].map(|part| part.map(|part| part.expression().map(|text| as_it_came(&text))));
            let path = path.transpose()?.unwrap_or_else(|| PATH.to_owned());
            let target = match query.transpose()? {
                Some(query) => format!("concat({path}, \"?\", {query})"),
                None => path,
            };
            step.add(&step.when.known()?, json!({ "rewrite": target, "every_name": false }));
            Ok(())
        };
        step.attempt(translate, Step::close);
    }
}

/// The value of a field before all rewrites.
fn unrewritten(field: &str) -> Option<String> {
    Some(match field.strip_prefix("http.request.")? {
        "uri" | "uri.path" => format!("normalize_uri(raw.{field})"),
        "full_uri" => {
            r#"concat(http.request.scheme, "://", http.request.headers["host"][0], normalize_uri(raw.http.request.uri))"#.to_owned()
        }
        "uri.path.extension" => format!(r#"lower(regex_group(normalize_uri(raw.{PATH}), r"[^/]\.([^./]*)$", 1))"#),
        other if other.starts_with("uri.") => format!("raw.{field}"),
        _ => return None,
    })
}

impl Text {
    fn expression(self) -> Result<String, String> {
        match self {
            Self::Value(text) => Ok(quote(&text)),
            Self::Expression(text) => Ok(condition::value(&text)?.text().to_owned()),
        }
    }
}

/// A fixed URL as an expression. `start` writes what precedes its query. `preserved` is the prefix of the field that replaces
/// that query.
fn fixed_target(url: &str, preserved: Option<&str>, start: impl FnOnce(&str) -> String) -> String {
    let (url, fragment) = url.split_at(url.find('#').unwrap_or(url.len()));
    let (url, own) = url.split_at(url.find('?').unwrap_or(url.len()));
    // A rule takes two slashes at the start of its target for a path.
    let scheme = if url.starts_with("//") { r#"http.request.scheme, ":""# } else { r#""""# };
    let mut parts =
        vec![scheme.to_owned(), start(url), preserved.map_or_else(|| quote(own), query), quote(fragment)];
    parts.retain(|part| part != "\"\"");
    if parts.len() == 1 { parts.remove(0) } else { format!("concat({})", parts.join(", ")) }
}

/// The request's query with its `?`, if it has one.
fn query(raw: &str) -> String {
    format!(r#"if({raw}http.request.uri.query eq "", "", concat("?", {raw}http.request.uri.query))"#)
}

fn is_within(host: &str, domain: &str) -> bool {
    host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}
