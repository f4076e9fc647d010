//! One rule of Cloudflare, and what became of it.

use std::fmt;

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{condition::Bounds, export::Rule};
use crate::CheckDraft;

/// The keys of a rule that do not change what it does.
const DESCRIPTIVE: [&str; 7] = ["categories", "id", "last_updated", "logging", "position", "ref", "version"];

pub(super) struct Step {
    pub name: String,
    pub rule: Rule,
    pub when: Bounds,
    /// The rulesets that it lies in, the entry point first. What Cloudflare does without a rule has none.
    pub rulesets: Vec<String>,
    pub verdict: Verdict,
    notes: Vec<String>,
    /// The conditions and the keys of the rules that stand for it.
    rules: Vec<(String, Value)>,
    check_draft: CheckDraft,
}

/// The worst that was found counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Translated,
    Differs,
    /// It is left out, in whole or in part, and that opens nothing.
    Unsupported,
    Uncached,
    Closed,
}

impl Step {
    pub fn new(
        name: String,
        rule: Rule,
        when: Bounds,
        rulesets: Vec<String>,
        check_draft: CheckDraft,
    ) -> Self {
        Self {
            name,
            rule,
            when,
            rulesets,
            verdict: Verdict::Translated,
            notes: Vec::new(),
            rules: Vec::new(),
            check_draft,
        }
    }

    /// Stands for what Cloudflare does without a rule.
    pub fn implied(name: &str, description: &str, check_draft: CheckDraft) -> Self {
        let rule = Rule { description: description.to_owned(), ..Rule::default() };
        Self::new(name.to_owned(), rule, Bounds::default(), Vec::new(), check_draft)
    }

    /// The parameters of its action, which must be this one.
    pub fn parameters<T: DeserializeOwned>(&self, action: &str) -> Result<T, String> {
        if self.rule.action != action {
            return Err(format!("the action `{}` is not known in this phase", self.rule.action));
        }
        if let Some(key) = self.rule.others.keys().find(|key| !DESCRIPTIVE.contains(&key.as_str())) {
            return Err(format!("the key `{key}` is not known"));
        }
        read(self.rule.action_parameters.clone().into())
    }

    pub fn add(&mut self, when: &str, keys: Value) {
        if when != "false" {
            self.rules.push((when.to_owned(), keys));
        }
    }

    /// Adds keys to its last rule if that has this condition and none of them. Their order must not matter.
    pub fn merge(&mut self, when: &str, mut keys: Value) {
        match (self.rules.last_mut(), &mut keys) {
            (Some((known_when, Value::Object(known))), Value::Object(new))
                if known_when == when && new.keys().all(|key| !known.contains_key(key)) =>
            {
                known.append(new)
            }
            _ => self.add(when, keys),
        }
    }

    /// Whether one of its rules has this key.
    pub fn has_key(&self, key: &str) -> bool {
        self.rules.iter().any(|(_, keys)| keys.get(key).is_some())
    }

