//! Changes of functions: new versions, rollbacks and deletions.

use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use futures_util::stream;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_base::{access_log::timestamp, clock::unix_ms, records::CommitError};
use starling_bucket::{BucketError, Condition, File};
use starling_proto::{
    purge::EntryId,
    settings::formats::{NAME_RULE, is_name},
};

use crate::{
    Functions, Language, OnFailure, Options, Version,
    program::{Code, Program},
    record::{Definition, KIND, code_key},
};

const VERSIONS_KEPT: usize = 10;
const SCRIPT_BYTES_MAX: usize = 10 << 20;
const WASM_BYTES_MAX: usize = 32 << 20;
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
    /// The CPU time of a call. The default is 500.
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

impl Functions {
    /// Loads the version on this node, and commits it only if that works.
    #[starling_base::boxed]
    pub async fn deploy(
        self,
        service: String,
        name: String,
        mut deployment: Deployment,
    ) -> Result<Changed, FunctionError> {
        ensure(is_name(&name), "name", NAME_RULE)?;
        if self.0.edge.services().by_name(&service).is_none() {
            return Err(FunctionError::NotFound(format!("there is no service {service:?}")));
        }
        let (key, code) = (format!("{service}/{name}"), deployment.take_code()?);
        let build = || {
            let known = self.definition(&key).transpose()?.unwrap_or_default();
            let definition = deployment.applied_to(known, &name, code.as_ref())?;
            self.check_selection(&key, &definition).map(|()| definition)
        };
        let checked = self.check(&key, &build()?, code.as_ref().map(|(_, code)| code.clone())).await?;
        let _writing = self.0.writing.lock().await;
        let (mut definition, bucket) = (build()?, self.0.host.bucket(&service));
        if let Some((_, code)) = code {
            let length = code.len() as u64;
            let content = bucket.upload(stream::iter([Ok::<_, BucketError>(code)]), Some(length)).await?;
            bucket
                .put(&code_key(&name, &checked.parts.options.hash), File::new(content), Condition::Always)
                .await?;
        }
        let dropped: Vec<_> =
            definition.versions.drain(..definition.versions.len().saturating_sub(VERSIONS_KEPT)).collect();
        let id = self.commit(&key, Some(&definition)).await?;
        let is_unused =
            |old: &&Version| definition.versions.iter().all(|kept| kept.options.hash != old.options.hash);
        self.delete_code(
            &service,
            dropped.iter().filter(is_unused).map(|old| code_key(&name, &old.options.hash)).collect(),
        )
        .await;
        Ok(Changed { id, version: Some(definition.current), _checked: Some(checked) })
    }

    /// Makes a kept version the current one; by default the one before it.
    #[starling_base::boxed]
    pub async fn roll_back(self, key: String, number: Option<u64>) -> Result<Changed, FunctionError> {
        let _writing = self.0.writing.lock().await;
        let mut definition = self.definition(&key).ok_or_else(|| no_function(&key))??;
        let numbers: Vec<_> = definition.versions.iter().map(|version| version.number).collect();
        let earlier = numbers.iter().copied().rfind(|kept| *kept < definition.current);
        let wanted = number.or(earlier).filter(|number| numbers.contains(number));
        let none = || {
            FunctionError::NotFound(format!(
                "there is no such version: {key} runs {}, and has {numbers:?}",
                definition.current
            ))
        };
        definition.current = wanted.ok_or_else(none)?;
        self.check_selection(&key, &definition)?;
        let checked = self.check(&key, &definition, None).await?;
        Ok(Changed {
            id: self.commit(&key, Some(&definition)).await?,
            version: wanted,
            _checked: Some(checked),
        })
    }

    /// Deletes its versions and secrets. The key-value data belongs to the service, and stays.
    #[starling_base::boxed]
    pub async fn delete(self, key: String) -> Result<Changed, FunctionError> {
        let _writing = self.0.writing.lock().await;
        let versions = self.definition(&key).ok_or_else(|| no_function(&key))?.unwrap_or_default().versions;
        let (id, (service, name)) = (self.commit(&key, None).await?, key.split_once('/').unwrap_or_default());
        self.delete_code(
            service,
            versions.iter().map(|version| code_key(name, &version.options.hash)).collect(),
        )
        .await;
        Ok(Changed { id, version: None, _checked: None })
    }

    fn definition(&self, key: &str) -> Option<Result<Definition, FunctionError>> {
        Definition::of(&self.catalog(), key)
            .map(|read| read.map_err(|why| FunctionError::Invalid("name", why)))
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

    async fn commit(&self, key: &str, definition: Option<&Definition>) -> Result<EntryId, CommitError> {
        let value = definition.map(|definition| serde_json::json!(definition).to_string());
        self.0.host.parts.records.set(KIND, key, value, None).await
    }

    /// The change stands even if this fails.
    async fn delete_code(&self, service: &str, keys: Vec<String>) {
        if !keys.is_empty()
            && let Err(error) = self.0.host.bucket(service).delete(&keys).await
        {
            tracing::warn!(service, %error, "the code of an old function was not deleted");
        }
    }
}

impl Deployment {
    fn take_code(&mut self) -> Result<Option<(Language, Bytes)>, FunctionError> {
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
        let mut maps = [&mut options.variables, &mut known.secrets, &mut options.kv];
        for (at, (field, changes)) in
            [("variables", &self.variables), ("secrets", &self.secrets), ("kv", &self.kv)]
                .into_iter()
                .enumerate()
        {
            for (name, value) in changes {
                ensure(is_name(name), field, format!("{name:?}: {NAME_RULE}"))?;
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

fn ensure(holds: bool, field: &'static str, why: impl Into<String>) -> Result<(), FunctionError> {
    if holds { Ok(()) } else { Err(FunctionError::Invalid(field, why.into())) }
}

fn no_function(key: &str) -> FunctionError {
    FunctionError::NotFound(format!("there is no function {key}"))
}
