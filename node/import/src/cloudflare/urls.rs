//! Single redirects, bulk redirects and URL rewrites.

use anyhow::Result;
use serde::Deserialize;
use serde_json::{Value, json};
use starling_proto::cache::{key, path};
use starling_rules::{
    language::quote,
    redirects::{self, Options},
};

use super::{
    condition::{self, Bounds, all, any, conjuncts, with_fields},
    export::Export,
    step::{Step, Verdict},
};
use crate::lists::RedirectLists;

const PATH: &str = "http.request.uri.path";
/// The request's query with its `?`, if it has one.
const QUERY: &str = r#"if(http.request.uri.query eq "", "", concat("?", http.request.uri.query))"#;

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

/// An item of a list of redirects.
struct Listed<'a> {
    source: &'a str,
    target: &'a str,
    status: u16,
    options: Options,
    unknown_key: Option<&'a str>,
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
        Text::Value(url) => fixed_target(&url, preserve_query_string),
        Text::Expression(text) if preserve_query_string => {
            let expression = condition::value(&text)?;
            let text = expression.text();
            if text.replace("r#", "").replace("\"#", "").contains('#') {
                step.note(Verdict::Differs, "the query follows a fragment of the target");
            }
            // The request's query replaces that of the target.
            if text.contains('?') || expression.uses().fields.iter().any(|fact| fact.has_query()) {
                format!("concat(regex_group({text}, \"^[^?]*\", 0), {QUERY})")
            } else {
                format!("concat({text}, {QUERY})")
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

/// Each rule gets a list with the redirects for this zone.
pub(super) fn bulk_redirects(
    steps: &mut [Step],
    export: &Export,
    zone: &str,
    lists: &mut RedirectLists,
) -> Result<()> {
    for step in steps {
        let name = step.rule.action_parameters.get("from_list").and_then(|list| list["name"].as_str());
        let items = name.map(|name| export.items(name)).transpose()?.unwrap_or_default();
        // `redirect_list` makes this look-up itself.
        let lookup = ["full_uri", "in", &format!("${}", name.unwrap_or_default())].join(" ");
        let is_lookup = |part: &String| {
            Vec::from_iter(part.split_whitespace())
                .join(" ")
                .trim_start_matches("raw.")
                .strip_prefix("http.request.")
                == Some(&lookup)
        };
        step.when = Bounds::of(&all(conjuncts(&step.rule.expression).iter().filter(|part| !is_lookup(part))));
        step.attempt(|step| bulk_redirect(step, items, zone, lists), Step::close);
    }
    Ok(())
}

fn bulk_redirect(
    step: &mut Step,
    items: &[Value],
    zone: &str,
    lists: &mut RedirectLists,
) -> Result<(), String> {
    let raw = match step.parameters("redirect")? {
        Redirect::FromList { key, .. } if key == "http.request.full_uri" => false,
        Redirect::FromList { key, .. } if key == "raw.http.request.full_uri" => true,
        Redirect::FromList { name, key } => return Err(format!("the list {name} is searched for `{key}`")),
        Redirect::FromValue { .. } => return Err("`from_value` belongs to single redirects".to_owned()),
    };
    let when = step.when.wide.clone();
    let mut redirects = Vec::new();
    let mut refused = Vec::new();
    for item in items {
        let one =
            Listed::read(&item["redirect"]).ok_or_else(|| format!("this item is no redirect: {item}"))?;
        let (scheme, host, path) = one.source_parts();
        // An account's list may serve other zones too.
        if !(is_within(&host, zone) || (one.options.include_subdomains && is_within(zone, &host))) {
            continue;
        }
        if let Some(key) = one.unknown_key {
            step.note(Verdict::Closed, format!("the redirects with the unknown key `{key}` get 403"));
            step.add(&all([&one.condition(), &when]), json!({ "respond": 403 }));
            continue;
        }
        let source = [scheme, &host, path].concat();
        match redirects::Redirect::new(&source, one.target, one.status, Options { raw, ..one.options }) {
            Ok(redirect) => redirects.push(redirect),
            Err(why) => refused.push(format!("{source} ({why})")),
        }
    }

    step.note(
        Verdict::Translated,
        format!("{} of the list's {} redirects are for this zone", redirects.len(), items.len()),
    );
    if let Some(first) = refused.first() {
        step.note(Verdict::Unsupported, format!("{} more are left out, such as {first}", refused.len()));
    }
    step.note_unknown(Verdict::Closed);
    if !redirects.is_empty() {
        step.add(&when, json!({ "redirect_list": lists.add(zone, redirects.iter()) }));
    }
    Ok(())
}

impl<'a> Listed<'a> {
    fn read(item: &'a Value) -> Option<Self> {
        let options = Options { preserve_path_suffix: true, ..Options::default() };
        let mut one = Self { source: "", target: "", status: 301, options, unknown_key: None };
        for (key, value) in item.as_object()? {
            match key.as_str() {
                "source_url" => one.source = value.as_str()?,
                "target_url" => one.target = value.as_str()?,
                "status_code" => one.status = value.as_u64()?.try_into().ok()?,
                "include_subdomains" => one.options.include_subdomains = value.as_bool()?,
                "subpath_matching" => one.options.subpath_matching = value.as_bool()?,
                "preserve_query_string" => one.options.preserve_query_string = value.as_bool()?,
                "preserve_path_suffix" => one.options.preserve_path_suffix = value.as_bool()?,
                other => one.unknown_key = Some(other),
            }
        }
        one.options.preserve_path_suffix &= one.options.subpath_matching;
        (!one.source.is_empty() && !one.target.is_empty()).then_some(one)
    }

    /// The scheme with its `://` if there is one, the host and the path.
    fn source_parts(&self) -> (&'a str, String, &'a str) {
        let has = |scheme: &&str| {
            self.source.get(..scheme.len()).is_some_and(|start| start.eq_ignore_ascii_case(scheme))
        };
        let scheme = ["https://", "http://"].into_iter().find(has).unwrap_or_default();
        let rest = &self.source[scheme.len()..];
        let (host, path) = rest.find('/').map_or((rest, "/"), |at| rest.split_at(at));
        (scheme, host.to_ascii_lowercase(), path)
    }

    /// The requests that it may match.
    fn condition(&self) -> String {
        let (_, host, path) = self.source_parts();
        let path = path::normalised(&key::encode(path));
        let mut hosts = vec![format!("http.host eq {}", quote(&host))];
        if self.options.include_subdomains {
            hosts.push(format!("ends_with(http.host, {})", quote(&format!(".{host}"))));
        }
        let mut paths = vec![format!("{PATH} eq {}", quote(&path))];
        if self.options.subpath_matching {
            paths
                .push(format!("starts_with({PATH}, {})", quote(&format!("{}/", path.trim_end_matches('/')))));
        }
        all([any(hosts), any(paths)])
    }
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

/// A fixed URL as an expression. A query that is preserved replaces its own.
fn fixed_target(url: &str, preserves_query: bool) -> String {
    let (url, fragment) = url.split_at(url.find('#').unwrap_or(url.len()));
    let (url, own) = url.split_at(url.find('?').unwrap_or(url.len()));
    // A rule takes two slashes at the start of its target for a path.
    let scheme = if url.starts_with("//") { r#"http.request.scheme, ":""# } else { r#""""# };
    let mut parts = vec![
        scheme.to_owned(),
        quote(url),
        if preserves_query { QUERY.to_owned() } else { quote(own) },
        quote(fragment),
    ];
    parts.retain(|part| part != "\"\"");
    if parts.len() == 1 { parts.remove(0) } else { format!("concat({})", parts.join(", ")) }
}

fn is_within(host: &str, domain: &str) -> bool {
    host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}
