//! The one engine for rules. Routes, bypass rules, lifetime overrides and header edits compile to rules too.
//!
//! | file | what it holds |
//! | --- | --- |
//! | `settings`, `actions` | the keys of a rule |
//! | `implied` | the rules that other keys of a service stand for |
//! | `set` | compiled rules, their index and their counters |
//! | `readings`, `decide` | one pass over the rules, which does no I/O |
//! | `checks`, `limiter`, `authenticate` | what the pass leaves to do, which may wait |
//! | `response` | the rules' part in `deliver` |
//! | `overrides` | the service that a request gets from its rules |
//! | `explain` | the same pass for operators |

mod actions;
pub mod authenticate;
pub mod checks;
mod decide;
mod explain;
pub mod implied;
pub mod limiter;
pub mod overrides;
pub mod readings;
mod response;
mod set;
mod settings;

use starling_proto::FieldList;
use starling_rules::{challenge::Passes, facts::Environment, geo};

pub use self::{
    actions::{BasicAuth, Challenge, Edit, ForwardAuth, Limit, Scope},
    decide::{Context, Decision, Mode},
    explain::{Comparison, Explanation, RuleReport, RuleTrace, Simulator},
    set::{RuleSet, Rules},
    settings::{PRESETS, Rule, Source},
};
use crate::types::Request;

/// The name of the service whose rules apply to all services.
pub const ALL: &str = "*";

/// The request fields in which the client's node passes the results of rules to later stages and to peers. No origin gets
/// them.
pub const TARGET: &str = "starling-target";
pub const KEY: &str = "starling-key";
pub const VALUE: &str = "starling-value";

/// What the rules of all services read.
#[derive(Clone, Default)]
pub struct Protection {
    pub environment: Environment,
    pub passes: Passes,
    /// Makes the hashes of limited keys secret.
    pub seed: u64,
    pub(crate) functions: std::sync::Arc<crate::function::Functions>,
}

impl Protection {
    /// Removes the fields that only a node may set, and adds the client's place.
    #[inline]
    pub fn prepare(&self, request: &mut Request) {
        remove_results(&mut request.fields);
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

#[inline]
pub fn remove_results(fields: &mut FieldList) {
    fields.remove(TARGET);
    fields.remove(KEY);
    fields.remove(VALUE);
}

/// The target that the source is asked for.
#[inline]
pub fn origin_target(request: &Request) -> &str {
    request.fields.get(TARGET).and_then(|target| str::from_utf8(target).ok()).unwrap_or(&request.target)
}
