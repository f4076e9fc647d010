//! nginx's variables, with those of `map`, `geo` and `valid_referers`.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    net::IpAddr,
};

use ipnet::IpNet;
use starling_rules::language::quote;

use super::{
    Importer, State,
    patterns::{Groups, Pattern, group_names, unknown_groups},
    syntax::Directive,
    values::{Doubt, Test, Value, chunks, in_networks},
};

pub(super) const PATH: &str = "http.request.uri.path.decoded";
pub(super) const QUERY: &str = "raw.http.request.uri.query";
pub(super) const TARGET: &str = "raw.http.request.uri";
const DEPTH_MAX: usize = 8;
/// A table with more lines, or more bytes, gets rules for each of its values instead of one expression.
const SHORT_LINES_MAX: usize = 16;
const SHORT_BYTES_MAX: usize = 2 << 10;

const FIELDS: [(&str, &str); 9] = [
    ("host", "http.host"),
    ("http_host", "http.request.headers[\"host\"][0]"),
    ("remote_addr binary_remote_addr proxy_add_x_forwarded_for", "to_string(ip.src)"),
    ("request_method", "http.request.method"),
    ("server_port", "to_string(cf.edge.server_port)"),
    ("http_user_agent", "http.user_agent"),
    ("http_referer", "http.referer"),
    ("geoip_country_code geoip2_data_country_code", "ip.src.country"),
    ("status", "to_string(http.response.code)"),
];

/// What a configuration says about its variables, whatever the request.
#[derive(Default)]
pub(super) struct Definitions<'a> {
    tables: HashMap<String, Table<'a>>,
    /// `set` or the group of a pattern gives them a value. Until then they are empty.
    assigned: HashSet<String>,
    /// They are computed from the client's address.
    of_address: HashSet<String>,
    /// The variables that each one is computed from.
    inputs: HashMap<String, HashSet<String>>,
}

struct Table<'a> {
    block: &'a Directive,
    reads: HashSet<String>,
    is_long: bool,
    has_patterns: bool,
}

impl<'a> Definitions<'a> {
    pub fn of(http: &'a Directive) -> Self {
        let mut all = Self::default();
        let mut flows = Vec::new();
        for directive in http.descendants() {
            let reads = || directive.descendants().into_iter().flat_map(mentioned).collect::<HashSet<_>>();
            match &*directive.name {
                "map" | "geo" => {
                    let name = name_of(directive.arguments.last().map_or("", String::as_str));
                    let bytes = |line: &Directive| line.name.len() + line.argument(0).len();
                    let mut table = Table {
                        block: directive,
                        reads: reads(),
                        is_long: directive.block.len() > SHORT_LINES_MAX
                            || directive.block.iter().map(bytes).sum::<usize>() > SHORT_BYTES_MAX,
                        has_patterns: directive.names().any(|key| key.starts_with('~')),
                    };
                    table.reads.remove(&name);
                    all.of_address.extend(directive.is("geo").then(|| name.clone()));
                    flows.push((name.clone(), table.reads.clone()));
                    all.tables.insert(name, table);
                }
                "set" | "auth_request_set" => {
                    all.assigned.insert(name_of(directive.argument(0)));
                    flows.push((name_of(directive.argument(0)), reads()));
                }
                "if" => flows.extend(
                    directive
                        .all("set")
                        .map(|set| (name_of(set.argument(0)), mentioned(directive).collect())),
                ),
                _ => {}
            }
            all.assigned.extend(directive.arguments.iter().flat_map(|argument| group_names(argument)));
        }
        for (name, reads) in &flows {
            all.inputs.entry(name.clone()).or_default().extend(reads.iter().cloned());
        }
        while let Some(at) =
            flows.iter().position(|(_, reads)| reads.iter().any(|name| all.reads_address(name)))
        {
            all.of_address.insert(flows.swap_remove(at).0);
        }
        all
    }

    pub fn is_table(&self, name: &str) -> bool {
        self.tables.contains_key(name)
    }

    /// Whether a directive uses a decision about the client's address, and not just the address.
    pub fn is_decided_by_address(&self, directive: &Directive) -> bool {
        mentioned(directive).any(|name| self.of_address.contains(&name) || name.starts_with("geoip"))
    }

