//! `starling config check`.

use std::{
    fmt::Write,
    path::{Path, PathBuf},
};

use clap::Subcommand;
use starling_app::{
    config::{self, Config, Form, PACKAGED_FILE},
    doctor::{self, Needs},
};
use starling_base::{
    output::{causes, complain, print_line},
    text,
};
use starling_commands::{DONE, FAILED, services::as_toml};
use starling_service::{
    rules::{Protection, Simulator},
    service::Services,
};

use super::host;

const TRIED_SERVICES_MAX: usize = 256;

#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Check a node's file, a service or a part of either, and print a summary or every problem with its line
    Check {
        /// The file, or `-` for standard input
        #[arg(required_unless_present = "host")]
        file: Option<PathBuf>,
        /// Check that a node would start on this machine: its files, addresses and ports. FILE defaults to
        /// /etc/starling/node.toml
        #[arg(long)]
        host: bool,
    },
}

pub(super) fn run(command: ConfigCommand) -> u8 {
    let ConfigCommand::Check { file, host } = command;
    let file = file.unwrap_or_else(|| PACKAGED_FILE.into());
    if host { check_host(&file) } else { check(&file) }
}

fn check_host(file: &Path) -> u8 {
    let name = file.display();
    if let Err(error) = host::preflight(file, None).and_then(host::ensure_no_failure) {
        complain(format_args!("{}\n{name}: a node would not start on this machine", causes(&error)));
        return FAILED;
    }
    print_line(format_args!("{name}: ok"));
    DONE
}

/// Reads a file as `starling node --config` would on this machine, but also takes a part of one.
pub(super) fn check(file: &Path) -> u8 {
    host::enter_directory(file);
    let sources = host::sources(file);
    let is_input = file.as_os_str() == "-";
    let name = if is_input { "standard input".to_owned() } else { file.display().to_string() };
    let text = text::read_or_input(file).map_err(|error| format!("the file cannot be read: {error}"));
    let text = match text.and_then(as_toml) {
        Ok(text) => text,
        Err(why) => {
            complain(format_args!("{name}: {why}\n{name}: 1 problem"));
            return FAILED;
        }
    };
    // Variables, or the mesh that the machine has joined, may make a whole of it.
    let (loaded, form) = match (config::parse(&name, &text, &sources), Form::of(&text)) {
        (Err(_), Form::PartOfService) => (config::parse_part(&name, &text, &sources), Form::PartOfService),
        (Err(error), Form::Sections) => {
            // A text with [node] is more likely a whole file, which lacks its services too.
            let problems = |of_part| if text.contains("[node]") { error } else { of_part };
            (config::parse_part(&name, &text, &sources).map_err(problems), Form::Sections)
        }
        (loaded, Form::Service) => (loaded, Form::Service),
        (loaded, _) => (loaded, Form::File),
    };
    match loaded {
        Ok(mut config) => {
            let mut findings = Needs::of(&config).sizes(None);
            findings.retain(|_| form == Form::File || form == Form::Sections);
            findings
                .extend(doctor::unreadable_files(&config, (!is_input && form == Form::File).then_some(file)));
            let summary = match form {
                Form::File => summary(&config),
                Form::Service => {
                    let refused = config::parse_service(&config.services[0].name, &text, u64::MAX).err();
                    config
                        .notes
                        .extend(refused.map(|why| format!("`starling services set` would refuse it: {why}")));
                    configured_services(&config)
                }
                _ => "it is a part of a configuration, and has nothing to serve by itself".to_owned(),
            };
            config.notes.extend(config.missing_places());
            let loops = redirect_loops(&mut config);
            let of_machine =
                findings.iter().map(|finding| format!("{}: {}", finding.problem, finding.remedy));
            for note in config.notes.iter().cloned().chain(loops).chain(of_machine) {
                complain(format_args!("{name}: note: {note}"));
            }
            print_line(format_args!("{name}: ok\n{}", summary.trim_start()));
            DONE
        }
        Err(error) => {
            let count = error.problems.len();
            complain(format_args!("{error}\n{name}: {count} problem{}", if count == 1 { "" } else { "s" }));
            FAILED
        }
    }
}

/// Takes the services out of the configuration.
fn redirect_loops(config: &mut Config) -> Vec<String> {
    let mut services = config.take_services();
    services.truncate(TRIED_SERVICES_MAX);
    let simulator = Simulator::new(Services::build(services).unwrap_or_default(), Protection::default());
    simulator
        .services()
        .iter()
        .filter_map(|service| Some(simulator.redirect_loop(service)?.to_string()))
        .collect()
}

/// A summary of a configuration.
fn summary(config: &Config) -> String {
    let mut text = format!(
        "node {} ({}/{}), data in {}",
        config.node.name,
        config.node.region,
        config.node.pop,
        config.node.data.display()
    );
    let list = |addresses: &[std::net::SocketAddr]| {
        addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    };
    for (what, addresses) in
        [("http", &config.front.http), ("https", &config.front.https), ("admin", &config.admin.listen)]
    {
        if !addresses.is_empty() {
            let _ = write!(text, "\n{what} {}", list(addresses));
        }
    }
    if let Some(mesh) = &config.mesh {
        let admission = if mesh.is_open() { "open, this machine only" } else { "by ticket" };
        let _ = write!(text, "\nmesh {} ({admission})", mesh.link.listen);
        if !mesh.gossip.peers.is_empty() {
            let _ = write!(text, ", peers {}", mesh.gossip.peers.join(", "));
        }
        let group = &mesh.region;
        let formed = match group.expect {
            Some(1) => "by one node".to_owned(),
            Some(nodes) => format!("by {nodes} nodes"),
            None => "by the nodes that are present".to_owned(),
        };
        let _ = write!(
            text,
            "\nregion {} (formed {formed}), {} voters at most, fence {} ms",
            config.node.region,
            group.voters_max,
            group.fence.as_millis()
        );
    }
    text + &configured_services(config)
}

/// Each line begins with a line break.
fn configured_services(config: &Config) -> String {
    let mut text = String::new();
    for service in &config.services {
        let urls = service.pool.origins.iter().map(|origin| origin.url.as_str());
        let origins: Vec<&str> = service
            .bucket
            .iter()
            .map(|_| "bucket")
            .chain(urls)
            .chain(service.only_answers().then_some("its rules"))
            .collect();
        let _ = write!(
            text,
            "\nservice {}: {} -> {}",
            service.name,
            service.hosts.join(", "),
            origins.join(", ")
        );
    }
    text
}
