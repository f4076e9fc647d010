//! The keys of a Wrangler file, and which of them a node cannot honour.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::{Map, Value};

use super::{
    discovery::{Files, Keys},
    dotenv,
    environment::{Environment, lists},
    pages,
    route::Route,
    warn,
};
use crate::system::Resolved;

/// These concern only Cloudflare's account and tools, or the choice of an environment.
const IRRELEVANT: &str = "$schema account_id preview_urls previews observability upload_source_maps send_metrics dev \
    logpush migrations python_modules find_additional_modules preserve_file_names base_dir \
    dependencies_instrumentation usage_model name legacy_env env configPath userConfigPath topLevelName definedEnvironments \
    targetEnvironment";
/// A project works without these, and this takes their place.
const REPLACED: [(&str, &str); 2] = [
    ("placement", "a function runs on every node"),
    ("tail_consumers", "the access log has what a function prints"),
];

/// The templates of OpenNext have these bindings, and its code does without them. A row has a key, a binding and the result.
const OPTIONAL_IN_OPENNEXT: [(&str, &str, &str); 3] = [
    ("images", "IMAGES", "images keep their size"),
    ("r2_buckets", "NEXT_INC_CACHE_R2_BUCKET", "Next.js stores no rendered pages"),
    ("services", "WORKER_SELF_REFERENCE", "no page is revalidated in the background"),
];

/// Why a project is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Deploy,
    Develop,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Config {
    /// The directory of the project.
    #[serde(skip)]
    pub root: PathBuf,
    /// The directory of the file, where its paths begin.
    #[serde(skip)]
    pub dir: PathBuf,
    #[serde(skip)]
    pub environment: Environment,
    route: Value,
    /// As they are written, including `route`.
    pub routes: Vec<Value>,
    #[serde(skip)]
    pub enabled_routes: Vec<Route>,
    pub workers_dev: Option<bool>,
    compliance_region: Option<String>,
    pub pages_build_output_dir: Option<PathBuf>,
    pub main: Option<PathBuf>,
    pub assets: Option<Assets>,
    pub vars: Map<String, Value>,
    pub secrets: Option<Secrets>,
    pub keep_vars: bool,
    pub kv_namespaces: Vec<Namespace>,
    pub limits: BTreeMap<String, u64>,
    pub cache: Value,
    pub build: Build,
    pub no_bundle: bool,
    pub minify: bool,
    pub keep_names: Option<bool>,
    pub tsconfig: Option<PathBuf>,
    pub jsx_factory: Option<String>,
    pub jsx_fragment: Option<String>,
    pub define: BTreeMap<String, String>,
    pub alias: BTreeMap<String, String>,
    pub rules: Vec<ModuleRule>,
    pub compatibility_date: String,
    pub compatibility_flags: Vec<String>,
    #[serde(flatten)]
    others: Map<String, Value>,
}

#[derive(Deserialize)]
pub struct Assets {
    pub directory: Option<PathBuf>,
    pub binding: Option<String>,
    /// Whether an empty page for missing files is added. Without any, the script would get the requests for them.
    #[serde(skip)]
    pub adds_not_found_page: bool,
    #[serde(flatten)]
    pub settings: Value,
}

#[derive(Deserialize)]
pub struct Secrets {
    #[serde(default)]
    pub required: Vec<String>,
}

#[derive(Deserialize)]
pub struct Namespace {
    pub binding: String,
    pub id: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Build {
    pub command: Option<String>,
    pub cwd: PathBuf,
}

#[derive(Deserialize)]
pub struct ModuleRule {
    #[serde(rename = "type")]
    pub kind: String,
    pub globs: Vec<String>,
}

impl Config {
    /// Takes a project's directory or its file. Fails if the project needs something that a node lacks.
    pub fn read(path: &Path, environment: Option<&str>, purpose: Purpose) -> Result<Self> {
        let files = Files::find(path)?;
        let wanted = match environment {
            Some(name) => Some(name.to_owned()),
            None => dotenv::chosen_environment(&files.root)?,
        };
        // An empty name stands for the top level.
        let mut wanted = wanted.as_deref().filter(|name| !name.is_empty());
        if purpose == Purpose::Deploy && pages::is_project(files.effective()) {
            wanted = wanted.or(Some(pages::PRODUCTION));
        }

        let source = || files.source.display().to_string();
        let (environment, mut keys) = Environment::choose(&files, wanted).with_context(source)?;
        // Astro adds this binding to every project.
        if files.generated.is_some()
            && !files.own.contains_key("images")
            && let Some(images) = keys.remove("images")
        {
            warn(format_args!(
                "{} is left out, so code that resizes images with it fails; in Astro, set `imageService: \"compile\"`",
                describe("images", &images)
            ));
        }
        let mut config = Self::of(keys).with_context(source)?;
        if purpose == Purpose::Deploy {
            config.read_routes().with_context(source)?;
        }
        Ok(Self { root: files.root, dir: files.dir, environment, ..config })
    }

