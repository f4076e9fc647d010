//! Which server answers for which host, and the order in which its locations are tried.
//!
//! Each location ends with a rule that has `last`, so the order of the rules is nginx's order of choice: the exact path, a
//! prefix with `^~` unless a longer one matches, the patterns as they are written, and then the longest prefix.

use std::{cmp::Reverse, collections::BTreeMap, fmt::Write};

use starling_proto::settings::formats::is_dns_name;
use starling_rules::language::quote;

use super::{
    Importer, Place, Rule, Rules, all_of, list,
    report::Outcome,
    string,
    syntax::Directive,
    values::{PATH, Part, Scope, Value},
};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Exact,
    Preferred,
    Pattern,
    Prefix,
}

struct Location<'a> {
    directive: &'a Directive,
    kind: Kind,
    text: &'a str,
}

impl<'a> Importer<'a> {
    /// One service for each set of hosts that have the same servers for HTTP and for HTTPS.
    pub(super) fn services(&mut self) -> Vec<String> {
        let mut servers: Vec<_> = self.http.iter().copied().filter(|one| one.is("server")).collect();
        // A server on another port may be an internal one.
        servers.sort_by_key(|server| !listens(server).any(|listen| matches!(port(listen), "80" | "443")));
        let mut by_host: BTreeMap<String, [Option<usize>; 2]> = BTreeMap::new();
        for (index, server) in servers.iter().enumerate() {
            let is_tls =
                |listen: &Directive| listen.has("ssl") || listen.has("quic") || port(listen) == "443";
            let schemes = [
                listens(server).next().is_none() || !listens(server).all(is_tls),
                listens(server).any(is_tls),
            ];
            let mut is_used = false;
            for host in self.hosts(server) {
                for (slot, _) in
                    by_host.entry(host).or_default().iter_mut().zip(schemes).filter(|(_, has)| *has)
                {
                    is_used |= *slot.get_or_insert(index) == index;
                }
            }
            match is_used {
                true => self.report.translated(server),
                false => self.report.note(
                    server,
                    Outcome::Dropped,
                    "another server has its hosts, and ports choose no service",
                ),
            }
        }
        let mut groups: BTreeMap<_, Vec<String>> = BTreeMap::new();
        by_host.into_iter().for_each(|(host, servers)| groups.entry(servers).or_default().push(host));
        let mut names = Vec::new();
        let service = |(indexes, hosts): ([Option<usize>; 2], Vec<String>)| {
            let mut rules = Rules::default();
            match indexes {
                [Some(plain), Some(secure)] if plain != secure => {
                    self.server(servers[plain], Some("not ssl"), &mut rules);
                    self.server(servers[secure], Some("ssl"), &mut rules);
                }
                [plain, secure] => self.server(servers[plain.or(secure)?], None, &mut rules),
            }
            let host = hosts
                .iter()
                .find(|host| *host != "*")
                .map_or("default", |host| host.trim_start_matches("*."));
            let name = host[..host.len().min(56)].to_owned();
            let taken = names.iter().filter(|known| **known == name).count();
            names.push(name.clone());
            Some(write(&if taken == 0 { name } else { format!("{name}-{}", taken + 1) }, &hosts, rules))
        };
        groups.into_iter().filter_map(service).collect()
    }

    fn hosts(&self, server: &Directive) -> Vec<String> {
        let mut hosts = Vec::new();
        let named = || server.block.iter().filter(|one| one.is("server_name"));
        for directive in named() {
            for name in directive.arguments.iter().map(|name| name.to_ascii_lowercase()) {
                let found = match name.strip_prefix('.') {
                    _ if matches!(&*name, "_" | "") => Ok(vec!["*".to_owned()]),
                    Some(domain) if is_dns_name(domain) => Ok(vec![domain.to_owned(), format!("*.{domain}")]),
                    _ if is_dns_name(name.trim_start_matches("*.")) => Ok(vec![name]),
                    _ => Err(format!("{name} is left out: a host is `example.org` or `*.example.org`")),
                };
                hosts.extend(self.report.attempt(directive, found).into_iter().flatten());
            }
        }
        for listen in listens(server) {
            let is_local = ["127.", "localhost", "[::1]", "unix:"]
                .iter()
                .any(|start| listen.argument(0).starts_with(start));
            let remark = if is_local {
                "the service answers at all of the node's listeners, not only locally"
            } else {
                "see [node]"
            };
            self.report.note(listen, Outcome::Unnecessary, remark);
        }
        let is_default = named().next().is_none()
            || listens(server).any(|one| one.has("default_server") || one.has("default"));
        hosts.extend(is_default.then(|| "*".to_owned()));
        hosts
    }

