//! The keys and the name of one environment of a Wrangler file. Each environment is a function of its own.

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};
use serde_json::Value;
use starling_api::functions::Options;

use super::{
    discovery::{Files, Keys},
    pages, warn,
};

/// The variable that names the environment of a function, where `--name` hides it. Nodes of all releases keep a variable with this
/// prefix through deployments.
pub const OWNER: &str = "STARLING_ENVIRONMENT";
/// The function of a project without a `name`.
const UNNAMED: &str = "main";
/// The keys that an environment takes from the top unless it has them, as far as they matter here.
const INHERITED: &str = "main compatibility_date compatibility_flags assets build no_bundle minify keep_names tsconfig \
    jsx_factory jsx_fragment rules limits cache triggers access route routes workers_dev placement compliance_region logfwdr";
/// The keys that count only at the top, for all environments.
const TOP_LEVEL: &str = "alias keep_vars pages_build_output_dir site wasm_modules text_blobs data_blobs";

#[derive(Default)]
pub struct Environment {
    /// The top level of the file has no name.
    pub name: Option<String>,
    /// The name that the file gives its function.
    pub function: String,
    /// The function of the file's top level.
    pub top_function: String,
    /// The functions of the file's other environments.
    pub siblings: BTreeSet<String>,
    /// Whether the environment names no routes, and so has those of the top level.
    pub inherits_routes: bool,
}

impl Environment {
    /// Returns the wanted environment with its keys.
    pub fn choose(files: &Files, wanted: Option<&str>) -> Result<(Self, Keys)> {
        let effective = files.effective();
        let is_pages = pages::is_project(effective);
        let built_for = text(effective, "targetEnvironment");
        let name = wanted.or(built_for);
        ensure!(
            !is_pages || matches!(name, None | Some(pages::PRODUCTION | "preview")),
            "a Pages project has only the environments `production` and `preview`"
        );
        ensure!(
            files.generated.is_none() || name == built_for || (is_pages && built_for.is_none()),
            "the build has chosen another environment: build with CLOUDFLARE_ENV"
        );

        let top = text(effective, "topLevelName").or(text(&files.own, "name")).or(text(effective, "name"));
        let top = top.unwrap_or(UNNAMED);
        let function_of = |name: &str| match section(&files.own, name).and_then(|keys| text(keys, "name")) {
            _ if is_pages && name == pages::PRODUCTION => top.to_owned(),
            Some(own) if !is_pages => own.to_owned(),
            _ => format!("{top}-{name}"),
        };
        // A build that Wrangler has read the file for has the right name, except with its deprecated service environments.
        let is_named_by_build =
            effective.contains_key("topLevelName") && effective.get("legacy_env") == Some(&Value::Bool(true));
        let function = match text(effective, "name") {
            Some(generated) if (is_named_by_build || generated != top) && !is_pages => generated.to_owned(),
            _ => name.map_or_else(|| top.to_owned(), function_of),
        };
        let others = names(&files.own).into_iter().filter(|other| Some(*other) != name);
        let mut siblings = BTreeSet::from_iter(others.map(function_of).chain(name.map(|_| top.to_owned())));
        if siblings.remove(&function) && !is_pages {
            warn(format_args!("several environments have the name {function}, so they replace each other"));
        }

        let mut keys = match name {
            Some(name) if let Some(section) = section(effective, name) => merge(effective, section),
            Some(name) if !is_pages && files.generated.is_none() => {
                if effective.contains_key("env") {
                    bail!("it has no environment {name:?}, only {:?}", names(effective));
                }
                warn(format_args!("there is no [env.{name}], so {function} gets the keys of the top level"));
                effective.clone()
            }
            _ => effective.clone(),
        };
        if let Some(script) = &files.script {
            keys.insert("main".to_owned(), script.to_string_lossy().into());
        }
        let inherits_routes = has_routes(&files.own)
            && !files.own.contains_key("targetEnvironment")
            && name.is_some_and(|name| !section(&files.own, name).is_some_and(has_routes));
        let name = name.map(str::to_owned);
        Ok((Self { name, function, top_function: top.to_owned(), siblings, inherits_routes }, keys))
    }

    /// Fails if the function `name`, whose version `current` runs, belongs to another environment. Returns the value of
    /// [`OWNER`] that it needs.
    pub fn claim(&self, name: &str, current: Option<&Options>) -> Result<Option<&str>> {
        let own = self.name.as_deref().unwrap_or_default();
        // Only the file's name for an environment shows whose function it is. Other names count as the top level's.
        let is_evident = name == self.function || (self.is_top_function() && !self.siblings.contains(name));
        if let Some(current) = current {
            ensure!(
                current.variables.get(OWNER).map_or(is_evident, |owner| owner == own),
                "{name} is the function of another environment, whose secrets this one would take: choose another name, or hand it \
                 over with `starling functions set {name} --var {OWNER}={own}`"
            );
        }
        Ok((!is_evident).then_some(own))
    }

    pub fn is_top_function(&self) -> bool {
        self.name.is_none() || self.function == self.top_function
    }
}

fn merge(top: &Keys, section: &Keys) -> Keys {
    let mut keys = top.clone();
    keys.retain(|key, _| lists(INHERITED, key) || lists(TOP_LEVEL, key));
    // Otherwise an environment with `route` would also take the requests of the top level's `routes`.
    if has_routes(section) {
        keys.remove("route");
        keys.remove("routes");
    }
    for (key, value) in section {
        if lists(TOP_LEVEL, key) {
            warn(format_args!("`{key}` has no effect in an environment: move it to the top level"));
        } else if key != "route" || value != "" {
            keys.insert(key.clone(), value.clone());
        }
    }
    keys
}

/// Wrangler takes an empty `route` for none.
fn has_routes(keys: &Keys) -> bool {
    keys.contains_key("routes") || keys.get("route").is_some_and(|route| route != "")
}

fn names(keys: &Keys) -> Vec<&str> {
    keys.get("env").and_then(Value::as_object).into_iter().flat_map(Keys::keys).map(String::as_str).collect()
}

fn section<'a>(keys: &'a Keys, name: &str) -> Option<&'a Keys> {
    keys.get("env")?[name].as_object()
}

fn text<'a>(keys: &'a Keys, key: &str) -> Option<&'a str> {
    keys.get(key)?.as_str().filter(|text| !text.is_empty())
}

pub fn lists(words: &str, key: &str) -> bool {
    words.split(' ').any(|word| word == key)
}
