//! One pass over the rules of a request. It edits the request, and returns what else is to be done.
//!
//! Where origins may read the path in several ways, an action that protects needs a match in one reading, a lifetime and
//! `waf` need it in all, and every other action in the usual one.

use std::sync::{LazyLock, atomic::Ordering::Relaxed};

use bytes::Bytes;
use http::{HeaderName, HeaderValue, StatusCode, header};
use memchr::memmem::Finder;
use smallvec::SmallVec;
use starling_base::clock::unix_ms;
use starling_proto::{UnixMs, cache::key::split_query, field_list::is_value};
use starling_rules::{
    challenge,
    facts::{self, Facts},
    index::Candidates,
    language::{Value, wildcard::Wildcard},
    rate::{mix, mix_address, network_of},
    signature::Signatures,
};

use super::{
    Challenge, KEY, Protection, Rule, RuleSet, Rules, Source, TARGET, VALUE,
    actions::KeyPart,
    checks::{Check, Kind},
    explain::RuleTrace,
    origin_target,
    overrides::Part,
    readings::{Mask, Paths, USUAL},
    set::Compiled,
};
use crate::{synthetic::Synthetic, types::Request};

/// So few rules are tried without the index.
const SCANNED_MAX: usize = 2;

/// Most requests have no pass, and their cookies need no parsing.
static PASS_COOKIE: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(challenge::COOKIE));

#[derive(Clone, Copy)]
pub struct Context<'a> {
    pub protection: &'a Protection,
    pub hosts: &'a [String],
    pub now: UnixMs,
    pub mode: Mode,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Client,
    /// Like a client's request, but its matches are not counted.
    Trial,
    /// The request comes from a log, which has no signatures.
    Replay,
    /// The request comes from the operator or a peer, so no rule refuses it.
    Trusted,
    /// Another filter has answered, which leaves only the edits of the response.
    Answered,
}

#[derive(Default)]
pub struct Decision {
    /// What changes the fetch.
    pub parts: SmallVec<[Part; 4]>,
    pub bypass: bool,
    /// The highest mode that rules leave to the firewall.
    pub waf: starling_firewall::Mode,
    /// What the firewall found.
    pub inspected: Option<Box<starling_firewall::Inspected>>,
    /// What the request must pass, in order.
    pub checks: SmallVec<[Check; 2]>,
    /// The rules that have a part in the response.
    pub(super) on_response: SmallVec<[u32; 8]>,
    /// The response of a rule, which is sent once the checks are passed.
    pub answer: Option<Box<(u32, Synthetic)>>,
    /// The rule that the access log names.
    pub logged: Option<u32>,
    /// The rule that removed a signature from the request.
    pub(crate) signed: Option<u32>,
    pub(super) has_pass: bool,
    /// The cookies as they came, if rules may have removed some. The fragments of a page may need them.
    pub cookies: Option<Vec<u8>>,
}

impl Decision {
    /// The fields that only the request's authenticators may set.
    pub fn vouched<'a>(&'a self, rules: &'a Rules) -> impl Iterator<Item = &'a HeaderName> {
        let authenticators =
            self.checks.iter().filter_map(|check| rules.get(check.position).rule.forward_auth.as_ref());
        authenticators.flat_map(|auth| &auth.copy_headers)
    }

    /// Precedes every edit that may remove cookies.
    fn note_cookies(&mut self, request: &Request) {
        if self.cookies.is_none() && request.fields.has("cookie") {
            self.cookies = Some(request.fields.all("cookie").collect::<SmallVec<[_; 1]>>().join(&b"; "[..]));
        }
    }
}

/// The state of a pass.
struct Pass<'a> {
    context: &'a Context<'a>,
    decision: &'a mut Decision,
    /// Fields that are added to the request at the end.
    results: Vec<(&'static str, Vec<u8>)>,
    trace: Option<&'a mut Vec<RuleTrace>>,
}

