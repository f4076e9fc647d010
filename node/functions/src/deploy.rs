//! Changes of functions: new versions, rollbacks and deletions.

use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use futures_util::future::try_join_all;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_api::functions::{SCRIPT_BYTES_MAX, WASM_BYTES_MAX};
use starling_base::{
    access_log::timestamp,
    clock::unix_ms,
    records::{CommitError, Retries},
};
use starling_bucket::BucketError;
use starling_proto::{
    purge::{Catalog, EntryId},
    settings::formats::{NAME_RULE, is_name},
};

use crate::{
    Functions, Language, OnFailure, Options, Project, Version,
    code::is_named,
    program::{Code, Program},
    record::{BINDINGS, Definition, KIND, StoredOptions, code_key},
};

const VERSIONS_KEPT: usize = 10;
const BINDINGS_BYTES_MAX: usize = 16 << 10;
/// A large component takes long to compile.
const LOAD_TIMEOUT: Duration = Duration::from_secs(150);

/// A new version. What it leaves out stays as in the current one, and `null` removes a variable, secret or binding.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[schemars(rename = "FunctionDeployment")]
pub struct Deployment {
    /// JavaScript, of at most 10 MiB.
    pub script: Option<String>,
    /// A component for `wasi:http`, of at most 32 MiB, in Base64.
    pub wasm: Option<String>,
    /// The name of the code in stack traces.
    pub file: Option<String>,
    /// An expression that selects the requests. `true` selects all.
    pub when: Option<String>,
    pub variables: BTreeMap<String, Option<String>>,
    /// No call returns their values.
    pub secrets: BTreeMap<String, Option<String>>,
    /// The key-value namespace behind each binding.
    pub kv: BTreeMap<String, Option<String>>,
    /// The CPU time of a call. The default is 5000.
    pub cpu_ms: Option<u64>,
    /// The heap of a script, or the memory of one call of a component. The default is 128 MiB.
    pub memory_bytes: Option<u64>,
    /// The fetches of a call. The default is 50.
    pub subrequests: Option<u32>,
    /// The time until the response. The default is 60,000.
    pub timeout_ms: Option<u64>,
    pub on_failure: Option<OnFailure>,
}

/// After any of these but an unknown outcome of a commit, the function is as it was.
#[derive(Debug, thiserror::Error)]
pub enum FunctionError {
    /// The field, and what is wrong with it.
    #[error("{1}")]
    Invalid(&'static str, String),
    #[error("{0}")]
    NotFound(String),
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error(transparent)]
    Commit(#[from] CommitError),
}

/// A committed change.
pub struct Changed {
    pub id: EntryId,
    /// The current version, if there is one.
    pub version: Option<u64>,
    /// It stays loaded until the node has seen the record.
    _checked: Option<Arc<Program>>,
}

/// What is done to a function.
#[non_exhaustive]
pub enum Edit {
    /// The version is loaded on this node, and committed only if that works.
    Deploy(Box<Deployment>),
    DeployProject(Box<Project>),
    /// A kept version becomes the current one; by default the one before it.
    RollBack(Option<u64>),
    /// The key-value data belongs to the service, and stays.
    Delete,
}

impl Functions {
    /// Edits the function `SERVICE/NAME`, and begins again if another change overtakes this one. With a `basis` it fails
    /// as stale unless the function is still as in that catalog.
    #[starling_base::boxed]
    pub async fn change(
        self,
        key: String,
        mut edit: Edit,
        basis: Option<Arc<Catalog>>,
    ) -> Result<Changed, FunctionError> {
        let (host, (service, name)) = (&self.0.host, key.split_once('/').unwrap_or_default());
        if edit.deployment().is_some() {
            ensure(is_name(name), "name", NAME_RULE)?;
            if self.0.edge.current_services().by_name(service).is_none() {
                return Err(FunctionError::NotFound(format!("there is no service {service:?}")));
            }
        }
        let (code, package) = match &mut edit {
            Edit::Deploy(deployment) => (deployment.take_code()?, None),
            Edit::DeployProject(project) => {
                (Some(project.take_code()?), project.pack(&host.bucket(service)).await?)
            }
            _ => (None, None),
        };
        let (first, bytes) = (self.catalog(), code.as_ref().map(|(_, bytes)| bytes.clone()));
        let checked = match self.edited(&first, &key, &edit, code.as_ref())? {
            Some(definition) => Some(self.check(&key, &definition, bytes.clone()).await?),
            None => None,
        };
        let _writing = self.0.writing.lock().await;
        let mut files = Vec::from_iter(package);
        if let Some(bytes) = bytes {
            files.push(host.upload_code(service, bytes).await?);
        }
        let files: Vec<_> = files.into_iter().map(|(id, content)| (code_key(name, &id), content)).collect();
        try_join_all(files.iter().map(|(key, content)| host.store_code(service, key, *content))).await?;
        let (mut retries, mut earlier) = (Retries::start(), first);
        loop {
            let catalog = basis.clone().unwrap_or_else(|| self.catalog());
            let mut definition = self.edited(&catalog, &key, &edit, code.as_ref())?;
            // A change that has dropped a version with the same code may be deleting it.
            for (key, content) in &files {
                if is_named(&earlier, service, key) && !is_named(&catalog, service, key) {
                    host.store_code(service, key, *content).await?;
                }
            }
            earlier = Arc::clone(&catalog);
            let dropped = definition.as_mut().map_or_else(Vec::new, |Definition { versions, .. }| {
                let dropped = versions.drain(..versions.len().saturating_sub(VERSIONS_KEPT));
                dropped.flat_map(|old| old.options.keys(name)).collect()
            });
            let dropped = host.code_files(service, dropped).await;
            let value = definition.as_ref().map(|definition| serde_json::json!(definition).to_string());
            match host.parts.records.compare_and_set(&catalog, KIND, &key, value).await {
                Ok(id) => {
                    host.delete_code(service, dropped).await;
                    return Ok(Changed { id, version: definition.map(|new| new.current), _checked: checked });
                }
                Err(error) if basis.is_some() => return Err(CommitError::from(error).into()),
                Err(error) => retries.after(error).await.map_err(CommitError::from)?,
            }
        }
    }

