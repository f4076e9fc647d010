//! Writes the service of each site, and its verdict.

use std::{collections::BTreeSet, fmt::Write};

use starling_rules::language::quote;

use super::{
    Importer,
    directives::{caveat, is_among},
    listeners::{Choice, Reach, is_local},
    locations::{Kind, Location},
    patterns::literal_start,
    plan::{Keys, Plan, Rule, Target, list, string},
    report::Outcome,
    syntax::Directive,
    values::{Test, Value},
    variables::{PATH, host_pattern},
};

/// The raw paths that nginx refuses, or in which it finds other segments than rules do.
const AMBIGUOUS: &str = r"(?i)\\|%5c|%0[0a]|%(.?$|[^0-9a-f]|.[^0-9a-f])|(/|%2f)(\.|%2e){1,2};|(^((/|%2f)(\.|%2e))*|(/|%2f)(/|%2f|(\.|%2e){2}).*)(/|%2f)(\.|%2e){2}(/|%2f|$)|(/|%2f){2}(\.|%2e){2}(/|%2f|$)";
/// Doubled slashes are merged after so many prefixes.
const FOLDERS_MAX: usize = 64;
/// A verdict names so many lines of each kind.
const CAUSES_MAX: usize = 8;
const REAL_ADDRESS: &str = "nginx sees the node's address: give it `set_real_ip_from NODE; real_ip_header X-Forwarded-For;`, \
    or an origin's X-Accel-Redirect to a location that is not internal passes its rules on addresses";

pub(super) struct Service {
    pub text: String,
    pub verdict: Vec<String>,
    /// It refuses requests because they are not translated.
    pub is_closed: bool,
}

/// The lines for which requests do not take the usual way.
#[derive(Default)]
struct Findings {
    closed: Vec<String>,
    passed: Vec<String>,
    guarded: Vec<String>,
}

