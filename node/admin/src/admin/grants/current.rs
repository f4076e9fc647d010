//! The grant that holds for a service now: its record, completed by its definitions.

use std::{collections::BTreeSet, sync::Arc};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use starling_edge::ServiceSettings;
use starling_origin::reach::Claims;
use starling_state::{
    grants::{GrantRecord, Right, Shares},
    services::{FROM_FILE, staging::StagedRecord},
};

use crate::admin::AdminState;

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
    pub claims: Claims,
}

/// What nodes serve for a service. The settings of a service that does not exist are empty.
pub(super) struct Definitions {
    pub current: Arc<ServiceSettings>,
    pub is_of_file: bool,
    staged: Option<ServiceSettings>,
}

impl ServiceGrant {
    pub(super) fn of(state: &AdminState, service: &str) -> Self {
        // The record is read second: it is written before any definition that departs from it.
        let definitions = Definitions::of(state, service);
        let mut record = GrantRecord::of(&state.records.catalog(), service);
        let [domains, servers, origin_hosts, lists] =
            Right::ALL.map(|right| definitions.granted(right, record.stored(right).take()));
        Self { domains, servers, origin_hosts, lists, shares: record.shares, claims: record.claims }
    }

    pub fn entries(&self, right: Right) -> &BTreeSet<String> {
        match right {
            Right::Domains => &self.domains,
            Right::Servers => &self.servers,
            Right::OriginHosts => &self.origin_hosts,
            Right::Lists => &self.lists,
        }
    }
}

impl Definitions {
    pub fn of(state: &AdminState, service: &str) -> Self {
        let catalog = state.records.catalog();
        let staged = StagedRecord::running(&catalog, service).and_then(|record| record.definition);
        let is_of_file = state.definition(&catalog, service) == Some(FROM_FILE);
        let current =
            if is_of_file { state.editor.file_settings(service) } else { state.editor.current(service) };
        Self {
            current: current.unwrap_or_default(),
            is_of_file,
            staged: staged.and_then(|text| state.editor.parse(service, &text).ok()),
        }
    }

    pub fn named(&self, right: Right) -> BTreeSet<String> {
        self.staged.iter().chain([&*self.current]).flat_map(|settings| right.named_by(settings)).collect()
    }

    /// A node's file changes without the API, so what it names counts beside the record.
    pub fn granted(&self, right: Right, stored: Option<BTreeSet<String>>) -> BTreeSet<String> {
        match stored {
            Some(stored) if self.is_of_file => &stored | &right.named_by(&self.current),
            Some(stored) => stored,
            None => self.named(right),
        }
    }
}
