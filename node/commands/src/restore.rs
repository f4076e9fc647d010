//! `starling restore`: lists a backup, merges it into a mesh, or overwrites chosen names.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::Duration,
};

use clap::Args;
use http::StatusCode;
use serde_json::{Value, json};
use starling_api::{
    backup::{Backup, Restored},
    buckets::{FUNCTIONS_SUFFIX, inventory::Inventory},
};
use starling_portable::output::complain;

use super::{
    Client, ClientError, ClientOptions, DONE, at,
    backup::{Archive, Contents, TRANSFERS_MAX, parse, report},
    push::{Missing, Remote, TIMEOUT, retrying},
    show,
};

/// The number of records, certificates or keys in one request.
const PART: usize = 100;

#[derive(Args, Debug)]
#[command(
    after_help = "Without --only, whatever the mesh has changed or deleted since the backup stays as it is, and so does a site that has releases. A restore can be repeated.\n\nExamples:\n  starling restore mesh.backup\n  starling restore mesh.backup --list\n  starling restore mesh.backup --only function/shop/api list/blocked key/shop/SESSIONS"
)]
pub struct RestoreOptions {
    /// A file from `starling backup`
    pub file: PathBuf,
    #[command(flatten)]
    pub client: ClientOptions,
    /// Print the names in the backup, and change nothing
    #[arg(long)]
    pub list: bool,
    /// Overwrite these names, and restore nothing else; a name that is not listed selects all below it
    #[arg(long, value_name = "NAME", num_args = 1..)]
    pub only: Vec<String>,
}

struct Restore<'a> {
    options: &'a RestoreOptions,
    archive: Archive,
    /// Records, certificates and buckets.
    counts: [usize; 3],
}

/// The path and the name of each file, for each bucket of functions.
type Files<'a> = BTreeMap<&'a str, Vec<(String, String)>>;

pub(super) async fn run(options: RestoreOptions) -> Result<u8, ClientError> {
    let path = &options.file;
    let (archive, Contents { mesh, buckets }) = Archive::open(path).map_err(at(path))?;
    let mut restore = Restore { options: &options, archive, counts: [0; 3] };
    if !options.list && options.only.is_empty() {
        restore.merge(mesh, &buckets).await?;
        return report(&options.client, "restored what the mesh lacked", restore.counts);
    }
    let mut files = Files::new();
    let mut names = mesh.names();
    for (bucket, inventory) in &buckets {
        let Some(service) = bucket.strip_suffix(FUNCTIONS_SUFFIX) else {
            names.insert(format!("bucket/{bucket}"));
            continue;
        };
        let paths = inventory.keys(|id| restore.archive.block(id)).map_err(at(path))?;
        let named = paths.into_iter().filter_map(|path| name_of(service, &path).map(|name| (path, name)));
        let named = files.entry(bucket).or_insert(named.collect());
        names.extend(named.iter().map(|(_, name)| name).filter(|name| name.starts_with("key/")).cloned());
    }
    let names = options.choose(names).map_err(at(path))?;
    if !options.list {
        restore.overwrite(mesh.only(&names), &buckets, files, &names).await?;
    }
    let verb = if options.list { "" } else { "restored " };
    let lines = names.iter().map(|name| format!("{verb}{}", name.replace(char::is_control, "?")));
    show::print_text(&json!({ "names": names }), options.client.json, Vec::from_iter(lines).join("\n"));
    Ok(DONE)
}

impl RestoreOptions {
    fn choose(&self, names: BTreeSet<String>) -> Result<BTreeSet<String>, String> {
        let mut chosen = BTreeSet::new();
        for wanted in &self.only {
            let prefix = format!("{}/", wanted.trim_end_matches('/'));
            let below = || names.iter().filter(|name| name.starts_with(&prefix)).collect();
            let found: Vec<&String> = names.get(wanted).map_or_else(below, |name| vec![name]);
            if found.is_empty() {
                return Err(format!("it has no {wanted:?}, so nothing was restored: --list shows its names"));
            }
            chosen.extend(found.into_iter().cloned());
        }
        Ok(if self.only.is_empty() { names } else { chosen })
    }
}

