//! Loads the configuration of a node from a TOML file, `STARLING_*` variables and flags, in rising order of precedence.
//!
//! Each module declares its own keys with [`starling_proto::settings!`]. [`load`] returns a valid [`Config`], or a
//! [`ConfigError`] with every problem and its place.
//!
//! | file | what it holds |
//! | --- | --- |
//! | `sections`, `services` | which module reads which section, and the rules that span modules |
//! | `schema`, `aliases` | all declared keys, and their released spellings |
//! | `document`, `overrides` | the values of the file, and those of flags and variables |
//! | `spelling`, `layout`, `part` | the ways to write a key, the places of a service, and texts that are less than a file |
//! | `definition` | the form in which the mesh stores a service |
//! | `flags` | the options of `starling node` |
//! | `machine` | the values that come from the data directory and the size of the machine |
//! | `shared` | the sections that the mesh sets for all nodes |
//! | `scope` | whether a key belongs to the machine or to the mesh |
//! | `shown` | the services of the file as the API shows them |
//! | `outline` | the keys that are set, without their secrets |
//! | `problem` | error messages |
//! | `tests/reference` | the generator of `docs/reference/configuration.md` |

mod aliases;
mod definition;
mod document;
pub mod flags;
mod layout;
mod machine;
mod outline;
mod overrides;
mod part;
mod problem;
mod schema;
pub(crate) mod scope;
mod sections;
mod services;
pub(crate) mod shared;
mod shown;
mod spelling;
#[cfg(test)]
mod tests;
mod waf;

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::PathBuf,
};

use starling_admin::admin;
use starling_anycast::{self as anycast, Sidecar, sidecar};
use starling_base::text;
pub use starling_inputs::definition::service_names;
use starling_proto::settings::{Declared, Section};

use self::document::Document;
pub use self::{
    definition::definition,
    machine::{Disk, Given, given},
    outline::{Outline, without_url_details},
    part::Form,
    problem::{ConfigError, Place, Problem},
    schema::settable_keys,
    sections::{AccessSettings, Config, Limits, LogFormat, LogSettings, MachineSettings, RequestsSettings},
    services::{parse_draft, parse_service},
};
pub(crate) use self::{schema::service_keys, spelling::spelled};

/// The file of the package and the container.
pub const PACKAGED_FILE: &str = "/etc/starling/node.toml";
/// It stands in for a value that may be secret.
const HIDDEN: &str = "(hidden)";

/// Where a configuration comes from.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    pub file: Option<PathBuf>,
    /// The values of flags, by full key.
    pub flags: BTreeMap<String, Override>,
    /// An unknown variable causes only a warning, because some platforms generate names that begin like ours.
    pub environment: BTreeMap<String, String>,
    /// The values of `--origin`, which create a service for all hosts.
    pub origins: Vec<String>,
}

/// The value of a flag.
#[derive(Clone, Debug)]
pub struct Override {
    /// The flag as the operator wrote it.
    pub flag: String,
    /// A repeated flag has several values.
    pub values: Vec<String>,
}

/// The part of the configuration that a health-check sidecar needs.
#[derive(Clone, Debug)]
pub struct SidecarSettings {
    pub sidecar: Sidecar,
    pub ask: sidecar::Settings,
    pub log: LogSettings,
}

/// The routing daemon of a sidecar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Announcer {
    Bird,
    ExaBgp,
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
    // A file that an earlier release has run must not keep the node down.
    starling_base::memory::patterns::accepted(|| parse(&name, &text, sources))
}

/// Reads only what a sidecar needs. Its user may be unable to read the node's secrets, and it must start even if a service
/// has become invalid.
pub fn load_sidecar(sources: &Sources, announcer: Announcer) -> Result<SidecarSettings, ConfigError> {
    let own: &[&str] = match announcer {
        Announcer::Bird => &["anycast.bird"],
        Announcer::ExaBgp => &["anycast.exabgp", "anycast.prefixes"],
    };
    load_part(sources, &[own, &["anycast.ask", "log.level", "log.format"]].concat(), |root| {
        root.ensure(root.is_set(own[0]), own[0], "missing: the sidecar needs this table");
        let anycast::Settings { bird, exabgp, ask, .. } = anycast::Settings::read(&root.at("anycast"));
        let sidecar = bird.map_or_else(|| Sidecar::ExaBgp(exabgp.unwrap_or_default()), Sidecar::Bird);
        SidecarSettings { sidecar, ask, log: LogSettings::read(&root.at("log")) }
    })
}

