//! What the rules decide about a request: one [pass](super::pass) that shapes it, and one for each of its other names.

use smallvec::SmallVec;
use starling_base::handler::client_chain;
use starling_proto::FieldList;
use starling_rules::{
    bandwidth::Download,
    challenge::{Shown, Token},
    claims,
};

use super::{
    Dependence, ForwardAuth, RuleTrace, Rules,
    credentials::{CLIENT_CERT, Credential},
    names::Name,
    overrides::Part,
    pass::{Pass, Role},
    query, varies_by,
};
use crate::{
    Action, Caller, Context, RoutedRequest, Service, Visitor, content::replace, synthetic::Synthetic,
    types::Request,
};

/// A request asks authenticating servers at most this often. Rules could give it a new name after each answer.
const PROOFS_MAX: usize = 16;

#[derive(Default)]
pub struct Decision {
    /// What changes the fetch.
    pub parts: SmallVec<Part, 4>,
    /// The rule that keeps the request from the cache.
    pub bypassed_by: Option<u32>,
    /// That holds only until the origin has admitted the visitor.
    pub(crate) awaits_access: bool,
    /// A rule with `bypass_credentials`. What counts as a credential is known only after the last rule.
    pub(crate) credentials_bypassed_by: Option<u32>,
    /// A rule with `shared = "checked"` whose condition holds in any reading of any name.
    pub(crate) checked_by: Option<u32>,
    /// The highest mode that rules leave to the firewall.
    pub waf: starling_firewall::Mode,
    /// What the firewall found.
    pub inspected: Option<Box<starling_firewall::Inspected>>,
    /// What the request must pass, in order.
    pub checks: SmallVec<Check, 2>,
    /// The rules that have a part in the response.
    pub on_response: SmallVec<u32, 8>,
    /// The rule whose response is the action.
    pub answered_by: Option<u32>,
    /// The rule that the access log names.
    pub logged: Option<u32>,
    /// The rules that ask for a signature.
    pub signed: SmallVec<u32, 2>,
    /// Those of them that have checked it.
    pub(crate) verified: SmallVec<u32, 2>,
    /// When the signature in its URL expires.
    pub link_expires_s: Option<u64>,
    pub has_pass: bool,
    /// The token that a challenge hands out. Without one, it issues a new token for this request.
    pub token: Option<Box<Token>>,
    /// An authentication has refused the request, which had no credentials at all.
    pub lacks_credentials: bool,
    /// No stranger's request has confirmed the response, so it may be for this visitor alone.
    pub has_unconfirmed_response: bool,
    /// A rule has set or removed `Via`, so the node adds no member of its own.
    pub has_edited_via: bool,
    pub dependence: Dependence,
    /// If it is set, it gets each rule with its result.
    pub trace: Option<Vec<RuleTrace>>,
    /// The firewall's rule for the access log.
    pub waf_rule: Option<String>,
    /// It is empty while the request has only one name.
    pub(crate) names: Vec<Name>,
    /// The client's target, if it names a variant of an image.
    pub(crate) with_options: Option<String>,
    /// A function is the source, and the guards have judged the names of what it fetched.
    pub(crate) has_renderer: bool,
    pub(super) answer: Option<Box<Synthetic>>,
    /// The target and the cookies as they came, if rules have edited them.
    pub(super) target: Option<String>,
    pub(super) cookies: Option<Vec<u8>>,
    pub(super) learned: Option<Box<Learned>>,
}

/// What a request keeps when it is routed again.
#[derive(Default)]
pub(super) struct Learned {
    passed: Vec<Check>,
    identity: FieldList,
    proofs: usize,
    is_restarted: bool,
    /// The first segments of the client's path, if they were tokens.
    path_tokens: Option<String>,
    /// Its places in limits on bytes.
    downloads: Vec<Download>,
    /// The name under which the source found the response.
    pub source_name: Option<String>,
    /// The rules that have had it sent again, each of which does so once.
    fallbacks: Vec<u32>,
}

#[derive(Clone)]
pub struct Check {
    pub position: u32,
    pub kind: Kind,
    /// It waits until the request is about to leave the cache.
    pub is_of_miss: bool,
    pub is_passed: bool,
    /// The outer request has it too, and counts its own response for it.
    pub is_inherited: bool,
}