    pub fn mentions_address(&self, directive: &Directive) -> bool {
        mentioned(directive).any(|name| self.reads_address(&name))
    }

    /// Follows variables through `map` and `set`, back to those of nginx itself and those that depend on the address.
    pub fn inputs_of(&self, names: impl Iterator<Item = String>) -> BTreeSet<String> {
        let mut open: Vec<_> = names.collect();
        let mut all = BTreeSet::new();
        while let Some(name) = open.pop() {
            if all.insert(name.clone()) {
                open.extend(self.inputs.get(&name).into_iter().flatten().cloned());
            }
        }
        let is_computed =
            |name: &str| self.is_table(name) || self.assigned.contains(name) || name.parse::<u8>().is_ok();
        // The `$` at the end of a pattern has no name.
        all.retain(|name| !name.is_empty() && (!is_computed(name) || self.reads_address(name)));
        all
    }

    pub fn reads_address(&self, name: &str) -> bool {
        self.of_address.contains(name)
            || name.starts_with("geoip")
            || ["remote_addr", "forwarded_for", "proxy_protocol_addr"].iter().any(|end| name.ends_with(end))
    }

    /// A long table that the variable needs, and that has no value yet. The tables that it reads come first.
    pub fn long_table(&self, name: &str, state: &State<'_>, depth: usize) -> Option<&'a Directive> {
        if depth >= DEPTH_MAX || state.variables.contains_key(name) {
            return None;
        }
        let table = self.tables.get(name)?;
        let mut reads: Vec<_> = table.reads.iter().collect();
        reads.sort();
        reads
            .into_iter()
            .find_map(|name| self.long_table(name, state, depth + 1))
            .or(table.is_long.then_some(table.block))
    }
}

impl<'a> Importer<'a> {
    /// Reads text with variables in it.
    pub(super) fn value(&self, text: &str, state: &mut State<'a>) -> Value {
        let names: Vec<_> = pieces(text).filter_map(|(_, name)| name).collect();
        // nginx measures the text before it copies it, so a table changes the groups for all of it.
        for name in names.iter().filter(|name| self.definitions.is_table(name)) {
            self.variable(name, state);
        }
        let add = |all: Value, (plain, name): (&str, Option<String>)| {
            all.then(&Value::of(plain))
                .then(&name.map(|name| self.variable(&name, state)).unwrap_or_default())
        };
        pieces(text).fold(Value::default(), add).bounded()
    }

    /// The condition that a value matches a pattern, and the groups of such a match.
    pub(super) fn matches(&self, value: &Value, text: &str, ignores_case: bool) -> (Test, Groups) {
        let mut known = self.patterns.borrow_mut();
        match known.entry((text.to_owned(), ignores_case)).or_insert_with(|| Pattern::new(text, ignores_case))
        {
            Ok(pattern) => match pattern.matches(value) {
                Test::Is(false) => (Test::Is(false), Vec::new()),
                test => (test, pattern.groups(value)),
            },
            Err(why) => {
                let doubt = Doubt::from(&**why).of_address(value.reads_address());
                (Test::Unknown(doubt.clone()), unknown_groups(text, &doubt))
            }
        }
    }

