//! The grant that holds for a service now: its record, completed by its definitions.

use std::{collections::BTreeSet, sync::Arc};

use starling_api::grants::ServiceGrant;
use starling_edge::ServiceSettings;
use starling_state::{
    grants::{GrantRecord, Right, named_by},
    services::{FROM_FILE, staging::StagedRecord},
};

use crate::admin::AdminState;

/// What nodes serve for a service. The settings of a service that does not exist are empty.
pub(super) struct Definitions {
    pub current: Arc<ServiceSettings>,
    pub is_of_file: bool,
    staged: Option<ServiceSettings>,
}

pub(super) fn grant_of(state: &AdminState, service: &str) -> ServiceGrant {
    // The record is read second: it is written before any definition that departs from it.
    let definitions = Definitions::of(state, service);
    let mut record = GrantRecord::of(&state.records.catalog(), service);
    let [domains, servers, origin_hosts, lists] =
        Right::ALL.map(|right| definitions.granted(right, record.stored(right).take()));
    ServiceGrant { domains, servers, origin_hosts, lists, shares: record.shares, claims: record.claims }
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
        self.staged.iter().chain([&*self.current]).flat_map(|settings| named_by(right, settings)).collect()
    }

    /// A node's file changes without the API, so what it names counts beside the record.
    pub fn granted(&self, right: Right, stored: Option<BTreeSet<String>>) -> BTreeSet<String> {
        match stored {
            Some(stored) if self.is_of_file => &stored | &named_by(right, &self.current),
            Some(stored) => stored,
            None => self.named(right),
        }
    }
}