#[derive(Clone)]
pub enum Kind {
    /// The hash of the request's key.
    Limit(u64),
    Bandwidth(u64),
    Password,
    Token(Box<Credential>),
    Certificate(Box<Credential>),
    /// The request as its rule found it.
    Forward(Box<Request>),
    /// What the visitor can be shown.
    Challenge(Shown),
}

impl Check {
    /// An authenticating server may judge each URL in its own way.
    pub(super) fn is(&self, other: &Self) -> bool {
        self.position == other.position
            && match (&self.kind, &other.kind) {
                (Kind::Forward(one), Kind::Forward(other)) => {
                    (&one.method, &one.authority, &one.target)
                        == (&other.method, &other.authority, &other.target)
                }
                (one, other) => std::mem::discriminant(one) == std::mem::discriminant(other),
            }
    }

    pub fn authenticates(&self) -> bool {
        matches!(self.kind, Kind::Password | Kind::Token(_) | Kind::Certificate(_) | Kind::Forward(_))
    }

    /// Whether its result is a part of the request, which is therefore routed again.
    fn identifies(&self) -> bool {
        match &self.kind {
            Kind::Forward(_) => true,
            Kind::Token(credential) | Kind::Certificate(credential) => credential.identifies,
            Kind::Limit(_) | Kind::Bandwidth(_) | Kind::Password | Kind::Challenge(_) => false,
        }
    }
}

impl Decision {
    /// Takes the fields that an authenticating server has vouched for, and its cookies.
    pub fn learn_identity(&mut self, auth: &ForwardAuth, mut fields: FieldList) {
        // Where `copy_headers` has the cookies, the operator's own edits pass them on.
        if !auth.copy_headers.contains(&http::header::SET_COOKIE) {
            self.dependence.include(&Dependence {
                cookies: fields.all("set-cookie").map(Vec::from).collect(),
                ..Dependence::default()
            });
            fields.remove("set-cookie");
        }
        let learned = self.learned.get_or_insert_default();
        replace(&mut learned.identity, &fields);
        learned.proofs += 1;
        self.dependence.is_private = true;
    }

    /// Takes the identity that the token or the certificate of the check with this index has proven. `all_claims` are a token's.
    pub fn learn_holder(&mut self, index: usize, rules: &Rules, all_claims: &[u8]) {
        let check = &self.checks[index];
        if !check.identifies() {
            return;
        }
        let learned = self.learned.get_or_insert_default();
        if let Kind::Certificate(credential) = &check.kind {
            learned
                .identity
                .set(CLIENT_CERT, client_chain::items(&credential.bytes).next().unwrap_or_default());
        } else {
            let earlier = learned.identity.get(claims::FIELD).unwrap_or_default();
            let read = claims::select(&[earlier, all_claims].join(&b'&'), |name| rules.reads_claim(name));
            learned.identity.set(claims::FIELD, read);
        }
        learned.proofs += 1;
        self.dependence.is_private = true;
    }

    pub(crate) fn move_tokens(&mut self, service: &Service, request: &mut Request) {
        let tokens = service.rules.move_tokens(&mut request.target);
        if !tokens.is_empty() {
            self.learned.get_or_insert_default().path_tokens = Some(tokens);
        }
    }

    pub fn path_tokens(&self) -> Option<&str> {
        self.learned.as_ref()?.path_tokens.as_deref()
    }

    pub fn hold(&mut self, download: Download) {
        self.learned.get_or_insert_default().downloads.push(download);
    }

    #[inline]
    pub fn has_downloads(&self) -> bool {
        self.learned.as_ref().is_some_and(|learned| !learned.downloads.is_empty())
    }

    pub fn take_downloads(&mut self) -> Vec<Download> {
        self.learned.as_mut().map(|learned| std::mem::take(&mut learned.downloads)).unwrap_or_default()
    }

    /// Makes this rule on the response apply from the next routing on.
    pub fn fall_back(&mut self, position: u32) {
        let learned = self.learned.get_or_insert_default();
        learned.fallbacks.push(position);
        learned.source_name = None;
    }

    pub fn has_fallen_back(&self, position: u32) -> bool {
        self.learned.as_ref().is_some_and(|learned| learned.fallbacks.contains(&position))
    }

    /// Whether the request has had a response, and is routed once more because of that.
    fn is_repeated(&self) -> bool {
        self.learned
            .as_ref()
            .is_some_and(|learned| learned.source_name.is_some() || !learned.fallbacks.is_empty())
    }

