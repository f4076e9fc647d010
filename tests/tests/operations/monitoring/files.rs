//! Extracts queries and displayed labels from the dashboard and rule files.

use std::{fs, path::PathBuf};

use serde_json::Value;
use starling_tests::workspace;

use super::promql::Query;

/// A query of the dashboard or of the rules.
pub struct Usage {
    /// Where the query is used.
    pub place: String,
    pub query: Query,
    /// Labels that texts take from its result.
    pub shown: Vec<String>,
    /// The name under which a rule records it.
    pub recorded_as: Option<String>,
}

pub fn file(name: &str) -> PathBuf {
    workspace().join("node/packaging/monitoring").join(name)
}

fn read(name: &str) -> String {
    fs::read_to_string(file(name)).expect("the file is there")
}

/// All queries of both files.
pub fn usages() -> Vec<Usage> {
    let mut usages = of_rules(&read("alerts.yml"));
    assert!(usages.iter().any(|one| one.recorded_as.is_some()) && usages.len() > 10, "the rules are read");
    let rules = usages.len();
    usages.extend(of_dashboard(&read("dashboard.json")));
    assert!(usages.len() > rules + 10, "the dashboard is read");
    usages
}

fn of_dashboard(text: &str) -> Vec<Usage> {
    let dashboard: Value = serde_json::from_str(text).expect("the dashboard is JSON");
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let panels = list(&dashboard["panels"]).into_iter().flat_map(|panel| {
        let place = text(&panel["title"]);
        list(&panel["targets"]).into_iter().map(move |target| Usage {
            place: place.clone(),
            query: Query::read(&text(&target["expr"])),
            shown: between(&text(&target["legendFormat"]), "{{", "}}"),
            recorded_as: None,
        })
    });
    let variables = list(&dashboard["templating"]["list"]).into_iter().filter_map(|variable| {
        let query = text(&variable["query"]["query"]);
        let (series, label) = query.strip_prefix("label_values(")?.strip_suffix(')')?.rsplit_once(", ")?;
        let shown = vec![label.to_owned()];
        Some(Usage { place: text(&variable["name"]), query: Query::read(series), shown, recorded_as: None })
    });
    panels.chain(variables).collect()
}

/// Parses only the YAML that the file uses: `key: value`, and folded values after `>-`.
fn of_rules(text: &str) -> Vec<Usage> {
    let depth = |line: &str| line.len() - line.trim_start().len();
    let mut lines = text.lines().peekable();
    let (mut usages, mut name, mut is_recorded) = (Vec::<Usage>::new(), String::new(), false);
    while let Some(line) = lines.next() {
        let Some((key, value)) = line.trim().trim_start_matches("- ").split_once(": ") else { continue };
        let mut value = value.to_owned();
        if value == ">-" {
            value.clear();
            while let Some(more) = lines.next_if(|more| depth(more) > depth(line)) {
                value.extend([more.trim(), " "]);
            }
        }
        match key {
            "alert" | "record" => (name, is_recorded) = (value, key == "record"),
            "expr" => usages.push(Usage {
                place: name.clone(),
                query: Query::read(&value),
                shown: Vec::new(),
                recorded_as: is_recorded.then(|| name.clone()),
            }),
            "summary" | "runbook" => {
                let labels = between(&value, "$labels.", " ");
                usages.last_mut().expect("a rule begins with its query").shown.extend(labels);
            }
            _ => {}
        }
    }
    usages
}

/// All substrings between two delimiters.
fn between(text: &str, open: &str, close: &str) -> Vec<String> {
    text.split(open)
        .skip(1)
        .filter_map(|rest| rest.split_once(close))
        .map(|(it, _)| it.trim().to_owned())
        .collect()
}
