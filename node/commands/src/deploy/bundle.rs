//! The code of a project, by way of the esbuild that Wrangler brings.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::stderr,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail, ensure};
use regex::Regex;
use serde::Deserialize;
use starling_api::functions::SCRIPT_BYTES_MAX;
use starling_inputs::paths::with_slashes;

use super::{warn, wrangler::Config};
use crate::{
    read_file,
    scratch::Scratch,
    system::{self, Resolved},
};

const BUNDLE: &str = "bundle.js";
/// As Wrangler bundles.
const OPTIONS: &str = "--bundle --format=esm --conditions=workerd,worker,browser --log-level=error \
    --external:node:* --external:cloudflare:* --loader:.js=jsx --loader:.txt=text --loader:.html=text --loader:.sql=text \
    --external:*.wasm --external:*.wasm?module --define:global.process.env.NODE_ENV=\"production\" \
    --define:process.env.NODE_ENV=\"production\" --define:globalThis.process.env.NODE_ENV=\"production\"";
/// With `nodejs_compat` these need no `node:`.
const NODE_MODULES: &str = "assert async_hooks buffer child_process cluster console constants crypto dgram diagnostics_channel dns \
    domain events fs http http2 https inspector module net os path perf_hooks process punycode querystring readline repl stream \
    string_decoder timers tls tty url util v8 vm worker_threads zlib";
/// Bundled CommonJS code calls it for the modules of Node.
const REQUIRE: &str = "const require = (name) => { const found = globalThis.process.getBuiltinModule(name); \
    if (found) return found; throw new Error(`Cannot find module '${name}'`); };";
const NO_WASM: &str = "Starling lacks WebAssembly in scripts";

#[derive(Default)]
pub struct Code {
    pub entry: String,
    /// Names and sources. Each comes after those that it imports statically.
    pub modules: Vec<(String, String)>,
    /// The files that they were made from.
    pub inputs: BTreeSet<PathBuf>,
}

/// What esbuild has read, by paths from the project's directory.
#[derive(Deserialize)]
struct Graph {
    inputs: BTreeMap<String, Input>,
}

#[derive(Deserialize)]
struct Input {
    imports: Vec<Import>,
    format: Option<String>,
}

#[derive(Deserialize)]
struct Import {
    path: String,
    kind: String,
    /// As the source spells it.
    #[serde(default)]
    original: String,
    #[serde(default)]
    external: bool,
}

/// Runs `build.command`.
pub fn build(config: &Config) -> Result<()> {
    let Some(line) = &config.build.command else { return Ok(()) };
    run(system::shell(line).current_dir(config.root.join(&config.build.cwd)), "`build.command`")
}

pub fn bundle(config: &Config, main: &Path) -> Result<Code> {
    let entry = main.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let Some(esbuild) = find_esbuild(&config.root) else {
        let source = read_file(main)?;
        if let Some(found) = Regex::new(r#"\bfrom\s*["']([^"']+\.wasm)(\?module)?["']"#)?.captures(&source) {
            return refuse_wasm(&entry, &found[1]);
        }
        let relative = Regex::new(r#"\b(from|import)[\s(]*["']\.\.?/"#)?;
        ensure!(
            is_javascript(&entry) && config.define.is_empty() && !relative.is_match(&source),
            "{entry} must be bundled, and the project has no esbuild: run `npm install --save-dev esbuild`"
        );
        return Ok(Code { modules: vec![(entry.clone(), source)], entry, inputs: [main.to_owned()].into() });
    };
    let scratch = Scratch::create()?;
    let output = scratch.0.join(BUNDLE);
    let report = scratch.0.join("graph.json");
    let files = [format!("--outfile={}", output.display()), format!("--metafile={}", report.display())];
    let mut command = Command::new(&esbuild);
    command.arg(main).arg(target_of(&esbuild)).args(options(config)).args(files).current_dir(&config.root);
    run(&mut command, "esbuild")?;
    let graph: Graph = serde_json::from_str(&read_file(&report)?)?;
    graph.check_wasm()?;
    let locate = |input: &str| config.root.join(input).resolved().ok();
    let inputs = graph.inputs.keys().filter_map(|input| locate(input)).collect();
    // Bundling changes the text of functions, which frameworks put into pages.
    let unchanged = |input: &str| {
        let file = locate(input)?;
        Some((with_slashes(file.strip_prefix(main.parent()?).ok()?.to_str()?), read_file(&file).ok()?))
    };
    if config.no_bundle
        && let Some(modules) = graph.order().and_then(|order| order.into_iter().map(unchanged).collect())
    {
        return Ok(Code { entry, modules, inputs });
    }
    // esbuild indents what a framework has minified, which makes it half as large again.
    if output.metadata()?.len() > SCRIPT_BYTES_MAX as u64 && !config.minify {
        run(command.arg("--minify-whitespace"), "esbuild")?;
    }
    Ok(Code { entry: BUNDLE.to_owned(), modules: vec![(BUNDLE.to_owned(), read_file(&output)?)], inputs })
}

/// The esbuild of Wrangler 3 does not know the target of Wrangler 4, which came with version 0.24.
fn target_of(esbuild: &Path) -> &'static str {
    let version = Command::new(esbuild).arg("--version").env_remove("STARLING_TOKEN").output().ok();
    let minor = version.and_then(|version| {
        String::from_utf8(version.stdout).ok()?.strip_prefix("0.")?.split('.').next()?.parse::<u32>().ok()
    });
    if minor.is_some_and(|minor| minor < 24) { "--target=es2022" } else { "--target=es2024" }
}