    /// Undoes the routing of a request whose checks are passed. It keeps what they have proven.
    pub fn restart(&mut self, request: &mut RoutedRequest) {
        let passed = self.checks.drain(..).filter(|check| !check.is_of_miss);
        let learned = self.learned.get_or_insert_default();
        learned.passed.extend(passed);
        learned.is_restarted = true;
        *request = self.arrived(request).into();
        let Self { inspected, logged, mut dependence, trace, with_options, learned, .. } =
            std::mem::take(self);
        with_options.into_iter().for_each(|target| request.target = target);
        dependence.rules.clear();
        *self = Self {
            inspected,
            logged,
            dependence,
            trace: trace.map(|_| Vec::new()),
            learned,
            ..Self::default()
        };
    }

    /// The request without the edits of rules.
    pub fn arrived(&self, request: &Request) -> Request {
        let mut request = request.clone();
        self.target.iter().for_each(|target| request.target.clone_from(target));
        self.restore_cookies(&mut request);
        request
    }

    pub(crate) fn restore_cookies(&self, request: &mut Request) {
        self.cookies.iter().for_each(|cookies| request.fields.set("cookie", cookies));
    }

    /// Whether an inner request needs a proof that its visitor has not given for the outer one.
    pub fn needs_more_than(&self, visitor: &Visitor) -> bool {
        self.checked_by.is_some()
            || self.checks.iter().any(|check| check.authenticates() && !check.is_inherited)
            || self.verified.iter().any(|rule| !visitor.verified.contains(rule))
    }

    /// Whether rules forbid the reuse of this response, or have computed a field that it varies by.
    pub fn limits_reuse(&self, service: &Service, response: &FieldList) -> bool {
        self.parts.iter().map(|part| service.rules.get(part.position)).any(|compiled| {
            let mut edits = compiled.rule.request_headers.iter();
            compiled.forbids_reuse
                || edits.any(|edit| edit.expression.is_some() && varies_by(response, edit.name().as_str()))
        })
    }

    /// The client's own target.
    pub fn asked_target<'a>(&'a self, request: &'a Request) -> &'a str {
        self.target.as_ref().unwrap_or(&request.target)
    }

    pub fn is_edited(&self) -> bool {
        self.target.is_some() || self.cookies.is_some()
    }

    pub(crate) fn add_identity(&self, fields: &mut FieldList) {
        self.learned.iter().for_each(|learned| replace(fields, &learned.identity));
    }

    /// Applies the rules. If the node has an `action` already, they only edit its response.
    pub(crate) fn decide(
        &mut self,
        service: &Service,
        cx: &Context<'_>,
        request: &mut RoutedRequest,
        action: Option<Action>,
    ) -> Option<Action> {
        let rules = &*service.rules;
        if rules.reads_tokens {
            if rules.reads_pass {
                self.take_pass(cx, request);
            }
            self.move_tokens(service, request);
        }
        let mut pass = Pass::new(service, cx, self);
        if action.is_some() {
            pass.run(request, Role::default());
            return action;
        }
        pass.run_all(request);
        if pass.decision.checks.len() > 1 {
            pass.decision.check_login_limits_first(rules);
        }
        if rules.has_authenticator
            && cx.caller.can_identify()
            && pass.decision.awaits_identity(service, cx, request)
        {
            let is_endless =
                pass.decision.learned.as_ref().is_some_and(|learned| learned.proofs >= PROOFS_MAX);
            return Some(if is_endless {
                Action::Answer(Box::new(Synthetic::of_endless_rules()))
            } else {
                Action::Identify
            });
        }
        if cx.caller.counts_matches() && !pass.decision.is_repeated() {
            rules.count_all(&pass.matched);
        }
        if rules.extends_key {
            rules.add_service_parts(request);
            pass.decision.note_sharing(rules, request);
            replace::extend_key(rules, &pass.decision.parts, request);
        }
        if !pass.unkeyed.is_empty() || request.notes.target.is_some() {
            if !pass.unkeyed.is_empty() {
                pass.decision.target.get_or_insert_with(|| request.target.clone());
            }
            query::separate(service, request, &pass.unkeyed, &pass.matched);
        }
        pass.decision.answer.take().map(Action::Answer)
    }

    pub(crate) fn source_name(&self) -> Option<&String> {
        self.learned.as_ref()?.source_name.as_ref()
    }

