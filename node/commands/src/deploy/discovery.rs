//! Finds the Wrangler files of a project, and parses them.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use serde_json::{Map, Value};

use super::pages;
use crate::{read_file, system::Resolved};

/// In Wrangler's order.
pub const FILES: [&str; 3] = ["wrangler.json", "wrangler.jsonc", "wrangler.toml"];
/// A framework's build leaves this file, which names the configuration of its output.
const REDIRECT: &str = ".wrangler/deploy/config.json";

const SCRIPT_ENDINGS: [&str; 8] = ["js", "mjs", "cjs", "jsx", "ts", "mts", "cts", "tsx"];

pub type Keys = Map<String, Value>;

/// The configuration of a project, before an environment is chosen.
pub struct Files {
    /// The directory of the project.
    pub root: PathBuf,
    /// The directory where the paths of the configuration begin.
    pub dir: PathBuf,
    /// The file that errors name, or the directory of a project without one.
    pub source: PathBuf,
    /// What the project's author has written.
    pub own: Keys,
    /// What a build has generated for one environment. It is deployed in place of `own`.
    pub generated: Option<Keys>,
    /// The script that the command names. It outranks `main`.
    pub script: Option<PathBuf>,
}

impl Files {
    /// Takes a Wrangler file, or a script or directory within a project.
    pub fn find(path: &Path) -> Result<Self> {
        let path = path.resolved().with_context(|| format!("{} cannot be read", path.display()))?;
        if !path.is_dir() {
            let is_script =
                path.extension().is_some_and(|ending| SCRIPT_ENDINGS.iter().any(|known| ending == *known));
            return if is_script { Self::of_script(path) } else { Self::of_file(&path) };
        }

        let nearest = path.ancestors().find_map(|dir| Self::in_dir(dir).transpose()).transpose()?;
        match (nearest, pages::find_output(&path)) {
            (Some(files), None) => Ok(files),
            (Some(files), Some(output)) if files.root == path || files.publishes(&output) => Ok(files),
            (_, Some(output)) => {
                let own = Keys::from_iter([(pages::OUTPUT_KEY.to_owned(), output.to_string_lossy().into())]);
                Ok(Self {
                    root: path.clone(),
                    dir: path.clone(),
                    source: path,
                    own,
                    generated: None,
                    script: None,
                })
            }
            (None, None) => bail!("{} has none of {}; {}", path.display(), FILES.join(", "), pages::ADVICE),
        }
    }

    /// The keys that are deployed.
    pub fn effective(&self) -> &Keys {
        self.generated.as_ref().unwrap_or(&self.own)
    }

    /// As in Wrangler, the nearest file above the script has the other keys, and the script may do without one.
    fn of_script(script: PathBuf) -> Result<Self> {
        let file =
            script.ancestors().flat_map(|dir| FILES.map(|name| dir.join(name))).find(|file| file.is_file());
        let files = file.as_deref().map(Self::of_file).transpose()?.unwrap_or_else(|| {
            let dir = script.with_file_name("");
            Self {
                root: dir.clone(),
                dir,
                source: script.clone(),
                own: Keys::new(),
                generated: None,
                script: None,
            }
        });
        Ok(Self { script: Some(script), ..files })
    }

    fn of_file(file: &Path) -> Result<Self> {
        let own = parse(file)?;
        let dir = file.with_file_name("");
        let generated = own.contains_key("targetEnvironment").then(|| own.clone());
        Ok(Self { root: dir.clone(), dir, source: file.to_owned(), own, generated, script: None })
    }

    fn in_dir(root: &Path) -> Result<Option<Self>> {
        let own = FILES.iter().map(|name| root.join(name)).find(|file| file.is_file());
        let redirect = root.join(REDIRECT);
        if !redirect.is_file() {
            return own.as_deref().map(Self::of_file).transpose();
        }

        let source = parse(&redirect)?
            .get("configPath")
            .and_then(|file| redirect.with_file_name(file.as_str()?).resolved().ok())
            .with_context(|| {
                format!("{} names a file that does not exist: build the project", redirect.display())
            })?;
        Ok(Some(Self {
            root: root.to_owned(),
            dir: source.with_file_name(""),
            own: own.as_deref().map(parse).transpose()?.unwrap_or_default(),
            generated: Some(parse(&source)?),
            source,
            script: None,
        }))
    }

    /// Whether the project has its script or its assets in this directory.
    fn publishes(&self, output: &Path) -> bool {
        let keys = Value::Object(self.effective().clone());
        [&keys[pages::OUTPUT_KEY], &keys["assets"]["directory"], &keys["main"]]
            .iter()
            .filter_map(|path| self.dir.join(path.as_str()?).resolved().ok())
            .any(|path| path.starts_with(output))
    }
}

fn parse(file: &Path) -> Result<Keys> {
    let text = read_file(file)?;
    let parsed = if file.extension().is_some_and(|extension| extension == "toml") {
        toml::from_str(&text).map_err(anyhow::Error::from)
    } else {
        json5::from_str(&text).map_err(anyhow::Error::from)
    };
    parsed.with_context(|| file.display().to_string())
}