impl Rules {
    /// Returns the fields that the caller adds to the request once the hop-by-hop fields are gone, since `Connection`
    /// could name them.
    pub fn decide(
        &self,
        request: &mut Request,
        context: &Context<'_>,
        decision: &mut Decision,
        trace: Option<&mut Vec<RuleTrace>>,
    ) -> Vec<(&'static str, Vec<u8>)> {
        if self.reads_pass && request.fields.all("cookie").any(|line| PASS_COOKIE.find(line).is_some()) {
            decision.has_pass = context.protection.passes.has_pass(request, unix_ms() / 1_000);
            decision.note_cookies(request);
            facts::retain_cookies(&mut request.fields, |name| name != challenge::COOKIE.as_bytes());
        }
        let mut pass = Pass { context, decision, results: Vec::new(), trace };
        for (set, offset) in [(&*self.shared, 0), (&self.own, self.shared.rules.len() as u32)] {
            let mut resume = (!set.is_empty()).then_some(Resume { next: 0, active: None });
            while let Some((at, matched, next)) =
                resume.take().and_then(|from| pass.scan(set, offset, request, from))
            {
                let rule = &set.rules[at as usize].rule;
                let is_rewritten = pass.edit(offset + at, rule, request, matched & USUAL != 0);
                // The new path has readings of its own.
                let active = next.active.map(|(source, active)| match is_rewritten {
                    true => (source, if rule.last { 0 } else { Mask::MAX }),
                    false => (source, active),
                });
                resume = Some(Resume { active, ..next });
            }
        }
        if let Some(target) = request.fields.get(TARGET) {
            pass.results.push((TARGET, target.to_vec()));
            request.fields.remove(TARGET);
        }
        pass.results
    }

    /// The target for the log, if it is another than the one that came.
    #[inline]
    pub fn unsigned(&self, target: &str, decision: &Decision) -> Option<String> {
        let strip = |known: Option<String>, signatures: &Signatures| {
            signatures.strip(known.as_deref().unwrap_or(target)).or(known)
        };
        match decision.signed.is_some() {
            true => Some(target.to_owned()),
            false => self.signatures.iter().fold(None, strip),
        }
    }
}

/// Where a scan goes on.
struct Resume {
    next: u32,
    /// The source of the last rule, and the readings that no `last` of that source has ended.
    active: Option<(Source, Mask)>,
}

