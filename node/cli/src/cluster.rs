//! `starling cluster`, and those of its commands that need no node: the key of a cluster, and the tickets it signs.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use anyhow::{Context, bail};
use clap::{ArgGroup, Args, Subcommand};
use serde_json::{Value, json};
use starling_app::join::{ClusterKey, KEY_FILE, PUBLIC_FILE, SECRET_FILE};
use starling_base::{
    access_log::timestamp,
    clock::Clock,
    identity::{self, IdentityError},
    output::causes,
};
use starling_commands::{
    ClientError, DONE,
    input::name,
    invites::{Expiry, InviteCommand},
    show,
};
use starling_proto::{
    NodeId, UnixMs,
    ticket::{Claim, cluster_key_to_text},
};

use super::join::CreateOptions;

#[derive(Debug, Subcommand)]
pub(super) enum ClusterCommand {
    /// Make this machine the first node of a new cluster
    Create(CreateOptions),
    #[command(flatten)]
    Invite(InviteCommand),
    /// Create a cluster's keys: `cluster.key` signs tickets, and every node gets `cluster.pub` and `cluster.secret`
    Init(InitOptions),
    /// Sign a node's ticket
    Admit(AdmitOptions),
}

#[derive(Args, Debug)]
pub struct InitOptions {
    /// The directory for these files
    #[arg(long, value_name = "DIR", default_value = ".")]
    pub dir: PathBuf,
    /// Succeed and change nothing if the directory has these files
    #[arg(long)]
    pub if_missing: bool,
    /// Print the result as JSON
    #[arg(long)]
    pub json: bool,
}

#[derive(Args, Debug)]
#[command(
    group(ArgGroup::new("who").required(true).args(["node_id", "data"])),
    after_help = "Examples:\n  starling cluster admit --name lon-1 --region eu --pop lon --data /var/lib/starling\n  starling cluster admit --name nyc-1 --region us --pop nyc --node-id 12D3KooW... --no-shield --expires 90d"
)]
pub struct AdmitOptions {
    /// The node's name, which must match its `--name`
    #[arg(long, value_name = "NAME", value_parser = name)]
    pub name: String,
    /// The node's region, which must match its `--region`
    #[arg(long, value_name = "NAME", value_parser = name)]
    pub region: String,
    /// The node's PoP, which must match its `--pop`
    #[arg(long, value_name = "NAME", value_parser = name)]
    pub pop: String,
    /// The node's id, as its log and `starling peers` show it
    #[arg(long, value_name = "ID")]
    pub node_id: Option<NodeId>,
    /// The node's data directory on this machine; a missing node key is created there
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Make the node a pure cache: no shield, no vote and no promised copy
    #[arg(long)]
    pub no_shield: bool,
    /// The ticket's lifetime, such as 90d, or `never`
    #[arg(long, value_name = "TIME", default_value = "365d")]
    pub expires: Expiry,
    /// The cluster's secret key
    #[arg(long, value_name = "FILE", default_value = KEY_FILE)]
    pub key: PathBuf,
    /// The ticket's file; `-` is standard output [default: NAME.ticket]
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    /// Print the ticket's details as JSON
    #[arg(long)]
    pub json: bool,
}

pub(super) fn run_init(options: &InitOptions) -> Result<u8, ClientError> {
    print(init(&options.dir, options.if_missing), options.json)
}

pub(super) fn run_admit(options: &AdmitOptions) -> Result<u8, ClientError> {
    print(admit(options, Clock::start().now_ms()), options.json)
}

/// The output of a command, as text and as JSON.
struct Written {
    text: String,
    json: Value,
}

fn print(written: anyhow::Result<Written>, json: bool) -> Result<u8, ClientError> {
    let written = written.map_err(|error| ClientError::Failed(causes(&error)))?;
    show::print_text(&written.json, json, written.text);
    Ok(DONE)
}

