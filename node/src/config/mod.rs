//! The configuration of a node: one TOML file, `STARLING_*` environment variables and flags, in rising order
//! of strength.
//!
//! [`load`] turns them into one [`Config`] that holds the settings structs of the rooms, or into a
//! [`ConfigError`] that tells all problems at once, each with its place. What is in a `Config` is valid:
//! no room checks it again. Every key is described in `cluster-configs/README.md`, which a test holds
//! against the code. This module opens the configuration, certificate, token, password, cluster key and ticket files,
//! and nothing else; it reads the clock once, to see whether a ticket has expired.

mod acme;
mod anycast;
mod buckets;
mod dns;
mod mesh;
mod paths;
mod problem;
mod reader;
mod sections;
mod services;
mod telemetry;
#[cfg(test)]
mod tests;
mod units;

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::{Path, PathBuf},
};

use self::reader::{Reader, Section};
pub use self::{
    mesh::{MeshSettings, RegionSettings},
    problem::{ConfigError, Place, Problem},
    reader::Override,
    services::parse_service,
    units::{parse_bytes, parse_duration},
};
use crate::{
    access_log, acme as certificates, admin, anycast as routes, edge::ServiceSettings, front, store, text,
};

/// All a node is told by its operator.
#[derive(Clone, Debug)]
pub struct Config {
    /// Who the node is.
    pub node: NodeSettings,
    /// Listeners and what a client may cost.
    pub front: front::Settings,
    /// Memory and disk.
    pub store: store::Settings,
    /// Pushed content on its disk.
    pub buckets: crate::bucket::Settings,
    /// The operator's listener.
    pub admin: admin::Settings,
    /// What far callers of it are shown; none: it speaks no TLS.
    pub admin_certificate: Option<front::CertificateSettings>,
    /// Who signs certificates for the services' hosts; none: nobody does by itself.
    pub acme: Option<certificates::Settings>,
    /// What is logged, and how.
    pub log: LogSettings,
    /// Where logs, traces and alerts are sent.
    pub telemetry: crate::telemetry::Settings,
    /// How it takes part in a mesh; none when it stands alone.
    pub mesh: Option<MeshSettings>,
    /// Its routes; none when it announces nothing.
    pub anycast: Option<routes::Settings>,
    /// What it bears.
    pub capacity: routes::Capacity,
    /// The DNS door; none without.
    pub dns: Option<routes::dns::Settings>,
    /// What is served from the start; empty only for a node of a mesh, which may be told by others.
    pub services: Vec<ServiceSettings>,
    /// What is no mistake, and may not be what somebody meant.
    pub notes: Vec<String>,
}

/// Who a node is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeSettings {
    /// How its operator calls it.
    pub name: String,
    /// The region it stands in; part of the id of every purge.
    pub region: String,
    /// The place inside the region.
    pub pop: String,
    /// Where it keeps what must survive a restart.
    pub data: PathBuf,
}

/// What is logged.
#[derive(Clone, Debug)]
pub struct LogSettings {
    /// How events are written.
    pub format: LogFormat,
    /// A filter such as `info` or `starling=debug,info`.
    pub level: String,
    /// One line for each request.
    pub access: access_log::Settings,
}

/// How events are written to standard error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// For people.
    Text,
    /// For machines: one object per line.
    Json,
}

/// What a guard, which is a process beside the node, needs of its configuration.
#[derive(Clone, Debug)]
pub struct GuardSettings {
    /// Whom it tells.
    pub guard: routes::Sidecar,
    /// How it asks the node.
    pub ask: routes::sidecar::Settings,
    /// How it writes events.
    pub log: LogSettings,
}

/// The door of a guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Door {
    /// `[anycast.bird]`.
    Bird,
    /// `[anycast.exabgp]`.
    ExaBgp,
}

/// Where a configuration comes from.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// The file, if any.
    pub file: Option<PathBuf>,
    /// What flags said, by full key.
    pub flags: BTreeMap<String, Override>,
    /// `STARLING_*` variables. Unknown ones are told and no mistake, as some platforms invent names that begin like ours.
    pub environment: BTreeMap<String, String>,
    /// `--origin`, which alone makes a catch-all service.
    pub origins: Vec<String>,
}

impl Sources {
    /// Adds the `STARLING_*` variables of this process.
    pub fn with_environment(mut self) -> Self {
        self.environment = std::env::vars().filter(|(name, _)| name.starts_with("STARLING_")).collect();
        self
    }
}