    /// Resolves a path of the file to something that the build has made.
    pub fn built(&self, path: &Path) -> Result<PathBuf> {
        let found = self.dir.join(path).resolved();
        found.with_context(|| format!("build the project first: {} cannot be read", path.display()))
    }

    /// A path that `run_worker_first` gives to the script, if it leaves the front page to the assets.
    pub fn script_path(&self) -> Option<&str> {
        let patterns = self.assets.as_ref()?.settings["run_worker_first"].as_array()?;
        let stems = patterns.iter().filter_map(Value::as_str).map(|pattern| pattern.trim_end_matches('*'));
        let paths = stems.filter(|stem| stem.starts_with('/') && !stem.contains('*'));
        paths.min_by_key(|path| *path != "/").filter(|path| *path != "/")
    }

    /// Whether a behaviour is on, by its two flags or else by the date from which it is the default.
    pub fn has_flag(&self, on: &str, off: &str, since: &str) -> bool {
        let has = |wanted: &str| self.compatibility_flags.iter().any(|flag| flag == wanted);
        has(on) || (!has(off) && *self.compatibility_date >= *since)
    }

    fn of(mut keys: Keys) -> Result<Self> {
        keys.retain(|_, value| !value.is_null());
        for (key, value) in &keys {
            // The error of the whole would not name the key.
            Self::deserialize(serde_json::json!({ key: value })).with_context(|| format!("`{key}`"))?;
        }
        let config = Self::deserialize(Value::Object(keys))?;
        let is_opennext = config
            .main
            .iter()
            .chain(config.assets.iter().flat_map(|assets| &assets.directory))
            .any(|path| path.iter().any(|part| part == ".open-next"));
        let mut lacking = Vec::new();
        for (key, value) in
            config.others.iter().filter(|(key, value)| !lists(IRRELEVANT, key) && !is_empty(value))
        {
            let optional = OPTIONAL_IN_OPENNEXT
                .iter()
                .find(|(known, binding, _)| known == key && binding_names(value) == [*binding]);
            if is_opennext && let Some((.., result)) = optional {
                warn(format_args!("{} is left out, so {result}", describe(key, value)));
            } else if let Some((_, instead)) = REPLACED.iter().find(|(known, _)| known == key) {
                warn(format_args!("`{key}` has no effect: {instead}"));
            } else {
                lacking.push(describe(key, value));
            }
        }
        if config.compliance_region.as_ref().is_some_and(|region| region != "public") {
            lacking.push("`compliance_region`, since a function runs on every node".to_owned());
        }
        ensure!(lacking.is_empty(), "Starling does not support {}", lacking.join(", "));

        let is_worker = config.main.is_some() || config.assets.is_some();
        if config.pages_build_output_dir.is_some() {
            ensure!(
                !is_worker,
                "it has `pages_build_output_dir` beside `main` or `assets`: remove one of them"
            );
        } else {
            ensure!(
                is_worker,
                "it has neither `main` nor `assets`: set one, or name the script, as in `starling deploy src/index.js`; {}",
                pages::ADVICE
            );
        }
        config.check_bindings()?;
        Ok(config)
    }

    fn check_bindings(&self) -> Result<()> {
        let mut names = BTreeSet::from_iter(self.vars.keys());
        let namespaces = self.kv_namespaces.iter().map(|namespace| &namespace.binding);
        for name in namespaces.chain(self.assets.iter().flat_map(|assets| &assets.binding)) {
            ensure!(names.insert(name), "env.{name} is bound twice: rename one of the bindings");
        }
        Ok(())
    }

    fn read_routes(&mut self) -> Result<()> {
        if !self.route.is_null() && self.route != "" {
            ensure!(
                self.routes.is_empty(),
                "it has both `route` and `routes`: put all patterns into `routes`"
            );
            self.routes.push(self.route.take());
        }
        for written in self.routes.iter().filter(|written| written["enabled"] != false) {
            self.enabled_routes.push(Route::read(written).with_context(|| format!("the route {written}"))?);
        }
        Ok(())
    }
}

/// A generated file has all keys.
fn is_empty(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => members.values().all(is_empty),
        other => matches!(other, Value::Null | Value::Bool(false)),
    }
}

fn describe(key: &str, value: &Value) -> String {
    match &binding_names(value)[..] {
        [] => format!("`{key}`"),
        names => format!("`{key}` (env.{})", names.join(", env.")),
    }
}

fn binding_names(value: &Value) -> Vec<&str> {
    match value {
        _ if let Some(name) = value["binding"].as_str().or(value["name"].as_str()) => vec![name],
        Value::Array(items) => items.iter().flat_map(binding_names).collect(),
        Value::Object(members) => members.values().flat_map(binding_names).collect(),
        _ => Vec::new(),
    }
}
