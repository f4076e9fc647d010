//! What spoils the hit ratio of a log, and the change for each cause.
//!
//! A log has no bodies, so every change says what the operator must still confirm.

use std::collections::BTreeMap;

use super::{
    evidence::{Evidence, OfSection},
    log::{Kind, Tables, UNSTORED},
    scenario::Fix,
    section::{Section, Shape, Words},
};
use crate::Change;

/// The changes that are replayed, and the sections or parameters in one.
const CANDIDATES_MAX: usize = 10;
const NAMED_MAX: usize = 64;

/// The changes that may help, without their gains. A cause for which no change is safe gets a note.
pub(super) fn candidates(
    tables: &Tables,
    evidence: &Evidence,
    lifetime_s: u64,
    notes: &mut Vec<String>,
) -> Vec<(Fix, Change)> {
    let mut services = BTreeMap::<&str, Vec<usize>>::new();
    for (number, section) in tables.sections.items.iter().enumerate() {
        services.entry(&section.service).or_default().extend(is_plain(&section.path).then_some(number));
    }
    let mut all = Vec::new();
    for (service, sections) in services {
        let mut advisor = Advisor { tables, evidence, service, sections, lifetime_s, found: Vec::new() };
        advisor.queries();
        advisor.lifetimes();
        advisor.variants();
        notes.extend(advisor.doubts());
        all.append(&mut advisor.found);
    }
    all.retain(|(requests, ..)| *requests > 0 && *requests >= tables.requests / 200);
    all.sort_by_key(|(requests, ..)| std::cmp::Reverse(*requests));
    all.into_iter().take(CANDIDATES_MAX).map(|(_, fix, change)| (fix, change)).collect()
}

/// Finds the changes for one service.
struct Advisor<'a> {
    tables: &'a Tables,
    evidence: &'a Evidence,
    service: &'a str,
    /// The sections that a rule may name.
    sections: Vec<usize>,
    lifetime_s: u64,
    /// Each has the number of requests that it concerns.
    found: Vec<(u64, Fix, Change)>,
}

/// The sections in which a cause is most frequent.
struct Affected<'a> {
    requests: u64,
    is_chosen: Vec<bool>,
    sections: Vec<&'a Section>,
}

impl<'a> Advisor<'a> {
    fn queries(&mut self) {
        let items = &self.tables.parameters.items;
        let is_idle = |number: &usize| {
            let one = &items[*number];
            let is_same = is_plain(&one.name) && self.evidence.is_idle(*number);
            one.service == self.service && (is_same || one.kind() == Kind::Tracking)
        };
        let mut numbers: Vec<_> = (1..items.len()).filter(is_idle).collect();
        numbers.sort_by_key(|number| std::cmp::Reverse(items[*number].requests));
        numbers.truncate(NAMED_MAX);
        let names: Vec<_> = numbers.iter().map(|number| &*items[*number].name).collect();
        let guessed = numbers.iter().map(|number| &items[*number]).filter(|one| one.kind() == Kind::Unknown);
        let guessed: Vec<_> = guessed.map(|one| &*one.name).collect();
        let check = match guessed.is_empty() {
            true => "The origin does not need them; scripts in the page still see them.".into(),
            false => format!("The content does not depend on {}; its size does not.", guessed.join(", ")),
        };
        self.add(
            numbers.iter().map(|number| items[*number].requests).sum(),
            Fix::DropParameters((0..items.len()).map(|number| numbers.contains(&number)).collect()),
            ["query", "service", &format!("These parameters split the cache: {}.", names.join(", ")), &check],
            format!("[[services.rules]]\ndrop_query = {names:?}\n"),
        );
    }

