//! Which servers a service may reach.
//!
//! Firewalls and origins trust the nodes' addresses, and every connection of a service borrows that trust. [`Reach::admit`] therefore
//! gets the addresses of each connection after its name is resolved, and the caller connects only to those that it returns.

mod directory;
mod servers;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    io::{
        self,
        ErrorKind::{AddrNotAvailable, InvalidInput, NetworkUnreachable},
    },
    net::{IpAddr, SocketAddr, UdpSocket},
    sync::Arc,
};

use futures_util::future::BoxFuture;
use ipnet::IpNet;
use starling_portable::dial::Gate;
use starling_proto::AddressClass;

use self::directory::real_address;
pub use self::{
    directory::{Directory, Nodes, Reserved, look_up},
    servers::{Entry, Server},
};
use crate::forwarding::reads_as;

/// Linux without IPv6 gives this error.
const EAFNOSUPPORT: i32 = 97;

/// The fields in which a server that trusts a proxy expects the address of the client.
const CLIENT_FIELDS: [&str; 8] = [
    "cf-connecting-ip",
    "client-ip",
    "fastly-client-ip",
    "forwarded",
    "true-client-ip",
    "x-client-ip",
    "x-forwarded-for",
    "x-real-ip",
];

/// The servers that editors chose, as `host:port`, each with the addresses that it had then.
pub type Claims = BTreeMap<String, BTreeSet<IpAddr>>;

/// The servers of one service's grant. It is cheap to clone, and a changed grant gives a new one.
#[derive(Clone)]
pub struct Reach {
    granted: Arc<Granted>,
    /// The networks that the operator of this node has opened to all functions.
    open_networks: Arc<[IpNet]>,
    directory: Directory,
}

#[derive(Debug, PartialEq)]
struct Granted {
    service: String,
    entries: Vec<Entry>,
    claims: Claims,
}

/// The message names neither the address nor the other service, since an editor reads it.
#[derive(Debug, thiserror::Error)]
#[error("{server} is outside the grant of {service}: {reason}")]
pub struct Refusal {
    service: String,
    server: Server,
    reason: Reason,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum Reason {
    #[error("its address is not public")]
    Private,
    #[error("it is on a node of the mesh")]
    Node,
    #[error("another service has its origin there")]
    Origin,
    #[error("the node is still resolving the origins of other services")]
    Unknown,
}

impl Reach {
    /// A text that is no [`Entry`] grants nothing.
    pub fn new(service: &str, servers: &BTreeSet<String>, claims: Claims, directory: &Directory) -> Self {
        let entries = servers.iter().filter_map(|text| text.parse().ok()).collect();
        let granted = Arc::new(Granted { service: service.to_owned(), entries, claims });
        Self { granted, open_networks: Arc::default(), directory: directory.clone() }
    }

    pub fn with_open_networks(self, open_networks: Arc<[IpNet]>) -> Self {
        Self { open_networks, ..self }
    }

    /// Whether an administrator has named this very server. It is then reached wherever it is, and may be sent any field.
    pub fn names(&self, server: &Server) -> bool {
        self.granted.entries.iter().any(|entry| !entry.is_wildcard() && entry.matches(server))
    }

    pub fn names_auth_url(&self, url: &str) -> bool {
        self.granted.entries.iter().any(|entry| matches!(entry, Entry::AuthUrl(named) if named == url))
    }

    /// The addresses that a server had when an editor chose it, unless an administrator has named it since.
    pub fn claimed(&self, server: &Server) -> Option<&BTreeSet<IpAddr>> {
        if self.names(server) { None } else { self.granted.claims.get(&server.to_string()) }
    }

    /// Returns those of a server's addresses that the service may connect to. It is a refusal if none of them is left.
    pub async fn admit(&self, server: &Server, found: &[SocketAddr]) -> Result<Vec<SocketAddr>, Refusal> {
        let mut admitted = Vec::new();
        let mut refusal = None;
        for socket in found {
            match self.check(server, socket.ip()).await {
                Ok(()) => admitted.push(*socket),
                Err(why) => refusal = Some(why),
            }
        }
        match refusal {
            Some(refusal) if admitted.is_empty() => {
                self.count(refusal.reason);
                Err(refusal)
            }
            _ => Ok(admitted),
        }
    }

