//! Looks for the reason why no node runs on this machine. It changes nothing.

use std::{
    io::{self, ErrorKind},
    net::{SocketAddr, TcpListener, UdpSocket},
};

use nix::unistd::{AccessFlags, access};
use starling_admin::admin::Finding;
use starling_base::{identity::KEY_FILE, output::causes};

use super::{Needs, of_note, unreadable_files};
use crate::config::{self, Config, Sources};

/// Returns what would keep a node with these sources from starting or working well.
pub fn obstacles(sources: &Sources) -> Vec<Finding> {
    let config = match config::load(sources) {
        Ok(config) => config,
        Err(error) => {
            let finding = |problem: &config::Problem| {
                let text = format!("the node cannot start, because of a mistake at {}", problem.place);
                let remedy = "correct it; `starling config check FILE` checks again";
                let detail = [problem.key.as_str(), &problem.message].join(": ");
                Finding::failure("configuration", text, remedy).because(detail.trim_start_matches(": "))
            };
            return error.problems.iter().take(super::FINDINGS_MAX).map(finding).collect();
        }
    };
    let mut findings: Vec<_> = config.notes.iter().map(|note| of_note(note)).collect();
    findings.extend(unreadable_files(&config, sources.file.as_deref()));
    findings.extend(Needs::of(&config).sizes(None));
    findings.extend(of_listeners(&config));
    findings.extend(of_data(&config));
    findings
}

fn of_listeners(config: &Config) -> Vec<Finding> {
    let link = config.mesh.as_ref().map(|mesh| &mesh.link);
    let tcp = config.front.http.iter().chain(&config.front.https).chain(&config.admin.listen);
    let tcp = tcp.chain(link.map(|link| &link.listen)).map(|at| ("TCP", *at, TcpListener::bind(at).err()));
    let udp = link.map(|link| ("UDP", link.listen, UdpSocket::bind(link.listen).err()));
    let finding = |(protocol, address, error): (&str, SocketAddr, Option<io::Error>)| {
        let error = error?;
        let of_member = crate::join::Membership::of(&config.node.data).remedy_for(address);
        let remedy = match error.kind() {
            // The node's service has the right to use low ports, and this command may not.
            ErrorKind::PermissionDenied => return None,
            ErrorKind::AddrInUse => {
                "stop the program that `ss -tulnp` names; if that is the node, check --admin"
            }
            _ => of_member.as_deref().unwrap_or("use an address of this machine, as `ip address` lists them"),
        };
        Some(Finding::failure(
            "ports",
            format!("a node cannot listen on {protocol} {address}: {error}"),
            remedy,
        ))
    };
    tcp.chain(udp).filter_map(finding).collect()
}

fn of_data(config: &Config) -> Option<Finding> {
    let data = std::path::absolute(&config.node.data).ok()?;
    if let Err(error) = access(data.ancestors().find(|path| path.exists())?, AccessFlags::W_OK) {
        let problem = format!("this user cannot write to the data directory {}: {error}", data.display());
        return Some(Finding::warning(
            "configuration",
            problem,
            "give it to the node's user, or run this as that user",
        ));
    }
    let key = data.join(KEY_FILE);
    // Loading the identity would create a missing key.
    if !key.exists() {
        config.mesh.as_ref()?.ticket.as_ref()?;
        let problem = format!("the node has a ticket, but {} is missing", key.display());
        return Some(Finding::failure(
            "configuration",
            problem,
            "copy the key that belongs to the ticket there",
        ));
    }
    let error = crate::mesh::identity(&config.node, config.mesh.as_ref()).err()?;
    let finding =
        Finding::failure("configuration", "the node's key or ticket is unusable", "follow that message");
    Some(finding.because(causes(&error)))
}
