//! `starling apply`: makes the services of the mesh match the files of a directory.

pub(crate) mod redirects;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use serde::Serialize;
use serde_json::json;
use starling_inputs::{definition::service_names, excerpt::Excerpts};
use starling_portable::{
    output::{causes, complain},
    text,
};

use self::redirects::RedirectList;
use super::{
    Client, ClientError, ClientOptions, DONE, FAILED, NETWORK_TIMEOUT, TIMED_OUT, items,
    services::as_toml,
    show,
    staged::{self, StageOptions},
};

/// The time that all changes may take together.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1_800);

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  starling apply services/ --dry-run\n  starling apply services/ --prune\n  starling apply services/ --stage lon --for 10m --wait\n\nExit codes: 0 done, 1 failed, 2 usage, 3 timed out: it is not known which changes are committed."
)]
pub struct ApplyOptions {
    /// The directory; each NAME.toml or NAME.json below it defines the service NAME, or those of its `[[services]]`, and its `[[lists]]` of redirects
    pub dir: PathBuf,
    /// Show the differences, and change nothing
    #[arg(long, conflicts_with = "wait")]
    pub dry_run: bool,
    /// Remove the services that were set at run time and have no file
    #[arg(long)]
    pub prune: bool,
    #[command(flatten)]
    pub staging: StageOptions,
    #[command(flatten)]
    pub client: ClientOptions,
}

/// The body of `/v1/apply`, apart from its staging.
#[derive(Default, Serialize)]
pub(crate) struct Wanted {
    pub services: BTreeMap<String, String>,
    /// Earlier releases refuse the member.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub redirects: BTreeMap<String, RedirectList>,
    pub prune: bool,
    pub dry_run: bool,
    /// The file that defines each service.
    #[serde(skip)]
    pub files: BTreeMap<String, PathBuf>,
}

pub(super) async fn run(options: ApplyOptions) -> Result<u8, ClientError> {
    let ApplyOptions { dir, dry_run, prune, staging, client } = options;
    match read(&dir) {
        Ok(wanted) => send(Wanted { prune, dry_run, ..wanted }, &staging, &client).await,
        Err(problems) => {
            complain(format_args!("{}\nstarling: nothing was changed", problems.join("\n")));
            Ok(FAILED)
        }
    }
}

pub(crate) async fn send(
    wanted: Wanted,
    staging: &StageOptions,
    client: &ClientOptions,
) -> Result<u8, ClientError> {
    let mut body = json!(wanted);
    body["stage"] = json!(staging.body());
    let node = Client::new(client)?;
    let answer = match node.post("/v1/apply", &body, APPLY_TIMEOUT).await {
        Err(error) if error.is_outcome_unknown() && !wanted.dry_run => {
            complain(format_args!(
                "starling: it is not known which changes are committed ({error}); a retry does no harm"
            ));
            return Ok(TIMED_OUT);
        }
        answer => answer.map_err(|error| with_files(error, &wanted.files))?,
    };
    show::print(&answer, client.json, show::applied);
    if !staging.wait {
        return Ok(DONE);
    }
    // An earlier run may have staged some of them.
    let all = node.get("/v1/staged", NETWORK_TIMEOUT).await?;
    let is_new = |name: &str| {
        items(&answer["changes"]).any(|change| change["name"] == name && change["action"] == "stage")
    };
    let awaited = items(&all["staged"]).filter_map(|change| {
        let name = change["name"].as_str().filter(|name| wanted.services.contains_key(*name))?;
        (is_new(name) || change["state"] == "running" || change["state"] == "waiting").then_some(name)
    });
    staged::wait(&Vec::from_iter(awaited), client).await
}

/// Puts the file before each line of a refusal that is about its service. The node knows only the names.
fn with_files(mut error: ClientError, files: &BTreeMap<String, PathBuf>) -> ClientError {
    let with_file = |line: &str| {
        let name = line.strip_prefix("service ").and_then(|rest| rest.split(':').next());
        match name.and_then(|name| files.get(name)) {
            Some(file) => format!("{}: {line}", file.display()),
            None => line.to_owned(),
        }
    };
    if let ClientError::Refused { message, .. } = &mut error {
        *message = Vec::from_iter(message.lines().map(with_file)).join("\n");
    }
    error
}

/// Returns the definitions and lists, or a line for each problem.
fn read(dir: &Path) -> Result<Wanted, Vec<String>> {
    let mut wanted = Wanted::default();
    let mut problems = Vec::new();
    let is_visible = |entry: &walkdir::DirEntry| {
        entry.depth() == 0 || !entry.file_name().as_encoded_bytes().starts_with(b".")
    };
    for entry in
        walkdir::WalkDir::new(dir).follow_links(true).sort_by_file_name().into_iter().filter_entry(is_visible)
    {
        let path = match entry {
            Ok(entry) if entry.file_type().is_dir() => continue,
            Ok(entry) => entry.into_path(),
            Err(error) => {
                problems.push(causes(&error.into()));
                continue;
            }
        };
        if path.extension().is_none_or(|extension| extension != "toml" && extension != "json") {
            continue;
        }
        let text = text::read(&path).map_err(|error| error.to_string()).and_then(as_toml);
        let (text, lists) = match text.and_then(|text| redirects::split_off(text, &path)) {
            Ok(parts) => parts,
            Err(why) => {
                problems.push(format!("{}: {why}", path.display()));
                continue;
            }
        };
        let has_only_lists = !lists.is_empty() && starling_inputs::json::after_comments(&text).is_empty();
        for list in lists {
            if let Some(other) = wanted.redirects.insert(list.name.clone(), list) {
                problems.push(format!("{}: the list {} is defined twice", path.display(), other.name));
            }
        }

        let mut names = service_names(&text);
        if names.is_empty() && !has_only_lists {
            names.push(path.file_stem().unwrap_or_default().to_string_lossy().into_owned());
        }
        let excerpts = Excerpts::of(&text);
        for name in names {
            if let Some(other) = wanted.files.insert(name.clone(), path.clone()) {
                problems.push(format!(
                    "{}: {} defines the service {name} already",
                    path.display(),
                    other.display()
                ));
            }
            wanted.services.insert(name.clone(), excerpts.service(&name));
        }
    }
    if wanted.files.is_empty() && wanted.redirects.is_empty() && problems.is_empty() {
        problems.push(format!("{}: it has no .toml or .json file", dir.display()));
    }
    if problems.is_empty() { Ok(wanted) } else { Err(problems) }
}