impl<'a> Importer<'a> {
    pub(super) fn services(&self) -> Vec<Service> {
        let mut names = BTreeSet::new();
        let size = self.http.descendants().len();
        let service = |(choices, hosts): ([Choice<'a>; 2], Vec<String>)| {
            let host = hosts
                .iter()
                .find(|host| *host != "*")
                .map_or("default", |host| host.trim_start_matches("*."));
            let host = &host[..host.len().min(56)];
            let numbered = (2..).map(|number| format!("{host}-{number}"));
            let name = [host.to_owned()]
                .into_iter()
                .chain(numbered)
                .find(|name| names.insert(name.clone()))
                .unwrap_or_default();
            self.service(&name, &hosts, &choices, size)
        };
        self.listeners.sites().into_iter().map(service).collect()
    }

    /// The verdicts of the servers that no service has.
    pub(super) fn left_out(&self) -> Vec<String> {
        let sites = self.listeners.sites();
        let mut lines = Vec::new();
        let used: BTreeSet<_> = sites.keys().flatten().flatten().map(|(server, _)| *server).collect();
        for (_, server) in self.listeners.servers.iter().enumerate().filter(|(at, _)| !used.contains(at)) {
            let why =
                "it has another listener, or other servers have its hosts; --listen chooses the listeners";
            lines.push(format!("server at {}: left out ({why})", server.place()));
        }
        if sites.values().flatten().all(|host| host != "*") {
            lines.push("other hosts: they get 421, since the file names no default_server".to_owned());
        }
        lines
    }

    fn service(
        &self,
        name: &str,
        hosts: &[String],
        [plain, secure]: &[Choice<'a>; 2],
        size: usize,
    ) -> Service {
        let servers: Vec<_> = plain.iter().chain(secure).map(|(at, _)| self.listeners.servers[*at]).collect();
        let is_tls = Test::of("ssl");
        let mut notes = Vec::new();
        let plan = match (plain.is_empty(), secure.is_empty()) {
            (false, false) if plain != secure => Plan::choice(vec![
                (is_tls.clone().not(), self.site(plain, Test::Is(false), size)),
                (is_tls, self.site(secure, Test::Is(true), size)),
            ]),
            (true, _) => {
                notes.push("HTTP is redirected to HTTPS, since nginx has no listener for it".to_owned());
                let redirect = Plan::last(
                    servers[0],
                    vec![("redirect", string("https://{host}{uri}"))],
                    Target::Nowhere,
                );
                Plan::choice(vec![
                    (is_tls.not(), redirect),
                    (Test::Is(true), self.site(secure, Test::Is(true), size)),
                ])
            }
            _ => self.site(plain, is_tls, size),
        };
        let plan = self.preface(plan, &servers);
        let mut findings = Findings::default();
        let mut rules = Vec::new();
        plan.rules.into_iter().for_each(|rule| self.resolve(rule, &mut findings, &mut rules));
        // A service without a source is valid only if some rule does more than forbid.
        if rules.iter().all(|rule| matches!(rule.target, Target::Nowhere)) {
            rules.extend(Plan::last(servers[0], vec![("respond", "404".to_owned())], Target::Nowhere).rules);
        }
        let mut text = self.write(name, hosts, &rules, &servers);
        if let Err(error) = (self.check_draft)("its rules", &text) {
            let error = error.to_string();
            findings = Findings {
                closed: vec![error[..error.floor_char_boundary(400)].replace(char::is_control, " ")],
                ..Findings::default()
            };
            rules = Plan::last(servers[0], vec![("respond", "503".to_owned())], Target::Nowhere).rules;
            text = self.write(name, hosts, &rules, &servers);
        }

        let has_files = rules.iter().any(|rule| matches!(rule.target, Target::Bucket));
        let is_served = |rule: &Rule<'_>| {
            !matches!(rule.target, Target::Nowhere)
                || rule.keys.iter().any(|(key, _)| matches!(*key, "redirect" | "body"))
        };
        let summary = match findings {
            _ if !findings.closed.is_empty() && rules.iter().any(is_served) => "partly closed",
            _ if !findings.closed.is_empty() => "closed",
            _ if has_files => "works once `starling push` has filled its bucket",
            _ if !findings.passed.is_empty() => "works with the old nginx behind it",
            _ => "works",
        };
        let mut verdict = vec![format!("site {name} ({}): {summary}", hosts.join(" "))];
        notes.extend((!findings.passed.is_empty()).then(|| REAL_ADDRESS.to_owned()));
        notes
            .extend((self.listeners.reach != Reach::Everybody).then(|| {
                "only local clients get in, as at nginx's listener; --listen admits all".to_owned()
            }));
        let lines = servers.iter().flat_map(|server| server.descendants()).chain(&self.http.block);
        notes.extend(lines.filter_map(caveat).map(str::to_owned).collect::<BTreeSet<_>>());
        let kinds = [
            ("503 for", findings.closed),
            ("403 for clients that a rule on addresses may exclude behind", findings.guarded),
            ("nginx serves", findings.passed),
        ];
        for (words, mut causes) in kinds {
            let mut seen = BTreeSet::new();
            causes.retain(|cause| seen.insert(cause.clone()));
            verdict.extend(causes.iter().take(CAUSES_MAX).map(|cause| format!("  {words} {cause}")));
            verdict.extend(
                (causes.len() > CAUSES_MAX)
                    .then(|| format!("  {words} {} more lines", causes.len() - CAUSES_MAX)),
            );
        }
        verdict.extend(notes.iter().map(|note| format!("  {note}")));
        Service { text, verdict, is_closed: summary.ends_with("closed") }
    }

    /// The rules of the servers that a host may have.
    fn site(&self, choice: &Choice<'a>, is_tls: Test, size: usize) -> Plan<'a> {
        let mut cases = Vec::new();
        for (at, name) in choice {
            let server = self.listeners.servers[*at];
            let host = Value::field("http.host");
            let (test, groups) =
                name.map_or((Test::Is(true), Vec::new()), |name| match name.strip_prefix('~') {
                    Some(pattern) => {
                        self.matches(&host, pattern, pattern.contains(|c: char| c.is_ascii_uppercase()))
                    }
                    None => (
                        self.matches(&host, &format!("^{}$", host_pattern(name).unwrap_or_default()), true).0,
                        Vec::new(),
                    ),
                });
            server
                .all("listen")
                .chain(server.all("server_name"))
                .for_each(|line| self.report.translated(line));
            if let Test::Unknown(doubt) = test {
                let exposed =
                    Test::any(choice.iter().map(|(at, _)| self.exposed_in(self.listeners.servers[*at])));
                let line = server.one("server_name").unwrap_or(server);
                self.report.note(line, Outcome::Unsupported, &doubt.why);
                cases.push((Test::Is(true), Plan::gap(line, doubt, exposed)));
                break;
            }
            if test != Test::Is(false) {
                cases.push((test, self.server(server, is_tls.clone(), groups, size)));
            }
        }
        Plan::choice(cases)
    }

    /// Puts the rules for the whole site first.
    fn preface(&self, mut plan: Plan<'a>, servers: &[&'a Directive]) -> Plan<'a> {
        let source = servers[0];
        let respond = |status: u16| vec![("respond", status.to_string())];
        let unstored = self.unstored.take();
        let reads_cookies = self.reads_cookies.take();
        if plan.rules.iter().any(|rule| !matches!(rule.target, Target::Nowhere)) {
            let doubled = quote(&format!("^({})//", folders(servers).join("|")));
            let merged =
                "regex_replace(regex_replace(http.request.uri.path, \"//+\", \"/\"), \"//+\", \"/\")";
            let is_ambiguous = format!(
                "(raw.http.request.uri.path matches {} or {PATH} matches {doubled})",
                quote(AMBIGUOUS)
            );
            plan = plan
                .after(
                    source,
                    Test::Is(reads_cookies).and(Test::of("len(http.request.headers[\"cookie\"]) gt 1")),
                    respond(400),
                )
                .after(source, Test::of("http.request.method eq \"TRACE\""), respond(405))
                .after(source, Test::of(is_ambiguous), respond(400))
                .after(
                    source,
                    Test::of(format!("http.request.uri.path matches {doubled}")),
                    vec![("rewrite", string(merged)), ("every_name", "false".to_owned())],
                );
        }
        let has = |name: &str| Test::of(format!("has_key(http.response.headers, \"{name}\")"));
        let is_proxied = plan.rules.iter().any(|rule| matches!(rule.target, Target::Origins(_)));
        let is_unstored =
            Test::any([has("x-accel-expires"), has("cdn-cache-control")].into_iter().chain(unstored));
        let is_cached = is_cached(&plan.rules);
        plan.after(source, Test::Is(is_cached).and(is_unstored), vec![("store", "false".to_owned())])
            .after(source, Test::Is(is_proxied).and(has("x-accel-redirect")), respond(502))
            .after(source, self.listeners.outsiders(), respond(403))
    }

