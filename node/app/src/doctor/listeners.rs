//! Checks that a node could bind its addresses, once the node that runs on its data directory has given them up.

use std::{
    fs,
    io::{self, ErrorKind},
    net::SocketAddr,
    os::unix::fs::MetadataExt,
    path::Path,
};

use nix::errno::Errno;
use socket2::{Domain, Socket, Type};
use starling_api::doctor::Finding;
use starling_front::Http3;

use super::sockets::{self, Holder, Listening, Transport};
use crate::{
    config::{
        Config,
        shared::{SECTIONS, Text},
    },
    join::Membership,
    routing::{DnsSettings, own_addresses, public_addresses},
};

pub(super) struct Wanted {
    transport: Transport,
    address: SocketAddr,
    /// Whether the node refuses to start without it.
    is_required: bool,
}

/// Finds the addresses that this machine lacks, or that another program holds. It needs no privilege.
pub(super) fn unusable(addresses: Vec<Wanted>, data: &Path) -> Vec<Finding> {
    let refused = Vec::from_iter(addresses.into_iter().filter_map(|wanted| {
        let error = wanted.bind().err()?;
        Some((wanted, error))
    }));
    // The kernel's tables list every connection, which takes long on a busy machine.
    if refused.is_empty() {
        return Vec::new();
    }
    let ports = Vec::from_iter(refused.iter().map(|(wanted, _)| wanted.address.port()));
    let sockets = sockets::listening(&ports, data);
    refused.iter().filter_map(|(wanted, error)| wanted.explain(error, &sockets, data)).collect()
}

pub(super) fn wanted(config: &Config) -> Vec<Wanted> {
    let front = &config.front;
    let mut tcp = [&front.http[..], &front.https[..], &config.admin.listen[..]].concat();
    let mut udp = Vec::new();
    if let Some(mesh) = &config.mesh {
        // If the usual port for QUIC is taken, the node chooses another.
        let link = &mesh.link;
        tcp.push(link.listen);
        udp.extend([link.listen, link.listen_quic]);
    }
    if let Some(dns) = &config.dns {
        tcp.extend_from_slice(&dns.server.listen);
        udp.extend_from_slice(&dns.server.listen);
    }

    let mut all = Vec::new();
    for (transport, addresses) in [(Transport::Tcp, tcp), (Transport::Udp, udp)] {
        all.extend(addresses.into_iter().map(|address| Wanted { transport, address, is_required: true }));
    }
    if front.http3 != Http3::Off {
        let is_required = front.http3 == Http3::On;
        all.extend(front.https.iter().map(|&address| Wanted {
            transport: Transport::Udp,
            address,
            is_required,
        }));
    }
    for address in later_dns_addresses(config) {
        for transport in [Transport::Tcp, Transport::Udp] {
            all.push(Wanted { transport, address, is_required: false });
        }
    }
    all
}

/// The addresses for DNS that the node binds once it runs, and tries again while they are taken.
fn later_dns_addresses(config: &Config) -> Vec<SocketAddr> {
    if config.dns.as_ref().is_some_and(|dns| !dns.server.listen.is_empty()) {
        return Vec::new();
    }
    let Some(dns) = dns_of_mesh(config).or_else(|| config.dns.clone()) else { return Vec::new() };
    if !dns.server.listen.is_empty() {
        return dns.server.listen;
    }

    let mut public = config.machine.public_addresses.clone();
    if public.is_empty() {
        let advertised = config.mesh.as_ref().map(|mesh| mesh.advertise.unwrap_or(mesh.link.listen.ip()));
        public = public_addresses(&[&config.front.http[..], &config.front.https[..]].concat(), advertised);
    }
    own_addresses(&public, dns.port)
}

/// The node's own keys over the mesh's `[dns]`, as this machine has last received it.
fn dns_of_mesh(config: &Config) -> Option<DnsSettings> {
    let text = Text { toml: Membership::of(&config.node.data).dns()?, is_trusted: false };
    let section = SECTIONS.iter().find(|section| section.name == "dns")?;
    section.apply(config, Some(&text)).ok()?.dns
}

impl Wanted {
    /// Binds as the node does. The socket never listens, so it takes no client.
    fn bind(&self) -> io::Result<()> {
        let is_tcp = self.transport == Transport::Tcp;
        let kind = if is_tcp { Type::STREAM } else { Type::DGRAM };
        let socket = Socket::new(Domain::for_address(self.address), kind, None)?;
        if self.address.is_ipv6() {
            socket.set_only_v6(true)?;
        }
        socket.set_reuse_address(is_tcp)?;
        socket.bind(&self.address.into())
    }

    fn explain(&self, error: &io::Error, sockets: &[Listening], data: &Path) -> Option<Finding> {
        if error.raw_os_error() == Some(Errno::EAFNOSUPPORT as i32) {
            return Some(self.finding("this machine lacks that version of IP", "remove the address"));
        }
        // The node's service has the right to use low ports, and this command may not.
        if !matches!(error.kind(), ErrorKind::AddrInUse | ErrorKind::PermissionDenied) {
            let of_member = Membership::of(data).remedy_for(self.address);
            let usual = "use an address of this machine, as `ip address` lists them";
            return Some(self.finding(&error.to_string(), of_member.as_deref().unwrap_or(usual)));
        }

        let remedy = "stop that program, or choose another address; `sudo ss -tulnp` lists all listeners";
        let mut rivals = Vec::from_iter(sockets.iter().filter(|socket| self.overlaps(socket)));
        if rivals.is_empty() && error.kind() == ErrorKind::AddrInUse {
            // A socket at `[::]` may take IPv4 too, which the kernel's tables do not show.
            rivals.extend(sockets.iter().filter(|socket| self.shares_port(socket)));
            if rivals.is_empty() {
                // The holder may be the running node, whose restart a failure would prevent.
                return Some(self.finding("an unknown program holds it", remedy).failing_if(false));
            }
        }

        let rival = rivals.into_iter().find(|socket| !is_of_node(socket, data))?;
        let cause = match rival.holders.iter().min_by_key(|holder| is_manager(holder)) {
            Some(Holder { program, pid, .. }) => format!("{program} (process {pid}) holds it"),
            None => format!("a program of the user {} holds it", rival.user),
        };
        Some(self.finding(&cause, remedy))
    }

    fn shares_port(&self, socket: &Listening) -> bool {
        socket.transport == self.transport && socket.address.port() == self.address.port()
    }

    fn overlaps(&self, socket: &Listening) -> bool {
        let ours = self.address.ip();
        let theirs = socket.address.ip();
        let shares_address = ours == theirs || ours.is_unspecified() || theirs.is_unspecified();
        self.shares_port(socket) && ours.is_ipv4() == theirs.is_ipv4() && shares_address
    }

    fn finding(&self, cause: &str, remedy: &str) -> Finding {
        let transport = if self.transport == Transport::Tcp { "TCP" } else { "UDP" };
        let problem = format!("a node cannot listen on {transport} {}: {cause}", self.address);
        Finding::failure("ports", problem, remedy).failing_if(self.is_required)
    }
}

/// Whether a socket belongs to the node of this data directory.
fn is_of_node(socket: &Listening, data: &Path) -> bool {
    // The node's process may be hidden from this one, and systemd keeps its listeners between two starts.
    if socket.holders.iter().all(is_manager) {
        return fs::metadata(data).is_ok_and(|data| data.uid() == socket.user);
    }
    socket.holders.iter().any(|holder| holder.has_store || holder.pid == std::process::id())
}

fn is_manager(holder: &Holder) -> bool {
    holder.program == "systemd"
}