    fn server(&self, server: &'a Directive, scheme: Option<&str>, rules: &mut Rules) {
        let mut scope = Scope::default();
        let name = server.block.iter().find(|one| one.is("server_name")).map_or("", |one| one.argument(0));
        scope.0.insert(
            "server_name".to_owned(),
            Ok(Value::of(Part::Text(name.trim_start_matches('.').to_owned()))),
        );
        let outer = Place {
            levels: vec![self.http.clone()],
            conditions: Vec::new(),
            scope,
            opener: server,
            prefix: None,
        };
        let (mut place, mut own) = (outer.inside(server, scheme.map(str::to_owned)), Rules::default());
        let has_ended = self.script(&mut place, &[], &mut own).has_ended;
        own.early.append(&mut own.late);
        if has_ended {
            let locations = server.block.iter().filter(|one| one.is("location"));
            locations.for_each(|location| {
                self.report.note(location, Outcome::Unnecessary, "the server returns before it")
            });
        } else if !self.locations(&place, &mut Vec::new(), &mut own) {
            self.serve(&place, None, &mut own);
        }
        // Each location has been given the access rules that it inherits.
        let of_access = [
            "allow",
            "deny",
            "satisfy",
            "auth_basic",
            "auth_basic_user_file",
            "auth_request",
            "auth_request_set",
        ];
        for directive in place.levels.iter().flatten().filter(|one| of_access.contains(&&*one.name)) {
            self.report.note(directive, Outcome::Unnecessary, "no location inherits it");
        }
        rules.has_files |= own.has_files;
        rules.late.extend(own.early.into_iter().chain(own.late));
    }

    /// Translates the locations of a block. `earlier` gathers the conditions of all that were tried so far. Returns whether
    /// one of them takes all requests.
    fn locations(&self, outer: &Place<'a>, earlier: &mut Vec<String>, rules: &mut Rules) -> bool {
        let mut all: Vec<_> = outer.opener.block.iter().filter_map(Location::of).collect();
        all.sort_by_key(|one| {
            (one.kind, Reverse(if one.kind == Kind::Pattern { 0 } else { one.text.len() }))
        });
        // nginx redirects `/a` to `/a/` if the latter is passed on.
        for one in all.iter().filter(|one| {
            one.kind != Kind::Pattern && one.directive.block.iter().any(|line| line.is("proxy_pass"))
        }) {
            let bare = one
                .text
                .strip_suffix('/')
                .filter(|bare| !bare.is_empty() && all.iter().all(|other| other.text != *bare));
            if let Some(bare) = bare {
                let mut place = outer.inside(one.directive, [format!("{PATH} eq {}", quote(bare))]);
                place.prefix = None;
                rules.late.extend(self.redirect(&place, 301, "$uri/$is_args$args").ok());
            }
        }
        for one in &all {
            let mut scope = outer.scope.clone();
            let starts = |text| format!("starts_with({PATH}, {})", quote(text));
            let conditions = match one.kind {
                Kind::Exact => Ok(vec![format!("{PATH} eq {}", quote(one.text))]),
                Kind::Pattern => {
                    let path = Value::of(Part::Decoded(PATH.to_owned()));
                    scope
                        .matches(&path, one.text, one.directive.argument(0).starts_with("~*"))
                        .map(|condition| vec![condition])
                }
                Kind::Prefix | Kind::Preferred => {
                    let is_longer = |other: &&Location<'_>| {
                        (one.kind, other.kind) == (Kind::Preferred, Kind::Prefix)
                            && other.text.starts_with(one.text)
                    };
                    let longer =
                        all.iter().filter(is_longer).map(|other| format!("not {}", starts(other.text)));
                    Ok((one.text != "/").then(|| starts(one.text)).into_iter().chain(longer).collect())
                }
            };
            let Some(conditions) = self.report.attempt(one.directive, conditions) else { continue };
            let prefix = (one.kind != Kind::Pattern).then_some(one.text);
            let place = Place { scope, prefix, ..outer.inside(one.directive, conditions) };
            self.locations(&place, earlier, rules);
            let unless: Vec<_> = earlier.iter().map(|condition| format!("not ({condition})")).collect();
            earlier.push(all_of(&place.conditions));
            self.location(place, &unless, rules);
        }
        all.iter().any(|one| one.text == "/" && matches!(one.kind, Kind::Prefix | Kind::Preferred))
    }

    /// `unless` says that no other location is chosen.
    pub(super) fn location(&self, mut place: Place<'a>, unless: &[String], rules: &mut Rules) {
        if let Some(internal) = place.setting("internal") {
            self.report.note(
                internal,
                Outcome::Translated,
                "all requests get 404, also rewritten ones; X-Accel-Redirect is not followed",
            );
            rules.late.push(self.last(place.rule([("respond", "404".to_owned())]), &place, Vec::new()));
            return self.leave_out(place.opener, "the location is internal");
        }
        self.limit_body(&place, rules);
        let script = self.script(&mut place, unless, rules);
        // The last `if` that holds decides, unless a `rewrite … break` comes first.
        let (rewritten, branches): (Vec<_>, Vec<_>) =
            script.variants.into_iter().partition(|(_, target)| target.is_some());
        for (variant, target) in rewritten.into_iter().chain(branches.into_iter().rev()) {
            self.serve(&variant, target, rules);
        }
        if !script.has_ended {
            self.serve(&place, None, rules);
        } else if script.has_returned {
            self.leave_out(place.opener, "the location returns before it");
        }
    }

    /// Reports the directives of a block that no request reaches.
    fn leave_out(&self, block: &Directive, why: &str) {
        block.block.iter().for_each(|directive| self.report.note(directive, Outcome::Unnecessary, why));
    }
}

