//! One pass over the rules, in their order.
//!
//! Where origins may read the path in several ways, an action that protects needs a match in one reading, one that permits
//! needs it in all, and every other action in the usual one.

use smallvec::SmallVec;
use starling_proto::{cache::key::split_query, field_list::is_value};
use starling_rules::{
    facts::{Facts, cookies},
    index::Candidates,
    language::Value,
    rate::{mix, mix_address, network_of},
};

use super::{
    Check, Decision, Kind, RuleSet, RuleTrace, Source,
    actions::KeyPart,
    compiled::Compiled,
    names::Name,
    overrides::Part,
    readings::{ANY_PATH, Mask, Paths, Scene, USUAL},
};
use crate::{Context, RoutedRequest, Service, request::Notes, synthetic::Synthetic, types::Request};

/// So few rules are tried without the index.
const SCANNED_MAX: usize = 2;

/// Which actions a pass carries out. Without any, it only collects the edits of the response.
#[derive(Clone, Copy, Default)]
pub(super) struct Role<'a> {
    /// Refusals, limits, authentications, signatures and challenges.
    pub guards: bool,
    /// Bypasses and keys.
    pub separates: bool,
    /// All others.
    pub shapes: bool,
    /// The pass judges this name, on a copy of the request.
    pub name: Option<&'a Name>,
}

/// What the passes of one request share.
pub(super) struct Pass<'a> {
    pub service: &'a Service,
    pub cx: &'a Context<'a>,
    pub scene: Scene<'a>,
    pub decision: &'a mut Decision,
    pub matched: SmallVec<[u32; 16]>,
    /// The rules with `query_allow` or `query_deny`.
    pub unkeyed: SmallVec<[u32; 2]>,
    /// Rules that read the visitor's identity are left out.
    pub is_blind: bool,
    /// The rules whose `key` the request has.
    keyed: SmallVec<[u32; 4]>,
}

/// Where a pass stands. The masks hold readings, and concern the list of rules from `source`.
#[derive(Default)]
struct Position {
    next: u32,
    source: Option<Source>,
    /// A `last` has ended the list for all requests with this key.
    ended: Mask,
    /// A `last` has ended it for this request, while others with its URL may go on.
    skipped: Mask,
    /// That `last` has read the visitor.
    is_skipped_for_visitor: bool,
    is_unprotected: bool,
    /// The list's bypass, which a later rule of it may undo.
    bypassed_by: Option<u32>,
    hides_authorization: bool,
}

/// A rule that has matched.
#[derive(Clone, Copy)]
pub(super) struct Match<'a> {
    pub position: u32,
    pub compiled: &'a Compiled,
    pub is_usual: bool,
    pub is_in_all: bool,
    pub guards: bool,
    pub separates: bool,
}

impl<'a> Pass<'a> {
    #[inline(always)]
    pub fn new(service: &'a Service, cx: &'a Context<'a>, decision: &'a mut Decision) -> Self {
        let scene = Scene { has_pass: decision.has_pass, ..Scene::new(service, cx.protection, cx.now) };
        let (matched, unkeyed, keyed) = (SmallVec::new(), SmallVec::new(), SmallVec::new());
        Self { service, cx, scene, decision, matched, unkeyed, is_blind: false, keyed }
    }

    pub fn run(&mut self, request: &mut RoutedRequest, role: Role<'_>) {
        let (rules, mut at) = (&*self.service.rules, Position::default());
        for (set, offset) in [(&*rules.shared, 0), (&rules.own, rules.shared.rules.len() as u32)] {
            (at.next, at.source) = (0, None);
            while (at.next as usize) < set.rules.len() {
                let rewritten = request.notes.target.take();
                let target = rewritten.as_deref().unwrap_or(&request.head.target);
                let found =
                    self.scan((set, offset), (&request.head, target), &mut request.notes, &mut at, role);
                request.notes.target = rewritten;
                let Some(found) = found else { break };
                if self.edit(found, request, role) {
                    // The new path has readings of its own.
                    for mask in [&mut at.ended, &mut at.skipped] {
                        *mask = Mask::MAX * (*mask & USUAL);
                    }
                }
            }
        }
        self.decision.bypassed_by = self.decision.bypassed_by.or(at.bypassed_by);
    }

