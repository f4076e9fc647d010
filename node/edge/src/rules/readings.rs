//! A request in all [readings](starling_proto::cache::path) of its path.
//!
//! A [`Mask`] has two bits for each reading: as it is, and for an origin that ignores letter case. The first reading is
//! the usual one. The highest bit stands for all readings that were too many to find.

use std::borrow::Cow;

use starling_proto::{
    Authority,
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

use super::{Context, Mode, Protection, origin_target};
use crate::types::Request;

pub type Mask = u128;

pub const USUAL: Mask = 1;
const UNKNOWN: Mask = 1 << 127;
const OTHERS_MAX: usize = 62;

pub struct Paths<'a> {
    readings: Readings<'a>,
    /// The usual reading with and without escapes, unless there is only one reading.
    usual: Option<Box<(String, String)>>,
    query: Option<&'a str>,
}

/// The readings in which a condition holds that needs neither lists nor places.
pub fn matches(condition: &Condition, request: &Request, hosts: &[String]) -> Mask {
    matches_in(
        condition,
        request,
        &Context { protection: &Protection::default(), hosts, now: 0, mode: Mode::Trial },
    )
}

pub fn matches_in(condition: &Condition, request: &Request, context: &Context<'_>) -> Mask {
    let paths = Paths::of(request);
    let facts = paths.facts(request, context, false);
    match condition.uses().reading || condition.uses().fields.iter().any(|fact| fact.is_of_path()) {
        true => paths.mask(condition, &facts) & paths.all(),
        false => paths.all() * Mask::from(condition.holds(&facts)),
    }
}

impl<'a> Paths<'a> {
    #[inline]
    pub fn of(request: &'a Request) -> Self {
        let target = origin_target(request);
        let readings = Readings::of(target);
        let usual =
            readings.only().is_none().then(|| Box::new((path::normalised(target), path::resolved(target))));
        Self { readings, usual, query: split_query(target).1 }
    }

    /// The request in its usual reading.
    #[inline]
    pub fn facts(&'a self, request: &'a Request, context: &Context<'a>, has_pass: bool) -> Facts<'a> {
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
            has_pass,
            response: None,
            hosts: context.hosts,
            environment: &context.protection.environment,
            now: context.now,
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
            Mask::from(holds) | Mask::from(if condition.uses().reading { in_any_case() } else { holds }) << 1
        };
        if self.usual.is_none() {
            return both(facts);
        }
        let others = self.others().map(|(path, reading)| both(&Facts { path: &path, reading, ..*facts }));
        others.zip(1..).fold(both(facts) | UNKNOWN, |mask, (bits, number)| mask | bits << (2 * number))
    }

    /// What is left of `active` after a rule with `last` matched in these readings.
    pub fn after_last(active: Mask, matched: Mask) -> Mask {
        active & !(matched & !UNKNOWN)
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
