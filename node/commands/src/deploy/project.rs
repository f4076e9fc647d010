//! Turns a built project into the request that deploys it.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use anyhow::{Context, Error, Result, ensure};
use serde::Deserialize;
use serde_json::{Value, json};
use starling_api::{
    buckets::{FUNCTIONS_SUFFIX, ManifestFile, PACKAGE_FILES_MAX},
    functions::Options,
};
use starling_inputs::paths::with_slashes;
use starling_inputs::site::{IgnoredFiles, settings::AssetSettings};
use starling_proto::settings::formats::is_name;

use super::{
    bundle::{Code, bundle},
    pages, warn,
    wrangler::{Assets, Config, Namespace},
};
use crate::{
    Body, Client, ClientError, escape,
    functions::{CHANGE_TIMEOUT, is_bound},
    push::{
        Remote,
        scan::{Blocks, read_optional, scan},
    },
};

const CONCURRENCY: u8 = 16;
/// These are no assets, even if the directory of assets is that of the project.
const PRIVATE: &str = "/_headers\n/_redirects\n/wrangler.json*\n/wrangler.toml\n/node_modules\n.wrangler\n.git\n.env\n.env.*\n.envrc\n.npmrc\n.dev.vars*";
const CODE_ENDINGS: [&str; 8] = ["js", "mjs", "cjs", "jsx", "ts", "mts", "cts", "tsx"];

pub struct Project {
    request: Value,
    blocks: Blocks,
}

impl Project {
    /// `function` has the options of the command line, which go before those of the file. `current` is the version that runs.
    pub fn read(config: &Config, function: Value, current: Option<&Options>) -> Result<Self> {
        let request = json!({ "function": function, "keep_variables": config.keep_vars });
        let mut project = Self { request, blocks: Blocks::default() };
        project.add_bindings(config, current);
        project.raise_limits(config);
        let main = config.main.as_ref().map(|main| config.built(main)).transpose()?;
        let Code { entry, mut modules, mut inputs } =
            main.as_ref().map(|main| bundle(config, main)).transpose()?.unwrap_or_default();
        project.request["function"]["file"] = entry.into();
        if modules.len() == 1 {
            project.request["function"]["script"] = modules.remove(0).1.into();
        }
        project.request["modules"] =
            modules.iter().map(|(name, source)| json!({ "name": name, "source": source })).collect();
        if let Some(assets) = &config.assets {
            let dir = config.built(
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

    /// Removes a secret from the function, unless this version sets it.
    pub fn drop_secret(&mut self, name: &str) {
        if let Some(secrets) = self.request["function"]["secrets"].as_object_mut() {
            secrets.entry(name).or_insert(Value::Null);
        }
    }

    /// Uploads the assets that the mesh lacks, and makes the version.
    pub async fn upload(&self, client: Client, service: &str, name: &str) -> Result<Value, ClientError> {
        let service = escape(service);
        let path = format!("/v1/functions/{service}/{}/project", escape(name));
        let remote = Remote { client, base: format!("/v1/buckets/{service}{FUNCTIONS_SUFFIX}") };
        let commit = async || remote.client.put(&path, Body::json(&self.request), CHANGE_TIMEOUT).await;
        remote.publish(&self.blocks, Some(CONCURRENCY), commit).await
    }

    fn add_bindings(&mut self, config: &Config, current: Option<&Options>) {
        let function = &mut self.request["function"];
        let mut parsed = Vec::new();
        let mut bind = |kind: &str, name: &str, value: String| {
            let is_free = !is_bound(function, name);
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
            bind("kv", &namespace.binding, namespace_name(config, namespace, current));
        }
        if let Some(is_enabled) = config.cache["enabled"].as_bool() {
            bind("variables", Options::CACHE, is_enabled.to_string());
        }
        if config.compatibility_flags.iter().any(|flag| flag == "global_fetch_strictly_public") {
            bind("variables", Options::PUBLIC_FETCH, true.to_string());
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
        let of_pages = if config.pages_build_output_dir.is_some() { pages::PRIVATE } else { "" };
        let private = IgnoredFiles::parse(&format!("{PRIVATE}\n{of_pages}")).map_err(Error::msg)?;
        let code = BTreeSet::from_iter(
            code.iter().filter_map(|file| file.strip_prefix(dir).ok()?.to_str()).map(with_slashes),
        );
        let is_private =
            |key: &str| private.contains(key, false) || code.contains(key.trim_end_matches(".map"));
        let mut files;
        (files, self.blocks) = scan(dir, true, &is_private)?;
        if assets.adds_not_found_page {
            files.push(ManifestFile { path: pages::NOT_FOUND_PAGE.to_owned(), blocks: Vec::new() });
        }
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

/// Namespaces belong to the service, so environments share one only if they give it the same `id`.
fn namespace_name(
    config: &Config,
    Namespace { binding, id }: &Namespace,
    current: Option<&Options>,
) -> String {
    if let Some(id) = id
        && is_name(id)
    {
        return id.clone();
    }
    if config.environment.is_top_function() {
        return binding.clone();
    }
    // Wrangler too keeps the namespace that a binding has, and names a new one in this way.
    let kept = current.and_then(|current| current.kv.get(binding)).cloned();
    kept.unwrap_or_else(|| {
        format!("{}-{}", config.environment.function, binding.to_lowercase().replace('_', "-"))
    })
}
