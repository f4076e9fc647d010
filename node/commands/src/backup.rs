//! `starling backup`, and the file that it writes.
//!
//! A backup is the line `starling backup 1`, a line with the BLAKE3 hash of the next one, a line of JSON ([`Contents`]), and
//! then the bytes of all blocks in the order of their inventories.

use std::{
    cell::Cell,
    collections::{BTreeMap, HashMap},
    fs::{self, File},
    io::{self, BufRead, BufReader, Read, Seek, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::StatusCode;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use starling_api::{
    backup::Backup,
    buckets::{FUNCTIONS_SUFFIX, block::BlockId, inventory::Inventory},
};
use starling_portable::{output::complain, private_file};

use super::{
    Client, ClientError, ClientOptions, DONE, at,
    push::{Remote, TIMEOUT, bytes_of, progress::Progress, retrying, scan::read_block},
    show,
};

const FIRST_LINE: &str = "starling backup 1\n";
pub(super) const TRANSFERS_MAX: usize = 8;

#[derive(Args, Debug)]
#[command(
    after_help = "The file holds private keys, and only its owner can read it.\n\nExamples:\n  starling backup mesh.backup\n  starling backup mesh.backup --buckets"
)]
pub struct BackupOptions {
    /// The file to write; an existing one is replaced when the new one is complete
    pub file: PathBuf,
    /// Include the kept releases of all buckets
    #[arg(long)]
    pub buckets: bool,
    #[command(flatten)]
    pub client: ClientOptions,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Contents {
    pub mesh: Backup,
    pub buckets: BTreeMap<String, Inventory>,
}

/// The blocks of a backup.
pub(super) struct Archive {
    file: File,
    offsets: HashMap<BlockId, u64>,
}

pub(super) async fn backup(options: BackupOptions) -> Result<u8, ClientError> {
    let client = Client::new(&options.client)?;
    let path = &options.file;
    let mesh: Backup = parse(path, client.get("/v1/backup", TIMEOUT).await?)?;
    let mut buckets = BTreeMap::new();
    // A function is useless without its code.
    let is_wanted = |name: &&String| options.buckets || name.ends_with(FUNCTIONS_SUFFIX);
    for name in mesh.buckets.iter().filter(is_wanted) {
        match client.get(&format!("/v1/buckets/{name}/inventory"), TIMEOUT).await {
            // It has no releases.
            Err(ClientError::Refused { status: StatusCode::NOT_FOUND, .. }) => {}
            inventory => drop(buckets.insert(name.clone(), parse(path, inventory?)?)),
        }
    }
    if !mesh.buckets.iter().all(|name| is_wanted(&name)) {
        complain("starling: note: the buckets are left out; --buckets includes them");
    }
    let contents = Contents { mesh, buckets };
    let partial = path.with_file_name(format!("{}.partial", path.file_name().unwrap_or_default().display()));
    // An interrupted backup may have left it.
    let _ = fs::remove_file(&partial);
    let written = write(&options, &contents, &partial)
        .await
        .and_then(|()| fs::rename(&partial, path).map_err(at(path)));
    written.inspect_err(|_| drop(fs::remove_file(&partial)))?;
    let Contents { mesh, buckets } = &contents;
    report(
        &options.client,
        &format!("wrote {}", path.display()),
        [mesh.records(), mesh.certificates.len(), buckets.len()],
    )
}

async fn write(options: &BackupOptions, contents: &Contents, path: &Path) -> Result<(), ClientError> {
    let mut file = private_file::create_new(path).map_err(at(path))?;
    let line = format!("{}\n", json!(contents));
    file.write_all(format!("{FIRST_LINE}{}\n{line}", blake3::hash(line.as_bytes())).as_bytes())
        .map_err(at(path))?;
    for (name, Inventory { blocks, .. }) in &contents.buckets {
        let remote = Remote::new(&options.client, name)?;
        let renew_every = Duration::from_millis(remote.missing(blocks).await?.renew_ms);
        let copy = async {
            let mut progress = Progress::new("downloading", bytes_of(blocks));
            let downloads = stream::iter(blocks).map(async |id| {
                let url = format!("{}/blocks/{id}", remote.base);
                let bytes =
                    retrying(&Cell::new(0), async || remote.client.get_bytes(&url, TIMEOUT).await).await?;
                (BlockId::of(&bytes) == *id)
                    .then_some(bytes)
                    .ok_or_else(|| at(path)(format!("the block {id} arrived damaged")))
            });
            let mut downloads = downloads.buffered(TRANSFERS_MAX);
            while let Some(bytes) = downloads.try_next().await? {
                file.write_all(&bytes).map_err(at(path))?;
                progress.add(bytes.len() as u64);
            }
            Ok::<_, ClientError>(())
        };
        tokio::select! {
            copied = copy => copied?,
            () = remote.renew(blocks, renew_every) => {}
        }
    }
    file.sync_all().map_err(at(path))
}

impl Archive {
    /// Checks a backup's lines and length.
    pub fn open(path: &Path) -> io::Result<(Self, Contents)> {
        let mut reader = BufReader::new(File::open(path)?);
        let mut line = |bytes_max| {
            let mut line = Vec::new();
            reader.by_ref().take(bytes_max).read_until(b'\n', &mut line).map(|_| line)
        };
        if line(FIRST_LINE.len() as u64)? != FIRST_LINE.as_bytes() {
            return Err(io::Error::other("it is not a backup that this release can read"));
        }
        let hash = line(100)?;
        let json = line(u64::MAX)?;
        if hash != format!("{}\n", blake3::hash(&json)).as_bytes() {
            return Err(io::Error::other("the backup is damaged"));
        }
        let (contents, mut length): (Contents, _) =
            (serde_json::from_slice(&json)?, reader.stream_position()?);
        let mut offsets = HashMap::new();
        for id in contents.buckets.values().flat_map(|inventory| &inventory.blocks) {
            offsets.insert(*id, length);
            length += id.bytes();
        }
        if reader.get_ref().metadata()?.len() != length {
            return Err(io::Error::other(format!("the backup is damaged: it should have {length} bytes")));
        }
        Ok((Self { file: reader.into_inner(), offsets }, contents))
    }

    pub fn block(&self, id: BlockId) -> io::Result<Vec<u8>> {
        let damaged = || io::Error::other(format!("the block {id} is damaged"));
        let bytes = read_block(&self.file, *self.offsets.get(&id).ok_or_else(damaged)?, id)?;
        (BlockId::of(&bytes) == id).then_some(bytes).ok_or_else(damaged)
    }
}

pub(super) fn report(
    client: &ClientOptions,
    what: &str,
    [records, certificates, buckets]: [usize; 3],
) -> Result<u8, ClientError> {
    let answer = json!({ "records": records, "certificates": certificates, "buckets": buckets });
    let counts = format!("{records} services and tokens, {certificates} certificates, {buckets} buckets");
    show::print_text(&answer, client.json, format!("{what}: {counts}"));
    Ok(DONE)
}

pub(super) fn parse<T: DeserializeOwned>(path: &Path, answer: Value) -> Result<T, ClientError> {
    serde_json::from_value(answer)
        .map_err(|error| at(path)(format!("the node sent an unexpected response: {error}")))
}
