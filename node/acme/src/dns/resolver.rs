//! A stub resolver. The CA has its own view of DNS, so no answer from here prevents an order.
//!
//! Names are in lower case, without the last dot.

use std::net::{IpAddr, SocketAddr};

use futures_util::future::{join, join_all};
use hickory_proto::{
    op::Message,
    rr::{RData, RecordType},
};
use starling_base::dns::{PORT, absolute, query, system_resolvers};
use tokio::net::lookup_host;

use super::DnsSettings;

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
            resolvers = system_resolvers().await;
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
