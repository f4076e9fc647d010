//! The DNS records and the certificate of each host of a service.

use std::net::IpAddr;

use axum::{Json, extract::Path};
use schemars::JsonSchema;
use serde::Serialize;
use starling_proto::HostPattern;

use crate::admin::{
    Answer, Api, CertificateSource, CertificateStatus, PendingCertificate, Permit, hosts::Hosts,
};

#[derive(Serialize, JsonSchema)]
pub(crate) struct Domains {
    domains: Vec<Domain>,
}

#[derive(Serialize, JsonSchema)]
struct Domain {
    host: String,
    dns: DnsState,
    /// What the resolver of this node returns.
    addresses: Vec<IpAddr>,
    /// The records that lead the host to the nodes, as lines of a zone file.
    records: Vec<String>,
    certificate: Option<DomainCertificate>,
    pending: Option<PendingCertificate>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum DnsState {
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
#[derive(Serialize, JsonSchema)]
struct DomainCertificate {
    source: CertificateSource,
    ends_at: String,
    problem: Option<String>,
}

pub(crate) async fn list(api: Api, permit: Permit, Path(name): Path<String>) -> Answer<Json<Domains>> {
    permit.demand(&name)?;
    let hosts = api.state.known_service(&name)?.hosts;
    let resolved = Hosts::resolve(hosts.clone()).await;
    let (certificates, pending) = (api.state.certificates.list(), api.state.certificates.pending());
    let targets = (api.state.dns_targets)();
    let is_own = |address| targets.as_ref().is_some_and(|targets| targets.has(address));
    let domain = |host: String| {
        let (found, is_name) = (resolved.of(&host), host.contains('.') && host.parse::<IpAddr>().is_err());
        Domain {
            dns: match found {
                Some(Ok(addresses)) if addresses.iter().all(is_own) => DnsState::Mesh,
                Some(Ok(_)) => DnsState::Elsewhere,
                Some(Err(_)) => DnsState::Missing,
                None => DnsState::Unknown,
            },
            addresses: found.into_iter().flatten().flatten().copied().collect(),
            records: targets.iter().filter(|_| is_name).flat_map(|targets| targets.for_host(&host)).collect(),
            certificate: certificate_of(&host, &certificates),
            pending: pending.iter().find(|one| one.host == host).cloned(),
            host,
        }
    };
    Ok(Json(Domains { domains: hosts.into_iter().map(domain).collect() }))
}

fn certificate_of(host: &str, all: &[CertificateStatus]) -> Option<DomainCertificate> {
    let named =
        |name: String| all.iter().filter(|one| one.hosts.contains(&name)).max_by_key(|one| &one.ends_at);
    let found = named(host.to_owned()).or_else(|| named(HostPattern::wildcard_over(host)?))?;
    Some(DomainCertificate {
        source: found.source,
        ends_at: found.ends_at.clone(),
        problem: found.problem.clone(),
    })
}