    /// Turns a gap into rules that pass its requests to the old nginx, or refuse them.
    fn resolve(&self, rule: Rule<'a>, findings: &mut Findings, rules: &mut Vec<Rule<'a>>) {
        let Target::Gap { doubt, exposed } = &rule.target else { return rules.push(rule) };
        let cause = format!(
            "{}: {} ({})",
            rule.source.place(),
            rule.source,
            doubt.why.replace(char::is_control, " ")
        );
        let derived = |tests: &[&Test], keys: Keys, target| {
            let added = tests
                .iter()
                .map(|test| test.text().to_owned())
                .filter(|text| !text.is_empty() && !rule.conditions.contains(text));
            let keys = keys.into_iter().chain([("last", "true".to_owned())]).collect();
            Rule {
                source: rule.source,
                conditions: added.chain(rule.conditions.iter().cloned()).collect(),
                keys,
                target,
            }
        };
        let refusal = |tests: &[&Test], status: u16| {
            derived(tests, vec![("respond", status.to_string())], Target::Nowhere)
        };
        let is_tls = Test::of("ssl");
        let [plain, secure] = &self.listeners.fallbacks;
        let mut schemes = vec![(is_tls.clone().not(), plain, "http"), (is_tls, secure, "https")];
        match self.listeners.taken.each_ref().map(Option::is_some) {
            [_, false] => schemes = vec![(Test::Is(true), plain, "http")],
            [false, _] => schemes = vec![(Test::Is(true), secure, "https")],
            _ if !self.listeners.has_fallback() => schemes = vec![(Test::Is(true), plain, "http")],
            _ => schemes
                .retain(|(test, ..)| !rule.conditions.iter().any(|known| known == test.clone().not().text())),
        }
        for (scheme, url, name) in &schemes {
            match url {
                Some(url) if *exposed != Test::Is(true) => {
                    if *exposed != Test::Is(false) {
                        findings.guarded.push(cause.clone());
                        rules.push(refusal(&[exposed, scheme], 403));
                    }
                    // nginx has its own timeouts.
                    let mut pool = vec![
                        ("origins", list([string(url)])),
                        ("origin.head_timeout", string("1h")),
                        ("origin.body_idle_timeout", string("1h")),
                    ];
                    pool.extend(
                        (*name == "https" && is_local(url))
                            .then(|| ("origin.tls_verify", "false".to_owned())),
                    );
                    findings.passed.push(cause.clone());
                    rules.push(derived(
                        &[scheme],
                        vec![("bypass", "true".to_owned())],
                        Target::Origins(pool),
                    ));
                }
                _ => {
                    findings.closed.push(if *exposed == Test::Is(true) {
                        format!("{cause}; nginx cannot take over, since it might judge by the node's address")
                    } else {
                        format!("{cause}; --fallback {name}://… passes it to nginx")
                    });
                    rules.push(refusal(&[scheme], 503));
                }
            }
        }
    }

