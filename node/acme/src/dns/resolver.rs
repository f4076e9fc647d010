//! A stub resolver. The CA has its own view of DNS, so no answer from here prevents an order.
//!
//! Names are in lower case, without the last dot.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use futures_util::future::{join, join_all};
use hickory_proto::{
    op::{Message, Query, ResponseCode},
    rr::{Name, RData, RecordType},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, ToSocketAddrs, UdpSocket, lookup_host},
    time::timeout,
};

use super::DnsSettings;

pub(super) const PORT: u16 = 53;
pub(super) const RESOLVERS_MAX: usize = 3;
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
const ALIASES_MAX: usize = 8;
const SERVERS_MAX: usize = 16;
/// No public DNS has these (RFC 6761 section 6).
const RESERVED: [&str; 4] = ["test", "example", "invalid", "localhost"];

pub(crate) struct Resolver<'a> {
    settings: &'a DnsSettings,
    resolvers: Vec<SocketAddr>,
}

impl<'a> Resolver<'a> {
    /// The resolvers for this host: the configured ones, or else those of the system.
    pub async fn of(settings: &'a DnsSettings, host: &str) -> Self {
        let mut resolvers = settings.resolvers.clone();
        if resolvers.is_empty() && !RESERVED.iter().any(|top| is_within(host, top)) {
            let file = tokio::fs::read_to_string("/etc/resolv.conf").await.unwrap_or_default();
            let address =
                |line: &str| line.strip_prefix("nameserver")?.split_whitespace().next()?.parse().ok();
            resolvers.extend(
                file.lines().filter_map(address).map(|ip| SocketAddr::new(ip, PORT)).take(RESOLVERS_MAX),
            );
        }
        Self { settings, resolvers }
    }

    pub async fn addresses(&self, name: &str) -> Vec<IpAddr> {
        let (v4, v6) = join(self.look_up(name, RecordType::A), self.look_up(name, RecordType::AAAA)).await;
        let records = v4.iter().chain(&v6).flat_map(|reply| &reply.answers);
        records.filter_map(|record| record.data.ip_addr()).collect()
    }

    pub(super) async fn has_address(&self, name: &str) -> bool {
        let (v4, v6) =
            join(self.look_up_fresh(name, RecordType::A), self.look_up_fresh(name, RecordType::AAAA)).await;
        v4.iter().chain(&v6).any(|reply| !reply.answers.is_empty())
    }

    /// The end of the name's chain of CNAMEs, if it has one.
    pub async fn alias(&self, name: &str) -> Option<String> {
        let mut end: Option<String> = None;
        for _ in 0..ALIASES_MAX {
            let targets = self.targets(end.as_deref().unwrap_or(name), RecordType::CNAME).await;
            let Some(next) = targets.unwrap_or_default().pop() else { break };
            end = Some(next);
        }
        end
    }

    /// The name servers of the zone that holds the name.
    pub async fn servers(&self, mut name: &str) -> Vec<String> {
        loop {
            match (self.targets(name, RecordType::NS).await, name.split_once('.')) {
                (Some(servers), Some((_, parent))) if servers.is_empty() => name = parent,
                (servers, _) => return servers.unwrap_or_default(),
            }
        }
    }

    pub(super) async fn server_addresses(&self, name: &str) -> Vec<SocketAddr> {
        let servers = self.servers(name).await;
        let addresses = join_all(servers.iter().take(SERVERS_MAX).map(|server| self.addresses(server))).await;
        addresses.into_iter().flatten().take(SERVERS_MAX).map(|ip| SocketAddr::new(ip, PORT)).collect()
    }

    /// The targets of the name's own CNAME or NS records. It is `None` if no resolver knows.
    async fn targets(&self, name: &str, kind: RecordType) -> Option<Vec<String>> {
        let owner = absolute(name).ok()?;
        let reply = self.look_up_fresh(name, kind).await?;
        let records =
            reply.answers.iter().filter(|record| record.name == owner && record.record_type() == kind);
        let targets = records.filter_map(|record| match &record.data {
            RData::CNAME(target) => plain(&target.0.to_ascii()),
            RData::NS(target) => plain(&target.0.to_ascii()),
            _ => None,
        });
        Some(targets.collect())
    }

    async fn look_up_fresh(&self, name: &str, kind: RecordType) -> Option<Message> {
        match self.at_primary(name, kind).await {
            None => self.look_up(name, kind).await,
            reply => reply,
        }
    }

    /// A resolver would remember the state before an update, and a private CA may use the same one.
    async fn at_primary(&self, name: &str, kind: RecordType) -> Option<Message> {
        let server = lookup_host(self.settings.zone_of(name)?.server.as_str()).await.ok()?.next()?;
        query(server, name, kind).await.filter(|reply| reply.metadata.authoritative)
    }

    async fn look_up(&self, name: &str, kind: RecordType) -> Option<Message> {
        for resolver in &self.resolvers {
            if let Some(reply) = query(*resolver, name, kind).await {
                return Some(reply);
            }
        }
        None
    }
}

/// Whether a name server has this TXT value. It is `None` without an authoritative answer.
pub(super) async fn has_text(server: SocketAddr, name: &str, value: &str) -> Option<bool> {
    let reply = query(server, name, RecordType::TXT).await.filter(|reply| reply.metadata.authoritative)?;
    let is_it = |data: &RData| matches!(data, RData::TXT(text) if text.txt_data.concat() == value.as_bytes());
    Some(reply.answers.iter().any(|record| is_it(&record.data)))
}

async fn query(server: SocketAddr, name: &str, kind: RecordType) -> Option<Message> {
    let mut query = Message::query();
    query.metadata.recursion_desired = true;
    query.add_query(Query::query(absolute(name).ok()?, kind));
    let exchange = async {
        let bytes = query.to_vec().ok()?;
        let reply = Message::from_vec(&over_udp(server, &bytes).await.ok()?).ok();
        match reply.filter(|reply| !reply.metadata.truncation) {
            None => Message::from_vec(&over_tcp(server, &bytes).await.ok()?).ok(),
            whole => whole,
        }
    };
    let reply = timeout(QUERY_TIMEOUT, exchange).await.ok()??;
    let is_answer = matches!(reply.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain);
    let is_for_query = reply.metadata.id == query.metadata.id && reply.queries == query.queries;
    (is_answer && is_for_query).then_some(reply)
}

async fn over_udp(server: SocketAddr, message: &[u8]) -> io::Result<Vec<u8>> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(message).await?;
    let mut reply = Vec::with_capacity(4_096);
    socket.recv_buf(&mut reply).await?;
    Ok(reply)
}

pub(super) async fn over_tcp(server: impl ToSocketAddrs, message: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    stream.write_all(&with_length(message)).await?;
    let mut reply = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut reply).await?;
    Ok(reply)
}

pub(super) fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u16).to_be_bytes()[..], bytes].concat()
}

pub(super) fn absolute(name: &str) -> Result<Name, hickory_proto::ProtoError> {
    Name::from_ascii(format!("{name}."))
}

/// Normalises a name. Names from DNS become arguments of the hook, so only plain labels pass.
pub(crate) fn plain(text: &str) -> Option<String> {
    let name = text.strip_suffix('.').unwrap_or(text);
    let is_label = |label: &str| {
        let is_plain = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        is_plain && (1..64).contains(&label.len()) && !label.starts_with('-')
    };
    (name.len() <= 253 && name.split('.').all(is_label)).then(|| name.to_ascii_lowercase())
}

pub(crate) fn is_within(name: &str, zone: &str) -> bool {
    name.strip_suffix(zone).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}
