//! What spoils the hit ratio of a log, and the change for each cause.
//!
//! A log has no bodies. Responses count as the same content if they have the same size, and every change says what the
//! operator must still confirm.

use std::{collections::BTreeMap, io};

use super::{
    Map,
    log::{Class, Log, TRACKING, Tables, is_personal},
    scenario::Fix,
    spool::{Request, mix},
};
use crate::Change;

/// Each table of URLs has at most this many. The popular ones appear early.
const URLS_MAX: usize = 900_000;
/// The changes that are replayed, and the sections or parameters in one.
const CANDIDATES_MAX: usize = 10;
const NAMED_MAX: usize = 16;
/// The equal sizes that are needed as evidence.
const EQUAL_MIN: u64 = 10;
/// A new value of these parameters names new content, or grants access to it.
const SIGNIFICANT: &str = "v ver version rev hash id key sig signature token expires";

/// The comparisons of sizes.
#[derive(Clone, Copy, Default)]
struct Comparisons {
    equal: u64,
    different: u64,
}

#[derive(Clone, Copy)]
pub(super) struct FirstRequest {
    pub key: u64,
    bytes: Option<u32>,
}

#[derive(Clone, Default)]
struct OfSection {
    /// Between successive responses for one URL.
    repeats: Comparisons,
    /// Between responses for one URL under different keys.
    split: Comparisons,
    /// The hits and the variant misses of user agents that were new to a varying URL.
    new_agents: (u64, u64),
}

pub(super) struct Evidence {
    /// The first key of each URL without tracking parameters, and its last size.
    pub urls: Map<FirstRequest>,
    /// The paths that had a miss because of `Vary`.
    pub varying: Map<()>,
    sections: Vec<OfSection>,
    /// The requests by section and reason.
    counts: Map<u64>,
    /// Between responses whose URLs differ only in that parameter.
    parameters: Vec<Comparisons>,
}

impl Comparisons {
    fn add(&mut self, one: Option<u32>, other: Option<u32>) {
        if let Some((one, other)) = one.zip(other) {
            *(if one == other { &mut self.equal } else { &mut self.different }) += 1;
        }
    }

    /// Codings and updates change the size of the same content now and then.
    fn is_same_content(self) -> bool {
        self.equal >= EQUAL_MIN && self.equal >= 2 * self.different
    }
}

impl Evidence {
    pub fn gather(log: &Log) -> io::Result<Self> {
        let Tables { sections, parameters, reasons, .. } = &log.tables;
        let is_tracking: Vec<_> = parameters.items.iter().map(|one| TRACKING.contains(&&*one.name)).collect();
        let mut evidence = Self {
            urls: Map::default(),
            varying: Map::default(),
            sections: vec![OfSection::default(); sections.items.len()],
            counts: Map::default(),
            parameters: vec![Comparisons::default(); parameters.items.len()],
        };
        let (mut without, mut agents) = (Map::<(u64, Option<u32>)>::default(), Map::<()>::default());
        log.spool.for_each(|request| {
            let class = reasons.items[usize::from(request.reason)].class;
            if !matches!(class, Class::Hit | Class::Absent | Class::Unknown) {
                *evidence.counts.entry(cell(request.section as usize, request.reason.into())).or_default() +=
                    1;
            }
            let tracks = |name: u8| is_tracking[usize::from(name)];
            if !request.parameters.iter().any(|[name, ..]| tracks(*name)) {
                evidence.compare_url(request, class);
            }
            let url = request.url(tracks);
            for &[name, ..] in request.parameters.iter().filter(|[name, ..]| *name > 0 && !tracks(*name)) {
                let rest = mix(request.url(|other| other == name || tracks(other)), name.into());
                if let Some((_, bytes)) = without.get(&rest).filter(|(other, _)| *other != url) {
                    evidence.parameters[usize::from(name)].add(*bytes, request.bytes);
                }
                put(&mut without, rest, (url, request.bytes));
            }
            if class == Class::OtherVariant {
                put(&mut evidence.varying, request.path, ());
            }
            let is_new = |agents: &mut Map<()>| put(agents, mix(request.key, request.agent.into()), ());
            if evidence.varying.contains_key(&request.path) && is_new(&mut agents) {
                let (hits, misses) = &mut evidence.sections[request.section as usize].new_agents;
                *hits += u64::from(class == Class::Hit);
                *misses += u64::from(class == Class::OtherVariant);
            }
        })?;
        Ok(evidence)
    }

