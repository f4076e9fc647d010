//! `starling push`: releases a directory, and manages the releases of a bucket.

pub(super) mod progress;
pub(super) mod scan;

use std::{
    cell::Cell,
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use clap::{ArgGroup, Args};
use futures_util::{StreamExt, TryStreamExt, stream};
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use starling_api::buckets::{MESSAGE_BYTES_MAX, Manifest, block::BlockId, error::BucketError};
use starling_portable::output::complain;

use self::{progress::Progress, scan::Blocks};
use super::{Body, Client, ClientError, ClientOptions, DONE, FAILED, TIMED_OUT, input, show};

pub(super) const TIMEOUT: Duration = Duration::from_secs(600);
/// Block ids in one request.
const IDS_MAX: usize = 8_000;
const RETRIES_MAX: u32 = 4;

/// What to do with the bucket of a service.
#[derive(Args, Debug)]
#[command(
    group(ArgGroup::new("action").required(true)),
    after_help = "The service needs `bucket = {}` in its definition.\n\nExamples:\n  starling push ./public --service site\n  starling push ./public --service site --dry-run\n  starling push --service site --list\n  starling push --service site --rollback\n\nExit codes: 0 done, 1 failed, 2 usage, 3 timed out: not all nodes have confirmed it, or the outcome is unknown."
)]
pub struct PushOptions {
    /// The directory whose files replace those of the bucket
    #[arg(group = "action")]
    pub dir: Option<PathBuf>,
    /// The service
    #[arg(long, value_name = "NAME", value_parser = input::name)]
    pub service: String,
    /// Show what would be uploaded and changed, and change nothing
    #[arg(long, conflicts_with_all = ["list", "rollback", "check"])]
    pub dry_run: bool,
    /// A note for the list of releases, such as a commit's message; its first line is kept, up to 200 bytes
    #[arg(long, short, value_name = "TEXT", conflicts_with_all = ["list", "rollback", "check"])]
    pub message: Option<String>,
    /// Include names that begin with a dot; `.well-known` is always included
    #[arg(long)]
    pub hidden: bool,
    /// The number of blocks that are uploaded at a time
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u8).range(1..=64))]
    pub concurrency: u8,
    /// List the releases that are kept
    #[arg(long, group = "action")]
    pub list: bool,
    /// Serve a kept release again [default: the one that visitors had before the current one]
    #[arg(long, value_name = "RELEASE", group = "action")]
    pub rollback: Option<Option<u64>>,
    /// Count the copies of all blocks, and fail if any has too few
    #[arg(long, group = "action")]
    pub check: bool,
    #[command(flatten)]
    pub client: ClientOptions,
}

/// The API of one bucket.
pub(super) struct Remote {
    pub client: Client,
    pub base: String,
}

#[derive(Default, Deserialize)]
pub struct Missing {
    pub missing: Vec<BlockId>,
    pub renew_ms: u64,
    #[serde(default)]
    no_room: Option<String>,
}

pub(super) async fn run(options: PushOptions) -> Result<u8, ClientError> {
    let remote = Remote::new(&options.client, &options.service)?;
    let Remote { client, base } = &remote;
    let json = options.client.json;
    if options.check {
        let copies = client.get(&format!("{base}/copies"), TIMEOUT).await?;
        show::print(&copies, json, show::copies);
        return Ok(if copies["lost"] == 0 && copies["under_replicated"] == 0 { DONE } else { FAILED });
    }
    // This also finds a wrong service or token before a large directory is read.
    let summary = client.get(base, TIMEOUT).await?;
    let answer = if let Some(dir) = &options.dir {
        let answer = remote.release(dir, &options).await?;
        show::print(&answer, json, show::released);
        answer
    } else if let Some(release) = options.rollback {
        let answer = client.post(&format!("{base}/rollback"), &json!({ "release": release }), TIMEOUT).await;
        let answer =
            answer.map_err(|error| if error.is_outcome_unknown() { unknown(&error) } else { error })?;
        show::print(&answer, json, show::release_receipt);
        answer
    } else {
        show::print(&summary, json, show::releases);
        return Ok(DONE);
    };
    Ok(if answer["complete"] == false { TIMED_OUT } else { DONE })
}

impl Remote {
    pub fn new(options: &ClientOptions, service: &str) -> Result<Self, ClientError> {
        Ok(Self { client: Client::new(options)?, base: format!("/v1/buckets/{service}") })
    }

    async fn release(&self, dir: &Path, options: &PushOptions) -> Result<Value, ClientError> {
        let (files, blocks) = scan::scan(dir, options.hidden, &|_| false)?;
        if files.is_empty() {
            let why = format!("{} has no files: a release of it would empty the site", dir.display());
            return Err(BucketError::Invalid(why).into());
        }
        let message = subject(options.message.as_deref().unwrap_or_default());
        let manifest = json!(Manifest { files, message, dry_run: options.dry_run });
        let mut may_be_released = false;
        let commit = async || {
            let released = self.client.post(&format!("{}/releases", self.base), &manifest, TIMEOUT).await;
            released.inspect_err(|error| may_be_released |= error.is_outcome_unknown() && !options.dry_run)
        };
        let answer = self.publish(&blocks, (!options.dry_run).then_some(options.concurrency), commit).await;
        answer.map_err(|error| if may_be_released { unknown(&error) } else { error })
    }