    /// Precedes every edit that may remove cookies.
    pub(super) fn note_cookies(&mut self, request: &Request) {
        if self.cookies.is_none() && request.fields.has("cookie") {
            self.cookies = Some(request.fields.all("cookie").collect::<SmallVec<_, 1>>().join(&b"; "[..]));
        }
    }

    /// Adds a check, unless another name of the request has brought it.
    #[inline]
    pub(super) fn add_check(&mut self, cx: &Context<'_>, position: u32, kind: Kind, is_of_miss: bool) {
        let mut check = Check { position, kind, is_of_miss, is_passed: false, is_inherited: false };
        if self.checks.iter().any(|known| known.is(&check)) {
            return;
        }
        if let Some(visitor) = cx.visitor {
            // A fragment has only the identity that is proven for it.
            let is_asked_again = cx.caller == Caller::Fragment && check.identifies();
            check.is_inherited = !is_asked_again && visitor.checks.iter().any(|known| known.is(&check));
            check.is_passed = check.is_inherited && (!is_of_miss || visitor.has_missed);
        }
        check.is_passed |= self.has_passed(&check);
        self.checks.push(check);
    }

    /// Whether the request has passed this check in an earlier routing.
    fn has_passed(&self, check: &Check) -> bool {
        self.learned.as_ref().is_some_and(|learned| learned.passed.iter().any(|known| known.is(check)))
    }

    /// A function's request keeps its visitor's limits on misses and challenges.
    pub(super) fn inherit_checks(&mut self, cx: &Context<'_>, visitor: &Visitor) {
        for check in visitor.checks.iter().filter(|check| check.is_of_miss) {
            self.add_check(cx, check.position, check.kind.clone(), true);
        }
    }

    /// Moves the limits on failed logins before the first authentication, which would refuse a wrong password before they are
    /// checked. Such a request never becomes a miss, so a limit on misses is checked on arrival too.
    #[inline(never)]
    fn check_login_limits_first(&mut self, rules: &Rules) {
        let Some(first) = self.checks.iter().position(Check::authenticates) else { return };
        let limits_logins =
            |check: &Check| matches!(check.kind, Kind::Limit(_)) && rules.get(check.position).limits_logins;
        for check in self.checks.iter_mut().filter(|check| limits_logins(check)) {
            check.is_of_miss = false;
        }
        self.checks[first..].sort_by_key(|check| !limits_logins(check));
    }

    /// Notes when a signature in the URL expires. The earliest time holds.
    pub fn note_link_expiry(&mut self, expires_s: u64) {
        self.link_expires_s = Some(self.link_expires_s.map_or(expires_s, |known| known.min(expires_s)));
    }

    /// Whether a check must identify the visitor first. The checks then end with it, and lack those that read its result.
    #[inline(never)]
    fn awaits_identity(&mut self, service: &Service, cx: &Context<'_>, request: &RoutedRequest) -> bool {
        let rules = &service.rules;
        let is_open = |check: &Check| !check.is_passed && check.identifies();
        let is_first_routing = self.learned.as_ref().is_none_or(|learned| !learned.is_restarted);
        // After the first proof, a rule may still refuse for want of a second, or skip all guards. A `last` behind a guard is
        // different: it lets that guard's result decide whether the later ones apply.
        let has_reached_guard = self.checks.iter().any(Check::identifies);
        let may_lack_identity = is_first_routing || self.answer.is_some() || !has_reached_guard;
        if rules.reads_identity && may_lack_identity && !self.checks.iter().any(is_open) {
            // A rule that lacked the identity may have ended the pass before the rule that supplies it.
            let mut blind = Self { has_pass: self.has_pass, ..Self::default() };
            let mut pass = Pass::new(service, cx, &mut blind);
            pass.is_blind = true;
            pass.run_all(&mut self.arrived(request).into());
            drop(pass);
            blind.checks.iter_mut().for_each(|check| check.is_passed |= self.has_passed(check));
            if blind.checks.iter().any(is_open) {
                self.checks = blind.checks;
                self.check_login_limits_first(rules);
            }
        }
        let Some(at) = self.checks.iter().position(is_open) else { return false };
        self.checks.truncate(at + 1);
        self.checks.retain(|check| is_open(check) || !rules.needs_identity(rules.get(check.position)));
        (self.answered_by, self.logged) = (None, None);
        true
    }
}

fn replace(fields: &mut FieldList, new: &FieldList) {
    fields.retain(|name| !new.has(name));
    new.iter().for_each(|(name, value)| fields.add(name, value));
}