    /// Applies rules until one has to edit the request.
    #[inline(always)]
    fn scan(
        &mut self,
        (set, offset): (&'a RuleSet, u32),
        (request, target): (&Request, &str),
        notes: &mut Notes,
        at: &mut Position,
        role: Role<'_>,
    ) -> Option<Match<'a>> {
        let paths = Paths::of(target);
        let (mut facts, all) = (paths.facts(request, &self.scene), paths.all());
        facts.hides_authorization = at.hides_authorization;
        let is_traced = self.decision.trace.is_some() && role.name.is_none();
        let mut candidates: Candidates = Candidates::default();
        match is_traced || set.rules.len() <= SCANNED_MAX {
            true => (0..set.rules.len() as u32).for_each(|index| candidates.push(index)),
            false => paths.candidates(&set.index, set.rules.len(), &facts, &mut candidates),
        }
        let (is_plain, first) = (paths.is_one() && !is_traced, at.next);
        for index in candidates.in_order().filter(|index| *index >= first) {
            let (compiled, position) = (&set.rules[index as usize], offset + index);
            // Most candidates end here, without the work for several readings.
            let holds = (is_plain && compiled.is_plain).then(|| compiled.when.holds(&facts));
            if holds == Some(false) && compiled.scope.is_none() {
                continue;
            }
            if at.source != Some(compiled.source) {
                self.decision.bypassed_by = self.decision.bypassed_by.or(at.bypassed_by);
                *at = Position {
                    source: Some(compiled.source),
                    hides_authorization: at.hides_authorization,
                    ..Position::default()
                };
            }
            let reached = all & !at.ended;
            let held = match holds {
                Some(holds) => {
                    if holds {
                        reached
                    } else {
                        0
                    }
                }
                None if reached == 0 || compiled.is_of_response => reached,
                None if compiled.reads_path => reached & paths.mask(&compiled.when, &facts),
                None => reached * Mask::from(compiled.when.holds(&facts)),
            };
            let matched = held & !at.skipped;
            let is_open = self.decision.answer.is_none() && (role.guards || role.separates);
            if is_traced && let Some(trace) = &mut self.decision.trace {
                trace.push(RuleTrace::new(compiled, &facts, matched, is_open && reached & !at.skipped != 0));
            }
            if held == 0 {
                if is_open
                    && (role.shapes || compiled.guards)
                    && compiled.scope.as_ref().is_some_and(|scope| paths.mask(scope, &facts) & reached != 0)
                {
                    self.decision.dependence.add(position);
                }
                continue;
            }
            if self.is_blind
                && compiled.rule.forward_auth.is_none()
                && self.service.rules.needs_identity(compiled)
            {
                continue;
            }
            if (compiled.is_of_response || compiled.edits_response)
                && matched & USUAL != 0
                && (role.name.is_none()
                    || (compiled.guards_response() && !self.decision.on_response.contains(&position)))
            {
                self.decision.on_response.push(position);
            }
            if compiled.is_last {
                at.end(compiled, held, matched);
            }
            if !is_open || compiled.is_of_response {
                if compiled.limits_logins && role.guards && matched != 0 && !at.is_unprotected {
                    self.limit_logins(position, compiled, &facts);
                }
                continue;
            }
            let applies =
                role.name.is_none_or(|name| self.applies_under(name, position, compiled, request, matched));
            if role.name.is_none() && matched != 0 {
                self.matched.push(position);
            }
            if !compiled.acts {
                continue;
            }
            let found = Match {
                position,
                compiled,
                is_usual: matched & USUAL != 0,
                is_in_all: matched == all,
                guards: role.guards && applies && !at.is_unprotected,
                separates: role.separates && applies,
            };
            if compiled.depends && applies {
                self.decision.dependence.add(position);
            }
            if held != matched {
                self.note_skipped(found, &facts, notes, at, role);
                if matched == 0 {
                    continue;
                }
            }
            if compiled.has_checks && found.guards {
                self.protect(found, &facts, role.name.map(|_| target));
            }
            if compiled.log_only {
                if applies && compiled.rule.limit.is_none() {
                    self.decision.logged.get_or_insert(position);
                }
                continue;
            }
            if compiled.decides {
                self.apply(found, &facts, notes, at, role);
                facts.hides_authorization = at.hides_authorization;
            }
            if compiled.edits_request && self.decision.answer.is_none() {
                at.next = index + 1;
                return Some(found);
            }
        }
        None
    }