    fn variable(&self, name: &str, state: &mut State<'a>) -> Value {
        if let Some(value) = state.variables.get(name) {
            return value.clone();
        }
        if let Some(Table { block, .. }) = self.definitions.tables.get(name) {
            let mut cases = self.cases(block, state);
            let otherwise = cases.pop().map(|(_, value)| value).unwrap_or_default();
            let value = Value::choice(cases, otherwise).bounded();
            state.remember(block, value.clone());
            return value;
        }
        // A missing header is empty text in nginx.
        let header = |side: &str, name: &str| {
            format!("concat(http.{side}.headers[{}][0], \"\")", quote(&name.replace('_', "-")))
        };
        let group = |subject: &str, pattern: &str| format!("regex_group({subject}, {}, 1)", quote(pattern));
        let tls =
            |yes: &str, no: &str| Value::choice([(state.is_tls.clone(), Value::of(yes))], Value::of(no));
        match (name, name.split_once('_').unwrap_or_default()) {
            _ if let Some((_, field)) =
                FIELDS.iter().find(|(names, _)| names.split(' ').any(|known| known == name)) =>
            {
                Value::field(field)
            }
            ("uri" | "document_uri", _) => state.uri.clone(),
            ("args" | "query_string", _) => state.query.clone(),
            ("is_args", _) => Value::choice([(state.query.equals(""), Value::default())], Value::of("?")),
            ("request_uri", _) => Value::starting(TARGET, "/"),
            ("scheme", _) => tls("https", "http"),
            ("https", _) => tls("on", ""),
            ("server_protocol", _) => {
                let version = Value::field("http.request.version");
                Value::choice(
                    [(version.starts_with("HTTP/1"), version.clone())],
                    version.then(&Value::of(".0")),
                )
            }
            ("remote_user", _) => {
                let encoded = group(&header("request", "authorization"), "(?i)^basic +(.*)");
                Value::field(&group(&format!("concat(decode_base64({encoded}), \"\")"), "^([^:]*):"))
            }
            // The node removes this header of a trusted proxy, once it has taken the address from it.
            ("http_x_forwarded_for", _) => {
                let sent = Value::field("http.x_forwarded_for");
                Value::choice([(sent.equals(""), self.variable("remote_addr", state))], sent)
            }
            ("upstream_cache_status", _) if !state.is_cached() => Value::default(),
            ("upstream_cache_status", _) => {
                let status = Value::field("http.response.cache_status");
                let words = [
                    ("hit", "HIT"),
                    ("stale", "STALE"),
                    ("revalidated", "REVALIDATED"),
                    ("pass", "BYPASS"),
                    ("answered", ""),
                ];
                Value::choice(
                    words.map(|(ours, theirs)| (status.equals(ours), Value::of(theirs))),
                    Value::of("MISS"),
                )
            }
            ("invalid_referer", _) => {
                let value = Value::choice([(self.is_valid_referer(state), Value::default())], Value::of("1"));
                state.variables.insert(name.to_owned(), value.clone());
                value
            }
            // The node accepts no early data, and asks for ranges by itself.
            ("ssl_early_data" | "slice_range", _) => Value::default(),
            _ if self.definitions.assigned.contains(name) || name.parse::<u8>().is_ok() => Value::default(),
            (_, ("http", name)) => Value::field(&header("request", name)),
            (_, ("cookie", name)) => {
                self.reads_cookies.set(true);
                Value::field(&group(
                    "http.cookie",
                    &format!("(?i)(?:^|[;,]) *{} *= *([^;]*)", regex::escape(name)),
                ))
            }
            (_, ("arg", name)) => {
                let (_, groups) =
                    self.matches(&state.query, &format!("(?:^|&){}=([^&]*)", regex::escape(name)), true);
                groups.into_iter().next().map(|(_, value)| value).unwrap_or_default()
            }
            _ if let Some(name) = name.strip_prefix("sent_http_").or(name.strip_prefix("upstream_http_")) => {
                Value::field(&header("response", name))
            }
            _ => Value::unknown(
                Doubt::from(format!("rules do not know `${name}`"))
                    .of_address(self.definitions.reads_address(name)),
            ),
        }
    }

    /// The values of a `map` or `geo`. The last one always holds.
    pub(super) fn cases(&self, table: &'a Directive, state: &mut State<'a>) -> Vec<(Test, Value)> {
        let name = name_of(table.arguments.last().map_or("", String::as_str));
        state.variables.insert(name.clone(), Value::unknown(format!("`${name}` depends on itself")));
        let cases = match table.all("include").find(|include| !include.is_resolved) {
            Some(include) => Err(format!("{} is missing", include.argument(0))),
            None if state.depth > DEPTH_MAX => Err("its tables are nested too deeply".to_owned()),
            None if table.one("volatile").is_some() && self.definitions.tables[&name].is_long => {
                Err("it is long and volatile".to_owned())
            }
            None if table.is("geo") => geo(table),
            None => {
                state.depth += 1;
                let cases = self.map(table, state);
                state.depth -= 1;
                cases
            }
        };
        state.variables.remove(&name);
        if self.definitions.tables.get(&name).is_some_and(|table| table.has_patterns) {
            state.forget_groups("the pattern of a `map` may have replaced this group");
        }
        self.report.translated(table);
        cases.unwrap_or_else(|why| {
            let doubt =
                Doubt::from(format!("`${name}`: {why}")).of_address(self.definitions.reads_address(&name));
            vec![(Test::Is(true), Value::unknown(doubt))]
        })
    }

