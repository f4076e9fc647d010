//! A definition of a service that only one PoP serves.
//!
//! Nothing passes between it and the other definition of its service. Its objects have keys of their own, its name in peers'
//! requests differs, it has its own connections to the origins, and its fetches skip the shields, which may stand in another
//! PoP. Other PoPs still get the other definition from this PoP's shields.

use std::sync::Arc;

pub use starling_outcomes::staged_change::StagedChange;

use crate::{Rule, Scope, ServiceSettings};

/// Marks the settings of a staged definition.
#[derive(Clone, Debug)]
pub struct Staged {
    pub change: Arc<StagedChange>,
    /// The settings that the other PoPs serve.
    pub unstaged: Arc<ServiceSettings>,
}

impl PartialEq for Staged {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.change, &other.change) && self.unstaged == other.unstaged
    }
}

impl ServiceSettings {
    /// Names a difference that cannot be confined to one PoP. Any node may take a purge, and must turn its URLs into the same
    /// selectors.
    pub fn mesh_wide_difference(&self, other: &Self) -> Option<&'static str> {
        fn of_rules<'a, T>(settings: &'a ServiceSettings, part: fn(&'a Rule) -> Option<T>) -> Vec<T> {
            settings.rules.iter().chain(&*settings.preset_rules).filter_map(|rule| part(rule)).collect()
        }
        let [query_edits, other_query_edits] = [self, other].map(|settings| {
            of_rules(settings, |rule| {
                let edits = (
                    &rule.signed,
                    &rule.keep_query,
                    &rule.drop_query,
                    &rule.key_rules,
                    rule.unsets_key_rules(),
                );
                (rule.edits_query() || rule.unsets_key_rules()).then_some((&rule.when, rule.log_only, edits))
            })
        });
        let [limits, other_limits] = [self, other].map(|settings| {
            of_rules(settings, |rule| {
                let limit = rule.limit.as_ref()?;
                (limit.list.is_some() || limit.scope == Scope::Mesh).then_some((
                    &rule.when,
                    rule.log_only,
                    limit,
                ))
            })
        });
        let differences = [
            (self.hosts != other.hosts, "`hosts`"),
            (self.bucket != other.bucket, "`bucket`"),
            (
                self.key.query != other.key.query || self.key.sort_query != other.key.sort_query,
                "the query rules of `key`",
            ),
            (query_edits != other_query_edits, "rules with `signed`, `keep_query` or `drop_query`"),
            (limits != other_limits, "limits with a `list` or the scope \"mesh\""),
        ];
        differences.into_iter().find_map(|(differs, what)| differs.then_some(what))
    }
}
