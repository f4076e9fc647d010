//! One pass over the rules, in their order.
//!
//! Where origins may read the path in several ways, an action that protects needs a match in one reading, one that permits
//! needs it in all, and every other action in the usual one.

use smallvec::SmallVec;
use starling_rules::{facts::Facts, index::Candidates};

use super::{
    Decision, RuleSet, Source,
    compiled::Compiled,
    explain::{note_name, trace_of},
    names::Name,
    readings::{ANY_PATH, Mask, Paths, Scene, USUAL},
};
use crate::{Context, RoutedRequest, Service, request::Notes, types::Request};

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
    pub matched: SmallVec<u32, 16>,
    /// The rules with `query_allow` or `query_deny`.
    pub unkeyed: SmallVec<u32, 2>,
    /// Rules that read the visitor's identity are left out.
    pub is_blind: bool,
    /// The rules whose `key` the request has.
    pub keyed: SmallVec<u32, 4>,
}

/// The rules for all services or those of one, with the position of the first.
#[derive(Clone, Copy)]
struct List<'a> {
    set: &'a RuleSet,
    offset: u32,
}

/// Where a pass stands. The masks hold readings, and concern the list of rules from `source`.
#[derive(Default)]
pub(super) struct Position {
    next: u32,
    source: Option<Source>,
    /// A `last` has ended the list for all requests with this key.
    ended: Mask,
    /// A `last` has ended it for this request, while others with its URL may go on.
    skipped: Mask,
    /// That `last` has read the visitor.
    is_skipped_for_visitor: bool,
    pub is_unprotected: bool,
    /// The list's bypass, which a later rule of it may undo.
    pub bypassed_by: Option<u32>,
    pub hides_authorization: bool,
}

/// A rule whose condition has been evaluated. Each mask holds readings of the path, and is a part of the one before.
#[derive(Clone, Copy)]
struct Candidate<'a> {
    position: u32,
    compiled: &'a Compiled,
    /// No `last` has ended the list for all requests with this key.
    reached: Mask,
    /// The condition holds.
    held: Mask,
    /// No `last` has ended the list for this request.
    matched: Mask,
}