    fn lifetimes(&mut self) {
        let seconds = self.lifetime_s;
        let header = format!("CDN-Cache-Control: max-age={seconds}\n");
        let ttl = format!("ttl = \"{seconds}s\"\n");
        // A page that was made for a visitor's cookies must not become everybody's.
        let shared = format!("keep_cookies = []\n{ttl}ignore_no_cache = true\n");
        let unshared = [&UNSTORED[..], &["cookie"]].concat();
        let causes: [(&str, &[&str], &str, Option<&str>); 5] = [
            ("no-store", &["no-store"], "The origin sends `no-store`, which no rule overrides, for", None),
            (
                "set-cookie",
                &["set-cookie"],
                "The origin sets cookies without allowing shared caches, for",
                None,
            ),
            ("cookie", &["cookie"], "Cookies keep pages from the cache in", Some(&shared)),
            (
                "lifetime",
                &UNSTORED,
                "Responses have no lifetime, or none for visitors with cookies, in",
                Some(&shared),
            ),
            ("expiry", &["stale"], "Unchanged objects expire in", Some(&ttl)),
        ];
        let (count_unshared, count_private) = (self.counter(&unshared), self.counter(&["private"]));
        let mut taken = vec![false; self.tables.sections.items.len()];
        for (cause, labels, finding, actions) in causes {
            let count = self.counter(labels);
            let affected = self.affected(|section, of| {
                // Such an origin answers each request without cookies with a new one, so removing them gains nothing.
                let has_sessions = 4 * of.in_sessions > count_unshared(section);
                match () {
                    () if !of.is_same_content() => 0,
                    () if cause == "set-cookie" => count(section) + of.in_sessions,
                    // One rule for a section is enough.
                    () if actions.is_some() && (taken[section] || has_sessions) => 0,
                    () => count(section),
                }
            });
            let paste = actions.map_or_else(|| header.clone(), |actions| affected.rule(actions));
            if actions.is_some() {
                taken.iter_mut().zip(&affected.is_chosen).for_each(|(taken, is_chosen)| *taken |= is_chosen);
            }
            // A lifetime also ends the reasons that come from lacking one.
            let is_ended = |label: &str| match cause {
                "expiry" => false,
                "no-store" => label == cause,
                _ => label == cause || unshared.contains(&label),
            };
            let reasons = self.tables.reasons.items.iter().map(|reason| is_ended(&reason.label)).collect();
            let place = if actions.is_some() { "service" } else { "origin" };
            let mut check = format!(
                "These responses are the same for all visitors; their sizes are. They may be {seconds} s old, or are purged."
            );
            if cause != "expiry"
                && self.sections.iter().any(|&at| affected.is_chosen[at] && count_private(at) > 0)
            {
                check +=
                    " Others there are `private`: leave their paths or their visitors out of this change.";
            }
            let texts = [cause, place, &format!("{finding} {}.", affected.names()), &check];
            self.add(affected.requests, Fix::Store { sections: affected.is_chosen, reasons }, texts, paste);
        }
    }

    fn variants(&mut self) {
        let is_by_agent = |of: &OfSection| of.has_many_variants && of.varies_by_agent();
        let count = self.counter(&["vary-miss"]);
        let by_agent = self.affected(|section, of| if is_by_agent(of) { count(section) } else { 0 });
        let is_needless = |of: &OfSection| of.has_many_variants && !is_by_agent(of) && of.is_same_content();
        let by_other = self.affected(|section, of| if is_needless(of) { count(section) } else { 0 });
        let by_key = self.affected(|_, of| if of.split.is_same_content() { of.split.equal } else { 0 });
        let finding = format!("Each new user agent misses because of `Vary` in {}.", by_agent.names());
        let check = "`Vary` names `User-Agent`, and only phones, tablets and desktops differ.";
        let fix = Fix::MergeVariants { sections: by_agent.is_chosen, by_device: true };
        self.add(
            by_agent.requests,
            fix,
            ["vary", "service", &finding, check],
            "device_classes = true    # beside `hosts`, above all rules\n".into(),
        );
        let finding = format!(
            "`Vary` names a field such as `Cookie`, and makes variants of one size in {}.",
            by_other.names()
        );
        let texts = ["vary", "origin", &finding, "No other request header changes the content."];
        let fix = Fix::MergeVariants { sections: by_other.is_chosen, by_device: false };
        self.add(by_other.requests, fix, texts, "Vary: Accept-Encoding\n".into());
        let finding = format!("Cookies or headers in the key make copies of one size in {}.", by_key.names());
        let texts =
            ["key", "service", &finding, "They change no response of the service, and no rule has a `key`."];
        let paste =
            "[services.key]    # in the place of its present keys\ncookies = []\nheaders = []\n".into();
        self.add(by_key.requests, Fix::MergeKeys(by_key.is_chosen), texts, paste);
    }

