//! `/v1/certificates`: lists certificates, and uploads them to all nodes. No response contains a private key.

use axum::{
    Json,
    extract::{Path, Request},
};
use starling_api::certificates::{CERTIFICATE_TIMEOUT, CertificateList, CertificateSet};
use starling_origin::visitor::certified_names;
use starling_proto::HostPattern;

use super::{Answer, Api, ApiError, Permit, audit, extract::body_of, grants::domains::Domains};

pub(super) async fn list(api: Api, permit: Permit) -> Json<CertificateList> {
    let mut certificates = api.state.certificates.list();
    let mut pending = api.state.certificates.pending();
    if permit.services.is_some() {
        let services = api.state.service_views();
        let hosts = Vec::from_iter(permit.covered(&services).into_iter().flat_map(|service| &service.hosts));
        let is_own = |name: &str| {
            services.for_host(name).is_some_and(|service| permit.covers(&service.name))
                || hosts.iter().any(|host| HostPattern(name).certifies(host))
        };
        for certificate in &mut certificates {
            // An upload may precede its hosts.
            let is_own_upload =
                certificate.name.as_deref().is_some_and(|name| permit.covers(service_in(name)));
            certificate
                .hosts
                .retain(|name| is_own(name) || (is_own_upload && services.for_host(name).is_none()));
        }
        certificates.retain(|certificate| !certificate.hosts.is_empty());
        pending.retain(|certificate| is_own(&certificate.host));
    }
    Json(CertificateList { certificates, pending })
}

pub(super) async fn upload(
    api: Api,
    permit: Permit,
    Path(name): Path<String>,
    request: Request,
) -> Answer<Json<CertificateSet>> {
    let pem = String::from_utf8(body_of(request).await?.into()).map_err(|_| {
        let message = "the body is not PEM: send the certificate, its chain and its key, in this order";
        ApiError::invalid(message)
    })?;
    set(&api, &permit, name, Some(pem)).await
}

pub(super) async fn delete(
    api: Api,
    permit: Permit,
    Path(name): Path<String>,
) -> Answer<Json<CertificateSet>> {
    set(&api, &permit, name, None).await
}

async fn set(api: &Api, permit: &Permit, name: String, pem: Option<String>) -> Answer<Json<CertificateSet>> {
    if !permit.is_admin() {
        demand_grant(api, permit, &name, pem.as_deref())?;
    }
    // A stopping node ends its operations before its link, so it acknowledges nothing that it cannot pass on.
    let missed =
        api.state.operations.run(CERTIFICATE_TIMEOUT, api.state.certificates.set(name.clone(), pem)).await?;
    Ok(Json(CertificateSet { name, missed }))
}

/// Refuses an editor's change unless the former and the new certificate both lie within the grant of one service.
fn demand_grant(api: &Api, permit: &Permit, name: &str, pem: Option<&str>) -> Answer<()> {
    let former = api.state.certificates.list().into_iter().find(|known| known.name.as_deref() == Some(name));
    let mut hosts = former.map(|former| former.hosts).unwrap_or_default();
    let services = api.state.service_views();
    let owner = hosts.iter().find_map(|host| services.for_host(host));
    let mut candidates = owner.map(|owner| owner.name.as_str()).into_iter().chain([name, service_in(name)]);
    let Some(service) =
        candidates.find(|service| permit.may_edit(service) && services.get(service).is_some())
    else {
        let message = "an editor names a certificate after its service: `shop`, or `shop.1` to `shop.9`";
        return Err(ApiError::forbidden(message));
    };

    if let Some(pem) = pem {
        let chain = starling_base::pem::certificates_in(pem.into());
        hosts.extend(certified_names(
            &chain.map_err(|error| ApiError::invalid(format!("what was sent {error}")))?,
        ));
    }
    hosts.sort_unstable();
    hosts.dedup();
    Domains::of(&api.state, service)?.demand_certificate(&hosts)?;
    audit::note(Some(service), hosts.join(", "));
    Ok(())
}

/// The service in a name such as `shop` or `shop.1`. One digit bounds the uploads of its editors, which all nodes hold in memory.
fn service_in(name: &str) -> &str {
    name.strip_suffix(|last: char| last.is_ascii_digit())
        .and_then(|rest| rest.strip_suffix('.'))
        .unwrap_or(name)
}
