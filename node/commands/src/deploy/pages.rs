//! Turns a project for Cloudflare Pages into a script with assets.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::json;

use super::{
    bundle::{find_on_path, find_script, run},
    discovery::Keys,
    wrangler::{Assets, Config},
};
use crate::{read_file, scratch::Scratch};

pub const OUTPUT_KEY: &str = "pages_build_output_dir";
pub const PRODUCTION: &str = "production";
pub const ADVICE: &str =
    "for a Pages project, name its output in wrangler.toml, as in `pages_build_output_dir = \"dist\"`";
/// Pages does not publish these.
pub const PRIVATE: &str = "/_worker.js\n/_routes.json\n/functions\nnode_modules\n.DS_Store";
pub const NOT_FOUND_PAGE: &str = "404.html";

const WORKER: &str = "_worker.js";
const ROUTES: &str = "_routes.json";
/// Where frameworks put their output.
const OUTPUTS: &str =
    "dist build build/client out public _site .output/public .svelte-kit/cloudflare .vercel/output/static";

/// `_routes.json`: the script gets the paths that are included and not excluded, and the assets get all others.
#[derive(Deserialize)]
struct Routes {
    version: u32,
    include: Vec<String>,
    #[serde(default)]
    exclude: Vec<String>,
}

pub fn is_project(keys: &Keys) -> bool {
    keys.get(OUTPUT_KEY).is_some_and(|output| !output.is_null())
}

/// The directory with a `_worker.js`: this one, or else the only such among the usual outputs.
pub fn find_output(dir: &Path) -> Option<PathBuf> {
    if dir.join(WORKER).exists() {
        return Some(dir.to_owned());
    }
    let mut outputs = OUTPUTS.split(' ').map(|name| dir.join(name)).filter(|dir| dir.join(WORKER).exists());
    outputs.next().xor(outputs.next())
}

/// Sets `main` and `assets` of a Pages project that is built. Returns the directory of a script that it had to compile.
pub fn convert(config: &mut Config) -> Result<Option<Scratch>> {
    let Some(output) = &config.pages_build_output_dir else { return Ok(None) };
    let output = config.built(output)?;
    let worker = output.join(WORKER);
    let mut compiled = None;
    if worker.is_dir() {
        config.main = Some(worker.join("index.js"));
        config.no_bundle = true;
    } else if worker.exists() {
        config.main = Some(worker);
    } else if config.root.join("functions").is_dir() {
        let scratch = compile_functions(config, &output)?;
        config.main = Some(scratch.0.join("index.js"));
        config.no_bundle = true;
        compiled = Some(scratch);
    }

    let places = [Some(&output), compiled.as_ref().map(|scratch| &scratch.0)];
    let patterns = match places.into_iter().flatten().map(|dir| dir.join(ROUTES)).find(|file| file.exists()) {
        Some(file) if config.main.is_some() => {
            read_routes(&file).with_context(|| file.display().to_string())?
        }
        _ => vec!["/*".to_owned()],
    };
    let has_not_found_page = output.join(NOT_FOUND_PAGE).is_file();
    let is_single_page = !has_not_found_page && output.join("index.html").is_file();
    let includes_all = patterns.iter().any(|pattern| pattern == "/*");
    config.assets = Some(Assets {
        directory: Some(output),
        binding: Some("ASSETS".to_owned()),
        adds_not_found_page: !has_not_found_page && !is_single_page && !includes_all,
        settings: json!({
            "run_worker_first": patterns,
            "not_found_handling": if is_single_page { "single-page-application" } else { "404-page" },
        }),
    });
    Ok(compiled)
}

/// Lets Wrangler make one script of the directory `functions`, with its routes.
fn compile_functions(config: &Config, output: &Path) -> Result<Scratch> {
    let wrangler = find_script(&config.root, "wrangler").or_else(|| find_on_path("wrangler")).context(
        "the directory `functions` must be compiled, and the project has no Wrangler: run `npm install --save-dev wrangler`",
    )?;
    let scratch = Scratch::create()?;
    let mut command = Command::new(wrangler);
    command.args(["pages", "functions", "build"]).current_dir(&config.root);
    command.arg("--outdir").arg(&scratch.0);
    command.arg("--output-routes-path").arg(scratch.0.join(ROUTES));
    command.arg("--build-output-directory").arg(output);
    if !config.compatibility_date.is_empty() {
        command.arg(format!("--compatibility-date={}", config.compatibility_date));
    }
    command.args(config.compatibility_flags.iter().map(|flag| format!("--compatibility-flags={flag}")));
    // The banner would look for a newer Wrangler.
    command.env("WRANGLER_HIDE_BANNER", "true").env("WRANGLER_SEND_METRICS", "false");
    run(&mut command, "`wrangler pages functions build`")?;
    Ok(scratch)
}

/// Returns the rules of a `_routes.json` as patterns of `run_worker_first`.
fn read_routes(file: &Path) -> Result<Vec<String>> {
    let Routes { version, include, exclude } = serde_json::from_str(&read_file(file)?)?;
    ensure!(version == 1 && !include.is_empty(), "it must have the `version` 1, and a rule in `include`");
    let mut patterns = Vec::new();
    for (sign, rules) in [("", include), ("!", exclude)] {
        for rule in rules {
            ensure!(rule.starts_with('/'), "the rule {rule:?} must begin with `/`");
            patterns.push(format!("{sign}{rule}"));
            patterns.extend(other_spelling(&rule).map(|other| format!("{sign}{other}")));
        }
    }
    Ok(patterns)
}

/// In Pages a final slash is optional, and `/a/*` matches `/a` too.
fn other_spelling(rule: &str) -> Option<String> {
    match rule.strip_suffix("/*").or(rule.strip_suffix('/')) {
        Some("") => None,
        Some(bare) => Some(bare.to_owned()),
        None if rule.ends_with('*') => None,
        None => Some(format!("{rule}/")),
    }
}