    /// Names the frequent causes in sections whose responses may be personal.
    fn doubts(&self) -> impl Iterator<Item = String> {
        ["no-store", "set-cookie", "cookie", "vary-miss"].into_iter().chain(UNSTORED).filter_map(|label| {
            let count = self.counter(&[label]);
            let has_advice = |of: &OfSection| of.is_same_content() || (label == "vary-miss" && of.varies_by_agent());
            let affected = self.affected(|section, of| if has_advice(of) { 0 } else { count(section) });
            let percent = 100.0 * affected.requests as f64 / self.tables.requests as f64;
            (percent >= 1.0).then(|| {
                format!(
                    "{percent:.1} % of the requests miss with `{label}` in {}. No change is proposed, because their sizes do not \
                     show that all visitors get the same.",
                    affected.names()
                )
            })
        })
    }

    /// Counts the requests of a section that have one of these reasons.
    fn counter(&self, labels: &[&str]) -> impl Fn(usize) -> u64 + use<'a> {
        let reasons = self.tables.reasons.items.iter().enumerate();
        let reasons: Vec<_> =
            reasons.filter(|(_, one)| labels.contains(&&*one.label)).map(|(at, _)| at).collect();
        let evidence = self.evidence;
        move |section| reasons.iter().map(|at| evidence.count(section, *at)).sum()
    }

    fn affected(&self, count: impl Fn(usize, &OfSection) -> u64) -> Affected<'a> {
        let counted =
            self.sections.iter().map(|&section| (count(section, &self.evidence.sections[section]), section));
        let mut ranked: Vec<_> = counted.filter(|(count, _)| *count > self.tables.requests / 2000).collect();
        ranked.sort_by_key(|(count, _)| std::cmp::Reverse(*count));
        ranked.truncate(NAMED_MAX);
        let items = &self.tables.sections.items;
        let mut is_chosen = vec![false; items.len()];
        ranked.iter().for_each(|(_, section)| is_chosen[*section] = true);
        let sections = ranked.iter().map(|(_, section)| &items[*section]).collect();
        Affected { requests: ranked.iter().map(|(count, _)| count).sum(), is_chosen, sections }
    }

    fn add(&mut self, requests: u64, fix: Fix, texts: [&str; 4], paste: String) {
        let [cause, place, finding, check] = texts.map(str::to_owned);
        let service = (!self.service.is_empty()).then(|| self.service.to_owned());
        self.found.push((
            requests,
            fix,
            Change { cause, service, gain_points: 0.0, finding, check, place, paste },
        ));
    }
}

impl Affected<'_> {
    fn names(&self) -> String {
        let names = self.sections.iter().map(|section| section.name()).collect::<Vec<_>>().join(", ");
        match &self.personal().list()[..] {
            [] => names,
            words => format!("{names} (but not paths with `{}`)", words.join("`, `")),
        }
    }

    fn rule(&self, actions: &str) -> String {
        let paths = self.sections.iter().map(|section| section.condition()).collect::<Vec<_>>().join(" or ");
        let mut when = if self.sections.len() > 1 { format!("({paths})") } else { paths };
        // A form that is posted there needs its cookies.
        if actions.contains("keep_cookies") {
            when += " and http.request.method in {\"GET\" \"HEAD\"}";
        }
        let is_wide = |section: &&Section| matches!(section.shape, Shape::Children | Shape::Titles);
        if self.personal().0 != 0 || self.sections.iter().any(is_wide) {
            when += &format!(" and {}", Words::exclusion());
        }
        format!("[[services.rules]]\nwhen = '{when}'\n{actions}")
    }

    fn personal(&self) -> Words {
        Words(self.sections.iter().fold(0, |all, section| all | section.personal.0))
    }
}

/// Whether a text needs no escapes in TOML or in an expression, and is no wildcard.
fn is_plain(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-_.~".contains(&byte))
}