    /// Gives the verdict that a connection to this address would get now, and counts nothing.
    #[starling_base::boxed]
    pub async fn check(&self, server: &Server, address: IpAddr) -> Result<(), Refusal> {
        if self.names(server) {
            return Ok(());
        }
        let is_claimed = self.claimed(server).is_some_and(|claimed| claimed.contains(&address));
        let verdict = if is_claimed || self.directory.complete().await {
            let address = real_address(address);
            let is_node = self.directory.is_node(address) || is_of_this_machine(address);
            self.judge(server, Destination { address, is_node, is_claimed })
        } else {
            Err(Reason::Unknown)
        };
        verdict.map_err(|reason| Refusal {
            service: self.granted.service.clone(),
            server: server.clone(),
            reason,
        })
    }

    /// Judges a connection to a server that the grant does not name. The first row that applies decides.
    ///
    /// | the connection goes to | verdict | why |
    /// | --- | --- | --- |
    /// | a node's public listener on 80 or 443 | allowed | it is a visit, and the guards of that site apply |
    /// | the name of another service's origin | refused | |
    /// | a granted address and port, or a name below a granted wildcard | allowed | |
    /// | the address of another service's origin | refused | its firewall may admit the nodes to any port |
    /// | a network that is open to functions | allowed | |
    /// | a node, but for 80 and 443 of a public address | refused | |
    /// | a public address, or a granted network | allowed | |
    ///
    /// A claimed address is never that of another service, or a later neighbour at the same hosting provider would take the site down.
    fn judge(&self, server: &Server, destination: Destination) -> Result<(), Reason> {
        let Destination { address, is_node, is_claimed } = destination;
        let Granted { service, entries, .. } = &*self.granted;
        let is_public = AddressClass::of(address) == AddressClass::Public;
        let is_web = is_public && server.has_web_port();
        let is_open = self.open_networks.iter().any(|network| network.contains(&address));
        // On a node's machine, and in a network that the operator has opened, an origin closes only its own port.
        let port = (is_node || is_open).then_some(server.port);
        let is_foreign = |host: &str| !is_claimed && self.directory.is_foreign(service, host, port);
        let by_address = Server { host: address.to_string(), port: server.port };

        if is_node && is_web && self.directory.takes_visitors_on(server.port) {
            return Ok(());
        }
        if is_foreign(&server.host) {
            return Err(Reason::Origin);
        }
        if self.names(&by_address) || entries.iter().any(|entry| entry.matches(server)) {
            return Ok(());
        }
        if is_foreign(&by_address.host) {
            return Err(Reason::Origin);
        }
        if is_open {
            return Ok(());
        }
        if is_node && !is_web {
            return Err(Reason::Node);
        }
        let has_address =
            |entry: &Entry| matches!(entry, Entry::Network(network) if network.contains(&address));
        if is_public || entries.iter().any(has_address) { Ok(()) } else { Err(Reason::Private) }
    }

    fn count(&self, reason: Reason) {
        let refusals = self.directory.refusals();
        let counter = match reason {
            Reason::Private => &refusals.private,
            Reason::Node => &refusals.node,
            Reason::Origin => &refusals.origin,
            Reason::Unknown => &refusals.unknown,
        };
        counter.increment();
    }
}

/// Where a connection really goes.
#[derive(Clone, Copy)]
struct Destination {
    address: IpAddr,
    is_node: bool,
    is_claimed: bool,
}

impl PartialEq for Reach {
    fn eq(&self, other: &Self) -> bool {
        self.granted == other.granted && self.open_networks == other.open_networks
    }
}

impl fmt::Debug for Reach {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.granted, out)
    }
}

impl Gate for Reach {
    fn admit<'a>(
        &'a self,
        host: &str,
        port: u16,
        found: &'a [SocketAddr],
    ) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        let server = Server::new(host, port);
        Box::pin(async move { self.admit(&server, found).await.map_err(io::Error::other) })
    }
}

/// Whether a server that trusts the nodes takes this field for the address of the client.
pub fn names_client(field: &[u8]) -> bool {
    CLIENT_FIELDS.iter().any(|known| reads_as(field, known))
}

/// It sends nothing. In doubt, as without a free socket, an address counts as local.
fn is_of_this_machine(address: IpAddr) -> bool {
    let routed = UdpSocket::bind((address, 0)).and_then(|socket| socket.connect(socket.local_addr()?));
    !routed.is_err_and(|error| {
        matches!(error.kind(), AddrNotAvailable | InvalidInput | NetworkUnreachable)
            || error.raw_os_error() == Some(EAFNOSUPPORT)
    })
}
