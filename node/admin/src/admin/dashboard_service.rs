//! The service that publishes the dashboard and the API. It is an ordinary one, and so has certificates, DNS, rules and versions.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use starling_edge::ServiceSettings;

use super::ServiceView;

pub const DASHBOARD: &str = "dashboard";
/// It stands for each node's own admin listener. The name never resolves (RFC 6761 section 6.4).
const ORIGIN: &str = "http://starling-admin.invalid";

/// Whether a definition publishes the dashboard.
pub(super) fn defines_dashboard(definition: &str) -> bool {
    let has_origin =
        |table: toml::Table| table.get("origins").is_some_and(|all| all.to_string().contains(ORIGIN));
    definition.contains(ORIGIN) && definition.parse().is_ok_and(has_origin)
}

pub(super) fn is_dashboard(service: &ServiceView) -> bool {
    service.name == DASHBOARD && service.definition.as_deref().is_some_and(defines_dashboard)
}

/// Warming may take an hour, and the listener closes a connection that is idle for ten seconds. Half of its requests stay
/// free for local clients.
pub(super) fn template() -> String {
    format!(
        "origins = ['{ORIGIN}']\norigin = {{ head_timeout = '1h', keep_alive = '5s', concurrency_max = 128 }}\n\
         https = 'redirect'\nhsts = 'max-age=31536000'\nesi = false\nrules = [{{ name = 'uncached', bypass = true }}]"
    )
}

/// Gives the dashboard's service one of these admin listeners as its origin.
pub fn connect_dashboard(mut service: ServiceSettings, listeners: &[SocketAddr]) -> ServiceSettings {
    if service.name == DASHBOARD
        && let Some(mut address) = listeners.first().copied()
    {
        if address.ip().is_unspecified() {
            let loopback =
                if address.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
            address.set_ip(loopback);
        }
        for origin in service.pool.origins.iter_mut().filter(|origin| origin.url == ORIGIN) {
            origin.url = format!("http://{address}");
        }
    }
    service
}