fn refuse_wasm<T>(importer: &str, module: &str) -> Result<T> {
    bail!(
        "{importer} imports {module}, but {NO_WASM}: use a package in JavaScript, or leave that work to an origin"
    )
}

impl Graph {
    fn check_wasm(&self) -> Result<()> {
        for (name, input) in &self.inputs {
            for Import { path, kind, .. } in &input.imports {
                if !path.trim_end_matches("?module").ends_with(".wasm") {
                    continue;
                }
                if kind == "import-statement" {
                    return refuse_wasm(name, path);
                }
                // Frameworks bring such imports for features that a project may never use.
                warn(format_args!("{NO_WASM}, so a request that makes {name} load {path} fails"));
            }
        }
        Ok(())
    }

    /// The order in which a worker can load the inputs as they are, if there is one.
    fn order(&self) -> Option<Vec<&str>> {
        let mut order = Vec::new();
        let mut left = BTreeSet::from_iter(self.inputs.keys().map(String::as_str));
        while !left.is_empty() {
            let is_met = |Import { path, kind, original, external }: &Import| {
                let is_path = original.starts_with('.') && is_javascript(original);
                *external || (is_path && (kind == "dynamic-import" || !left.contains(&**path)))
            };
            let next = *left.iter().find(|name| {
                let input = &self.inputs[**name];
                is_javascript(name)
                    && input.format.as_deref() != Some("cjs")
                    && input.imports.iter().all(is_met)
            })?;
            left.remove(next);
            order.push(next);
        }
        Some(order)
    }
}

fn options(config: &Config) -> Vec<String> {
    let mut all = Vec::from_iter(OPTIONS.split(' ').map(str::to_owned));
    all.push(format!("--banner:js={REQUIRE}"));
    all.push(format!("--minify={}", config.minify));
    all.push(format!("--keep-names={}", config.keep_names.unwrap_or(!config.no_bundle)));
    if ["nodejs_compat", "nodejs_compat_v2"]
        .iter()
        .any(|flag| config.has_flag(flag, "no_nodejs_compat", "2026-08-04"))
    {
        all.extend(NODE_MODULES.split(' ').map(|name| format!("--external:{name}")));
    }
    all.extend(config.define.iter().map(|(name, value)| format!("--define:{name}={value}")));
    all.extend(config.alias.iter().map(|(name, path)| format!("--alias:{name}={path}")));
    all.extend(config.tsconfig.iter().map(|file| format!("--tsconfig={}", config.dir.join(file).display())));
    all.extend(config.jsx_factory.iter().map(|name| format!("--jsx-factory={name}")));
    all.extend(config.jsx_fragment.iter().map(|name| format!("--jsx-fragment={name}")));
    let texts = config.rules.iter().filter(|rule| rule.kind == "Text").flat_map(|rule| &rule.globs);
    all.extend(
        texts.filter_map(|glob| glob.rsplit_once("*.")).map(|(_, ending)| format!("--loader:.{ending}=text")),
    );
    all
}

/// Looks as Node would, from Wrangler and then from the project, and last on the `PATH`.
fn find_esbuild(root: &Path) -> Option<PathBuf> {
    let mut starts = find_in_packages(root, "wrangler").into_iter().chain([root.to_owned()]);
    starts
        .find_map(|from| own_esbuild(&from).or_else(|| find_script(&from, "esbuild")))
        .or_else(|| find_on_path("esbuild"))
}

/// On Windows the package's own program is a script for Node, and the binary lies in a package that it depends on.
fn own_esbuild(from: &Path) -> Option<PathBuf> {
    if !cfg!(windows) {
        return find_in_packages(from, "esbuild/bin/esbuild");
    }
    let package = find_in_packages(from, "esbuild")?;
    ["x64", "arm64"]
        .iter()
        .find_map(|cpu| find_in_packages(&package, &format!("@esbuild/win32-{cpu}/esbuild.exe")))
}

/// The program that npm has linked for a package.
pub fn find_script(from: &Path, program: &str) -> Option<PathBuf> {
    system::PROGRAM_ENDINGS
        .iter()
        .find_map(|ending| find_in_packages(from, &format!(".bin/{program}{ending}")))
}

fn find_in_packages(from: &Path, name: &str) -> Option<PathBuf> {
    from.ancestors().find_map(|dir| dir.join("node_modules").join(name).resolved().ok())
}

pub fn find_on_path(program: &str) -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH")?).find_map(|dir| {
        system::PROGRAM_ENDINGS
            .iter()
            .find_map(|ending| dir.join(format!("{program}{ending}")).resolved().ok())
    })
}

pub fn run(command: &mut Command, name: &str) -> Result<()> {
    let status = command
        .env_remove("STARLING_TOKEN")
        .stdout(stderr())
        .status()
        .with_context(|| format!("{name} cannot start"))?;
    ensure!(status.success(), "{name} has failed ({status})");
    Ok(())
}

fn is_javascript(name: &str) -> bool {
    name.ends_with(".js") || name.ends_with(".mjs")
}
