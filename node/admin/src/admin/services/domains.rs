//! The DNS records and the certificate of each host of a service.

use std::{collections::HashMap, net::IpAddr};

use axum::{Json, extract::Path};
use schemars::JsonSchema;
use serde::Serialize;
use starling_api::certificates::{CertificateSource, PendingCertificate};
use starling_proto::HostPattern;

use crate::admin::{AdminState, Answer, Api, DnsTargets, Permit, hosts::Hosts};

#[derive(Serialize, JsonSchema)]
pub(crate) struct Domains {
    domains: Vec<Domain>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Domain {
    pub host: String,
    pub dns: DnsState,
    /// What the resolver of this node returns.
    addresses: Vec<IpAddr>,
    /// The records that lead the host to the nodes, as lines of a zone file.
    records: Vec<String>,
    /// The host leads to another server, and has no certificate here. It should get one before `records` move its visitors.
    pub certificate_first: bool,
    /// The records that let the nodes order that certificate, and move no visitor. They need ACME and the nodes' DNS.
    challenge_records: Vec<String>,
    pub certificate: Option<DomainCertificate>,
    pub pending: Option<PendingCertificate>,
}

#[derive(PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum DnsState {
    /// All addresses are those of nodes.
    Mesh,
    /// An address is not known as that of a node.
    Elsewhere,
    /// The host does not resolve.
    Missing,
    /// Wildcards, reserved names and hosts after the first 64 are not looked up.
    Unknown,
}

/// It lacks the certificate's other hosts, which may be those of other services.
#[derive(Clone, Serialize, JsonSchema)]
pub(super) struct DomainCertificate {
    source: CertificateSource,
    pub ends_at: String,
    pub problem: Option<String>,
}

/// What this node knows of hosts, by their names.
pub(super) struct DomainFacts {
    resolved: Hosts,
    targets: Option<Box<dyn DnsTargets>>,
    certificates: HashMap<String, DomainCertificate>,
    pending: HashMap<String, PendingCertificate>,
    has_https: bool,
}

pub(crate) async fn list(api: Api, permit: Permit, Path(name): Path<String>) -> Answer<Json<Domains>> {
    permit.demand(&name)?;
    let hosts = api.state.known_service(&name)?.hosts;
    let facts = DomainFacts::gather(&api.state, Hosts::resolve(hosts.clone()).await);
    Ok(Json(Domains { domains: hosts.iter().map(|host| facts.domain(host)).collect() }))
}

impl DomainFacts {
    pub fn gather(state: &AdminState, resolved: Hosts) -> Self {
        // Of a host's certificates, the one that ends last remains.
        let mut all = state.certificates.list();
        all.sort_by(|one, other| one.ends_at.cmp(&other.ends_at));
        let mut certificates = HashMap::new();
        for one in all {
            let shown = DomainCertificate { source: one.source, ends_at: one.ends_at, problem: one.problem };
            certificates.extend(one.hosts.into_iter().map(|host| (host, shown.clone())));
        }
        Self {
            resolved,
            targets: (state.dns_targets)(),
            certificates,
            pending: state.certificates.pending().into_iter().map(|one| (one.host.clone(), one)).collect(),
            has_https: !(state.public)().https.is_empty(),
        }
    }

    pub fn domain(&self, host: &str) -> Domain {
        let is_own = |address| self.targets.as_ref().is_some_and(|targets| targets.has(address));
        let found = self.resolved.of(host);
        let dns = match found {
            Some(Ok(addresses)) if addresses.iter().all(is_own) => DnsState::Mesh,
            Some(Ok(_)) => DnsState::Elsewhere,
            Some(Err(_)) => DnsState::Missing,
            None => DnsState::Unknown,
        };
        let is_name = host.contains('.') && host.parse::<IpAddr>().is_err();
        let wildcard = || self.certificates.get(&HostPattern::wildcard_over(host)?);
        let certificate = self.certificates.get(host).or_else(wildcard).cloned();
        let pending = self.pending.get(host);
        let is_live_elsewhere = self.has_https && dns == DnsState::Elsewhere;
        Domain {
            host: host.to_owned(),
            addresses: found.into_iter().flatten().flatten().copied().collect(),
            records: match &self.targets {
                Some(targets) if is_name => targets.for_host(host),
                _ => Vec::new(),
            },
            certificate_first: certificate.is_none()
                && (is_live_elsewhere || pending.is_some_and(|one| one.certificate_first)),
            challenge_records: pending.map(|one| one.challenge_records.clone()).unwrap_or_default(),
            pending: pending.cloned(),
            dns,
            certificate,
        }
    }
}