    /// Exact keys go first, then wildcard hosts by their length, then patterns in order.
    fn map(&self, map: &'a Directive, state: &mut State<'a>) -> Result<Vec<(Test, Value)>, String> {
        let source = self.value(map.argument(0), state);
        let has_hosts = map.one("hostnames").is_some();
        let mut exact = BTreeMap::<_, Vec<_>>::new();
        let mut others = Vec::new();
        for line in
            map.block.iter().filter(|line| !line.is_resolved && !line.is("default") && !line.is("hostnames"))
        {
            let key = line.name.strip_prefix('\\').unwrap_or(&line.name).to_ascii_lowercase();
            let wildcard =
                if has_hosts { host_pattern(&key).map(|pattern| format!("^{pattern}$")) } else { None };
            match (line.name.strip_prefix('~'), wildcard) {
                _ if line.is("volatile") && line.arguments.is_empty() => {}
                _ if line.arguments.len() != 1 => {
                    return Err(format!("line {} is no key with a value", line.line));
                }
                (Some(pattern), _) => {
                    let bare = pattern.strip_prefix('*');
                    others.push(((2, 0), bare.unwrap_or(pattern).to_owned(), bare.is_some(), line));
                }
                (_, Some(pattern)) => {
                    let rank = (u8::from(key.ends_with('*')), usize::MAX - key.trim_start_matches('*').len());
                    others.push((rank, pattern, true, line));
                }
                _ => exact.entry(line.argument(0)).or_default().push(key),
            }
        }
        let mut cases = Vec::new();
        for (value, keys) in exact {
            for keys in chunks(&keys, String::len) {
                let written = keys.iter().map(|key| quote(key)).collect::<Vec<_>>().join(" ");
                let holds = |text: &str| keys.contains(&text.to_ascii_lowercase());
                let test = source.test(holds, |subject| format!("lower({subject}) in {{{written}}}"));
                cases.push((test, self.value(value, state)));
            }
        }
        others.sort_by_key(|(rank, ..)| *rank);
        let mut patterns = Vec::new();
        for (_, pattern, ignores_case, line) in others {
            let (mut test, groups) = self.matches(&source, &pattern, ignores_case);
            // nginx tries no pattern on an empty text.
            if self.matches(&Value::default(), &pattern, ignores_case).0 == Test::Is(true) {
                test = test.and(source.equals("").not());
            }
            let mut inner = state.clone();
            inner.capture(groups);
            patterns.push((test, self.value(line.argument(0), &mut inner)));
        }
        for run in patterns.chunk_by(|(_, one), (_, other)| one == other) {
            let joined = |run: &[(Test, Value)]| {
                (Test::any(run.iter().map(|(test, _)| test.clone())), run[0].1.clone())
            };
            cases.extend(chunks(run, |(test, _)| test.text().len()).into_iter().map(joined));
        }
        cases.push((
            Test::Is(true),
            self.value(map.one("default").map_or("", |line| line.argument(0)), state),
        ));
        Ok(cases)
    }

    fn is_valid_referer(&self, state: &State<'a>) -> Test {
        let lines = state.inherited("valid_referers");
        let referer = Value::field("http.referer");
        let matches = |pattern: &str| self.matches(&referer, pattern, true).0;
        let is_sent = Test::of("has_key(http.request.headers, \"referer\")");
        let is_url = "^(http://.{4}|https://.{4})";
        let by_name = |name: &str| match name.strip_prefix('~') {
            Some(pattern) => {
                let rest = Value::field("regex_replace(http.referer, \"(?i)^https?://\", \"\")");
                matches(is_url).and(self.matches(&rest, pattern, true).0)
            }
            None => {
                let (host, path) = name.split_at(name.find('/').unwrap_or(name.len()));
                let host = host_pattern(host).unwrap_or_else(|| regex::escape(host));
                let path = if path.is_empty() {
                    "(/|$)".to_owned()
                } else {
                    format!("(?-i:{})", regex::escape(path))
                };
                matches(&format!("^https?://{host}(:[^/]*)?{path}"))
            }
        };
        let test = |word: &String| match &**word {
            "none" => is_sent.clone().not(),
            "blocked" => is_sent.clone().and(matches(is_url).not()),
            "server_names" => Test::any(
                state.levels[1].all("server_name").flat_map(|line| &line.arguments).map(|name| by_name(name)),
            ),
            name => by_name(name),
        };
        lines.iter().for_each(|line| self.report.translated(line));
        Test::Is(lines.is_empty()).or(Test::any(lines.iter().flat_map(|line| &line.arguments).map(test)))
    }
}

impl State<'_> {
    /// nginx looks a variable up once for a request, unless its table is `volatile`.
    pub fn remember(&mut self, table: &Directive, value: Value) {
        if table.one("volatile").is_none() {
            self.bind(table, value);
        }
    }