    /// Whether a rule that matches another name of the request applies for that.
    #[inline(never)]
    fn applies_under(
        &mut self,
        name: &Name,
        position: u32,
        compiled: &Compiled,
        request: &Request,
        matched: Mask,
    ) -> bool {
        let applies = compiled.judges_names
            && !(name.keeps_exceptions && self.scene.matches(&compiled.when, request, ANY_PATH) != 0);
        if applies
            && matched != 0
            && !self.matched.contains(&position)
            && !compiled.is_internal(position, name)
        {
            self.matched.push(position);
            if let Some(trace) =
                self.decision.trace.as_mut().and_then(|trace| trace.get_mut(position as usize))
            {
                trace.note_name(compiled, &Paths::of(&name.target).facts(request, &self.scene));
            }
        }
        applies
    }

    /// The origin gets another request than from those who reach this rule, so the two share no response.
    #[inline(never)]
    fn note_skipped(
        &mut self,
        found: Match<'_>,
        facts: &Facts<'_>,
        notes: &mut Notes,
        at: &mut Position,
        role: Role<'_>,
    ) {
        let Match { position, compiled, .. } = found;
        if compiled.log_only {
            return;
        }
        if compiled.is_checked && found.separates {
            self.decision.checked_by = Some(position);
        }
        if at.is_skipped_for_visitor && found.separates {
            at.bypassed_by =
                at.bypassed_by.or((compiled.rule.bypass || compiled.forbids_reuse).then_some(position));
            self.add_key(found, facts, notes, true);
        }
        if role.shapes && compiled.splits_key {
            let cookies = compiled.rule.hash_of_dropped_cookies(facts.request);
            notes.named_parts.push(format!("skipped.{:x}={cookies}", compiled.id).into());
        }
    }

    #[inline(never)]
    fn protect(
        &mut self,
        Match { position, compiled, .. }: Match<'_>,
        facts: &Facts<'_>,
        name: Option<&str>,
    ) {
        let rule = &compiled.rule;
        let mut add = |kind, is_of_miss| self.decision.add_check(self.cx, position, kind, is_of_miss);
        if let Some(limit) = &rule.limit {
            add(
                Kind::Limit(key_of(&limit.by, self.cx.protection.seed ^ compiled.counter, facts)),
                limit.is_of_misses,
            );
        }
        if compiled.log_only {
            return;
        }
        if let Some(bandwidth) = &rule.bandwidth {
            // What a key has used of one rate and burst means nothing for others.
            let id = mix(
                compiled.id,
                [bandwidth.rate.unwrap_or(0), bandwidth.burst].map(u64::to_be_bytes).as_flattened(),
            );
            add(Kind::Bandwidth(key_of(&bandwidth.by, self.cx.protection.seed ^ id, facts)), false);
        }
        if rule.basic_auth.is_some() {
            add(Kind::Password, false);
        }
        if rule.forward_auth.is_some() {
            // Later rules may take away the cookie that the server needs.
            let target = name.unwrap_or(&facts.request.target).to_owned();
            add(Kind::Forward(Box::new(Request { target, ..facts.request.clone() })), false);
        }
        if let Some(when) = rule.challenge {
            self.add_challenge(position, when, facts);
        }
    }