/// Code comes before the function that names it, and a site after its service.
impl Restore<'_> {
    async fn merge(
        &mut self,
        mut mesh: Backup,
        buckets: &BTreeMap<String, Inventory>,
    ) -> Result<(), ClientError> {
        let (code, sites): (Vec<_>, Vec<_>) =
            buckets.iter().partition(|(name, _)| name.ends_with(FUNCTIONS_SUFFIX));
        for (name, inventory) in code {
            self.bucket(name, inventory, vec![json!({})]).await?;
        }
        mesh.sort();
        for part in mesh.catalog.chunks(PART) {
            self.records("", Backup { catalog: part.to_vec(), ..Backup::default() }).await?;
        }
        for part in Vec::from_iter(mesh.certificates).chunks(PART) {
            self.records("", Backup { certificates: part.iter().cloned().collect(), ..Backup::default() })
                .await?;
        }
        for (name, inventory) in sites {
            if self.has_releases(name).await? {
                complain(format_args!(
                    "starling: note: the bucket of {name} has releases, which stay; --only bucket/{name} replaces its files"
                ));
            } else {
                self.bucket(name, inventory, vec![json!({})]).await?;
            }
        }
        Ok(())
    }

    async fn overwrite(
        &mut self,
        mesh: Backup,
        buckets: &BTreeMap<String, Inventory>,
        files: Files<'_>,
        names: &BTreeSet<String>,
    ) -> Result<(), ClientError> {
        for (bucket, files) in files {
            let paths =
                Vec::from_iter(files.iter().filter(|(_, name)| names.contains(name)).map(|(path, _)| path));
            if !paths.is_empty() {
                let requests = paths.chunks(PART).map(|paths| json!({ "paths": paths }));
                self.bucket(bucket, &buckets[bucket], requests.collect()).await?;
            }
        }
        self.records("/overwrite", mesh).await?;
        for (name, inventory) in buckets.iter().filter(|(name, _)| names.contains(&format!("bucket/{name}")))
        {
            let overwrite = self.has_releases(name).await?;
            self.bucket(name, inventory, vec![json!({ "overwrite": overwrite })]).await?;
        }
        Ok(())
    }

    async fn records(&mut self, route: &str, part: Backup) -> Result<(), ClientError> {
        let client = Client::new(&self.options.client)?;
        let url = format!("/v1/backup{route}");
        let answer = retrying(&Cell::new(0), async || client.post(&url, &json!(part), TIMEOUT).await).await?;
        let Restored { records, certificates } = parse(&self.options.file, answer)?;
        self.counts[0] += records;
        self.counts[1] += certificates;
        Ok(())
    }

    async fn has_releases(&self, bucket: &str) -> Result<bool, ClientError> {
        let remote = Remote::new(&self.options.client, bucket)?;
        // The node may not serve a service yet that was restored just now.
        let transient = |error| match error {
            ClientError::Refused { status: StatusCode::NOT_FOUND, code, message, field } => {
                ClientError::Refused { status: StatusCode::SERVICE_UNAVAILABLE, code, message, field }
            }
            error => error,
        };
        let ask = async || remote.client.get(&remote.base, TIMEOUT).await.map_err(transient);
        let summary = retrying(&Cell::new(0), ask).await?;
        Ok(summary["releases"].as_array().is_some_and(|releases| !releases.is_empty()))
    }

    /// Uploads the blocks that the mesh lacks, and sends each request with the head.
    async fn bucket(
        &mut self,
        name: &str,
        inventory: &Inventory,
        mut requests: Vec<Value>,
    ) -> Result<(), ClientError> {
        let remote = Remote::new(&self.options.client, name)?;
        requests.iter_mut().for_each(|request| request["head"] = json!(inventory.head));
        let attempt = async || {
            let Missing { missing, renew_ms, .. } = remote.missing(&inventory.blocks).await?;
            let send = async {
                let read = |id| self.archive.block(id).map(Into::into).map_err(at(&self.options.file));
                remote.upload(&missing, TRANSFERS_MAX, read).await?;
                while let Some(request) = requests.last() {
                    remote.client.post(&format!("{}/inventory", remote.base), request, TIMEOUT).await?;
                    requests.pop();
                }
                Ok::<_, ClientError>(())
            };
            tokio::select! {
                sent = send => sent,
                () = remote.renew(&inventory.blocks, Duration::from_millis(renew_ms)) => unreachable!("it renews for ever"),
            }
        };
        match retrying(&Cell::new(0), attempt).await {
            Err(ClientError::Refused { code, .. }) if code == "restored-already" => Ok(()),
            outcome => outcome.map(|()| self.counts[2] += 1),
        }
    }
}

/// The name under which a file of a service's functions is restored.
fn name_of(service: &str, path: &str) -> Option<String> {
    match path.split_once('/')? {
        ("kv", key) => Some(format!("key/{service}/{key}")),
        (_, code) => Some(format!("function/{service}/{}", code.split_once('/')?.0)),
    }
}