    pub fn bind(&mut self, table: &Directive, value: Value) {
        self.variables.insert(name_of(table.arguments.last().map_or("", String::as_str)), value);
    }

    /// Each pattern replaces all numbered groups.
    pub fn capture(&mut self, groups: Groups) {
        self.variables.retain(|name, _| name.parse::<u8>().is_err());
        self.variables.extend(groups);
    }

    pub fn forget_groups(&mut self, why: &str) {
        self.capture(unknown_groups("", &Doubt::from(why)));
    }
}

/// The longest prefix counts.
fn geo(geo: &Directive) -> Result<Vec<(Test, Value)>, String> {
    if geo.arguments.len() > 1 && geo.argument(0) != "$remote_addr" {
        return Err("it reads another address than the client's".to_owned());
    }
    let mut networks = BTreeMap::new();
    for line in geo.block.iter().filter(|line| !line.is_resolved && !line.is("default")) {
        let network = line.name.parse::<IpNet>().or_else(|_| line.name.parse::<IpAddr>().map(Into::into));
        networks.insert(
            network.map_err(|_| format!("`{}` is not a network", line.name))?.trunc(),
            line.argument(0),
        );
    }
    // Networks with one value share a condition, unless one with another value lies between their lengths.
    let mut sorted: Vec<_> = networks.into_iter().collect();
    sorted.sort_by_key(|(network, value)| (std::cmp::Reverse(network.prefix_len()), *value));
    let cases = sorted.chunk_by(|(_, one), (_, other)| one == other).flat_map(|run| {
        let networks: Vec<_> = run.iter().map(|(network, _)| network.to_string()).collect();
        in_networks(&networks).into_iter().map(|test| (test, Value::of(run[0].1)))
    });
    Ok(cases
        .chain([(Test::Is(true), Value::of(geo.one("default").map_or("", |line| line.argument(0))))])
        .collect())
}

/// The pattern for `*.example.org`, `.example.org` or `www.example.*`.
pub(super) fn host_pattern(name: &str) -> Option<String> {
    let forms = [
        (name.strip_prefix("*."), r"[^/:]+\.", ""),
        (name.strip_prefix('.'), r"(?:[^/:]+\.)?", ""),
        (name.strip_suffix(".*"), "", r"\.[^/:]+"),
    ];
    forms.into_iter().find_map(|(rest, before, after)| Some([before, &regex::escape(rest?), after].concat()))
}

pub(super) fn name_of(variable: &str) -> String {
    variable.trim_start_matches('$').to_ascii_lowercase()
}

/// The variables in a directive's arguments.
pub(super) fn mentioned(directive: &Directive) -> impl Iterator<Item = String> {
    directive.arguments.iter().flat_map(|text| pieces(text)).filter_map(|(_, name)| name)
}

/// Each plain text, with the variable that follows it.
fn pieces(text: &str) -> impl Iterator<Item = (&str, Option<String>)> {
    let mut rest = Some(text);
    std::iter::from_fn(move || {
        let Some((plain, after)) = rest?.split_once('$') else { return Some((rest.take()?, None)) };
        let length = if after.starts_with(|c: char| c.is_ascii_digit()) {
            1
        } else {
            after.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(after.len())
        };
        let (name, after) =
            after.strip_prefix('{').and_then(|inner| inner.split_once('}')).unwrap_or(after.split_at(length));
        rest = Some(after);
        Some((plain, Some(name.to_ascii_lowercase())))
    })
}
