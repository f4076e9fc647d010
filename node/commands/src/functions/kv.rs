//! `starling functions kv`: the key-value data of a service.

use std::{io::Write, path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use starling_api::functions::VALUE_BYTES_MAX;
use starling_portable::{output::try_print_line, text::printable};
use starling_proto::settings::units::parse_duration;

use super::{CHANGE_TIMEOUT, OfService, read_at_most};
use crate::{Body, Client, ClientError, DONE, FAILED, NETWORK_TIMEOUT, escape, items};

#[derive(Debug, Subcommand)]
pub enum KvCommand {
    /// List the keys of a namespace
    List {
        #[command(flatten)]
        namespace: Namespace,
        /// Only the keys that begin with this
        prefix: Option<String>,
    },
    /// Print the value of a key
    Get(Key),
    /// Set the value of a key on all nodes
    Put {
        #[command(flatten)]
        key: Key,
        /// The value
        #[arg(required_unless_present = "file", conflicts_with = "file")]
        value: Option<String>,
        /// Read the value from this file
        #[arg(long)]
        file: Option<PathBuf>,
        /// Let it expire after this time
        #[arg(long = "for", value_name = "TIME", value_parser = parse_duration)]
        duration: Option<Duration>,
    },
    /// Delete a key on all nodes
    Delete(Key),
}

#[derive(Args, Debug)]
pub struct Namespace {
    /// The namespace
    pub namespace: String,
    #[command(flatten)]
    pub service: OfService,
}

#[derive(Args, Debug)]
pub struct Key {
    #[command(flatten)]
    pub namespace: Namespace,
    /// The key
    pub key: String,
}

pub(super) async fn run(command: KvCommand) -> Result<u8, ClientError> {
    match command {
        KvCommand::List { namespace, prefix } => list(&namespace, &prefix.unwrap_or_default()).await?,
        KvCommand::Get(key) => {
            let (client, path) = key.locate().await?;
            let value = client.get_bytes(&path, CHANGE_TIMEOUT).await?;
            let mut out = std::io::stdout();
            return Ok(out.write_all(&value).and_then(|()| out.flush()).map_or(FAILED, |()| DONE));
        }
        KvCommand::Put { key, value, file, duration } => {
            let read = |file: PathBuf| read_at_most(&file, VALUE_BYTES_MAX);
            let bytes = file.map_or_else(|| Ok(value.unwrap_or_default().into_bytes()), read)?.into();
            let (client, mut path) = key.locate().await?;
            path.extend(duration.map(|duration| format!("?ttl={}", duration.as_secs().max(1))));
            client.put(&path, Body { kind: "application/octet-stream", bytes }, CHANGE_TIMEOUT).await?;
        }
        KvCommand::Delete(key) => {
            let (client, path) = key.locate().await?;
            client.delete(&path, CHANGE_TIMEOUT).await?;
        }
    }
    Ok(DONE)
}

/// With `--json`, each key is an object on its own line.
async fn list(namespace: &Namespace, prefix: &str) -> Result<(), ClientError> {
    let (client, path) = namespace.locate().await?;
    let mut cursor = Some(String::new());
    while let Some(after) = cursor {
        let page =
            client.get(&format!("{path}?prefix={}&cursor={after}", escape(prefix)), NETWORK_TIMEOUT).await?;
        let line = |key: &serde_json::Value| {
            if namespace.service.client.json {
                key.to_string()
            } else {
                printable(key["name"].as_str().unwrap_or_default())
            }
        };
        let is_read = items(&page["keys"]).all(|key| try_print_line(line(key)));
        cursor = if is_read { page["cursor"].as_str().map(str::to_owned) } else { None };
    }
    Ok(())
}

impl Namespace {
    async fn locate(&self) -> Result<(Client, String), ClientError> {
        let (client, service) = self.service.locate().await?;
        Ok((client, format!("/v1/kv/{}/{}", escape(&service), escape(&self.namespace))))
    }
}

impl Key {
    async fn locate(&self) -> Result<(Client, String), ClientError> {
        self.namespace.locate().await.map(|(client, path)| (client, format!("{path}/{}", escape(&self.key))))
    }
}
