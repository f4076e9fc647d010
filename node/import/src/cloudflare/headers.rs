//! Transforms of request and response headers.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::{Value, json};
use starling_rules::{
    Condition,
    facts::{Fact, Pairs},
    geo,
    language::Read,
};

use super::{
    condition::{self, Bounds},
    step::{Step, Verdict},
};
use crate::CheckDraft;

/// The names of the headers that rules edit.
#[derive(Default)]
pub(super) struct Edited(BTreeSet<String>);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Transform {
    headers: BTreeMap<String, Edit>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Edit {
    operation: String,
    value: Option<String>,
    expression: Option<String>,
}

/// An origin behind Cloudflare trusts these, so no client may set them.
pub(super) fn defaults(check_draft: CheckDraft) -> Step {
    let mut step = Step::implied("cloudflare-headers", "Cloudflare sends these to the origin.", check_draft);
    let edits = json!([
        { "set": "cf-connecting-ip", "expression": "ip.src" },
        { "set": "cf-ipcountry", "expression": format!("http.request.headers[\"{}\"][0]", geo::COUNTRY) },
        { "set": "cf-visitor", "expression": r#"if(ssl, "{\"scheme\":\"https\"}", "{\"scheme\":\"http\"}")"# },
        { "remove": "cf-access-authenticated-user-email" },
    ]);
    step.add("true", json!({ "request_headers": edits }));
    step
}

pub(super) fn of_requests(steps: &mut [Step]) -> Edited {
    let mut edited = Edited::default();
    for step in steps {
        let translate = |step: &mut Step| {
            let mut edits = Vec::new();
            for (name, edit) in step.parameters::<Transform>("rewrite")?.headers {
                let name = name.to_ascii_lowercase();
                // Cloudflare then sends the client's address alone, as a node always does.
                if name == "x-forwarded-for" && edit.operation == "remove" {
                    edited.0.insert(name);
                    continue;
                }
                let known = step.when.known().and_then(|_| edit.keys(&name));
                if let Err(why) = &known {
                    step.note(
                        Verdict::Closed,
                        format!("{why}; {name} is removed, so that no client can set it"),
                    );
                }
                edits.push(known.unwrap_or_else(|_| json!({ "remove": name })));
                edited.0.insert(name);
            }
            if !edits.is_empty() {
                step.add(&step.when.wide.clone(), json!({ "request_headers": edits }));
            }
            Ok(())
        };
        step.attempt(translate, Step::close);
    }
    edited
}

pub(super) fn of_responses(steps: &mut [Step], of_request: &Edited) {
    let mut edited = BTreeSet::new();
    for step in steps {
        let translate = |step: &mut Step| {
            let mut headers = Vec::from_iter(step.parameters::<Transform>("rewrite")?.headers);
            // An expression reads the response as it was before this phase.
            headers.sort_by_key(|(_, edit)| edit.expression.is_none());
            let Bounds { wide, narrow, .. } = step.when.clone();
            let mut edits = Vec::new();
            let mut removals = Vec::new();
            let mut stale = of_request.read_in(&wide);
            for (name, edit) in headers {
                let name = name.to_ascii_lowercase();
                if let Some(Ok(expression)) = edit.expression.as_deref().map(condition::value) {
                    let is_edited = |read: &Read<'_, Fact>| match read {
                        (Fact::Pairs(Pairs::ResponseHeaders, _), Some(key)) => edited.contains(*key),
                        (Fact::MediaType, _) => edited.contains(&b"content-type"[..]),
                        _ => false,
                    };
                    if expression.reads().iter().any(is_edited) {
                        step.note(
                            Verdict::Differs,
                            format!("{name} reads a header as an earlier edit has left it"),
                        );
                    }
                    stale = stale.or(of_request.read_by(&expression.reads()));
                }
                match edit.keys(&name) {
                    Ok(keys) if edit.operation == "remove" && wide != narrow => removals.push(keys),
                    Ok(keys) => edits.push(keys),
                    Err(why) => step.note(Verdict::Unsupported, format!("{why}; {name} is left as it is")),
                }
                edited.insert(name.into_bytes());
            }
            stale.into_iter().for_each(|why| step.note(Verdict::Differs, why));
            step.note_unknown(Verdict::Unsupported);
            for (when, edits) in
                [(narrow, edits), (wide, removals)].iter().filter(|(_, edits)| !edits.is_empty())
            {
                step.add(when, json!({ "response_headers": edits }));
            }
            Ok(())
        };
        // The header may be one that keeps the response private.
        step.attempt(translate, Step::close);
    }
}

impl Edit {
    fn keys(&self, name: &str) -> Result<Value, String> {
        let operation = self.operation.as_str();
        Ok(match (operation, &self.value, &self.expression) {
            ("remove", ..) => json!({ "remove": name }),
            ("set" | "add", _, Some(text)) if !text.is_empty() => {
                json!({ operation: name, "expression": condition::value(text)?.text() })
            }
            ("set" | "add", Some(value), _) => json!({ operation: name, "value": value }),
            _ => return Err(format!("the operation `{operation}` is not known, or lacks its value")),
        })
    }
}

impl Edited {
    /// Says so if a condition reads an edited header. Cloudflare's later phases see the edit, and Starling's rules do not.
    pub fn read_in(&self, condition: &str) -> Option<String> {
        self.read_by(&condition.parse::<Condition>().ok()?.reads())
    }

    pub fn read_by(&self, reads: &[Read<'_, Fact>]) -> Option<String> {
        let is_read = |name: &&String| {
            reads.iter().any(|read| match read {
                (Fact::Header(known), _) => known == name,
                (Fact::Languages, _) => *name == "accept-language",
                (Fact::Pairs(Pairs::Cookies, _), _) => *name == "cookie",
                (Fact::Pairs(Pairs::Headers, _), key) => key.is_none_or(|key| key == name.as_bytes()),
                _ => false,
            })
        };
        self.0
            .iter()
            .find(is_read)
            .map(|name| format!("it reads {name}, and Starling's rules do not see the edit of that header"))
    }
}