/// Reads and checks a whole configuration.
pub fn load(sources: &Sources) -> Result<Config, ConfigError> {
    let (name, text) = file(sources)?;
    parse(&name, &text, sources)
}

/// Reads and checks what a guard needs, from the sources of its node. The rest is not looked at: a guard may run as a
/// user who cannot read the node's secrets, and has to start whatever became of a service meanwhile.
pub fn load_guard(sources: &Sources, door: Door) -> Result<GuardSettings, ConfigError> {
    load_part(sources, |root| {
        let log = sections::events(&root.table("log"));
        anycast::guard(root, door).map(|(guard, ask)| GuardSettings { guard, ask, log })
    })
}

/// Where the admin API of the node with this configuration is reached from its own machine.
pub fn load_admin(sources: &Sources) -> Result<SocketAddr, ConfigError> {
    load_part(sources, |root| {
        let node = root.table("node");
        let Some(mut address) = sections::admin_address(&node).value.first().copied() else {
            node.problem("admin", "the node has no admin API, so it cannot be asked");
            return None;
        };
        match address.ip() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
            _ => {}
        }
        Some(address)
    })
}

/// Whether a node, region or PoP may be called this. Names stand in purge ids, log fields and labels: they
/// hold no separators and no surprises.
pub fn is_name(text: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    (1..=64).contains(&text.len()) && text.chars().all(allowed)
}

fn read(file: &Path) -> Result<String, ConfigError> {
    text::read(file).map_err(|error| ConfigError {
        problems: vec![Problem {
            place: Place::Named(file.display().to_string()),
            key: String::new(),
            message: format!("cannot be read: {error}"),
        }],
    })
}

/// What the file is called, and what is in it.
fn file(sources: &Sources) -> Result<(String, String), ConfigError> {
    match &sources.file {
        Some(file) => Ok((file.display().to_string(), read(file)?)),
        None => Ok(("command line".to_owned(), String::new())),
    }
}

/// What `part` makes of a configuration; none is a problem that it has told.
fn load_part<T>(
    sources: &Sources,
    part: impl FnOnce(&Section<'_, '_>) -> Option<T>,
) -> Result<T, ConfigError> {
    let (name, text) = file(sources)?;
    let (document, reader) = document(&name, &text, sources)?;
    let found = part(&reader.root(document.get_ref()));
    let problems = reader.finish_part();
    found.filter(|_| problems.is_empty()).ok_or(ConfigError { problems })
}

fn parse(name: &str, text: &str, sources: &Sources) -> Result<Config, ConfigError> {
    let (document, reader) = document(name, text, sources)?;
    let mut config = sections::config(&reader, document.get_ref(), &sources.origins);
    config.notes.extend(reader.strange_variables());
    let problems = reader.finish();
    if problems.is_empty() { Ok(config) } else { Err(ConfigError { problems }) }
}

/// What web pages and word processors write in place of what was typed, where the line at `at` has some of it. A parser's
/// complaint names its neighbours, and nobody sees it in an editor.
fn typeset(text: &str, at: usize) -> Option<&'static str> {
    let begin = text.get(..at)?.rfind('\n').map_or(0, |end| end + 1);
    let line = text.get(begin..)?.lines().next()?;
    if line.contains('\u{a0}') {
        return Some("this line has a no-break space (U+00A0): type an ordinary one in its place");
    }
    let quotes = ['\u{201c}', '\u{201d}', '\u{201e}', '\u{2018}', '\u{2019}'];
    line.contains(quotes).then_some("this line has typographic quotes: type \" or ' in their place")
}

/// A TOML document, and who reads it.
fn document<'a>(
    name: &'a str,
    text: &'a str,
    sources: &'a Sources,
) -> Result<(toml::Spanned<toml::de::DeTable<'a>>, Reader<'a>), ConfigError> {
    let (document, syntax) = toml::de::DeTable::parse_recoverable(text);
    let reader = Reader::new(name, text, sources.flags.clone(), &sources.environment);
    for (number, error) in syntax.iter().enumerate() {
        let span = error.span().unwrap_or(0..0);
        let hint = if number < problem::PRINTED_MAX { typeset(text, span.start) } else { None };
        let why = hint.unwrap_or(error.message());
        reader.problem(reader.place(span), "", format!("not TOML: {why}"));
    }
    if !syntax.is_empty() {
        // Keys after a syntax error may be missing or misplaced: what else is wrong cannot be told apart.
        return Err(ConfigError { problems: reader.finish_part() });
    }
    Ok((document, reader))
}