    /// Adds a limit on failed logins that stands after the rule which answers. The authentication is checked before that answer
    /// leaves, so passwords could otherwise be tried at its URL without end.
    #[inline(never)]
    fn limit_logins(&mut self, position: u32, compiled: &Compiled, facts: &Facts<'_>) {
        if let Some(limit) = &compiled.rule.limit
            && self.decision.checks.iter().any(Check::authenticates)
        {
            let key = key_of(&limit.by, self.cx.protection.seed ^ compiled.counter, facts);
            self.decision.add_check(self.cx, position, Kind::Limit(key), limit.is_of_misses);
        }
    }

    #[inline(never)]
    fn apply(
        &mut self,
        found: Match<'_>,
        facts: &Facts<'_>,
        notes: &mut Notes,
        at: &mut Position,
        role: Role<'_>,
    ) {
        let Match { position, compiled, is_usual, is_in_all, .. } = found;
        let rule = &compiled.rule;
        if compiled.answers
            && let Some(answer) = self.answer_of(found, facts, role)
        {
            return self.answer(position, answer);
        }
        if found.separates {
            if compiled.is_checked {
                self.decision.checked_by = Some(position);
            }
            at.bypassed_by = at.bypassed_by.or(rule.bypass.then_some(position));
            if role.name.is_some()
                && compiled.forbids_reuse
                && self.decision.parts.iter().all(|part| part.position != position)
            {
                at.bypassed_by.get_or_insert(position);
            }
            if !rule.key.is_empty() && role.name.is_some() {
                self.add_key(found, facts, notes, true);
            }
        }
        if is_in_all {
            at.bypassed_by.take_if(|_| compiled.undoes_bypass);
            at.is_unprotected |= rule.skip_protection;
        }
        at.hides_authorization |=
            is_usual && compiled.hides_authorization && !self.service.rules.copies_authorization;
        if !role.shapes {
            return;
        }
        let decision = &mut *self.decision;
        if let Some(mode) =
            rule.skip_protection.then_some(starling_firewall::Mode::Off).or(rule.waf).filter(|_| is_in_all)
        {
            decision.waf = decision.waf.min(mode);
        }
        // An override has a prefix of its own, which is compared with all readings when the response is stored.
        let has_lifetime = compiled.has_lifetime
            && (is_in_all
                || rule
                    .lifetime
                    .as_ref()
                    .is_some_and(|line| line.ttl_ms == 0 || rule.source == Source::Keys));
        if has_lifetime {
            decision.parts.push(Part { position, is_lifetime: true });
        }
        if is_usual && compiled.overrides {
            decision.parts.push(Part { position, is_lifetime: false });
            let computed = rule.request_headers.iter().filter_map(|edit| edit.expression.as_ref());
            notes.values.extend(computed.map(|expression| field_value(expression.value(facts))));
        }
        if compiled.splits_key && (is_usual || has_lifetime) {
            match self.service.rules.names_parts {
                true => notes.named_parts.push(format!("rule={:x}", compiled.id).into()),
                false => notes.bare_parts.push(format!("{:x}", compiled.id).into()),
            }
        }
        if !rule.key.is_empty() {
            self.add_key(found, facts, notes, self.service.rules.names_parts);
        }
        if is_in_all && rule.key_rules.is_some() {
            self.unkeyed.push(position);
        }
    }

