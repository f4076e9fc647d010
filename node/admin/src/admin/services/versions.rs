//! The history of a service, the difference of two versions, and the return to one.

use axum::{Json, extract::Path};
use http::StatusCode;
use schemars::JsonSchema;
use serde::Deserialize;
use starling_api::services::{ServiceDiff, ServiceHistory, ServiceSet, ServiceVersion};
use starling_base::{access_log::timestamp, tasks::spawn_blocking};
use starling_state::{
    audit::Author,
    services::{
        FROM_FILE,
        definition::as_written,
        diff,
        history::{self, Cause, VersionAction},
        staging::StagedRecord,
    },
};

use super::{
    change::{check, commit},
    staged::not_running,
    summary::{self, Reader},
};
use crate::admin::{
    Answer, Api, ApiError, IfMatch, JsonBody, Params, Permit, Reviewed, audit,
    grants::{self, upkeep::Writer},
};

const STAGED: &str = "staged";

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Compared {
    /// A version, or `staged`. The default is the version before `to`.
    from: Option<String>,
    /// A version, or `staged`. The default is the staged change if there is one, and otherwise the current version.
    to: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ServiceRollback {
    /// The default is the last version that differs from the current one.
    pub version: Option<u64>,
}

pub(crate) async fn list(api: Api, permit: Permit, Path(name): Path<String>) -> Answer<Json<ServiceHistory>> {
    permit.demand(&name)?;
    let mut versions = versions(&api, &name)?;
    for version in &mut versions {
        version.definition = shown(&api, &name, version.definition.take());
    }
    let reader = if permit.may_edit(&name) { Reader::Editor } else { Reader::Viewer };
    Ok(Json(ServiceHistory { name, versions: described(versions, reader).await? }))
}

/// Adds the summaries to a history with the newest version first, and removes the definitions for a viewer.
pub(crate) async fn described(
    mut versions: Vec<ServiceVersion>,
    reader: Reader,
) -> Answer<Vec<ServiceVersion>> {
    let describe = move || {
        let mut earlier: Option<(u64, toml::Table)> = None;
        for version in versions.iter_mut().rev() {
            let table = version.definition.as_deref().and_then(|text| text.parse::<toml::Table>().ok());
            // Versions between the file's and the oldest that is kept may be gone.
            if let (Some((number, old)), Some(new)) = (&earlier, &table)
                && number + 1 == version.version
            {
                version.summary = summary::of(old, new, reader);
            }
            earlier = table.map(|table| (version.version, table));
            if reader == Reader::Viewer {
                version.definition = None;
            }
        }
        versions
    };
    Ok(spawn_blocking(describe).await?)
}

pub(crate) async fn compare(
    api: Api,
    Path(name): Path<String>,
    Params(Compared { from, to }): Params<Compared>,
) -> Answer<Json<ServiceDiff>> {
    let versions = versions(&api, &name)?;
    let staged =
        StagedRecord::running(&api.state.records.catalog(), &name).and_then(|record| record.definition);
    let current = versions.iter().find(|version| version.current).unwrap_or(&versions[0]).version;
    let to = to.unwrap_or_else(|| if staged.is_some() { STAGED.to_owned() } else { current.to_string() });
    let definition = |wanted: &str| match wanted {
        STAGED => staged.clone().map(Some).ok_or_else(|| not_running(&name)),
        _ => find(&versions, wanted).map(|version| version.definition.clone()),
    };
    let new = definition(&to)?;
    let from = from.or_else(|| match to.parse::<u64>() {
        Ok(to) => {
            versions.iter().find(|version| version.version < to).map(|version| version.version.to_string())
        }
        Err(_) => Some(current.to_string()),
    });
    let old = from.as_deref().map(definition).transpose()?.flatten();
    let diff = between(&api, &name, old, new);
    Ok(Json(ServiceDiff { name, from: from.unwrap_or_else(|| "nothing".to_owned()), to, diff }))
}

pub(crate) async fn roll_back(
    api: Api,
    permit: Permit,
    Path(name): Path<String>,
    condition: IfMatch,
    JsonBody(ServiceRollback { version }): JsonBody<ServiceRollback>,
) -> Answer<Json<Reviewed<ServiceSet>>> {
    let tag = api.state.service_tag(&api.state.records.catalog(), &name);
    condition.check(&tag)?;
    let versions = versions(&api, &name)?;
    let conflict = |message: String| ApiError::conflict("no-version", message);
    let wanted = match version {
        Some(number) => find(&versions, &number.to_string())?,
        // The operator may mean the staged change, and would get an older version on all PoPs.
        None if StagedRecord::running(&api.state.records.catalog(), &name).is_some() => {
            return Err(conflict(format!("a change of {name} is staged: abort it, or name a version")));
        }
        None => {
            let mut earlier = versions.iter().skip_while(|version| !version.current);
            let current = earlier.next().and_then(|version| version.definition.as_ref());
            let previous =
                earlier.find(|version| version.definition.as_ref().is_some_and(|text| Some(text) != current));
            previous.ok_or_else(|| conflict(format!("{name} has no earlier version")))?
        }
    };
    let Some(definition) = wanted.definition.clone() else {
        return Err(conflict(format!(
            "version {} is a deletion; `starling services delete` repeats it",
            wanted.version
        )));
    };
    let warnings = if definition == FROM_FILE {
        grants::definition::check(&api, &permit, &name, FROM_FILE).await?
    } else {
        check(&api, &permit, &name, &definition).await?.1.warnings
    };
    let cause = Cause {
        author: audit::current().author,
        action: VersionAction::Rollback,
        restores: Some(wanted.version),
    };
    commit(&api, Writer::of(&permit), name, Some(definition), cause, IfMatch::any_of([tag]))
        .await
        .map(|result| Json(Reviewed { result, warnings }))
}

/// Compares two definitions as the catalog has them. The file's has lost its layout, so the other one loses its own too.
pub(super) fn between(api: &Api, name: &str, old: Option<String>, new: Option<String>) -> String {
    let has_file = [&old, &new].iter().any(|text| text.as_deref() == Some(FROM_FILE));
    let [old, new] = [old, new].map(|text| {
        let text = shown(api, name, text).unwrap_or_default();
        let Some(mut table) = text.parse::<toml::Table>().ok().filter(|_| has_file) else { return text };
        table.remove("name");
        table.to_string()
    });
    diff::unified(&old, &new)
}

fn shown(api: &Api, name: &str, definition: Option<String>) -> Option<String> {
    if definition.as_deref() == Some(FROM_FILE) {
        file_definition(api, name)
    } else {
        definition.as_deref().map(as_written)
    }
}

/// At least one version, the newest first, with the definitions as the catalog has them.
fn versions(api: &Api, name: &str) -> Answer<Vec<ServiceVersion>> {
    let of_mesh = listed(history::of(&api.state.records.catalog(), name));
    let of_file = api.state.editor.file_settings(name).map(|_| ServiceVersion {
        version: 0,
        time: None,
        author: Author::default(),
        action: VersionAction::File,
        restores: None,
        current: of_mesh.iter().all(|version| !version.current),
        summary: String::new(),
        definition: Some(FROM_FILE.to_owned()),
    });
    Some(Vec::from_iter(of_mesh.into_iter().chain(of_file)))
        .filter(|all| !all.is_empty())
        .ok_or_else(|| ApiError::no_service(name))
}

/// A history with the newest version first.
pub(crate) fn listed((stored, current): (Vec<history::Version>, Option<u64>)) -> Vec<ServiceVersion> {
    let versions = stored.into_iter().rev().map(|version| ServiceVersion {
        version: version.number,
        time: Some(timestamp(version.time_ms)),
        author: version.cause.author,
        action: version.cause.action,
        restores: version.cause.restores,
        current: current == Some(version.number),
        summary: String::new(),
        definition: version.definition,
    });
    versions.collect()
}

pub(crate) fn find<'a>(versions: &'a [ServiceVersion], wanted: &str) -> Answer<&'a ServiceVersion> {
    versions.iter().find(|version| wanted.parse() == Ok(version.version)).ok_or_else(|| {
        let kept =
            Vec::from_iter(versions.iter().rev().map(|version| version.version.to_string())).join(", ");
        ApiError::new(
            StatusCode::NOT_FOUND,
            "no-version",
            format!("there is no version {wanted:?}; the history has {kept}"),
        )
    })
}

pub(super) fn file_definition(api: &Api, name: &str) -> Option<String> {
    api.state.editor.file_settings(name)?.shown.as_deref().map(str::to_owned)
}
