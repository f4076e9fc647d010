//! The hosts and the certificates that the editors of a service may have.

use std::{cell::OnceCell, collections::BTreeSet, sync::Arc};

use starling_edge::Services;
use starling_proto::HostPattern;

use super::current::grant_of;
use crate::admin::{AdminState, Answer, ApiError};

pub(crate) struct Domains {
    service: String,
    granted: BTreeSet<String>,
    services: Arc<Services>,
    others: OnceCell<Others>,
}

/// The names of all other services.
#[derive(Default)]
struct Others {
    domains: Vec<String>,
    /// A service that had one of these as its host would send it to its origin, which the two may share.
    origin_names: Vec<String>,
}

impl Domains {
    pub fn of(state: &AdminState, service: &str) -> Answer<Self> {
        Ok(Self {
            service: service.to_owned(),
            granted: grant_of(state, service).domains,
            services: state.edge()?.current_services(),
            others: OnceCell::new(),
        })
    }

    /// Refuses a host that is not granted, or to which another service has at least as good a claim.
    pub fn demand(&self, host: &str) -> Answer<()> {
        let Self { service, granted, .. } = self;
        if granted.contains(host) {
            return Ok(());
        }
        // The longer wildcard is the better claim. An implied `www.` is better only than `*`.
        let by_wildcard =
            granted.iter().filter(|domain| HostPattern(domain).names(host)).map(String::len).max();
        let is_www = host.strip_prefix("www.").is_some_and(|parent| granted.contains(parent));
        let Some(claim) = by_wildcard.or(is_www.then_some("*.".len())) else {
            return Err(ApiError::forbidden(format!(
                "the host {host} is outside the grant of {service}; an administrator can grant its domain"
            )));
        };

        let Others { domains, origin_names } = self.others();
        let is_served = domains.iter().any(|other| other.len() >= claim && HostPattern(other).matches(host));
        if is_served || origin_names.iter().any(|name| HostPattern(host).matches(name)) {
            return Err(ApiError::forbidden(format!("another service uses the host {host}")));
        }
        Ok(())
    }

    /// Refuses a certificate with these names if the visitors of another service could get it.
    pub fn demand_certificate(&self, names: &[String]) -> Answer<()> {
        for name in names {
            self.demand(name)?;
            if self.others().domains.iter().any(|host| HostPattern(name).certifies(host)) {
                return Err(ApiError::forbidden(format!("the certificate's {name} covers another service")));
            }
        }
        Ok(())
    }

    fn others(&self) -> &Others {
        self.others.get_or_init(|| {
            let mut others = Others::default();
            for other in self.services.iter().filter(|other| *other.name != *self.service) {
                others.domains.extend(other.settings.named_domains());
                others.origin_names.extend(other.settings.named_origin_hosts());
                others.origin_names.extend(other.settings.origin_servers().map(|server| server.host));
            }
            others
        })
    }
}
