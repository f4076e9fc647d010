//! Turns a built project into the request that deploys it.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use anyhow::{Context, Error, Result, ensure};
use serde::Deserialize;
use serde_json::{Value, json};
use starling_bucket::PACKAGE_FILES_MAX;
use starling_functions::{AssetSettings, IgnoredFiles, Options};
use starling_proto::settings::formats::is_name;

use super::{
    bundle::{Code, bundle},
    warn,
    wrangler::{Assets, Config},
};
use crate::push::scan::{Blocks, read_optional, scan};

/// These are no assets, even if the directory of assets is that of the project.
const PRIVATE: &str = "/_headers\n/_redirects\n/wrangler.json*\n/wrangler.toml\n/node_modules\n.wrangler\n.git\n.env\n.env.*\n.envrc\n.npmrc\n.dev.vars*";
const CODE_ENDINGS: [&str; 8] = ["js", "mjs", "cjs", "jsx", "ts", "mts", "cts", "tsx"];

pub struct Project {
    pub request: Value,
    pub blocks: Blocks,
}

impl Project {
    /// `function` has the options of the command line, which go before those of the file.
    pub fn read(config: &Config, function: Value) -> Result<Self> {
        let request = json!({ "function": function, "keep_variables": config.keep_vars });
        let mut project = Self { request, blocks: Blocks::default() };
        project.add_bindings(config);
        project.raise_limits(config);
        let main = config.main.as_ref().map(|main| built(config, main)).transpose()?;
        let Code { entry, mut modules, mut inputs } =
            main.as_ref().map(|main| bundle(config, main)).transpose()?.unwrap_or_default();
        project.request["function"]["file"] = entry.into();
        if modules.len() == 1 {
            project.request["function"]["script"] = modules.remove(0).1.into();
        }
        project.request["modules"] =
            modules.iter().map(|(name, source)| json!({ "name": name, "source": source })).collect();
        if let Some(assets) = &config.assets {
            let dir = built(
                config,
                assets.directory.as_ref().context("`assets` has no `directory`: build the project first")?,
            )?;
            // A script that lies elsewhere may share modules with its pages.
            let is_mixed = main.is_some_and(|main| main.starts_with(&dir));
            inputs.retain(|file| {
                is_mixed && CODE_ENDINGS.iter().any(|ending| file.extension() == Some(ending.as_ref()))
            });
            project.add_assets(config, assets, &dir, &inputs)?;
        }
        Ok(project)
    }

    fn add_bindings(&mut self, config: &Config) {
        let function = &mut self.request["function"];
        let mut parsed = Vec::new();
        let mut bind = |kind: &str, name: &str, value: String| {
            let is_free =
                ["variables", "secrets", "kv"].iter().all(|kind| function[kind].get(name).is_none());
            if is_free {
                function[kind][name] = value.into();
            }
            is_free
        };
        for (name, value) in &config.vars {
            if bind("variables", name, value.as_str().map_or_else(|| value.to_string(), str::to_owned))
                && !value.is_string()
            {
                parsed.push(name);
            }
        }
        for namespace in &config.kv_namespaces {
            let name = namespace.id.as_ref().filter(|id| is_name(id)).unwrap_or(&namespace.binding);
            bind("kv", &namespace.binding, name.clone());
        }
        if let Some(is_enabled) = config.cache["enabled"].as_bool() {
            bind("variables", Options::CACHE, is_enabled.to_string());
        }
        self.request["json_variables"] = json!(parsed);
    }

    /// The file's limits are meant for a faster engine, so they never go below the defaults.
    fn raise_limits(&mut self, config: &Config) {
        let Options { cpu_ms, subrequests, .. } = Options::default();
        for (key, least, most) in [("cpu_ms", cpu_ms, 60_000), ("subrequests", subrequests.into(), 1_000)] {
            let limit = &mut self.request["function"][key];
            if limit.is_null() {
                *limit = config.limits.get(key).map(|wanted| u64::clamp(*wanted, least, most)).into();
            }
        }
    }

    fn add_assets(
        &mut self,
        config: &Config,
        assets: &Assets,
        dir: &Path,
        code: &BTreeSet<PathBuf>,
    ) -> Result<()> {
        let mut settings = AssetSettings::deserialize(&assets.settings).context("`assets`")?;
        settings.navigation_prefers_assets = config.has_flag(
            "assets_navigation_prefers_asset_serving",
            "assets_navigation_has_no_effect",
            "2025-04-01",
        );
        settings.headers = read_optional(&dir.join("_headers"))?;
        settings.redirects = read_optional(&dir.join("_redirects"))?;
        settings.ignore = read_optional(&dir.join(IgnoredFiles::FILE))?;
        settings.check().map_err(Error::msg)?.iter().for_each(warn);
        let private = IgnoredFiles::parse(PRIVATE).map_err(Error::msg)?;
        let is_private = |key: &str| {
            private.contains(key, false) || code.contains(&dir.join(key.trim_end_matches(".map")))
        };
        let files;
        (files, self.blocks) = scan(dir, true, &is_private)?;
        ensure!(
            config.main.is_some() || !files.is_empty(),
            "{} has no files: a version of it would empty the site",
            dir.display()
        );
        ensure!(
            files.len() <= PACKAGE_FILES_MAX,
            "a project may have {PACKAGE_FILES_MAX} assets, and this has {}",
            files.len()
        );
        self.request["assets"] = json!({ "files": files, "binding": assets.binding, "settings": settings });
        Ok(())
    }
}

fn built(config: &Config, path: &Path) -> Result<PathBuf> {
    config
        .dir
        .join(path)
        .canonicalize()
        .with_context(|| format!("build the project first: {} cannot be read", path.display()))
}
