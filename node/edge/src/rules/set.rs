//! Compiled rules, with their index and their counters.

use std::{
    collections::HashMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use quick_cache::sync::Cache;
use starling_base::per_core::PerCore;
use starling_origin::{Pool, PoolError, PoolSettings};
use starling_rules::{Condition, Expression, facts::Fact, index::Index, rate::mix, signature::Signatures};

use super::{Rule, Source};

/// So many valid credentials of one rule need no second hash.
const CREDENTIALS_MAX: usize = 1_024;

/// The rules for all services, followed by those of one. A position counts through both.
pub struct Rules {
    pub shared: Arc<RuleSet>,
    pub(super) own: RuleSet,
    /// Some rule reads the pass of a challenge.
    pub(super) reads_pass: bool,
    /// Some condition or authenticator may read cookies.
    pub reads_cookies: bool,
    /// One of those does more than keep requests from the cache.
    pub needs_cookies: bool,
    /// Some rule may need the time.
    pub reads_time: bool,
    /// Some rule is not implied by a key that earlier releases know.
    pub has_written: bool,
    /// One of each kind of signatures that rules ask for.
    pub(super) signatures: Vec<Signatures>,
}

#[derive(Default)]
pub struct RuleSet {
    pub(super) rules: Vec<Compiled>,
    pub(super) index: Index,
    by_id: HashMap<u64, u32>,
    /// The matches of each rule. A core's row is allocated at its first match.
    matches: OnceLock<PerCore<OnceLock<Box<[AtomicU64]>>>>,
}

pub struct Compiled {
    /// A pass reads this copy and the flags below, since the rule itself spans many cache lines.
    pub(super) when: Condition,
    pub(super) source: Source,
    /// The condition may differ between the readings of a path.
    pub(super) reads_path: bool,
    pub(super) is_of_response: bool,
    /// The condition reads only the request, and is the same for an origin that ignores letter case.
    pub(super) is_plain: bool,
    pub(super) log_only: bool,
    pub(super) is_last: bool,
    pub(super) edits_response: bool,
    /// It has a limit, an authentication or a challenge.
    pub(super) has_checks: bool,
    /// It may answer, or has a bypass, a mode of the firewall, a lifetime or a part of the key.
    pub(super) decides: bool,
    /// It changes how the object is fetched, apart from its lifetime.
    pub(super) overrides: bool,
    /// Requests for one URL may differ in whether they match, so a match gets an object of its own.
    pub(super) splits_key: bool,
    /// It changes the request that later rules see.
    pub(super) edits_request: bool,
    /// The same on all nodes whose rule has this name and condition. Its lowest bit is zero.
    pub(super) id: u64,
    /// Distinguishes the keys of its limit from those of others.
    pub(super) counter: u64,
    pub rule: Arc<Rule>,
    pub pool: Option<Pool>,
    pub(super) authenticator: Option<Pool>,
    /// Hashes of the values of `Authorization` that were valid.
    pub(super) credentials: Option<Box<Cache<blake3::Hash, ()>>>,
}

impl RuleSet {
    /// `pool` supplies the origins of a rule.
    pub fn compile(
        service: &str,
        rules: impl IntoIterator<Item = Arc<Rule>>,
        mut pool: impl FnMut(&Rule, &PoolSettings) -> Result<Pool, PoolError>,
    ) -> Result<Self, PoolError> {
        let (mut set, of_service) = (Self::default(), mix(0, service.as_bytes()));
        for (rule, position) in rules.into_iter().zip(0..) {
            let uses = rule.when.uses();
            // A position would change with every rule that is inserted.
            let name = Some(rule.name()).filter(|name| !name.starts_with("rules[")).unwrap_or_default();
            let mut id = mix(mix(of_service, name.as_bytes()), rule.when.text().as_bytes()) & !1;
            while set.by_id.contains_key(&id) {
                id = mix(id, b"again") & !1;
            }
            set.by_id.insert(id, position);
            set.index.insert(position, &rule.when);
            let counter = rule.limit.as_ref().map_or(0, |limit| {
                let counter = limit.counter.as_ref().map_or(id, |name| mix(of_service, name.as_bytes()));
                mix(counter, &limit.per.to_be_bytes())
            });
            let overrides = rule.pool.is_some() || !rule.request_headers.is_empty() || !rule.tags.is_empty();
            let filters = [&rule.keep_cookies, &rule.drop_cookies, &rule.keep_query, &rule.drop_query];
            set.rules.push(Compiled {
                when: rule.when.clone(),
                source: rule.source,
                reads_path: uses.reading || uses.fields.iter().any(|fact| fact.is_of_path()),
                is_of_response: rule.is_of_response(),
                is_plain: !uses.reading && !rule.is_of_response(),
                log_only: rule.log_only,
                is_last: rule.last && !rule.log_only,
                edits_response: !rule.log_only
                    && (!rule.response_headers.is_empty() || rule.browser_ttl_ms.is_some()),
                has_checks: rule.limit.is_some()
                    || rule.basic_auth.is_some()
                    || rule.forward_auth.is_some()
                    || rule.challenge.is_some(),
                decides: rule.respond.is_some()
                    || rule.redirect.is_some()
                    || rule.bypass
                    || rule.waf.is_some()
                    || rule.lifetime.is_some()
                    || !rule.key.is_empty(),
                overrides,
                splits_key: (overrides || rule.lifetime.is_some())
                    && !uses.fields.iter().all(|fact| fact.is_keyed()),
                edits_request: rule.signed.is_some()
                    || rule.rewrite.is_some()
                    || filters.iter().any(|names| names.is_some()),
                id,
                counter,
                pool: rule.pool.as_ref().map(|settings| pool(&rule, settings)).transpose()?,
                authenticator: rule
                    .forward_auth
                    .as_ref()
                    .map(|auth| Pool::new(auth.pool.clone()))
                    .transpose()?,
                credentials: rule.basic_auth.as_ref().map(|_| Box::new(Cache::new(CREDENTIALS_MAX))),
                rule,
            });
        }
        Ok(set)
    }

    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// This core's counters.
    #[inline]
    pub(super) fn counters(&self) -> &[AtomicU64] {
        let row = self.matches.get_or_init(|| PerCore::new(OnceLock::new)).local();
        row.get_or_init(|| self.rules.iter().map(|_| AtomicU64::new(0)).collect())
    }

    /// Each rule with its matches since the set was compiled.
    pub fn matches(&self) -> impl Iterator<Item = (&Rule, u64)> {
        let rows: Vec<_> =
            self.matches.get().into_iter().flat_map(PerCore::iter).filter_map(OnceLock::get).collect();
        self.rules
            .iter()
            .enumerate()
            .map(move |(at, one)| (&*one.rule, rows.iter().map(|row| row[at].load(Relaxed)).sum()))
    }
}

impl Rules {
    pub fn new(shared: Arc<RuleSet>, own: RuleSet) -> Self {
        let all = || shared.rules.iter().chain(&own.rules).map(|compiled| &compiled.rule);
        let reads_pass =
            all().any(|rule| rule.challenge.is_some() || rule.when.uses().fields.contains(&Fact::HasPass));
        let has_written = all().any(|rule| matches!(rule.source, Source::Written | Source::Preset));
        let mut signatures = Vec::<Signatures>::new();
        for signed in all().filter_map(|rule| rule.signed.as_ref()) {
            if signatures
                .iter()
                .all(|known| (known.format, &known.parameter) != (signed.format, &signed.parameter))
            {
                signatures.push(signed.clone());
            }
        }
        let is_timed = |rule: &Arc<Rule>| {
            let edits = rule.response_headers.iter().filter_map(|edit| edit.expression.as_ref());
            let mut uses =
                rule.request_expressions().chain(edits).map(Expression::uses).chain([rule.when.uses()]);
            uses.any(|uses| uses.fields.contains(&Fact::Seconds))
        };
        let reads_time = !signatures.is_empty() || all().any(is_timed);
        let names_cookies = |rule: &Arc<Rule>| rule.when.text().to_ascii_lowercase().contains("cookie");
        let needs_cookies =
            all().any(|rule| rule.forward_auth.is_some() || (!rule.bypass && names_cookies(rule)));
        let reads_cookies = needs_cookies || all().any(names_cookies);
        Self { shared, own, reads_pass, reads_cookies, needs_cookies, reads_time, has_written, signatures }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.shared.is_empty() && self.own.is_empty()
    }

    pub fn own(&self) -> &RuleSet {
        &self.own
    }

    pub fn iter(&self) -> impl Iterator<Item = (u32, &Compiled)> {
        (0..).zip(self.shared.rules.iter().chain(&self.own.rules))
    }

    #[inline]
    pub fn get(&self, position: u32) -> &Compiled {
        let (set, at) = self.locate(position);
        &set.rules[at]
    }

    pub(super) fn count(&self, position: u32) {
        let (set, at) = self.locate(position);
        set.counters()[at].fetch_add(1, Relaxed);
    }

    /// The rule's name, which begins with `*/` if it is for all services.
    pub fn name(&self, position: u32) -> String {
        let prefix = if (position as usize) < self.shared.rules.len() { "*/" } else { "" };
        [prefix, self.get(position).rule.name()].concat()
    }

    pub(super) fn position_of(&self, id: u64) -> Option<u32> {
        let own = || Some(self.own.by_id.get(&id)? + self.shared.rules.len() as u32);
        self.shared.by_id.get(&id).copied().or_else(own)
    }

    #[inline]
    fn locate(&self, position: u32) -> (&RuleSet, usize) {
        match (position as usize).checked_sub(self.shared.rules.len()) {
            Some(at) => (&self.own, at),
            None => (&self.shared, position as usize),
        }
    }
}