    fn compare_url(&mut self, request: &Request<'_>, class: Class) {
        let (url, section) = (request.url(|_| false), &mut self.sections[request.section as usize]);
        let Some(first) = self.urls.get_mut(&url) else {
            put(&mut self.urls, url, FirstRequest { key: request.key, bytes: request.bytes });
            return;
        };
        // A hit repeats a stored body, which says nothing about the origin.
        if class != Class::Hit {
            section.repeats.add(first.bytes, request.bytes);
        }
        if first.key != request.key && class == Class::Absent {
            section.split.add(first.bytes, request.bytes);
        }
        first.bytes = request.bytes.or(first.bytes);
    }
}

/// Inserts or replaces within the bound, and returns whether the key was added.
fn put<T>(map: &mut Map<T>, key: u64, value: T) -> bool {
    (map.len() < URLS_MAX || map.contains_key(&key)) && map.insert(key, value).is_none()
}

fn cell(section: usize, reason: usize) -> u64 {
    (section << 8 | reason) as u64
}

/// The changes that may help, without their gains.
pub(super) fn candidates(tables: &Tables, evidence: &Evidence, lifetime_s: u64) -> Vec<(Fix, Change)> {
    let mut services = BTreeMap::<&str, Vec<usize>>::new();
    for (number, section) in tables.sections.items.iter().enumerate() {
        let own = services.entry(&section.service).or_default();
        let is_shared = !section.has_personal_paths
            && !section.path.split(|c: char| !c.is_ascii_alphabetic()).any(is_personal);
        own.extend((section.path.starts_with('/') && is_plain(&section.path) && is_shared).then_some(number));
    }
    let mut all = Vec::new();
    for (service, sections) in services {
        let mut advisor = Advisor { tables, evidence, service, sections, lifetime_s, found: Vec::new() };
        advisor.queries();
        advisor.lifetimes();
        advisor.variants();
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
struct Affected {
    requests: u64,
    is_chosen: Vec<bool>,
    paths: Vec<String>,
}

impl Advisor<'_> {
    fn queries(&mut self) {
        let items = &self.tables.parameters.items;
        let is_idle = |number: &usize| {
            let name = &*items[*number].name;
            let is_significant = SIGNIFICANT.split(' ').any(|known| name.eq_ignore_ascii_case(known));
            let is_same =
                is_plain(name) && !is_significant && self.evidence.parameters[*number].is_same_content();
            items[*number].service == self.service && (is_same || TRACKING.contains(&name))
        };
        let mut numbers: Vec<_> = (1..items.len()).filter(is_idle).collect();
        numbers.sort_by_key(|number| std::cmp::Reverse(items[*number].requests));
        numbers.truncate(NAMED_MAX);
        let names: Vec<_> = numbers.iter().map(|number| &*items[*number].name).collect();
        let guessed: Vec<_> = names.iter().copied().filter(|name| !TRACKING.contains(name)).collect();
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
        const SAME: &str = "These responses are the same for all visitors; their sizes are.";
        const UNSTORED: [&str; 3] = ["freshness-unsaid", "no-use", "no-cache"];
        let seconds = self.lifetime_s;
        let (header, ttl) =
            (format!("CDN-Cache-Control: max-age={seconds}\n"), format!("ttl_ms = \"{seconds}s\"\n"));
        let always = format!("{ttl}ignore_no_cache = true\n");
        let causes: [(&str, &[&str], &str, Option<String>); 5] = [
            ("no-store", &["no-store"], "The origin sends `no-store`, which no rule overrides, for", None),
            (
                "set-cookie",
                &["set-cookie"],
                "The origin sets cookies without allowing shared caches, for",
                None,
            ),
            (
                "cookie",
                &["cookie"],
                "Cookies keep pages from the cache in",
                Some(format!("keep_cookies = []\n{always}")),
            ),
            ("lifetime", &UNSTORED, "Responses have no lifetime in", Some(always)),
            ("expiry", &["stale"], "Unchanged objects expire in", Some(ttl)),
        ];
        let mut taken = vec![false; self.tables.sections.items.len()];
        for (cause, labels, finding, actions) in causes {
            let count = self.counter(labels);
            let affected = self.affected(|section, of| {
                // One rule for a section is enough.
                let is_open = actions.is_none() || !taken[section];
                if is_open && of.repeats.is_same_content() { count(section) } else { 0 }
            });
            drop(count);
            let paste = actions.as_ref().map_or_else(|| header.clone(), |actions| affected.rule(actions));
            if actions.is_some() {
                taken.iter_mut().zip(&affected.is_chosen).for_each(|(taken, is_chosen)| *taken |= is_chosen);
            }
            // A lifetime also ends the reasons that come from lacking one.
            let is_ended =
                |label: &str| labels.contains(&label) || (cause != "expiry" && UNSTORED.contains(&label));
            let reasons = self.tables.reasons.items.iter().map(|reason| is_ended(&reason.label)).collect();
            let place = if actions.is_some() { "service" } else { "origin" };
            let check = format!("{SAME} They may be {seconds} s old, or are purged.");
            let texts = [cause, place, &format!("{finding} {}.", affected.paths.join(", ")), &check];
            self.add(affected.requests, Fix::Store { sections: affected.is_chosen, reasons }, texts, paste);
        }
    }

    fn variants(&mut self) {
        let is_by_agent = |of: &OfSection| of.new_agents.1 > 10 * of.new_agents.0;
        let count = self.counter(&["vary-miss"]);
        let by_agent = self.affected(|section, of| if is_by_agent(of) { count(section) } else { 0 });
        let is_needless = |of: &OfSection| !is_by_agent(of) && of.repeats.is_same_content();
        let by_other = self.affected(|section, of| if is_needless(of) { count(section) } else { 0 });
        let by_key = self.affected(|_, of| if of.split.is_same_content() { of.split.equal } else { 0 });
        drop(count);
        let finding =
            format!("Each new user agent misses because of `Vary` in {}.", by_agent.paths.join(", "));
        let check = "`Vary` names `User-Agent`, and only phones, tablets and desktops differ. The key goes above all rules.";
        let fix = Fix::MergeVariants { sections: by_agent.is_chosen, by_device: true };
        self.add(
            by_agent.requests,
            fix,
            ["vary", "service", &finding, check],
            "device_classes = true\n".into(),
        );
        let finding = format!("`Vary` makes variants of one size in {}.", by_other.paths.join(", "));
        let texts = ["vary", "origin", &finding, "No other request header changes the content."];
        let fix = Fix::MergeVariants { sections: by_other.is_chosen, by_device: false };
        self.add(by_other.requests, fix, texts, "Vary: Accept-Encoding\n".into());
        let finding =
            format!("Cookies or headers in the key make copies of one size in {}.", by_key.paths.join(", "));
        let texts =
            ["key", "service", &finding, "They change no response of the service, and no rule has a `key`."];
        let paste = "[services.key]\ncookies = []\nheaders = []\n".into();
        self.add(by_key.requests, Fix::MergeKeys(by_key.is_chosen), texts, paste);
    }

    /// Counts the requests of a section that have one of these reasons.
    fn counter(&self, labels: &[&str]) -> Box<dyn Fn(usize) -> u64 + '_> {
        let reasons = self.tables.reasons.items.iter().enumerate();
        let reasons: Vec<_> =
            reasons.filter(|(_, one)| labels.contains(&&*one.label)).map(|(at, _)| at).collect();
        Box::new(move |section| {
            reasons.iter().filter_map(|at| self.evidence.counts.get(&cell(section, *at))).sum()
        })
    }

    fn affected(&self, count: impl Fn(usize, &OfSection) -> u64) -> Affected {
        let counted =
            self.sections.iter().map(|&section| (count(section, &self.evidence.sections[section]), section));
        let mut ranked: Vec<_> = counted.filter(|(count, _)| *count > self.tables.requests / 2000).collect();
        ranked.sort_by_key(|(count, _)| std::cmp::Reverse(*count));
        ranked.truncate(NAMED_MAX);
        let items = &self.tables.sections.items;
        let mut is_chosen = vec![false; items.len()];
        ranked.iter().for_each(|(_, section)| is_chosen[*section] = true);
        let paths = ranked.iter().map(|(_, section)| items[*section].path.clone()).collect();
        Affected { requests: ranked.iter().map(|(count, _)| count).sum(), is_chosen, paths }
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

impl Affected {
    fn rule(&self, actions: &str) -> String {
        let condition = |path: &String| match path.len() > 1 && path.ends_with('/') {
            true => format!("starts_with(http.request.uri.path, \"{path}\")"),
            false => format!("http.request.uri.path eq \"{path}\""),
        };
        let conditions: Vec<_> = self.paths.iter().map(condition).collect();
        format!("[[services.rules]]\nwhen = '{}'\n{actions}", conditions.join(" or "))
    }
}

/// Whether a text needs no escapes in TOML or in an expression, and is no wildcard.
fn is_plain(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-_.~".contains(&byte))
}
