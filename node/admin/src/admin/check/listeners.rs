//! Where a node takes visitors.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use serde::{Deserialize, Serialize};
use starling_edge::check::CheckKey;
use starling_proto::traffic::Prefix;

use crate::admin::{AdminState, Answer, HostCertificate, calls::NodeCall};

const ADDRESSES_MAX: usize = 4;

/// What a node tells those that check it.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Listeners {
    pub key: CheckKey,
    pub addresses: Vec<IpAddr>,
    pub http: Vec<SocketAddr>,
    pub https: Vec<SocketAddr>,
    pub proxies: Vec<Prefix>,
    pub needs_proxy_header: bool,
    /// For the hosts that it was asked about.
    pub certificates: BTreeMap<String, HostCertificate>,
}

/// The node answers once it serves its latest definition of `service`.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ListenersCall {
    pub service: Option<String>,
    pub hosts: Vec<String>,
}

impl NodeCall for ListenersCall {
    const PATH: &[&str] = &["check", "listeners"];
    type Reply = Listeners;

    async fn run(self, state: &AdminState) -> Answer<Self::Reply> {
        if let Some(name) = &self.service {
            state.editor.settle(name).await;
        }
        let checker = state.checker()?;
        let public = (state.public)();
        let certificate = |host: &String| (host.clone(), (checker.certificate)(host));
        Ok(Listeners {
            key: state.edge()?.check_key(),
            addresses: public.addresses.into_iter().take(ADDRESSES_MAX).collect(),
            http: public.http,
            https: public.https,
            proxies: checker.proxies.clone(),
            needs_proxy_header: checker.needs_proxy_header,
            certificates: self.hosts.iter().map(certificate).collect(),
        })
    }
}

impl Listeners {
    pub fn of(&self, is_tls: bool) -> &[SocketAddr] {
        if is_tls { &self.https } else { &self.http }
    }

    /// Where a visitor of this public address connects. Without an address, the visitor is on the node's machine.
    pub fn socket(&self, address: Option<IpAddr>, is_tls: bool) -> Option<SocketAddr> {
        let reach = |bound: &SocketAddr| {
            let ip = match (address, bound.ip()) {
                (None, IpAddr::V4(Ipv4Addr::UNSPECIFIED)) => Ipv4Addr::LOCALHOST.into(),
                (None, IpAddr::V6(Ipv6Addr::UNSPECIFIED)) => Ipv6Addr::LOCALHOST.into(),
                (None, ip) => ip,
                (Some(public), ip) if ip == public || ip == Ipv6Addr::UNSPECIFIED => public,
                // NAT may lead to any address of the machine but loopback.
                (Some(public), ip) if !ip.is_loopback() && ip.is_ipv4() == public.is_ipv4() => public,
                _ => return None,
            };
            let is_translated = ip != bound.ip() && !bound.ip().is_unspecified();
            Some(((is_translated, ![80, 443].contains(&bound.port())), SocketAddr::new(ip, bound.port())))
        };
        self.of(is_tls).iter().filter_map(reach).min_by_key(|(rank, _)| *rank).map(|(_, socket)| socket)
    }

    pub fn is_loopback_only(&self) -> bool {
        self.http.iter().chain(&self.https).all(|bound| bound.ip().is_loopback())
    }

    pub fn is_behind_proxy(&self) -> bool {
        !self.proxies.is_empty()
    }

    pub fn lacks_certificate(&self, host: &str) -> bool {
        self.certificates.get(host) == Some(&HostCertificate::Absent)
    }
}