fn init(dir: &Path, may_exist: bool) -> anyhow::Result<Written> {
    let [key_file, public_file, secret_file] =
        [KEY_FILE, PUBLIC_FILE, SECRET_FILE].map(|name| dir.join(name));
    let is_kept = |file: &Path| may_exist && file.exists();
    let is_complete = [&key_file, &public_file, &secret_file].iter().all(|file| is_kept(file));
    // The manual advises to move the key away.
    if public_file.exists() && !key_file.exists() {
        bail!(
            "{} belongs to a cluster whose key is not here: bring back {}, or choose another directory",
            public_file.display(),
            key_file.display()
        );
    }
    let key = if is_kept(&key_file) { ClusterKey::read(&key_file) } else { ClusterKey::create(&key_file) };
    let key = key.map_err(|error| match error {
        IdentityError::Write { source, .. } if source.kind() == io::ErrorKind::AlreadyExists => {
            anyhow::anyhow!(
                "{} is there already: a new cluster key would lock out all nodes",
                key_file.display()
            )
        }
        error => error.into(),
    })?;
    let id = key.id();
    let json =
        json!({ "cluster": id.to_string(), "key": key_file, "pub": public_file, "secret": secret_file });
    if is_complete {
        return Ok(Written { text: format!("{} has the keys of the cluster {id}", dir.display()), json });
    }
    fs::write(&public_file, format!("{}\n", cluster_key_to_text(id)))
        .with_context(|| format!("{} cannot be written", public_file.display()))?;
    if !is_kept(&secret_file) {
        identity::write_secret(&secret_file, &format!("{}\n", identity::hex(&rand::random::<[u8; 32]>())))
            .with_context(|| format!("{} cannot be written", secret_file.display()))?;
    }
    let text = format!(
        "wrote {}, which signs tickets: keep it off the nodes\nwrote {}, which every node gets by \
         --cluster-key-pub\nwrote {}, which every node gets as mesh.secret_file\nthe cluster is {id}",
        key_file.display(),
        public_file.display(),
        secret_file.display()
    );
    Ok(Written { text, json })
}

fn admit(options: &AdmitOptions, now: UnixMs) -> anyhow::Result<Written> {
    let cluster = ClusterKey::read(&options.key)
        .context("there is no cluster key; `starling cluster init` creates one")?;
    let node = match (&options.node_id, &options.data) {
        (Some(id), _) => *id,
        (None, Some(data)) => {
            let keypair = identity::load_key(data)?;
            NodeId::of(&keypair.public())?
        }
        (None, None) => bail!("give --node-id or --data"),
    };
    let claim = Claim {
        node,
        name: options.name.clone(),
        region: options.region.clone(),
        pop: options.pop.clone(),
        may_shield: !options.no_shield,
        expires_ms: options.expires.from(now),
    };
    let ticket = cluster.issue(claim)?;
    let file = options.out.clone().unwrap_or_else(|| PathBuf::from(format!("{}.ticket", options.name)));
    let expires = match ticket.claim.expires_ms {
        u64::MAX => "never".to_owned(),
        at => timestamp(at),
    };
    let json = json!({
        "node": options.name, "id": node.to_string(), "region": options.region, "pop": options.pop,
        "may_shield": ticket.claim.may_shield, "expires": expires,
        "file": if file == Path::new("-") { Value::Null } else { json!(file) },
    });
    if file == Path::new("-") {
        return Ok(Written { text: ticket.to_text(), json });
    }
    fs::write(&file, format!("{ticket}\n"))
        .with_context(|| format!("{} cannot be written", file.display()))?;
    let text = format!(
        "wrote {}: {} ({}/{}) is {node}{}, {}",
        file.display(),
        options.name,
        options.region,
        options.pop,
        if options.no_shield { ", no shield" } else { "" },
        if options.expires == Expiry::Never { "for ever".to_owned() } else { format!("until {expires}") },
    );
    Ok(Written { text, json })
}