    /// The function after an edit; nothing if that deletes it.
    fn edited(
        &self,
        catalog: &Catalog,
        key: &str,
        edit: &Edit,
        code: Option<&(Language, Bytes)>,
    ) -> Result<Option<Definition>, FunctionError> {
        let known =
            Definition::of(catalog, key).map(|read| read.map_err(|why| FunctionError::Invalid("name", why)));
        let definition = match (edit, known) {
            (_, known) if let Some((deployment, project)) = edit.deployment() => {
                let (known, name) =
                    (known.transpose()?.unwrap_or_default(), key.rsplit('/').next().unwrap_or(key));
                let new = deployment.applied_to(known.clone(), name, code, project)?;
                // A version for a secret alone would conflict with a deployment beyond a partition.
                let is_same = code.is_none() && new.options() == known.options();
                match is_same && !self.0.host.parts.buckets.is_mesh_whole() {
                    true => Definition { secrets: new.secrets, ..known },
                    false => new,
                }
            }
            (_, None) => return Err(FunctionError::NotFound(format!("there is no function {key}"))),
            (Edit::RollBack(number), Some(known)) => rolled_back(key, known?, *number)?,
            (_, Some(_)) => return Ok(None),
        };
        self.check_selection(key, &definition).map(|()| Some(definition))
    }

    /// Of two functions for all requests, one would never run.
    fn check_selection(&self, key: &str, definition: &Definition) -> Result<(), FunctionError> {
        let takes_all =
            |definition: &Definition| definition.options().is_some_and(|options| options.when.is_none());
        let (catalog, service) = (self.catalog(), key.split_inclusive('/').next().unwrap_or(key));
        let mut others = catalog
            .records(KIND)
            .map(|record| &record.key)
            .filter(|other| *other != key && other.starts_with(service));
        let rival = others.find(|other| {
            Definition::of(&catalog, other).is_some_and(|read| read.as_ref().is_ok_and(takes_all))
        });
        match rival.filter(|_| takes_all(definition)) {
            Some(rival) => ensure(
                false,
                "when",
                format!("{rival} takes all requests already: give one of them a condition, or delete it"),
            ),
            None => Ok(()),
        }
    }

    async fn check(
        &self,
        key: &str,
        definition: &Definition,
        code: Option<Bytes>,
    ) -> Result<Arc<Program>, FunctionError> {
        let options = definition.options().cloned().unwrap_or_default();
        let program =
            self.program(key, &options, &definition.secrets, code.map_or(Code::Stored, Code::Given));
        let field = if options.language == Language::Wasm { "wasm" } else { "script" };
        let refuse = |why| FunctionError::Invalid(field, format!("the function does not load: {why}"));
        program.loaded_within(LOAD_TIMEOUT).await.map_err(refuse).map(|_| program)
    }
}

impl Edit {
    fn deployment(&self) -> Option<(&Deployment, Option<&Project>)> {
        match self {
            Self::Deploy(deployment) => Some((deployment, None)),
            Self::DeployProject(project) => Some((&project.function, Some(project))),
            Self::RollBack(_) | Self::Delete => None,
        }
    }
}

impl Deployment {
    pub(crate) fn take_code(&mut self) -> Result<Option<(Language, Bytes)>, FunctionError> {
        let (field, language, code, bytes_max) = match (self.script.take(), self.wasm.take()) {
            (None, None) => return Ok(None),
            (Some(script), None) => ("script", Language::JavaScript, script.into_bytes(), SCRIPT_BYTES_MAX),
            (None, Some(wasm)) => {
                let code = BASE64_STANDARD
                    .decode(wasm)
                    .map_err(|error| FunctionError::Invalid("wasm", error.to_string()))?;
                ("wasm", Language::Wasm, code, WASM_BYTES_MAX)
            }
            (Some(_), Some(_)) => {
                return Err(FunctionError::Invalid("wasm", "`script` is set too".to_owned()));
            }
        };
        ensure(
            code.len() <= bytes_max,
            field,
            format!("the code has {} bytes, and the limit is {bytes_max}", code.len()),
        )?;
        Ok(Some((language, code.into())))
    }

