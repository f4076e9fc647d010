//! What a service and its editors may use.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::shares::Shares;

/// What a service and its editors may use.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct ServiceGrant {
    /// Editors may add these hosts, and upload certificates for them. A name includes its `www.`, and `*.NAME` is all below it.
    pub domains: BTreeSet<String>,
    /// The service may reach these, beside public servers that are neither nodes nor origins of other services.
    pub servers: BTreeSet<String>,
    /// Editors may use these names for `origin.host_header` and `origin.sni`, beside the domains and an origin's own name.
    pub origin_hosts: BTreeSet<String>,
    /// The rules and functions of editors may read these lists.
    pub lists: BTreeSet<String>,
    pub shares: Shares,
    /// The servers that editors have chosen, with the addresses that they had then.
    pub claims: BTreeMap<String, BTreeSet<IpAddr>>,
}

impl ServiceGrant {
    pub fn entries(&self, right: Right) -> &BTreeSet<String> {
        match right {
            Right::Domains => &self.domains,
            Right::Servers => &self.servers,
            Right::OriginHosts => &self.origin_hosts,
            Right::Lists => &self.lists,
        }
    }
}

/// A part of a grant that follows the definitions of administrators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    Domains,
    Servers,
    OriginHosts,
    Lists,
}

impl Right {
    pub const ALL: [Self; 4] = [Self::Domains, Self::Servers, Self::OriginHosts, Self::Lists];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Domains => "domains",
            Self::Servers => "servers",
            Self::OriginHosts => "origin_hosts",
            Self::Lists => "lists",
        }
    }
}
