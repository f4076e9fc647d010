//! The one engine for rules. Routes, bypass rules, lifetime overrides and header edits compile to rules too.
//!
//! | file | what it holds |
//! | --- | --- |
//! | `settings`, `actions` | the keys of a rule, and the effect of each action |
//! | `implied` | the rules that other keys of a service stand for |
//! | `compiled`, `set` | compiled rules, their index and their counters |
//! | `decide` | what the rules decide about a request |
//! | `pass` | one pass over the rules, which finds those that match |
//! | `apply`, `edit`, `query` | what a matched rule decides, and its changes to the request |
//! | `challenge`, `signed` | whom a challenge applies to, and what a signature covers |
//! | `credentials` | the guards for tokens and client certificates |
//! | `readings`, `names` | the readings of a path, and the other names of a request |
//! | `audience` | who may reuse the response |
//! | `overrides` | the service that a request gets from its rules |
//! | `unset` | which actions later rules have taken back |
//! | `explain`, `internal` | a routed request in words, and warnings |
//! | `effect` | the rules that can never act, and examples of what a change does |

mod actions;
mod apply;
mod audience;
mod challenge;
mod compiled;
pub mod credentials;
mod decide;
mod edit;
pub mod effect;
mod explain;
pub(crate) mod implied;
mod internal;
mod loops;
mod names;
pub(crate) mod overrides;
mod pass;
mod presets;
mod query;
pub mod readings;
mod set;
mod settings;
mod signed;
mod unset;
mod wide_ttl;

use std::{collections::HashMap, sync::Arc};

pub use starling_api::rules::{ALL, Comparison, Explanation, RuleReport, RuleTrace};
use starling_rules::{challenge::Passes, claims, facts::Environment, geo};

pub use self::{
    actions::{Bandwidth, BasicAuth, Challenge, Edit, ForwardAuth, KeyPart, Limit, Scope},
    apply::field_value,
    audience::{Dependence, has_directive, varies_by},
    compiled::Compiled,
    decide::{Check, Decision, Kind},
    explain::{Simulator, describe},
    presets::{ALL_PRESETS, Preset},
    set::{RuleSet, Rules},
    settings::{Rule, Source},
    unset::Unset,
};
use crate::{
    request::{ESI_DEPTH, remove_notes},
    route::Trigger,
    types::Request,
};

/// What the rules of all services read.
#[derive(Clone, Default)]
pub struct Protection {
    pub environment: Environment,
    pub passes: Passes,
    /// Makes the hashes of limited keys secret.
    pub seed: u64,
    #[doc(hidden)]
    pub functions: Arc<HashMap<String, Vec<Trigger>>>,
}

impl Protection {
    /// Removes the fields that only a node may set, and adds the client's place.
    #[inline]
    pub fn prepare(&self, request: &mut Request) {
        remove_notes(&mut request.fields);
        request.fields.remove(ESI_DEPTH);
        request.fields.remove(claims::FIELD);
        request.fields.remove(geo::COUNTRY);
        request.fields.remove(geo::ASN);
        self.add_place(request);
    }

    #[inline]
    pub fn add_place(&self, request: &mut Request) {
        if self.environment.geo.is_empty() {
            return;
        }
        let place = self.environment.geo.place(request.peer.ip().to_canonical());
        request.fields.set(geo::COUNTRY, place.country.unwrap_or(*b"XX"));
        if let Some(asn) = place.asn {
            request.fields.set_number(geo::ASN, asn.into());
        }
    }
}