    /// Uploads the blocks that the mesh lacks, and commits what names them. Without a concurrency it only counts their bytes.
    pub async fn publish(
        &self,
        blocks: &Blocks,
        concurrency: Option<u8>,
        mut commit: impl AsyncFnMut() -> Result<Value, ClientError>,
    ) -> Result<Value, ClientError> {
        let mut uploaded_bytes = 0;
        // Each step is idempotent, and an attempt sends only what the ones before it did not.
        let failures = Cell::new(0);
        let mut left_bytes = u64::MAX;
        let answer = retrying(&failures, async || {
            let Missing { missing, renew_ms, no_room } = self.missing(blocks.ids()).await?;
            if concurrency.is_some()
                && let Some(why) = no_room
            {
                return Err(BucketError::Full(why).into());
            }
            let bytes = bytes_of(&missing);
            // A long upload may meet any number of failures, as long as it advances.
            if bytes < left_bytes {
                left_bytes = bytes;
                failures.set(0);
            }
            uploaded_bytes = bytes.max(uploaded_bytes);
            if let Some(concurrency) = concurrency
                && !missing.is_empty()
            {
                tokio::select! {
                    sent = self.upload(&missing, concurrency.into(), |id| blocks.read(&id)) => sent?.print(),
                    () = self.renew(blocks.ids(), Duration::from_millis(renew_ms)) => {}
                }
            }
            commit().await
        });
        let mut answer = answer.await?;
        if let Some(fields) = answer.as_object_mut() {
            fields.insert("files".to_owned(), blocks.files.into());
            fields.insert("upload_bytes".to_owned(), uploaded_bytes.into());
        }
        Ok(answer)
    }

    pub async fn missing(&self, blocks: &[BlockId]) -> Result<Missing, ClientError> {
        let mut all = Missing::default();
        for ids in blocks.chunks(IDS_MAX) {
            let answer = self
                .client
                .post(&format!("{}/missing", self.base), &json!({ "blocks": ids }), TIMEOUT)
                .await?;
            let malformed = |error: serde_json::Error| ClientError::Malformed {
                base: self.base.clone(),
                reason: error.to_string(),
            };
            let Missing { missing, renew_ms, no_room } = serde_json::from_value(answer).map_err(malformed)?;
            all.missing.extend(missing);
            all.renew_ms = renew_ms;
            all.no_room = all.no_room.or(no_room);
        }
        Ok(all)
    }

    /// Uploads the blocks that `read` gives for these ids, and returns the final progress.
    pub async fn upload(
        &self,
        ids: &[BlockId],
        concurrency: usize,
        read: impl Fn(BlockId) -> Result<Bytes, ClientError>,
    ) -> Result<Progress, ClientError> {
        let mut progress = Progress::new("uploading", bytes_of(ids));
        let uploads = stream::iter(ids.iter().copied()).map(async |id| {
            let body = Body { kind: "application/octet-stream", bytes: read(id)? };
            self.client.put(&format!("{}/blocks/{id}", self.base), body, TIMEOUT).await.map(|_| id.bytes())
        });
        let mut uploads = uploads.buffer_unordered(concurrency);
        while let Some(bytes) = uploads.try_next().await? {
            progress.add(bytes);
        }
        Ok(progress)
    }

    /// Keeps uploaded blocks from being collected before the release names them. It never returns.
    pub async fn renew(&self, blocks: &[BlockId], every: Duration) {
        loop {
            tokio::time::sleep(every).await;
            // The release reports a block that was lost for want of this.
            let _ = self.missing(blocks).await;
        }
    }
}

pub(super) async fn retrying<T>(
    failures: &Cell<u32>,
    mut attempt: impl AsyncFnMut() -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let lacks_blocks =
        |error: &ClientError| matches!(error, ClientError::Refused { code, .. } if code == "missing-blocks");
    loop {
        match attempt().await {
            Err(error) if failures.get() < RETRIES_MAX && (error.is_transient() || lacks_blocks(&error)) => {
                failures.update(|count| count + 1);
                complain(format_args!("starling: {error}; trying again"));
                tokio::time::sleep(Duration::from_millis(500) * failures.get()).await;
            }
            outcome => return outcome,
        }
    }
}

pub(super) fn bytes_of(blocks: &[BlockId]) -> u64 {
    blocks.iter().map(BlockId::bytes).sum()
}

/// What a release keeps of a message.
fn subject(message: &str) -> String {
    let mut line = message.trim().lines().next().unwrap_or_default().replace(char::is_control, " ");
    line.truncate(line.floor_char_boundary(MESSAGE_BYTES_MAX));
    line
}

/// An error after which the change may be committed all the same.
fn unknown(error: &ClientError) -> ClientError {
    let message = format!("{error}; it may have been committed: --list shows the current release");
    ClientError::Refused {
        status: StatusCode::GATEWAY_TIMEOUT,
        code: "unknown".to_owned(),
        message,
        field: None,
    }
}
