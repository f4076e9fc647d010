//! Custom rules, rate limits, managed rules and configuration rules.

use std::collections::BTreeSet;

use http::Uri;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use starling_rules::{
    Condition,
    facts::Fact,
    language::{self, Subject, quote},
};

use super::{
    condition::{self, Bounds, all, any, conjuncts, not, unless},
    step::{Nothing, Step, Verdict, read, seconds},
};

/// The set of the firewall that stands in for Cloudflare's managed rules.
pub(super) const WAF_SET: &str = "crs";
const CHALLENGES: [&str; 3] = ["challenge", "js_challenge", "managed_challenge"];
/// The settings of configuration rules that turn on or off what Starling lacks, and that keeps nothing private.
const FEATURES: &str = "automatic_https_rewrites autominify bic content_converter disable_apps disable_pay_per_crawl \
                        disable_railgun disable_rum disable_zaraz email_obfuscation fonts mirage opportunistic_encryption polish \
                        redirects_for_ai_training request_body_buffering response_body_buffering rocket_loader sxg";

#[derive(Clone, Default)]
pub(super) struct Skips(Vec<Skipped>);

#[derive(Clone)]
struct Skipped {
    /// Rulesets, phases and products, each with the condition under which it is surely skipped.
    targets: Vec<(String, String)>,
    /// The requests that the rule may match.
    wide: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Skip {
    ruleset: Option<Current>,
    phase: Option<Current>,
    #[serde(default)]
    phases: Vec<String>,
    #[serde(default)]
    products: Vec<String>,
    #[serde(default)]
    rulesets: Vec<String>,
    rules: Option<Value>,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Current {
    Current,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Block {
    response: Option<Response>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Response {
    status_code: Option<u16>,
    content: Option<String>,
    content_type: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Limit {
    characteristics: Vec<String>,
    period: u32,
    requests_per_period: u32,
    #[serde(default)]
    mitigation_timeout: u32,
    #[serde(default)]
    counting_expression: String,
    #[serde(default)]
    requests_to_origin: bool,
}

/// A response of which only the status is known.
struct Status(u16);

impl Skips {
    fn add(&mut self, step: &mut Step, phase: &str) -> Result<(), String> {
        let Skip { ruleset, phase: whole, phases, products, rulesets, rules } = step.parameters("skip")?;
        if rules.is_some() {
            step.note(Verdict::Unsupported, "single rules are not skipped");
        }
        step.note_unknown(Verdict::Closed);
        let current =
            ruleset.and(step.rulesets.last().cloned()).into_iter().chain(whole.map(|_| phase.to_owned()));
        let named = rulesets.into_iter().map(|id| format!("custom/{id}"));
        let targets = current.chain(phases).chain(products).chain(named).map(|target| {
            // A rule that is skipped skips nothing, which matters only if the earlier one does not name this target.
            let earlier = self.0.iter().filter(|one| {
                one.targets.iter().any(|(known, _)| known == phase || step.rulesets.contains(known))
                    && one.targets.iter().all(|(known, _)| *known != target)
            });
            let when = unless(&step.when.narrow, earlier.map(|one| &one.wide));
            (target, when)
        });
        let targets = targets.collect();
        self.0.push(Skipped { targets, wide: step.when.wide.clone() });
        Ok(())
    }

    /// A condition of a step, where neither a ruleset around it nor this phase or product is skipped.
    fn apply(&self, when: &str, step: &Step, what: &str) -> String {
        let targets = self.0.iter().flat_map(|one| &one.targets);
        let skips = targets.filter(|(skipped, _)| skipped == what || step.rulesets.contains(skipped));
        unless(when, skips.map(|(_, when)| when).collect::<BTreeSet<_>>())
    }
}

/// Returns what the custom rules skip of later phases.
pub(super) fn custom(steps: &mut [Step]) -> Skips {
    const PHASE: &str = "http_request_firewall_custom";
    let mut skips = Skips::default();
    for step in steps {
        if step.rule.action == "skip" {
            step.attempt(
                |step| skips.add(step, PHASE),
                |step, why| step.note(Verdict::Closed, why + "; nothing is skipped"),
            );
            continue;
        }
        step.when.wide = skips.apply(&step.when.wide, step, PHASE);
        if step.rule.action == "log" {
            step.attempt(log, Step::leave_out)
        } else {
            step.attempt(guard, Step::close)
        }
    }
    skips.0.iter_mut().for_each(|one| one.targets.retain(|(what, _)| !what.contains('/')));
    skips
}

pub(super) fn refuses(action: &str) -> bool {
    action == "block" || CHALLENGES.contains(&action)
}

fn log(step: &mut Step) -> Result<(), String> {
    step.add(&step.when.known()?, json!({ "log_only": true }));
    Ok(())
}

fn guard(step: &mut Step) -> Result<(), String> {
    let when = step.when.wide.clone();
    if CHALLENGES.contains(&&*step.rule.action) {
        step.parameters::<Nothing>(&step.rule.action)?;
        step.note_unknown(Verdict::Closed);
        challenge(step, &when);
        return Ok(());
    }
    let keys = match step.parameters::<Block>("block")?.response {
        Some(Response { status_code, content, content_type }) => {
            let edits = content_type.map(|value| [json!({ "set": "content-type", "value": value })]);
            json!({ "respond": status_code.unwrap_or(403), "body": content, "response_headers": edits })
        }
        None => json!({ "respond": 403 }),
    };
    step.add(&step.when.known()?, keys);
    Ok(())
}

/// Starling challenges only navigations, and Cloudflare admits no other request without a pass.
fn challenge(step: &mut Step, when: &str) {
    step.add(&all([when, "not client.passed_challenge"]), json!({ "challenge": "always", "respond": 403 }));
    step.note(Verdict::Differs, "browsers get Starling's challenge, and other clients 403");
}

pub(super) fn limits(steps: &mut [Step], skips: &Skips) {
    for step in steps {
        let own = step.when.wide.clone();
        step.when.wide = skips.apply(&own, step, "http_ratelimit");
        let otherwise = if step.rule.action == "log" { Step::leave_out } else { Step::close };
        step.attempt(|step| limit(step, &own, skips), otherwise);
    }
}

fn limit(step: &mut Step, matching: &str, skips: &Skips) -> Result<(), String> {
    let limit: Limit = read(step.rule.others.remove("ratelimit").ok_or("it has no `ratelimit`")?)?;
    if matching == "false" {
        return Ok(());
    }
    let action = step.rule.action.clone();
    let is_challenge = CHALLENGES.contains(&&*action);
    let response =
        step.parameters::<Block>(if is_challenge || action == "log" { &action } else { "block" })?.response;
    let stricter = if action == "log" { Verdict::Differs } else { Verdict::Closed };
    if is_challenge {
        step.note(Verdict::Differs, "a client over the limit gets 429 instead of a challenge");
    }
    if response.as_ref().is_some_and(|response| response.content.is_some()) {
        step.note(Verdict::Differs, "a client over the limit gets Starling's error page");
    }
    let mut by = Vec::new();
    for characteristic in limit.characteristics.iter().filter(|one| *one != "cf.colo.id") {
        let joined = || condition::value(&format!("join({characteristic}, \",\")"));
        match condition::value(characteristic).or_else(|why| joined().map_err(|_| why)) {
            Ok(expression) => by.push(expression.text().to_owned()),
            Err(_) if characteristic == "cf.unique_visitor_id" => {
                step.note(Verdict::Differs, "the visitors behind one address count together");
                by.push("ip.src".to_owned());
            }
            Err(why) => step.note(stricter, why + "; requests that differ only in it count together"),
        }
    }
    step.note_unknown(stricter);
    let mut when = matching.to_owned();
    let mut statuses = None;
    if !limit.counting_expression.trim().is_empty() {
        let bounds = Bounds::of_refusal(&limit.counting_expression);
        step.when.undetected.extend(&bounds.undetected);
        if bounds.wide == "false" {
            return Ok(());
        }
        let counted;
        (counted, statuses) = split_statuses(&bounds.wide)?;
        let parts = |text: &str| BTreeSet::from_iter(conjuncts(text));
        if parts(&counted) != parts(matching) || !bounds.unknown.is_empty() {
            step.note(
                stricter,
                "it counts other requests than it refuses, and the result counts and refuses both",
            );
            when = Bounds { wide: any([&when, &counted]), ..bounds }.of_request().wide;
        }
    }
    let keys = json!({
        "requests": limit.requests_per_period,
        "per": seconds(limit.period),
        "by": by,
        "statuses": statuses,
        "count": limit.requests_to_origin.then_some("misses"),
        "penalty": (limit.mitigation_timeout > 0).then(|| seconds(limit.mitigation_timeout)),
        "status": response.and_then(|response| response.status_code),
    });
    step.add(
        &skips.apply(&when, step, "http_ratelimit"),
        json!({ "limit": keys, "log_only": (action == "log").then_some(true) }),
    );
    Ok(())
}

/// Separates the statuses that a condition asks for from the rest of it.
fn split_statuses(condition: &str) -> Result<(String, Option<Vec<u16>>), String> {
    let parts =
        conjuncts(condition).into_iter().map(|part| part.parse()).collect::<Result<Vec<Condition>, _>>()?;
    let (of_status, rest): (Vec<_>, Vec<_>) = parts.iter().partition(|part| {
        let fields = &part.uses().fields;
        !fields.is_empty() && part.uses().lists.is_empty() && fields.iter().all(|fact| *fact == Fact::Status)
    });
    let statuses = (200..=599).filter(|status| of_status.iter().all(|part| part.holds(&Status(*status))));
    Ok((all(rest.iter().map(|part| part.text())), (!of_status.is_empty()).then(|| statuses.collect())))
}

impl Subject<Fact> for Status {
    fn value(&self, _: Fact) -> language::Value<'_> {
        language::Value::Number(self.0.into())
    }
}

/// Returns whether the service needs a firewall. It inspects the requests for which any managed ruleset runs.
pub(super) fn managed(steps: &mut [Step], of_custom: &Skips) -> bool {
    const PHASE: &str = "http_request_firewall_managed";
    let mut skips = of_custom.clone();
    let mut inspected = Vec::new();
    for step in steps.iter_mut() {
        match (&*step.rule.action, step.rule.action_parameters.get("id").and_then(Value::as_str)) {
            ("skip", _) => step.attempt(|step| skips.add(step, PHASE), Step::leave_out),
            ("execute", Some(id)) => {
                step.rulesets.push(format!("custom/{id}"));
                inspected.push(skips.apply(&step.when.wide, step, PHASE));
                step.note_unknown(Verdict::Differs);
                step.note(Verdict::Differs, "the Core Rule Set blocks in its place, without overrides");
            }
            (action, _) => step.close(format!("the action `{action}` is not known in this phase")),
        }
    }
    if !inspected.is_empty()
        && let Some(last) = steps.last_mut()
    {
        last.add(&not(&any(&inspected)), json!({ "waf": "off" }));
    }
    !inspected.is_empty()
}

/// For each setting, the last rule that matches wins.
pub(super) fn settings(steps: &mut [Step], skips: &Skips, zone: &str, origin: &Uri) {
    for index in 0..steps.len() {
        let [step, later @ ..] = &mut steps[index..] else { continue };
        let translate = |step: &mut Step| {
            for (key, value) in step.parameters::<Map<String, Value>>("set_config")? {
                let overriding = later.iter().filter(|one| one.rule.action_parameters.contains_key(&key));
                let when = unless(&step.when.wide, overriding.map(|one| &one.when.narrow));
                match (&*key, value.as_str().ok_or(value.as_bool())) {
                    ("security_level", Ok("under_attack")) => {
                        step.note_unknown(Verdict::Closed);
                        challenge(step, &skips.apply(&when, step, "securityLevel"));
                    }
                    ("hotlink_protection", Err(Some(true))) => {
                        step.note_unknown(Verdict::Closed);
                        step.add(
                            &all([skips.apply(&when, step, "hot"), is_hotlink(zone)]),
                            json!({ "respond": 403 }),
                        );
                    }
                    // The other levels compare the threat score, which is always 0.
                    ("security_level", Ok("off" | "essentially_off" | "low" | "medium" | "high"))
                    | ("hotlink_protection" | "server_side_excludes", Err(Some(false))) => {}
                    ("ssl", Ok("strict" | "origin_pull")) if origin.scheme_str() == Some("https") => {}
                    ("ssl", Ok("flexible")) if origin.scheme_str() == Some("http") => {}
                    ("ssl", Ok(mode)) if origin.scheme_str() == Some("https") || mode == "off" => {
                        step.note(
                            Verdict::Unsupported,
                            format!("`ssl` is {mode}, and the node connects as --origin says"),
                        );
                    }
                    ("ssl", _) => {
                        return Err("it asks for TLS to the origin, and --origin has none".to_owned());
                    }
                    _ if FEATURES.split(' ').any(|known| known == key) => {
                        let is_off = value == "off" || value == key.starts_with("disable_");
                        if !is_off {
                            step.note(Verdict::Unsupported, format!("`{key}` is left out"));
                        }
                    }
                    _ => return Err(format!("the setting `{key}` is not known with the value {value}")),
                }
            }
            Ok(())
        };
        step.attempt(translate, Step::close);
    }
}

fn is_hotlink(zone: &str) -> String {
    all([
        r#"http.request.uri.path.extension in {"gif" "ico" "jpg" "jpeg" "png"}"#,
        r#"not http.request.uri.path contains "/hotlink-ok/" and http.referer ne """#,
        &format!("not lower(http.referer) contains {}", quote(zone)),
    ])
}