impl Pass<'_> {
    /// Applies rules until one has to edit the request. Returns that rule, and the readings in which it matched.
    fn scan(
        &mut self,
        set: &RuleSet,
        offset: u32,
        request: &Request,
        from: Resume,
    ) -> Option<(u32, Mask, Resume)> {
        let paths = Paths::of(request);
        let (facts, all) = (paths.facts(request, self.context, self.decision.has_pass), paths.all());
        let mut candidates: Candidates = Candidates::default();
        match self.trace.is_some() || set.rules.len() <= SCANNED_MAX {
            true => (0..set.rules.len() as u32).for_each(|at| candidates.push(at)),
            false => paths.candidates(&set.index, set.rules.len(), &facts, &mut candidates),
        }
        let (mut source, mut active) =
            from.active.map_or((None, all), |(source, active)| (Some(source), active & all));
        let is_plain = paths.is_one() && self.trace.is_none();
        for at in candidates.in_order().filter(|at| *at >= from.next) {
            let compiled = &set.rules[at as usize];
            // Most candidates end here, without the work for several readings.
            let holds = (is_plain && compiled.is_plain).then(|| compiled.when.holds(&facts));
            if holds == Some(false) {
                continue;
            }
            if source.replace(compiled.source) != Some(compiled.source) {
                active = all;
            }
            let matched = match () {
                () if active == 0 || compiled.is_of_response || holds.is_some() => active,
                () if compiled.reads_path => active & paths.mask(&compiled.when, &facts),
                () => active * Mask::from(compiled.when.holds(&facts)),
            };
            if let Some(trace) = &mut self.trace {
                let is_reached = active != 0 && self.decision.answer.is_none();
                trace.push(RuleTrace::new(compiled, &facts, matched, is_reached));
            }
            if matched == 0 {
                continue;
            }
            let (rule, position) = (&*compiled.rule, offset + at);
            let is_open = self.decision.answer.is_none() && self.context.mode != Mode::Answered;
            if matched & USUAL != 0 && (compiled.is_of_response || compiled.edits_response) {
                self.decision.on_response.push(position);
            }
            if compiled.is_last {
                active = Paths::after_last(active, matched);
            }
            if !is_open || compiled.is_of_response {
                continue;
            }
            if matches!(self.context.mode, Mode::Client | Mode::Replay) {
                set.counters()[at as usize].fetch_add(1, Relaxed);
            }
            if compiled.has_checks && self.context.mode != Mode::Trusted {
                self.protect(position, compiled, &facts);
            }
            if compiled.log_only {
                self.decision.logged = self.decision.logged.or(rule.limit.is_none().then_some(position));
                continue;
            }
            if compiled.decides || compiled.overrides {
                self.apply(position, compiled, &facts, matched, all);
            }
            if compiled.edits_request && self.decision.answer.is_none() {
                return Some((at, matched, Resume { next: at + 1, active: Some((compiled.source, active)) }));
            }
        }
        None
    }

    #[inline(never)]
    fn protect(&mut self, position: u32, compiled: &Compiled, facts: &Facts<'_>) {
        let rule = &compiled.rule;
        let mut add = |kind, is_of_miss| self.decision.checks.push(Check { position, kind, is_of_miss });
        if let Some(limit) = &rule.limit {
            let key =
                limit.by.iter().fold(
                    self.context.protection.seed ^ compiled.counter,
                    |key, part| match part {
                        KeyPart::Network(v4, v6) => mix_address(key, network_of(facts.address(), *v4, *v6)),
                        KeyPart::Value(expression) => mix(key, &expression.value(facts).into_text()),
                    },
                );
            add(Kind::Limit(key), limit.is_of_misses);
        }
        if compiled.log_only {
            return;
        }
        if rule.basic_auth.is_some() {
            add(Kind::Password, false);
        }
        if rule.forward_auth.is_some() {
            // Later rules may take away the cookie that the server needs.
            add(Kind::Forward(Box::new(facts.request.clone())), false);
        }
        if let Some(when) = rule.challenge
            && !facts.has_pass
            && challenge::is_navigation(facts.request)
            && !facts.is_crawler()
        {
            add(Kind::Challenge, when != Challenge::Always);
        }
    }

    #[inline(never)]
    fn apply(&mut self, position: u32, compiled: &Compiled, facts: &Facts<'_>, matched: Mask, all: Mask) {
        let (rule, decision, is_usual) = (&compiled.rule, &mut *self.decision, matched & USUAL != 0);
        let may_answer = if rule.refuses() { self.context.mode != Mode::Trusted } else { is_usual };
        if may_answer && let Some(answer) = rule.answer(facts) {
            decision.answer = Some(Box::new((position, answer)));
            return;
        }
        decision.bypass |= rule.bypass;
        if let Some(mode) = rule.waf.filter(|_| matched == all) {
            decision.waf = decision.waf.min(mode);
        }
        // An override has a prefix of its own, which is compared with all readings when the response is stored.
        let has_lifetime = rule
            .lifetime
            .as_ref()
            .is_some_and(|line| matched == all || line.ttl_ms == 0 || rule.source == Source::Keys);
        if has_lifetime {
            decision.parts.push(Part { position, is_lifetime: true });
        }
        if compiled.splits_key && (is_usual || has_lifetime) {
            self.results.push((KEY, format!("{:x}", compiled.id).into()));
        }
        self.results.extend(rule.key.iter().map(|expression| (KEY, field_value(expression.value(facts)))));
        if is_usual && compiled.overrides {
            decision.parts.push(Part { position, is_lifetime: false });
            let computed = rule.request_headers.iter().filter_map(|edit| edit.expression.as_ref());
            self.results.extend(computed.map(|expression| (VALUE, field_value(expression.value(facts)))));
        }
    }

    /// Returns whether the path was rewritten.
    #[inline(never)]
    fn edit(&mut self, position: u32, rule: &Rule, request: &mut Request, is_usual: bool) -> bool {
        if let Some(signatures) = &rule.signed {
            self.decision.signed = Some(position);
            self.decision.note_cookies(request);
            let checked = signatures.take(request, self.context.now / 1_000);
            if let Some(target) =
                request.fields.has(TARGET).then(|| signatures.strip(origin_target(request))).flatten()
            {
                request.fields.set(TARGET, target);
            }
            if let (Err(why), false) = (checked, matches!(self.context.mode, Mode::Trusted | Mode::Replay)) {
                let answer =
                    Synthetic::new(StatusCode::FORBIDDEN, why.as_str(), "this URL needs a valid signature");
                self.decision.answer = Some(Box::new((position, answer)));
                return false;
            }
        }
        if !is_usual {
            return false;
        }
        if rule.keep_cookies.is_some() || rule.drop_cookies.is_some() {
            self.decision.note_cookies(request);
            facts::retain_cookies(&mut request.fields, |name| {
                passes(name, &rule.keep_cookies, &rule.drop_cookies)
            });
        }
        if rule.keep_query.is_some() || rule.drop_query.is_some() {
            let rewritten =
                request.fields.has(TARGET).then(|| rule.filter_query(origin_target(request))).flatten();
            if let Some(target) = rule.filter_query(&request.target) {
                request.target = target;
            }
            rewritten.into_iter().for_each(|target| request.fields.set(TARGET, target));
        }
        let Some(template) = &rule.rewrite else { return false };
        let paths = Paths::of(request);
        let facts = paths.facts(request, self.context, self.decision.has_pass);
        let rendered = template.render(&facts).replace('#', "%23");
        let (path, query) = split_query(&rendered);
        let query = query.or(facts.query).filter(|query| !query.is_empty());
        let slash = if path.starts_with('/') { "" } else { "/" };
        let target =
            [slash, path, if query.is_some() { "?" } else { "" }, query.unwrap_or_default()].concat();
        request.fields.set(TARGET, target);
        true
    }
}