/// A rule that has matched.
#[derive(Clone, Copy)]
pub(super) struct Match<'a> {
    pub position: u32,
    pub compiled: &'a Compiled,
    /// It counts under the name that the pass judges.
    applies: bool,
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

    /// Applies the rules for all services, and then those of the service.
    pub fn run(&mut self, request: &mut RoutedRequest, role: Role<'_>) {
        let rules = &*self.service.rules;
        let mut at = Position::default();
        let shared = List { set: &rules.shared, offset: 0 };
        let own = List { set: &rules.own, offset: rules.shared.rules.len() as u32 };
        for list in [shared, own] {
            at.next = 0;
            at.source = None;
            while (at.next as usize) < list.set.rules.len() {
                // A scan reads the rewritten target while it adds to the other notes.
                let rewritten = request.notes.target.take();
                let target = rewritten.as_deref().unwrap_or(&request.head.target);
                let found = self.scan(list, &request.head, target, &mut request.notes, &mut at, role);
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

    /// Applies the rules from `at.next` on, and returns the first one that has to edit the request. The facts and the
    /// candidates are those of the unedited request, so the rules after that one need another scan.
    ///
    /// Every hit comes through here. The steps that most rules take are inlined, and the rare ones are not.
    #[inline(always)]
    fn scan(
        &mut self,
        List { set, offset }: List<'a>,
        request: &Request,
        target: &str,
        notes: &mut Notes,
        at: &mut Position,
        role: Role<'_>,
    ) -> Option<Match<'a>> {
        let paths = Paths::of(target);
        let all = paths.all();
        let mut facts = paths.facts(request, &self.scene);
        facts.hides_authorization = at.hides_authorization;

        // A trace shows every rule, also those that the index would leave out.
        let is_traced = self.decision.trace.is_some() && role.name.is_none();
        let mut candidates: Candidates = Candidates::default();
        if is_traced || set.rules.len() <= SCANNED_MAX {
            (0..set.rules.len() as u32).for_each(|index| candidates.push(index));
        } else {
            paths.candidates(&set.index, set.rules.len(), &facts, &mut candidates);
        }

        let is_plain = paths.is_one() && !is_traced;
        let first = at.next;
        for index in candidates.in_order().filter(|index| *index >= first) {
            let compiled = &set.rules[index as usize];
            // Most candidates end here, without the work for several readings.
            let holds = (is_plain && compiled.is_plain).then(|| compiled.when.holds(&facts));
            if holds == Some(false) && compiled.scope.is_none() {
                continue;
            }

            self.enter_source(compiled.source, at);
            let reached = all & !at.ended;
            let held = held_in(reached, holds, compiled, &paths, &facts);
            let rule =
                Candidate { position: offset + index, compiled, reached, held, matched: held & !at.skipped };
            // Once the request has an answer, rules can only edit that.
            let is_open = self.decision.answer.is_none() && (role.guards || role.separates);
            if is_traced && let Some(trace) = &mut self.decision.trace {
                let is_reached = is_open && reached & !at.skipped != 0;
                trace.push(trace_of(compiled, &facts, rule.matched, is_reached));
            }

            if held == 0 {
                if is_open {
                    self.note_unmatched(rule, &paths, &facts, role);
                }
                continue;
            }
            if self.is_blind_to(compiled) {
                continue;
            }

            self.note_for_response(rule, role);
            if compiled.is_last {
                at.end(rule);
            }
            if !is_open || (compiled.is_of_response && !self.decision.has_fallen_back(rule.position)) {
                if compiled.limits_logins && role.guards && rule.matched != 0 && !at.is_unprotected {
                    self.limit_responses(rule.position, compiled, &paths, &facts);
                }
                continue;
            }

            let Some(found) = self.note_match(rule, all, &facts, notes, at, role) else { continue };
            if self.act(found, target, &mut facts, notes, at, role) {
                at.next = index + 1;
                return Some(found);
            }
        }
        None
    }

    /// Each source is a list of its own: its `last` and its `skip_protection` end with it, and its bypass becomes final.
    #[inline(always)]
    fn enter_source(&mut self, source: Source, at: &mut Position) {
        if at.source != Some(source) {
            self.decision.bypassed_by = self.decision.bypassed_by.or(at.bypassed_by);
            *at = Position {
                source: Some(source),
                hides_authorization: at.hides_authorization,
                ..Position::default()
            };
        }
    }

    /// A rule that may match this URL for another visitor makes the response depend on the visitor.
    #[inline(always)]
    fn note_unmatched(&mut self, rule: Candidate<'_>, paths: &Paths<'_>, facts: &Facts<'_>, role: Role<'_>) {
        if (role.shapes || rule.compiled.guards)
            && let Some(scope) = &rule.compiled.scope
            && paths.mask(scope, facts) & rule.reached != 0
        {
            self.decision.dependence.add(rule.position);
        }
    }

    /// A blind pass looks for the rules that supply the identity, so it leaves out the others that read it.
    #[inline(always)]
    fn is_blind_to(&self, compiled: &Compiled) -> bool {
        self.is_blind && !compiled.rule.may_identify() && self.service.rules.needs_identity(compiled)
    }

    /// Keeps a rule that reads or edits the response for later. Another name of the request adds only refusals.
    #[inline(always)]
    fn note_for_response(
        &mut self,
        Candidate { position, compiled, matched, .. }: Candidate<'_>,
        role: Role<'_>,
    ) {
        let has_part = (compiled.is_of_response || compiled.edits_response) && matched & USUAL != 0;
        let on_response = &mut self.decision.on_response;
        if has_part
            && (role.name.is_none() || (compiled.guards_response() && !on_response.contains(&position)))
        {
            on_response.push(position);
        }
    }

    /// Records a rule whose condition holds. Returns it unless it has no action, or a `last` has skipped it.
    #[inline(always)]
    fn note_match(
        &mut self,
        Candidate { position, compiled, held, matched, .. }: Candidate<'a>,
        all: Mask,
        facts: &Facts<'_>,
        notes: &mut Notes,
        at: &mut Position,
        role: Role<'_>,
    ) -> Option<Match<'a>> {
        let applies =
            role.name.is_none_or(|name| self.applies_under(name, position, compiled, facts.request, matched));
        if role.name.is_none() && matched != 0 {
            self.matched.push(position);
        }
        if !compiled.acts {
            return None;
        }

        let found = Match {
            position,
            compiled,
            applies,
            is_usual: matched & USUAL != 0,
            is_in_all: matched == all,
            guards: role.guards && applies && !at.is_unprotected,
            separates: role.separates && applies,
        };
        if compiled.depends && applies {
            self.decision.dependence.add(position);
        }
        // Other requests for this URL reach the rule in readings in which this one skips it.
        if held != matched {
            self.note_skipped(found, facts, notes, at, role);
            if matched == 0 {
                return None;
            }
        }
        Some(found)
    }

    /// Carries out the actions that leave the request as it is. Returns whether the rule has to edit it too.
    #[inline(always)]
    fn act(
        &mut self,
        found: Match<'_>,
        target: &str,
        facts: &mut Facts<'_>,
        notes: &mut Notes,
        at: &mut Position,
        role: Role<'_>,
    ) -> bool {
        let compiled = found.compiled;
        if compiled.has_checks && found.guards {
            self.protect(found, facts, role.name.map(|_| target));
        }
        if compiled.log_only {
            // A limit names its rule in the log only once it is exceeded.
            if found.applies && compiled.rule.limit.is_none() {
                self.decision.logged.get_or_insert(found.position);
            }
            return false;
        }
        if compiled.decides {
            self.apply(found, facts, notes, at, role);
            facts.hides_authorization = at.hides_authorization;
        }
        compiled.edits_request && self.decision.answer.is_none()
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
                note_name(trace, compiled, &Paths::of(&name.target).facts(request, &self.scene));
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
            if compiled.rule.bypass_credentials {
                self.decision.credentials_bypassed_by = Some(position);
            }
            at.bypassed_by =
                at.bypassed_by.or((compiled.rule.bypass || compiled.forbids_reuse).then_some(position));
            self.add_key(found, facts, notes, true);
        }
        if role.shapes && compiled.splits_key {
            let cookies = compiled.rule.hash_of_dropped_cookies(facts.request);
            notes.named_parts.push(format!("skipped.{:x}={cookies}", compiled.id).into());
        }
    }
}

impl Position {
    /// Applies the `last` of a rule.
    #[inline]
    fn end(&mut self, Candidate { compiled, held, matched, .. }: Candidate<'_>) {
        if compiled.is_last_for_some {
            self.skipped |= Paths::known(matched);
            self.is_skipped_for_visitor |= compiled.reads_visitor;
        } else {
            self.ended |= Paths::known(held);
        }
    }
}

/// Those of the `reached` readings in which a rule's condition holds. `holds` is its result, if that is known already.
#[inline(always)]
fn held_in(
    reached: Mask,
    holds: Option<bool>,
    compiled: &Compiled,
    paths: &Paths<'_>,
    facts: &Facts<'_>,
) -> Mask {
    match holds {
        Some(true) => reached,
        Some(false) => 0,
        // A condition on the response may still hold when that arrives.
        None if reached == 0 || compiled.is_of_response => reached,
        None if compiled.reads_path => reached & paths.mask(&compiled.when, facts),
        None => reached * Mask::from(compiled.when.holds(facts)),
    }
}
