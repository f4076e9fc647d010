//! Connects to the origins of services. It sends them no request.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use starling_api::doctor::Finding;
use starling_origin::{FetchErrorKind, OriginHealth};
use starling_service::service::{Service, Services};
use tokio::time::timeout;

use super::CHECK_TIMEOUT;
use crate::config::without_url_details;

const ORIGINS_MAX: usize = 64;

pub(super) async fn findings(services: &Services, only: Option<&str>) -> Vec<Finding> {
    let mut chosen: Vec<_> =
        services.iter().filter(|service| only.is_none_or(|name| *service.name == *name)).collect();
    chosen.sort_by_key(|service| &service.name);
    let (mut origins, mut seen) = (Vec::new(), BTreeSet::new());
    for service in chosen.into_iter().flat_map(|service| service.with_routes()) {
        for (index, health) in service.pool.health().into_iter().enumerate() {
            // Routes may share the origins of their service.
            if seen.insert((&service.name, health.url.clone())) {
                origins.push((service, index, health));
            }
        }
    }
    // Those that are known to fail must not fall under the limit.
    origins.sort_by_key(|(.., health)| health.problem.is_none());
    let skipped = origins.drain(origins.len().min(ORIGINS_MAX)..).count();
    let checks = origins.into_iter().map(|(service, index, health)| check(service, index, health));
    let mut findings: Vec<_> = join_all(checks).await.into_iter().flatten().collect();
    if skipped > 0 {
        let problem = format!("{skipped} more origins were not checked");
        findings.push(Finding::warning("origins", problem, "check one service at a time, with --service"));
    }
    findings
}

async fn check(service: &Service, index: usize, health: OriginHealth) -> Option<Finding> {
    let host = service.settings.hosts.iter().find(|host| !host.contains('*')).map(String::as_str);
    let origin = Finding::origin_subject(&without_url_details(&health.url), &service.name);
    let (kind, cause) = match timeout(CHECK_TIMEOUT, service.pool.try_connect(index, host)).await {
        Ok(Ok(())) => return of_requests(&origin, &health),
        Ok(Err(error)) => (error.kind, error.cause()),
        Err(_) => (FetchErrorKind::ConnectTimeout, FetchErrorKind::ConnectTimeout.to_string()),
    };
    let (check, remedy) = match kind {
        FetchErrorKind::Connect if cause.contains("is not found") => {
            ("dns", "correct its name in `origins`, or add a record that the node's resolver finds")
        }
        FetchErrorKind::Tls => (
            "origins",
            "renew its certificate, or set `ca_file`, `sni` or `host_header` in [services.origin]",
        ),
        FetchErrorKind::ConnectTimeout => {
            ("origins", "let the nodes through its firewall, and check that its name resolves")
        }
        _ => ("origins", "start it, or correct its address in `origins`"),
    };
    // A service for any host may present other names than the one that was tried.
    let is_certain = kind != FetchErrorKind::Tls || host.is_some() || health.problem.is_some();
    Some(Finding::failure(check, format!("{origin} fails: {cause}"), remedy).failing_if(is_certain))
}

/// Reports an origin that accepts connections, by what the node has seen of its responses.
fn of_requests(origin: &str, health: &OriginHealth) -> Option<Finding> {
    let problem = format!("{origin} accepts connections, but last failed: {}", health.problem.as_ref()?);
    let remedy = match health.healthy {
        true => "look at its log; this finding ends with its next good response",
        false => "look at its log, and at `path` in [services.health]",
    };
    Some(Finding::warning("origins", problem, remedy).failing_if(!health.healthy))
}
