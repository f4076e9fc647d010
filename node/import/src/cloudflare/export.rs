//! Rulesets and the items of lists, as Cloudflare's API returns them.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;
use serde_json::{Map, Value};
use starling_base::text;

#[derive(Default)]
pub(super) struct Export {
    rulesets: Vec<Ruleset>,
    lists: BTreeMap<String, Vec<Value>>,
    /// The ids of the custom rulesets that a rule executes.
    pub used: BTreeSet<String>,
}

#[derive(Clone, Deserialize)]
pub(super) struct Ruleset {
    #[serde(default)]
    pub id: String,
    #[serde(default)]
    name: String,
    /// `root` is an account's entry point, and `zone` a zone's. `custom` and `managed` rulesets run only if a rule says so.
    #[serde(default = "zone")]
    pub kind: String,
    pub phase: String,
    pub rules: Option<Vec<Rule>>,
}

#[derive(Clone, Default, Deserialize)]
pub(super) struct Rule {
    pub expression: String,
    pub action: String,
    #[serde(default)]
    pub action_parameters: Map<String, Value>,
    #[serde(default)]
    pub description: String,
    pub enabled: Option<bool>,
    #[serde(flatten)]
    pub others: Map<String, Value>,
}

/// One response of the API, or only its result.
struct Page {
    items: Vec<Value>,
    is_array: bool,
    is_last: bool,
}

impl Export {
    pub fn read(files: &[PathBuf], lists: &[String]) -> Result<Self> {
        let mut export = Self::default();
        for file in files {
            export.add_rulesets(file).with_context(|| file.display().to_string())?;
        }
        ensure!(!export.rulesets.is_empty(), "the files hold no ruleset");
        let mut complete = BTreeSet::new();
        for list in lists {
            let (name, file) =
                list.split_once('=').with_context(|| format!("--list {list} is not NAME=FILE"))?;
            let name = name.trim_start_matches('$');
            for page in pages(Path::new(file)).with_context(|| file.to_owned())? {
                complete.extend(page.is_last.then_some(name));
                export.lists.entry(name.to_owned()).or_default().extend(page.items);
            }
        }
        if let Some(name) = export.lists.keys().find(|name| !complete.contains(name.as_str())) {
            bail!(
                "the list {name} has a further page: fetch it with the cursor `after`, and add it by --list"
            );
        }
        Ok(export)
    }

    fn add_rulesets(&mut self, file: &Path) -> Result<()> {
        for Page { items, is_array, .. } in pages(file)? {
            let rulesets = items.into_iter().map(Ruleset::deserialize).collect::<Result<Vec<_>, _>>();
            let rulesets = rulesets.context("this is not a ruleset of Cloudflare's API")?;
            ensure!(
                !is_array || rulesets.is_empty() || rulesets.iter().any(|ruleset| ruleset.rules.is_some()),
                "this only lists rulesets, without their rules: fetch each by its id"
            );
            for ruleset in rulesets {
                let Ruleset { kind, name, .. } = &ruleset;
                let is_known = ["root", "zone", "custom", "managed"].contains(&kind.as_str());
                ensure!(is_known, "the ruleset {name:?} is of the unknown kind {kind:?}");
                self.rulesets.push(ruleset);
            }
        }
        Ok(())
    }

    /// The phases whose entry points are not taken yet.
    pub fn phases(&self) -> BTreeSet<String> {
        self.rulesets.iter().filter(|one| one.is_entry_point()).map(|one| one.phase.clone()).collect()
    }

    pub fn take_entry_points(&mut self, phase: &str) -> Result<Vec<Ruleset>> {
        let mut found: Vec<_> =
            self.rulesets.extract_if(.., |one| one.phase == phase && one.is_entry_point()).collect();
        found.sort_by_key(|one| one.kind != "root");
        ensure!(
            found.windows(2).all(|pair| pair[0].kind != pair[1].kind),
            "the phase {phase:?} has two entry points: give the rulesets of one zone, each once"
        );
        Ok(found)
    }

    pub fn executed(&self, id: &str) -> Result<Ruleset> {
        let found = self.rulesets.iter().find(|one| one.id == id && !one.is_entry_point());
        found.cloned().with_context(|| {
            format!("a rule executes the ruleset {id:?}, which the files lack: fetch it by that id")
        })
    }

    /// The names of the custom rulesets that no rule executes.
    pub fn unused(&self) -> impl Iterator<Item = &str> {
        self.rulesets
            .iter()
            .filter(|one| one.kind == "custom" && !self.used.contains(&one.id))
            .map(|one| &*one.name)
    }

    /// A list that is taken for empty would block nobody.
    pub fn items(&self, name: &str) -> Result<&[Value]> {
        let items = self.lists.get(name).map(Vec::as_slice);
        items.with_context(|| format!("a rule reads the list {name}: add its items by --list {name}=FILE"))
    }

    /// The addresses, AS numbers or hosts of a list.
    pub fn entries(&self, name: &str) -> Result<Vec<String>> {
        let mut entries = Vec::new();
        for item in self.items(name)? {
            let host = &item["hostname"];
            match (item["ip"].as_str(), item["asn"].as_u64(), host["url_hostname"].as_str()) {
                (Some(address), ..) => entries.push(address.to_owned()),
                (_, Some(number), _) => entries.push(number.to_string()),
                (.., Some(pattern)) => {
                    if host["exclude_exact_hostname"] == false {
                        entries.extend(pattern.strip_prefix("*.").map(str::to_owned));
                    }
                    entries.push(pattern.to_owned());
                }
                _ => bail!("the list {name} has an item without `ip`, `asn` or `hostname`: {item}"),
            }
        }
        Ok(entries)
    }
}

impl Ruleset {
    fn is_entry_point(&self) -> bool {
        self.kind == "root" || self.kind == "zone"
    }
}

fn zone() -> String {
    "zone".to_owned()
}

/// A file may hold several responses, one after the other.
fn pages(file: &Path) -> Result<Vec<Page>> {
    let text = text::read_or_input(file).context("the file cannot be read")?;
    ensure!(!text.trim().is_empty(), "the file is empty");
    let mut pages = Vec::new();
    for value in serde_json::Deserializer::from_str(&text).into_iter::<Value>() {
        let mut value = value.context("this is not JSON")?;
        remove_nulls(&mut value);
        if value["success"] == false {
            let errors = &value["errors"];
            // That is the response for a phase that has never had a rule.
            let is_unused =
                errors[0]["message"].as_str().is_some_and(|text| text.contains("could not find entrypoint"));
            ensure!(is_unused, "Cloudflare has refused this request: {errors}");
            continue;
        }
        let is_last = value["result_info"]["cursors"]["after"].as_str().is_none_or(str::is_empty);
        pages.push(match result_of(value) {
            Value::Array(items) => {
                Page { items: items.into_iter().map(result_of).collect(), is_array: true, is_last }
            }
            one => Page { items: vec![one], is_array: false, is_last },
        });
    }
    Ok(pages)
}

fn result_of(mut value: Value) -> Value {
    value.get_mut("result").map(Value::take).unwrap_or(value)
}

/// Clients of the API write `null` for what is not set.
fn remove_nulls(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        Value::Object(members) => {
            members.retain(|_, member| !member.is_null());
            members.values_mut().for_each(remove_nulls);
        }
        _ => {}
    }
}