impl Rule {
    /// The target without the parameters that the rule removes; `None` if it has none of them.
    pub(super) fn without_parameters(&self, target: &str) -> Option<String> {
        let unsigned = self.signed.as_ref().and_then(|signatures| signatures.strip(target));
        self.filter_query(unsigned.as_deref().unwrap_or(target)).or(unsigned)
    }

    fn filter_query(&self, target: &str) -> Option<String> {
        facts::retain_arguments(target, |name| passes(name, &self.keep_query, &self.drop_query))
    }

    /// The response of `respond` or `redirect`.
    #[inline]
    pub(super) fn answer(&self, facts: &Facts<'_>) -> Option<Synthetic> {
        if let Some(template) = &self.redirect {
            return Some(Synthetic::redirect(self.redirect_status, &template.render(facts)));
        }
        let status = self.respond?;
        let mut answer = Synthetic::new(status, "rule", status.canonical_reason().unwrap_or("Refused"));
        let body = self.body.as_deref().or((!self.refuses()).then_some(""));
        answer.body = body.map(|body| Bytes::copy_from_slice(body.as_bytes()));
        if body.is_some_and(|body| !body.is_empty()) {
            answer
                .headers
                .insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        }
        Some(answer)
    }
}

fn passes(name: &[u8], keep: &Option<Vec<Wildcard>>, drop: &Option<Vec<Wildcard>>) -> bool {
    let is_among = |names: &Vec<Wildcard>| names.iter().any(|pattern| pattern.matches(name));
    keep.as_ref().is_none_or(is_among) && !drop.as_ref().is_some_and(is_among)
}

/// A value as it can stand in a field. Control characters are escaped, so a request cannot add a line.
pub(super) fn field_value(value: Value<'_>) -> Vec<u8> {
    let text = value.into_text();
    match is_value(&text) && text.trim_ascii().len() == text.len() {
        true => text.into_owned(),
        false => percent_encoding::percent_encode(&text, ESCAPED).to_string().into_bytes(),
    }
}

const ESCAPED: &percent_encoding::AsciiSet = &percent_encoding::CONTROLS.add(b' ');
