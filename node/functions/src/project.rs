//! A whole project as one version of a function.

use std::collections::BTreeMap;

use bytes::Bytes;
use schemars::JsonSchema;
use serde::Deserialize;
use starling_api::functions::SCRIPT_BYTES_MAX;
use starling_bucket::{Bucket, Content, ManifestFile};
use starling_proto::settings::formats::{NAME_RULE, is_name};

use crate::{
    AssetSettings, Deployment, FunctionError, Language, Options,
    deploy::ensure,
    record::{Binding, STATIC_FILE, StoredOptions},
};

/// Precedes the name and the source of each module. It is not part of any text in UTF-8.
const SEPARATOR: u8 = 0xff;
/// A version needs code. Only a release that knows no assets calls this.
const STATIC_SCRIPT: &str =
    "export default { fetch() { throw new Error('This release of Starling serves no assets.'); } };";

/// A new version that replaces the code, assets, variables and bindings of the current one. Secrets and limits stay.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[schemars(rename = "FunctionProject")]
pub struct Project {
    /// Without a script and modules, the project is a static site.
    pub function: Deployment,
    /// ES modules in place of a script, each after those that it imports statically. `function.file` names the entry.
    modules: Vec<Module>,
    /// The variables whose text is JSON, and which the script gets parsed.
    json_variables: Vec<String>,
    /// Keep the variables that this version does not name.
    keep_variables: bool,
    assets: Option<Assets>,
    /// The id of the assets, once they are packed.
    #[serde(skip)]
    package: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "FunctionModule")]
struct Module {
    name: String,
    source: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "FunctionAssets")]
struct Assets {
    /// Their blocks are uploaded to the bucket `SERVICE+functions`.
    files: Vec<ManifestFile>,
    /// Their name in `env`.
    binding: Option<String>,
    #[serde(default)]
    settings: AssetSettings,
}

impl Project {
    pub(crate) fn take_code(&mut self) -> Result<(Language, Bytes), FunctionError> {
        if let Some(code) = self.function.take_code()? {
            return ensure(self.modules.is_empty(), "modules", "a script is set too").map(|()| code);
        }
        if self.modules.is_empty() {
            ensure(self.assets.is_some(), "assets", "a project needs code or assets")?;
            self.function.file = Some(STATIC_FILE.to_owned());
            return Ok((Language::JavaScript, STATIC_SCRIPT.into()));
        }
        let has_entry = self.modules.iter().any(|module| Some(&module.name) == self.function.file.as_ref());
        ensure(has_entry, "file", "it must name one of the modules")?;
        let mut code = Vec::new();
        for text in self.modules.drain(..).flat_map(|module| [module.name, module.source]) {
            code.push(SEPARATOR);
            code.extend_from_slice(text.as_bytes());
        }
        let excess = format!("the modules have {} bytes, and the limit is {SCRIPT_BYTES_MAX}", code.len());
        ensure(code.len() <= SCRIPT_BYTES_MAX, "modules", excess)
            .map(|()| (Language::JavaScript, code.into()))
    }

    /// Returns the id and the content of the assets' package.
    pub(crate) async fn pack(&mut self, bucket: &Bucket) -> Result<Option<(String, Content)>, FunctionError> {
        let Some(Assets { files, binding, settings }) = &mut self.assets else { return Ok(None) };
        ensure(binding.as_deref().is_none_or(is_name), "binding", NAME_RULE)?;
        settings.check().map_err(|why| FunctionError::Invalid("assets", why))?;
        let (id, content) =
            bucket.pack(std::mem::take(files), serde_json::json!(settings).to_string()).await?;
        self.package = Some(id.to_string());
        Ok(Some((id.to_string(), content)))
    }

    /// Removes what the project replaces, and adds its assets. Returns its bindings.
    pub(crate) fn reset(&self, options: &mut Options) -> BTreeMap<String, Binding> {
        let mut kept = options.bindings();
        kept.retain(|_, kind| self.keep_variables && *kind == Binding::Json);
        options.set_bindings(&kept);
        options.kv.clear();
        options.variables.retain(|name, _| {
            let follows_from_project = name == Options::ASSETS || name == Options::PUBLIC_FETCH;
            !follows_from_project && (self.keep_variables || name.starts_with("STARLING_"))
        });
        options.variables.extend(self.package.clone().map(|id| (Options::ASSETS.to_owned(), id)));
        let assets = self.assets.as_ref().and_then(|assets| Some((assets.binding.clone()?, Binding::Assets)));
        self.json_variables.iter().map(|name| (name.clone(), Binding::Json)).chain(assets).collect()
    }
}
