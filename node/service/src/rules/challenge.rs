//! Whom a rule's challenge applies to, and the pass that a request carries.

use std::sync::LazyLock;

use memchr::memmem::Finder;
use starling_base::clock::unix_ms;
use starling_rules::{
    challenge::{COOKIE, Exemption, Shown, Standing},
    facts::{self, Facts},
};

use super::{Challenge, Comparison, Decision, Kind, Rule, Rules, pass::Pass};
use crate::{Caller, Context, types::Request};

/// The line of `rules explain` that names an exemption.
const IS_CHALLENGED: &str = "the request is challenged";

/// Most requests have no pass, and their cookies need no parsing.
static PASS_COOKIE: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(COOKIE));

impl Rule {
    /// The requests that the rule's challenge lets through.
    fn exemptions(&self) -> &[Exemption] {
        use Exemption::{Crawlers, NonNavigations, ProgramUrls, Subresources};
        match (&self.challenge_exempt, self.challenge) {
            (Some(exemptions), _) => exemptions,
            (None, Some(Challenge::Always)) => &[Crawlers, ProgramUrls],
            // A page from the cache comes without a pass, and its images and forms must still work.
            (None, Some(Challenge::Misses)) => &[Crawlers, ProgramUrls, Subresources],
            // The node chooses the moment, and an API must not fail because the origin is slow.
            (None, Some(Challenge::Pressure) | None) => &[Crawlers, ProgramUrls, NonNavigations],
        }
    }
}

impl Rules {
    /// The challenges of all rules, whatever their conditions.
    #[doc(hidden)]
    pub fn challenges(&self) -> impl Iterator<Item = Challenge> {
        let rules = self.iter().take_while(|_| self.reads_pass);
        rules.filter(|(_, compiled)| !compiled.log_only).filter_map(|(_, compiled)| compiled.rule.challenge)
    }
}

impl Pass<'_> {
    /// Adds the challenge of a rule that has matched, unless the visitor has a pass or is exempt.
    pub(super) fn add_challenge(&mut self, position: u32, when: Challenge, facts: &Facts<'_>) {
        let visitor = self.cx.visitor;
        // A node that checks another has signed its request, and must see what a visitor gets after the challenge. A function behind
        // the cache never sees the pass, so a challenge for its requests would come back however often the visitor solves it.
        let is_waived = self.cx.caller == Caller::Check
            || visitor.is_some_and(|visitor| !visitor.can_be_challenged || visitor.has_missed);
        if facts.has_pass || is_waived {
            return;
        }

        // The refusal of a fragment, or of a function's request, goes to the visitor. A feed must not fail for its parts.
        let client = visitor.map_or(facts.request, |visitor| &visitor.request);
        let covers = |exemption: &&Exemption| {
            exemption.covers(client, || facts.is_crawler())
                || (self.cx.caller.is_function() && exemption.covers(facts.request, || false))
        };
        let Some(exemption) = self.service.rules.get(position).rule.exemptions().iter().find(covers) else {
            let kind = Kind::Challenge(Shown::to(client));
            return self.decision.add_check(self.cx, position, kind, when != Challenge::Always);
        };

        if let Some(trace) = self.decision.trace.as_mut().and_then(|trace| trace.get_mut(position as usize))
            // The rule may match under several names.
            && trace.comparisons.iter().all(|comparison| comparison.text != IS_CHALLENGED)
        {
            trace.comparisons.push(Comparison {
                text: IS_CHALLENGED.to_owned(),
                found: format!(
                    "the exemption \"{}\", which `challenge_exempt` can switch off",
                    exemption.as_str()
                ),
                holds: false,
            });
        }
    }
}

impl Decision {
    /// Reads the cookie of the challenge, and keeps it from the origin.
    #[inline]
    pub(super) fn take_pass(&mut self, cx: &Context<'_>, request: &mut Request) {
        let has_cookie = request.fields.all("cookie").any(|line| PASS_COOKIE.find(line).is_some());
        let client = match cx.visitor {
            Some(visitor) => &visitor.request,
            None if has_cookie => &*request,
            None => return,
        };
        let now_s = unix_ms() / 1_000;
        match cx.protection.passes.standing(client, now_s) {
            Standing::Passed => self.has_pass = true,
            Standing::Waits(token) => self.token = Some(Box::new(token)),
            // A function's request may have another `User-Agent` than the browser that will bring the token back.
            Standing::Unknown => self.token = Some(Box::new(cx.protection.passes.issue(client, now_s))),
        }
        if has_cookie {
            self.note_cookies(request);
            facts::retain_cookies(&mut request.fields, |name| name != COOKIE.as_bytes());
        }
    }
}