/// Lists the keys of a configuration that may be invalid. It is empty if the file is not TOML.
pub fn load_outline(sources: &Sources) -> Outline {
    let Ok((name, text)) = file(sources) else { return Outline::default() };
    let Ok(mut document) = Document::parse(&name, &text, "") else { return Outline::default() };
    overrides::apply(&mut document.root, sources);
    machine::apply(&mut document.root);
    Outline::of(&document.root)
}

/// Checks a text for the settings of a mesh, as a node with the default configuration would. Returns its sections.
pub fn check_settings(text: &str) -> Result<Vec<&'static str>, ConfigError> {
    Ok(shared::check(&mut Config::default(), text)?.into_iter().map(|(name, _)| name).collect())
}

/// Returns the address at which the node's own machine reaches its admin API.
pub fn load_admin(sources: &Sources) -> Result<SocketAddr, ConfigError> {
    let listen = load_part(sources, &["node.admin"], |root| {
        let listen = admin::Settings::read(&root.at("admin")).listen;
        root.ensure(!listen.is_empty(), "node.admin", "the node has no admin API, so it cannot be asked");
        listen
    })?;
    let mut address = listen[0];
    match address.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        _ => {}
    }
    Ok(address)
}

/// Checks a text that takes the place of the file.
pub fn parse(name: &str, text: &str, sources: &Sources) -> Result<Config, ConfigError> {
    read(Document::parse(name, text, "")?, sources)
}

/// Checks a text that lacks its service, as if it had one.
pub fn parse_part(name: &str, text: &str, sources: &Sources) -> Result<Config, ConfigError> {
    let mut document = Document::parse(name, text, "")?;
    document.add_service("example.org");
    if document.root.entry("acme").is_some() {
        document.supply("node.https", ":443");
    }
    read(document, sources)
}

fn read(mut document: Document<'_>, sources: &Sources) -> Result<Config, ConfigError> {
    let mut notes = overrides::apply(&mut document.root, sources);
    notes.extend(spelling::doubts(&document.root, "", ""));
    document.problems.extend(machine::apply(&mut document.root));
    document.problems.extend(overrides::unknown_flags(sources));
    let catch_all = services::catch_all(&sources.origins, &mut document);
    let services_digest = services::digest(&document, &sources.origins);
    let outline = Outline::of(&document.root);
    let own_sections = shared::Own::take(&mut document.root);
    let written = shown::written(&document.root);
    let mut config = document.read(|root| Config::read(root).complete(root, catch_all))?;
    config.services_digest = services_digest;
    shown::add(&mut config.services, written);
    config.secret_file = outline.file("mesh.secret_file");
    config.outline = outline;
    machine::skip_missing_ipv6(&mut config);
    config.own_sections = own_sections;
    config.notes.extend(notes.into_iter().chain(overrides::unknown_variables(sources)));
    Ok(config)
}

fn load_part<T>(
    sources: &Sources,
    keys: &[&str],
    read: impl FnOnce(&Section<'_>) -> T,
) -> Result<T, ConfigError> {
    let (name, text) = file(sources)?;
    let mut document = Document::parse(&name, &text, "")?;
    overrides::apply(&mut document.root, sources);
    document.retain(keys);
    document.read(read)
}

/// Returns the name and the text of the file.
fn file(sources: &Sources) -> Result<(String, String), ConfigError> {
    let Some(file) = &sources.file else { return Ok(("command line".to_owned(), String::new())) };
    let name = file.display().to_string();
    let unreadable = |error| ConfigError::about(&name, &format!("the file cannot be read: {error}"));
    let text = text::read(file).map_err(unreadable)?;
    Ok((name, text))
}