    fn applied_to(
        &self,
        mut known: Definition,
        name: &str,
        code: Option<&(Language, Bytes)>,
        project: Option<&Project>,
    ) -> Result<Definition, FunctionError> {
        ensure(code.is_some() || known.options().is_some(), "script", "a new function needs its code")?;
        let mut options = known.options().cloned().unwrap_or_default();
        if let Some((language, code)) = code {
            let (hash, bytes) = (blake3::hash(code).to_string(), code.len() as u64);
            let file = self.file.clone().unwrap_or_else(|| {
                format!("{name}.{}", if *language == Language::Wasm { "wasm" } else { "js" })
            });
            ensure(file.len() <= 255 && !file.contains(char::is_control), "file", "it is no name of a file")?;
            options = Options { language: *language, file, hash, bytes, ..options };
        }
        if let Some(when) = self.when.as_deref().map(str::trim) {
            let condition: starling_rules::Condition =
                when.parse().map_err(|why| FunctionError::Invalid("when", why))?;
            let reads_response = condition.uses().fields.iter().any(|fact| fact.is_of_response());
            ensure(!reads_response, "when", "a function is chosen before there is a response")?;
            options.when = (when != "true").then(|| when.to_owned());
        }
        let added = project.map(|project| project.reset(&mut options)).unwrap_or_default();
        let mut bindings = options.bindings();
        let mut maps = [&mut options.variables, &mut known.secrets, &mut options.kv];
        for (at, (field, changes)) in
            [("variables", &self.variables), ("secrets", &self.secrets), ("kv", &self.kv)]
                .into_iter()
                .enumerate()
        {
            for (name, value) in changes {
                ensure(is_name(name), field, format!("{name:?}: {NAME_RULE}"))?;
                let is_reserved = [Options::ASSETS, BINDINGS].contains(&&**name);
                ensure(!is_reserved, field, format!("the name {name} is reserved"))?;
                bindings.remove(name);
                maps[at].remove(name);
                if let Some(value) = value {
                    // A name has one meaning.
                    maps.iter_mut().for_each(|map| drop(map.remove(name)));
                    maps[at].insert(name.clone(), value.clone());
                }
            }
        }
        let bytes: usize =
            maps.iter().flat_map(|map| map.iter()).map(|(name, value)| name.len() + value.len()).sum();
        ensure(
            bytes <= BINDINGS_BYTES_MAX,
            "variables",
            format!("variables and secrets may have {BINDINGS_BYTES_MAX} bytes together"),
        )?;
        bindings.extend(added);
        options.set_bindings(&bindings);
        ensure(options.kv.values().all(|namespace| is_name(namespace)), "kv", NAME_RULE)?;
        set(&mut options.cpu_ms, self.cpu_ms, "cpu_ms", 1..=60_000)?;
        set(&mut options.memory_bytes, self.memory_bytes, "memory_bytes", 4 << 20..=2 << 30)?;
        set(&mut options.subrequests, self.subrequests, "subrequests", 0..=1_000)?;
        set(&mut options.timeout_ms, self.timeout_ms, "timeout_ms", 100..=900_000)?;
        options.on_failure = self.on_failure.unwrap_or(options.on_failure);
        // Only the code that an earlier release has stored goes without it.
        if code.is_some()
            || known.options().is_some_and(|known| known.variables.contains_key(Options::SKIP_GUARDS))
        {
            options.variables.entry(Options::SKIP_GUARDS.to_owned()).or_insert_with(|| "false".to_owned());
        }
        known.current = known.versions.last().map_or(1, |last| last.number + 1);
        known.versions.push(Version { number: known.current, created_at: timestamp(unix_ms()), options });
        Ok(known)
    }
}

fn set<T: Copy + PartialOrd + std::fmt::Display>(
    target: &mut T,
    value: Option<T>,
    field: &'static str,
    range: RangeInclusive<T>,
) -> Result<(), FunctionError> {
    *target = value.unwrap_or(*target);
    ensure(range.contains(target), field, format!("it must be {} to {}", range.start(), range.end()))
}

pub fn ensure(holds: bool, field: &'static str, why: impl Into<String>) -> Result<(), FunctionError> {
    if holds { Ok(()) } else { Err(FunctionError::Invalid(field, why.into())) }
}

fn rolled_back(key: &str, known: Definition, number: Option<u64>) -> Result<Definition, FunctionError> {
    let numbers: Vec<_> = known.versions.iter().map(|version| version.number).collect();
    let earlier = numbers.iter().copied().rfind(|kept| *kept < known.current);
    match number.or(earlier).filter(|number| numbers.contains(number)) {
        Some(current) => Ok(Definition { current, ..known }),
        None => Err(FunctionError::NotFound(format!(
            "there is no such version: {key} runs {}, and has {numbers:?}",
            known.current
        ))),
    }
}
