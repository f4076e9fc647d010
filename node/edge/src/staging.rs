//! A definition of a service that only one PoP serves.
//!
//! Nothing passes between it and the other definition of its service. Its objects have keys of their own, its name in peers'
//! requests differs, it has its own connections to the origins, and its fetches skip the shields, which may stand in another
//! PoP. Other PoPs still get the other definition from this PoP's shields.

use std::{
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use http::StatusCode;
use starling_base::metrics::Counter;

use crate::{Rule, Scope, ServiceSettings};

/// A request that has no response head after this time counts as unanswered.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// A staged change at this node, with the outcomes of its clients' requests.
#[derive(Debug)]
pub struct StagedChange {
    /// It is the same on all nodes, and never used again.
    pub id: String,
    pub since: Instant,
    pub answered: Counter,
    pub client_errors: Counter,
    pub server_errors: Counter,
    /// Cacheable requests that waited too long, or whose client gave up.
    pub unanswered: Counter,
}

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

impl StagedChange {
    pub fn new(id: String) -> Self {
        let (answered, client_errors, server_errors, unanswered) = Default::default();
        Self { id, since: Instant::now(), answered, client_errors, server_errors, unanswered }
    }

    pub(crate) fn count(&self, status: StatusCode) {
        self.answered.increment();
        if status.is_server_error() {
            self.server_errors.increment();
        } else if status.is_client_error() {
            self.client_errors.increment();
        }
    }

    /// Awaits a response. An origin that hangs would otherwise show only when its own timeout ends, or never.
    pub(crate) async fn timed<T>(&self, response: impl Future<Output = T>) -> T {
        struct Unanswered<'a>(&'a Counter);

        impl Drop for Unanswered<'_> {
            fn drop(&mut self) {
                self.0.increment();
            }
        }

        let (unanswered, mut response) = (Unanswered(&self.unanswered), pin!(response));
        if let Ok(response) = tokio::time::timeout(ANSWER_TIMEOUT, &mut response).await {
            std::mem::forget(unanswered);
            return response;
        }
        drop(unanswered);
        response.await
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
                let edits = (&rule.signed, &rule.keep_query, &rule.drop_query);
                (edits != (&None, &None, &None)).then_some((&rule.when, rule.log_only, edits))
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
