//! Finds and reads the Wrangler file of a project.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;
use serde_json::{Map, Value};

use super::warn;
use crate::read_file;

/// In Wrangler's order.
pub const FILES: [&str; 3] = ["wrangler.json", "wrangler.jsonc", "wrangler.toml"];
/// A framework's build leaves this file, which names the configuration of its output.
const REDIRECT: &str = ".wrangler/deploy/config.json";

/// The keys that an environment takes from the top, as far as they matter here.
const INHERITED: &str = "name main compatibility_date compatibility_flags assets build no_bundle minify keep_names tsconfig \
    jsx_factory jsx_fragment alias rules limits cache keep_vars triggers access site wasm_modules text_blobs data_blobs";
/// These concern only Cloudflare's account and tools.
const IRRELEVANT: &str = "$schema account_id workers_dev preview_urls previews observability upload_source_maps send_metrics dev \
    placement logpush compliance_region migrations python_modules find_additional_modules preserve_file_names base_dir \
    dependencies_instrumentation usage_model legacy_env env configPath userConfigPath topLevelName definedEnvironments \
    targetEnvironment";
/// A project works without these, and this takes their place.
const REPLACED: [(&str, &str); 4] = [
    ("route", "the hosts of the service and --when select the requests"),
    ("routes", "the hosts of the service and --when select the requests"),
    ("secrets", "give them with --secret"),
    ("tail_consumers", "the access log has what a function prints"),
];

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Config {
    /// The directory of the project.
    #[serde(skip)]
    pub root: PathBuf,
    /// The directory of the file, where its paths begin.
    #[serde(skip)]
    pub dir: PathBuf,
    pub name: Option<String>,
    pub main: Option<PathBuf>,
    pub assets: Option<Assets>,
    pub vars: Map<String, Value>,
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
    compatibility_date: String,
    compatibility_flags: Vec<String>,
    #[serde(flatten)]
    others: Map<String, Value>,
}

#[derive(Deserialize)]
pub struct Assets {
    pub directory: Option<PathBuf>,
    pub binding: Option<String>,
    #[serde(flatten)]
    pub settings: Value,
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
    pub fn read(path: &Path, environment: Option<&str>) -> Result<Self> {
        let path = path.canonicalize().with_context(|| format!("{} cannot be read", path.display()))?;
        let own = FILES.iter().map(|name| path.join(name)).chain([path.clone()]).find(|file| file.is_file());
        let generated = generated(&path.join(REDIRECT))?;
        let file = generated
            .as_ref()
            .or(own.as_ref())
            .with_context(|| format!("{} has none of {}", path.display(), FILES.join(", ")))?;
        let mut keys = parse(file)?;
        if generated.is_some() {
            let built_for = keys.get("targetEnvironment").and_then(Value::as_str);
            ensure!(
                environment.is_none_or(|_| environment == built_for),
                "the build has chosen another environment: build with CLOUDFLARE_ENV"
            );
            // Astro adds this binding to every project.
            let is_asked_for =
                own.as_deref().map(parse).transpose()?.is_some_and(|own| own.contains_key("images"));
            if !is_asked_for && let Some(images) = keys.remove("images") {
                warn(format_args!(
                    "{} is left out, so code that resizes images with it fails; in Astro, set `imageService: \"compile\"`",
                    describe("images", &images)
                ));
            }
        } else if let Some(name) = environment {
            let chosen = keys.get("env").and_then(|all| all[name].as_object()).cloned();
            keys.retain(|key, _| lists(INHERITED, key));
            keys.extend(chosen.with_context(|| format!("{} has no environment {name:?}", file.display()))?);
        }
        let mut config = Self::of(keys).with_context(|| file.display().to_string())?;
        config.dir = file.with_file_name("");
        config.root = if path.is_dir() { path } else { config.dir.clone() };
        Ok(config)
    }

    /// Whether a behaviour is on, by its two flags or else by the date from which it is the default.
    pub fn has_flag(&self, on: &str, off: &str, since: &str) -> bool {
        let has = |wanted: &str| self.compatibility_flags.iter().any(|flag| flag == wanted);
        has(on) || (!has(off) && *self.compatibility_date >= *since)
    }

    fn of(keys: Map<String, Value>) -> Result<Self> {
        for (key, value) in &keys {
            // The error of the whole would not name the key.
            Self::deserialize(serde_json::json!({ key: value })).with_context(|| format!("`{key}`"))?;
        }
        let config = Self::deserialize(Value::Object(keys))?;
        let mut lacking = Vec::new();
        for (key, value) in
            config.others.iter().filter(|(key, value)| !lists(IRRELEVANT, key) && !is_empty(value))
        {
            match REPLACED.iter().find(|(known, _)| known == key) {
                Some((_, instead)) => warn(format_args!("`{key}` has no effect: {instead}")),
                None => lacking.push(describe(key, value)),
            }
        }
        ensure!(lacking.is_empty(), "Starling does not support {}", lacking.join(", "));
        ensure!(config.main.is_some() || config.assets.is_some(), "it has neither `main` nor `assets`");
        Ok(config)
    }
}

fn generated(redirect: &Path) -> Result<Option<PathBuf>> {
    if !redirect.is_file() {
        return Ok(None);
    }
    let keys = Value::Object(parse(redirect)?);
    match keys["configPath"].as_str().and_then(|file| redirect.with_file_name(file).canonicalize().ok()) {
        Some(file) => Ok(Some(file)),
        None => bail!("{} names a file that does not exist: build the project", redirect.display()),
    }
}

fn parse(file: &Path) -> Result<Map<String, Value>> {
    let text = read_file(file)?;
    let parsed = if file.extension().is_some_and(|extension| extension == "toml") {
        toml::from_str(&text).map_err(anyhow::Error::from)
    } else {
        json5::from_str(&text).map_err(anyhow::Error::from)
    };
    parsed.with_context(|| file.display().to_string())
}

fn lists(words: &str, key: &str) -> bool {
    words.split(' ').any(|word| word == key)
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