    pub fn note(&mut self, verdict: Verdict, note: impl Into<String>) {
        let note = note.into();
        self.verdict = self.verdict.max(verdict);
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    /// Notes the comparisons that cannot be made, for a rule that has taken a bound.
    pub fn note_unknown(&mut self, verdict: Verdict) {
        if let Err(why) = self.when.known() {
            self.note(verdict, why);
        }
    }

    /// Runs a translation and checks its rules. If either fails, it leaves none, and `otherwise` gets the reason.
    pub fn attempt(
        &mut self,
        translate: impl FnOnce(&mut Self) -> Result<(), String>,
        otherwise: fn(&mut Self, String),
    ) {
        let check = |step: &Self| {
            let draft = format!("hosts = ['*']\norigins = ['http://origin']\n{}", step.tables("rules"));
            let checked = (step.check_draft)("the rule", &draft);
            checked.map_err(|error| error.to_string().lines().next().unwrap_or_default().to_owned())
        };
        if let Err(why) = translate(self).and_then(|()| check(self)) {
            (self.rules, self.notes) = (Vec::new(), Vec::new());
            otherwise(self, why);
        }
        self.when.doubts.clone().into_iter().for_each(|doubt| self.note(Verdict::Differs, doubt));
        for note in self.when.undetected.clone() {
            self.note(Verdict::Unsupported, note);
        }
    }

    pub fn close(&mut self, why: String) {
        let when = self.when.wide.clone();
        self.add(&when, json!({ "respond": 403 }));
        self.note(Verdict::Closed, why);
        self.note(Verdict::Closed, format!("{} get 403", requests(&when)));
    }

    pub fn leave_uncached(&mut self, why: String) {
        let when = self.when.wide.clone();
        self.add(&when, json!({ "bypass": true }));
        self.note(Verdict::Uncached, why);
        self.note(Verdict::Uncached, format!("{} bypass the cache", requests(&when)));
    }

    pub fn leave_out(&mut self, why: String) {
        self.note(Verdict::Unsupported, why);
    }

    /// Its rules, below the report as a comment.
    pub fn toml(&self) -> String {
        if self.rules.is_empty() {
            String::new()
        } else {
            format!("\n# {self}{}", self.tables("services.rules"))
        }
    }

    fn tables(&self, header: &str) -> String {
        let name = |number| if number == 1 { self.name.clone() } else { format!("{}.{number}", self.name) };
        self.rules
            .iter()
            .zip(1..)
            .map(|((when, keys), number)| table(header, &name(number), Some(when), keys))
            .collect()
    }
}

/// Always one line, whatever the export holds.
impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, rule: Rule { description, .. }, verdict, notes, .. } = self;
        let line = if self.rulesets.is_empty() {
            description.clone()
        } else if notes.is_empty() {
            format!("{name} {description:?}: {verdict}")
        } else {
            format!("{name} {description:?}: {verdict}: {}", notes.join("; "))
        };
        f.write_str(&line.replace(char::is_control, " "))
    }
}

impl Verdict {
    pub const ALL: [Self; 5] =
        [Self::Translated, Self::Differs, Self::Unsupported, Self::Uncached, Self::Closed];
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(["translated", "different", "unsupported", "uncached", "closed"][*self as usize])
    }
}

/// An object without keys.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Nothing {}

pub(super) fn read<T: DeserializeOwned>(value: Value) -> Result<T, String> {
    let reason = |error: serde_json::Error| {
        error.to_string().split(", expected").next().unwrap_or_default().to_owned()
    };
    serde_json::from_value(value)
        .map_err(|error| format!("its parameters are not understood: {}", reason(error)))
}

/// A member of an array of tables. Keys that are `null` are left out.
pub(super) fn table(header: &str, name: &str, when: Option<&str>, keys: &Value) -> String {
    let first = [("name", json!(name)), ("when", json!(when.filter(|when| *when != "true")))];
    let others = keys.as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), value.clone()));
    let lines = first
        .into_iter()
        .chain(others)
        .filter_map(|(key, value)| Some(format!("{key} = {}\n", toml_of(value)?)));
    format!("\n[[{header}]]\n{}", lines.collect::<String>())
}

fn toml_of(value: Value) -> Option<toml::Value> {
    Some(match value {
        Value::Null => return None,
        Value::Bool(value) => value.into(),
        Value::Number(number) => number.as_i64()?.into(),
        Value::String(text) => text.into(),
        Value::Array(items) => toml::Value::Array(items.into_iter().filter_map(toml_of).collect()),
        Value::Object(members) => toml::Value::Table(
            members.into_iter().filter_map(|(key, value)| Some((key, toml_of(value)?))).collect(),
        ),
    })
}

pub(super) fn seconds(seconds: impl fmt::Display) -> String {
    format!("{seconds}s")
}

fn requests(when: &str) -> &'static str {
    if when == "true" { "ALL requests" } else { "the requests that it may match" }
}
