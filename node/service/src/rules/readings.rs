//! A request in all [readings](starling_proto::cache::path) of its path.
//!
//! A [`Mask`] has two bits for each reading: as it is, and for an origin that ignores letter case. The first reading is
//! the usual one. The highest bit stands for all readings that were too many to find.

use std::borrow::Cow;

use starling_base::clock::unix_ms;
use starling_proto::{
    Authority, UnixMs,
    cache::{
        key::{self, split_query},
        path::{self, Reading, Readings},
    },
};
use starling_rules::{
    Condition,
    facts::Facts,
    index::{Candidates, Index},
};

use super::Protection;
use crate::{Service, types::Request};

pub type Mask = u128;

pub const USUAL: Mask = 1;
const UNKNOWN: Mask = 1 << 127;
const OTHERS_MAX: usize = 62;

/// No rule names this path, so a condition that holds for it is meant for all paths but some.
pub(crate) const ANY_PATH: &str = "/~.~";

/// What rules read beside the request.
#[derive(Clone, Copy)]
pub struct Scene<'a> {
    pub protection: &'a Protection,
    pub hosts: &'a [String],
    pub harmless_cookies: &'a [String],
    pub now: UnixMs,
    pub has_pass: bool,
}

pub struct Paths<'a> {
    readings: Readings<'a>,
    /// The usual reading with and without escapes, unless there is only one reading.
    usual: Option<Box<(String, String)>>,
    query: Option<&'a str>,
}

/// The readings in which a condition holds that needs neither lists nor places.
pub fn matches(condition: &Condition, request: &Request, hosts: &[String]) -> Mask {
    Scene::bare(&Protection::default(), hosts).matches(condition, request, &request.target)
}

/// Whether some origin finds a `..` segment in the target.
pub(crate) fn has_dot_segments(target: &str) -> bool {
    let path = split_query(target).0;
    (path.contains("..") || path.contains('%'))
        && Readings::of(path).any(|reading| reading.path().split('/').any(|segment| segment == ".."))
}

impl<'a> Scene<'a> {
    #[inline]
    pub fn new(service: &'a Service, protection: &'a Protection, now: Option<UnixMs>) -> Self {
        let now = now.unwrap_or_else(|| if service.rules.reads_time { unix_ms() } else { 0 });
        let harmless_cookies = &service.settings.policy.harmless_cookies;
        Self { now, harmless_cookies, ..Self::bare(protection, &service.settings.hosts) }
    }

    #[inline]
    pub(crate) fn bare(protection: &'a Protection, hosts: &'a [String]) -> Self {
        Self { protection, hosts, harmless_cookies: &[], now: 0, has_pass: false }
    }

    /// The readings of `target` in which a condition holds.
    pub(crate) fn matches(&self, condition: &Condition, request: &Request, target: &str) -> Mask {
        let paths = Paths::of(target);
        paths.matches(condition, &paths.facts(request, self))
    }
}

impl<'a> Paths<'a> {
    #[inline]
    pub fn of(target: &'a str) -> Self {
        let readings = Readings::of(target);
        let usual =
            readings.only().is_none().then(|| Box::new((path::normalised(target), path::resolved(target))));
        Self { readings, usual, query: split_query(target).1 }
    }

    /// The request in its usual reading.
    #[inline]
    pub fn facts(&'a self, request: &'a Request, scene: &Scene<'a>) -> Facts<'a> {
        let (path, reading) = match &self.usual {
            Some(usual) => (&*usual.0, Reading::of_resolved(&usual.1)),
            None => self
                .readings
                .only()
                .map(|only| (only, Reading::of_resolved(only)))
                .expect("there is one reading"),
        };
        Facts {
            request,
            host: Authority::split(&request.authority).name(),
            path,
            reading: reading.with_query(self.query),
            query: self.query,
            has_pass: scene.has_pass,
            hides_authorization: false,
            cache_status: "",
            response: None,
            hosts: scene.hosts,
            harmless_cookies: scene.harmless_cookies,
            environment: &scene.protection.environment,
            now: scene.now,
        }
    }

    /// Whether all origins read the path alike, apart from its letter case.
    #[inline]
    pub fn is_one(&self) -> bool {
        self.usual.is_none()
    }

    /// The bits of all readings.
    #[inline]
    pub fn all(&self) -> Mask {
        if self.usual.is_none() {
            return 0b11;
        }
        let is_complete = self.readings.is_complete() && self.readings.iter().count() <= OTHERS_MAX;
        ((1 << (2 * self.others().count() + 2)) - 1) | if is_complete { 0 } else { UNKNOWN }
    }

    /// The readings in which a condition on the path holds.
    #[inline]
    pub fn mask(&self, condition: &Condition, facts: &Facts<'_>) -> Mask {
        let both = |facts: &Facts<'_>| {
            let holds = condition.holds(facts);
            let in_any_case = || condition.holds(&Facts { reading: facts.reading.in_any_case(), ..*facts });
            let case_matters = condition.uses().reading && !(holds && condition.only_compares_path());
            Mask::from(holds) | Mask::from(if case_matters { in_any_case() } else { holds }) << 1
        };
        if self.usual.is_none() {
            return both(facts);
        }
        let others = self.others().map(|(path, reading)| both(&Facts { path: &path, reading, ..*facts }));
        others.zip(1..).fold(both(facts) | UNKNOWN, |mask, (bits, number)| mask | bits << (2 * number))
    }

    /// The same for any condition.
    pub fn matches(&self, condition: &Condition, facts: &Facts<'_>) -> Mask {
        match condition.uses().reading || condition.uses().fields.iter().any(|fact| fact.is_of_path()) {
            true => self.mask(condition, facts) & self.all(),
            false => self.all() * Mask::from(condition.holds(facts)),
        }
    }

    /// A `last` ends only the readings that were found.
    pub fn known(matched: Mask) -> Mask {
        matched & !UNKNOWN
    }

    /// The rules that may match in some reading.
    #[inline]
    pub fn candidates(&self, index: &Index, rules: usize, facts: &Facts<'_>, found: &mut Candidates) {
        index.find(facts.host, facts.path, found);
        if self.usual.is_some() {
            index.find(facts.host, facts.reading.path(), found);
            for (path, reading) in self.others() {
                index.find(facts.host, &path, found);
                index.find(facts.host, reading.path(), found);
            }
            (0..rules as u32).take_while(|_| !self.readings.is_complete()).for_each(|at| found.push(at));
        }
    }

    fn others(&self) -> impl Iterator<Item = (Cow<'_, str>, Reading<'_>)> {
        self.readings.iter().take(OTHERS_MAX).map(|reading| (key::encode(reading.path()), reading))
    }
}