    fn write(&self, name: &str, hosts: &[String], rules: &[Rule<'a>], servers: &[&Directive]) -> String {
        let keys = |keys: &[(&str, String)]| {
            keys.iter().map(|(key, value)| format!("{key} = {value}\n")).collect::<String>()
        };
        let mut text = format!(
            "[[services]]\nname = {}\nhosts = {}\n",
            string(name),
            list(hosts.iter().map(|host| string(host)))
        );
        let pool_of = |rule: &Rule<'a>| {
            if let Target::Origins(pool) = &rule.target { keys(pool) } else { String::new() }
        };
        let last_pool = rules.iter().rev().map(pool_of).find(|pool| !pool.is_empty());
        // A location with files must not reach an origin that nginx keeps it from.
        let has_files = rules.iter().any(|rule| matches!(rule.target, Target::Bucket));
        let shared =
            if has_files { "bucket = {}\n".to_owned() } else { last_pool.clone().unwrap_or_default() };
        text += &shared;
        if last_pool.is_some() {
            let hidden = ["expires", "redirect", "limit-rate", "buffering", "charset"]
                .map(|name| format!("{{ remove = \"x-accel-{name}\" }}"));
            text += &keys(&[
                ("esi", "false".to_owned()),
                ("policy.read_surrogate_control", "false".to_owned()),
                ("response_headers", list(hidden)),
            ]);
        }
        if is_cached(rules) {
            text += "policy.heuristic_percent = 0\npolicy.store_set_cookie = \"never\"\n";
            let mut lines = servers.iter().flat_map(|server| server.descendants()).chain(&self.http.block);
            if !lines.any(|one| one.is("proxy_cache_use_stale") && one.has("error")) {
                text += "policy.stale_when_disconnected = 0\n";
            }
        }
        for rule in rules {
            let when = rule.conditions.iter().rev().map(String::as_str).collect::<Vec<_>>().join(" and ");
            let when = if when.is_empty() { when } else { keys(&[("when", string(&when))]) };
            let source = rule.source;
            let pool = Some(pool_of(rule)).filter(|pool| *pool != shared).unwrap_or_default();
            write!(
                text,
                "\n# {}: {source}\n[[services.rules]]\n{when}{pool}{}",
                source.place(),
                keys(&rule.keys)
            )
            .expect("a string takes all");
        }
        text
    }
}

fn is_cached(rules: &[Rule<'_>]) -> bool {
    rules.iter().any(|rule| {
        matches!(rule.target, Target::Origins(_)) && rule.keys.iter().all(|(key, _)| *key != "bypass")
    })
}

/// The patterns of the paths after which a second slash would hide a location or a rewrite.
fn folders(servers: &[&Directive]) -> Vec<String> {
    let mut all = BTreeSet::from([(0, "")]);
    for one in servers
        .iter()
        .flat_map(|server| server.descendants())
        .filter(|one| is_among(&one.name, "location rewrite"))
    {
        let (text, is_pattern) = match Location::of(one) {
            Location { kind, text, .. } if one.is("location") => (text, kind == Kind::Pattern),
            _ => (one.argument(0), true),
        };
        let start = if is_pattern { literal_start(text) } else { text };
        all.extend(start.match_indices('/').map(|(at, _)| (at, &start[..at])));
    }
    all.into_iter().take(FOLDERS_MAX).map(|(_, folder)| regex::escape(folder)).collect()
}