    #[inline(never)]
    fn answer_of(&self, found: Match<'_>, facts: &Facts<'_>, role: Role<'_>) -> Option<Synthetic> {
        let (Match { position, compiled, guards, .. }, rule) = (found, &found.compiled.rule);
        if rule.refuses() {
            return rule
                .answer(facts)
                .filter(|_| guards && !role.name.is_some_and(|name| compiled.is_internal(position, name)));
        }
        if role.shapes && found.is_usual {
            return rule.answer(facts);
        }
        // A redirect for some visitors may lead to a login. One that leads back to the visitor's own path, or repeats its
        // prefix, would only loop.
        let path = split_query(&self.cx.visitor.map_or(facts.request, |visitor| &visitor.request).target).0;
        let answer = rule.answer(facts).filter(|_| compiled.guards && guards)?;
        let location = answer.headers.get("location").and_then(|location| location.to_str().ok());
        let site = format!("{}://{}", facts.request.scheme.as_str(), facts.request.authority);
        let leads_back = |to: &str| {
            let added = to.strip_prefix(&site).unwrap_or(to).strip_suffix(path);
            added.is_some_and(|added| path.starts_with(&[added, "/"].concat()))
        };
        (!location.is_some_and(|location| leads_back(split_query(location).0))).then_some(answer)
    }

    pub fn answer(&mut self, position: u32, answer: Synthetic) {
        (self.decision.answer, self.decision.answered_by) = (Some(Box::new(answer)), Some(position));
    }

    #[inline(never)]
    fn add_key(
        &mut self,
        Match { position, compiled, .. }: Match<'_>,
        facts: &Facts<'_>,
        notes: &mut Notes,
        is_named: bool,
    ) {
        if self.keyed.contains(&position) {
            return;
        }
        self.keyed.push(position);
        // Rules decode the name of a cookie, and an origin that does not must fill no other visitor's object.
        if compiled.input.reads("cookie") {
            let escaped = cookies(&facts.request.fields).filter(|(name, _)| name.contains(&b'%'));
            let keyed = escaped.filter(|(name, _)| {
                compiled.keys_by_cookie(&Vec::from_iter(percent_encoding::percent_decode(name)))
            });
            notes.named_parts.extend(keyed.map(|(name, value)| [b"escaped.", name, b"=", value].concat()));
        }
        for (index, expression) in compiled.rule.key.iter().enumerate() {
            let value = field_value(expression.value(facts));
            // Under its bare value, 0.3.0 may have stored the response to a request whose `Connection` removed the header.
            match is_named || (compiled.keys_by_header && !value.is_empty()) {
                true => notes
                    .named_parts
                    .push([format!("key.{:x}.{index}=", compiled.id).as_bytes(), &value].concat()),
                false => notes.bare_parts.push(value),
            }
        }
    }
}

impl Position {
    /// Applies the `last` of a rule whose condition has `held` in these readings.
    fn end(&mut self, compiled: &Compiled, held: Mask, matched: Mask) {
        if compiled.is_last_for_some {
            self.skipped |= Paths::known(matched);
            self.is_skipped_for_visitor |= compiled.reads_visitor;
        } else {
            self.ended |= Paths::known(held);
        }
    }
}

/// The hash under which a limit counts the request.
#[inline(always)]
fn key_of(parts: &[KeyPart], seed: u64, facts: &Facts<'_>) -> u64 {
    parts.iter().fold(seed, |key, part| match part {
        KeyPart::Network(v4, v6) => mix_address(key, network_of(facts.address(), *v4, *v6)),
        KeyPart::Value(expression) => mix(key, &expression.value(facts).into_text()),
    })
}

/// A value as it can stand in a field. Control characters are escaped, so a request cannot add a line.
pub fn field_value(value: Value<'_>) -> Vec<u8> {
    let text = value.into_text();
    match is_value(&text) && text.trim_ascii().len() == text.len() {
        true => text.into_owned(),
        false => percent_encoding::percent_encode(&text, ESCAPED).to_string().into_bytes(),
    }
}

const ESCAPED: &percent_encoding::AsciiSet = &percent_encoding::CONTROLS.add(b' ');