impl<'a> Location<'a> {
    fn of(directive: &'a Directive) -> Option<Self> {
        let first = directive
            .arguments
            .first()
            .filter(|first| directive.is("location") && !first.starts_with('@'))?;
        let modifiers = [
            ("=", Kind::Exact),
            ("^~", Kind::Preferred),
            ("~*", Kind::Pattern),
            ("~", Kind::Pattern),
            ("", Kind::Prefix),
        ];
        let (rest, kind) =
            modifiers.into_iter().find_map(|(modifier, kind)| Some((first.strip_prefix(modifier)?, kind)))?;
        Some(Self { directive, kind, text: if rest.is_empty() { directive.argument(1) } else { rest } })
    }
}

/// The location that nginx chooses for a path, and what follows its prefix. `None` if it is one with a pattern.
pub(super) fn location_of<'a, 'p>(
    path: &'p str,
    among: impl Iterator<Item = &'a Directive>,
) -> Option<(&'a Directive, &'p str)> {
    let all: Vec<_> = among.filter_map(Location::of).collect();
    let fits = |one: &&Location<'_>| match one.kind {
        Kind::Exact => path == one.text,
        Kind::Prefix | Kind::Preferred => path.starts_with(one.text),
        Kind::Pattern => false,
    };
    let best = all.iter().filter(fits).max_by_key(|one| (one.text.len(), one.kind == Kind::Exact))?;
    let may_match = |one: &Location<'_>| {
        // What precedes a look-ahead matches more than the whole.
        let start = one
            .text
            .split_once("(?!")
            .filter(|(_, rest)| !rest.contains('|'))
            .map_or(one.text, |(start, _)| start);
        one.kind == Kind::Pattern
            && regex::Regex::new(&format!("(?i){start}")).map_or(true, |regex| regex.is_match(path))
    };
    (best.kind != Kind::Prefix || !all.iter().any(may_match))
        .then(|| (best.directive, &path[best.text.len()..]))
}

fn listens(server: &Directive) -> impl Iterator<Item = &Directive> {
    server.block.iter().filter(|one| one.is("listen"))
}

fn port(listen: &Directive) -> &str {
    listen.argument(0).rsplit(':').next().unwrap_or_default()
}

fn write(name: &str, hosts: &[String], rules: Rules) -> String {
    let mut text = format!(
        "[[services]]\nname = {}\nhosts = {}\n",
        string(name),
        list(hosts.iter().map(|host| string(host)))
    );
    // A location with files must not reach an origin that nginx keeps it from.
    let pool =
        rules.late.iter().rev().map(|rule| &rule.pool).find(|pool| !pool.is_empty() && !rules.has_files);
    let keys = |keys: &[(&str, String)]| {
        keys.iter().map(|(key, value)| format!("{key} = {value}\n")).collect::<String>()
    };
    text += &pool.map_or_else(|| "bucket = {}\n".to_owned(), |pool| keys(pool));
    for Rule { comment, conditions, keys: own, pool: origins } in &rules.late {
        let when = if conditions.is_empty() {
            String::new()
        } else {
            keys(&[("when", string(&all_of(conditions)))])
        };
        let origins = if Some(origins) == pool { String::new() } else { keys(origins) };
        write!(text, "\n# {comment}\n[[services.rules]]\n{when}{origins}{}", keys(own))
            .expect("a string takes all");
    }
    text
}
