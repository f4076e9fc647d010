//! nginx's variables, conditions and patterns as expressions.
//!
//! A value is a list of cases, of which the first that holds counts. So a `proxy_pass` whose address comes from a `map` can
//! become one rule for each address.

use std::collections::{BTreeMap, BTreeSet};

use starling_rules::{Condition, language::quote};

use super::{Importer, all_of, syntax::Directive};

pub(super) const PATH: &str = "http.request.uri.path.decoded";
const QUERY: &str = "http.request.uri.query";
const CASES_MAX: usize = 2_000;
const DEPTH_MAX: usize = 8;

const VARIABLES: [(&str, &str); 14] = [
    ("host", "http.host"),
    ("http_host", "http.request.headers[\"host\"][0]"),
    ("remote_addr binary_remote_addr proxy_add_x_forwarded_for realip_remote_addr", "to_string(ip.src)"),
    ("scheme", "http.request.scheme"),
    ("https", "if(ssl, \"on\", \"\")"),
    ("request_uri", "raw.http.request.uri"),
    ("args query_string", QUERY),
    ("is_args", "if(http.request.uri.query eq \"\", \"\", \"?\")"),
    ("request_method", "http.request.method"),
    ("server_port", "to_string(cf.edge.server_port)"),
    ("server_protocol", "http.request.version"),
    ("http_user_agent", "http.user_agent"),
    ("geoip_country_code geoip2_data_country_code", "ip.src.country"),
    ("msec", "to_string(http.request.timestamp.sec)"),
];

#[derive(Clone, PartialEq)]
pub(super) enum Part {
    Text(String),
    Expression(String),
    /// An expression whose value is a decoded path, and needs escapes in a URL.
    Decoded(String),
}

#[derive(Clone, Default)]
pub(super) struct Case {
    pub conditions: Vec<String>,
    pub parts: Vec<Part>,
}

/// The last case has no condition.
#[derive(Clone)]
pub(super) struct Value(pub Vec<Case>);

/// The variables that `set` and the groups of patterns have defined. An error is the reason why one is unknown.
#[derive(Clone, Default)]
pub(super) struct Scope(pub BTreeMap<String, Result<Value, String>>);

impl Case {
    /// Its text, if no variable is in it.
    pub fn text(&self) -> Option<String> {
        self.parts.iter().map(|part| if let Part::Text(text) = part { Some(&**text) } else { None }).collect()
    }

    pub fn expression(&self, is_url: bool) -> String {
        let written = |part: &Part| match part {
            Part::Text(text) => quote(text),
            Part::Decoded(expression) if is_url => format!("path_encode({expression})"),
            Part::Decoded(expression) | Part::Expression(expression) => expression.clone(),
        };
        match (self.text(), &self.parts[..]) {
            (Some(text), _) => quote(&text),
            (_, [only]) => written(only),
            (_, parts) => format!("concat({})", parts.iter().map(written).collect::<Vec<_>>().join(", ")),
        }
    }
}

impl Value {
    pub fn of(part: Part) -> Self {
        Self(vec![Case { conditions: Vec::new(), parts: vec![part] }])
    }

    pub fn text(&self) -> Option<String> {
        self.0[0].text().filter(|_| self.0.len() == 1)
    }

    pub fn expression(&self, is_url: bool) -> String {
        fn choose(cases: &[Case], is_url: bool) -> String {
            // Halves keep the nesting of a long map shallow.
            let (first, rest) = cases.split_at(cases.len() / 2);
            if first.is_empty() {
                return rest[0].expression(is_url);
            }
            let any = first.iter().map(|case| all_of(&case.conditions)).collect::<Vec<_>>().join(" or ");
            format!("if({any}, {}, {})", choose(first, is_url), choose(rest, is_url))
        }
        choose(&self.0, is_url)
    }

    /// This value where the conditions hold, and another elsewhere.
    pub fn or_else(mut self, conditions: &[String], otherwise: Self) -> Self {
        if !conditions.is_empty() {
            self.0.iter_mut().for_each(|case| drop(case.conditions.splice(..0, conditions.iter().cloned())));
            self.0.extend(otherwise.0);
        }
        self
    }

    /// The condition that its text satisfies `test`. `holds` decides for a constant.
    pub fn satisfies(&self, test: &str, holds: impl Fn(&str) -> Option<bool>) -> String {
        match self.text().and_then(|text| holds(&text)) {
            Some(result) => result.to_string(),
            // A missing header or cookie is empty text in nginx.
            None if self.expression(false).ends_with(']') => {
                format!("to_string({}) {test}", self.expression(false))
            }
            None => format!("{} {test}", self.expression(false)),
        }
    }

    pub fn is_set(&self) -> String {
        format!("not {}", self.satisfies("in {\"\" \"0\"}", |text| Some(text.is_empty() || text == "0")))
    }
}

impl Scope {
    /// The condition that a value matches a pattern. The pattern's groups become variables.
    pub fn matches(&mut self, value: &Value, pattern: &str, ignores_case: bool) -> Result<String, String> {
        if let Some([wanted, unwanted]) = anchored_look_ahead(pattern) {
            let unwanted = self.clone().matches(value, &unwanted, ignores_case)?;
            return Ok(format!("({} and not {unwanted})", self.matches(value, &wanted, ignores_case)?));
        }
        let (head, tail) = without_look_ahead(pattern).unwrap_or((pattern, String::new()));
        let pattern = format!("{}{head}{tail}", if ignores_case { "(?i)" } else { "" });
        let condition = value.satisfies(&format!("matches {}", quote(&pattern)), |_| None);
        condition
            .parse::<Condition>()
            .map_err(|why| why.rsplit(": ").next().unwrap_or_default().to_owned())?;
        let regex = regex::Regex::new(&pattern).map_err(|error| error.to_string())?;
        let is_path = value.0[0].parts.iter().any(|part| matches!(part, Part::Decoded(_)));
        for (number, name) in regex.capture_names().enumerate().skip(1) {
            let group = format!("regex_group({}, {}, {number})", value.expression(false), quote(&pattern));
            let group = Value::of(if is_path { Part::Decoded(group) } else { Part::Expression(group) });
            self.0.extend(
                name.map(str::to_owned)
                    .into_iter()
                    .chain([number.to_string()])
                    .map(|name| (name, Ok(group.clone()))),
            );
        }
        Ok(condition)
    }
}

impl Importer<'_> {
    /// Reads text with variables in it.
    pub(super) fn value(&self, text: &str, scope: &Scope) -> Result<Value, String> {
        self.value_at(text, scope, 0)
    }

    fn value_at(&self, mut text: &str, scope: &Scope, depth: usize) -> Result<Value, String> {
        let mut cases = vec![Case::default()];
        while !text.is_empty() {
            let next;
            (next, text) = match text.strip_prefix('$') {
                None => {
                    let (plain, rest) = text.split_at(text.find('$').unwrap_or(text.len()));
                    (Value::of(Part::Text(plain.to_owned())), rest)
                }
                Some(rest) => {
                    let length = match rest.starts_with(|c: char| c.is_ascii_digit()) {
                        true => 1,
                        false => {
                            rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(rest.len())
                        }
                    };
                    let (name, rest) = rest
                        .strip_prefix('{')
                        .and_then(|rest| rest.split_once('}'))
                        .unwrap_or(rest.split_at(length));
                    (self.variable(name, scope, depth)?, rest)
                }
            };
            if cases.len() * next.0.len() > CASES_MAX {
                return Err(format!("the value has more than {CASES_MAX} cases"));
            }
            let join = |one: &Case, other: &Case| Case {
                conditions: [&one.conditions[..], &other.conditions].concat(),
                parts: [&one.parts[..], &other.parts].concat(),
            };
            cases = cases.iter().flat_map(|one| next.0.iter().map(|other| join(one, other))).collect();
        }
        Ok(Value(cases))
    }

    fn variable(&self, name: &str, scope: &Scope, depth: usize) -> Result<Value, String> {
        if let Some(value) = scope.0.get(name) {
            return value.clone();
        }
        let defines = |one: &&&Directive| {
            (one.is("map") || one.is("geo")) && one.arguments.last() == Some(&format!("${name}"))
        };
        if let Some(table) = self.http.iter().find(defines).filter(|_| depth < DEPTH_MAX) {
            let value = if table.is("map") { self.map(table, scope, depth + 1) } else { geo(table) };
            return self.report.attempt(table, value).ok_or(format!("`${name}` is not translated"));
        }
        let known = VARIABLES.iter().find(|(names, _)| names.split(' ').any(|known| known == name));
        let first = |map: &str, key: &str| format!("{map}[{}][0]", quote(key));
        Ok(Value::of(match (name, known, name.split_once('_')) {
            ("uri" | "document_uri", ..) => Part::Decoded(PATH.to_owned()),
            // The node accepts no early data, and asks for ranges by itself.
            ("ssl_early_data" | "slice_range", ..) => Part::Text(String::new()),
            (_, Some((_, expression)), _) => Part::Expression((*expression).to_owned()),
            (.., Some(("http", header))) => {
                Part::Expression(first("http.request.headers", &header.replace('_', "-")))
            }
            (.., Some(("cookie", cookie))) => Part::Expression(first("http.request.cookies", cookie)),
            (.., Some(("arg", argument))) => Part::Expression(first("http.request.uri.args", argument)),
            _ => match name.strip_prefix("sent_http_").or(name.strip_prefix("upstream_http_")) {
                Some(header) => Part::Expression(first("http.response.headers", &header.replace('_', "-"))),
                None if name.starts_with("upstream_cache") => return Err("Cache-Status says that".to_owned()),
                None => return Err(format!("rules do not know `${name}`")),
            },
        }))
    }

    /// Exact keys go first, then wildcard hosts by their length, then patterns in order.
    fn map(&self, map: &Directive, scope: &Scope, depth: usize) -> Result<Value, String> {
        let source = self.value_at(map.argument(0), scope, depth)?;
        let has_hosts = map.block.iter().any(|line| line.is("hostnames"));
        let is_wild = |key: &str| has_hosts && (key.starts_with(['*', '.']) || key.ends_with('*'));
        let mut lines: Vec<_> =
            map.block.iter().filter(|line| line.arguments.len() == 1 && !line.is("include")).collect();
        lines.sort_by_key(|line| match &*line.name {
            "default" => (3, 0),
            key if key.starts_with('~') => (2, 0),
            key => (i32::from(is_wild(key)), usize::MAX - key.len()),
        });
        if map.block.iter().any(|line| line.is("include") && !line.is_resolved) {
            return Err("a file that it includes does not exist".to_owned());
        }
        lines.into_iter().rev().try_fold(Value::of(Part::Text(String::new())), |rest, line| {
            let (mut scope, key) = (scope.clone(), line.name.trim_start_matches('\\').to_ascii_lowercase());
            let condition = match line.name.strip_prefix('~') {
                _ if line.is("default") => None,
                Some(pattern) => {
                    Some(scope.matches(&source, pattern.trim_start_matches('*'), pattern.starts_with('*'))?)
                }
                None if is_wild(&key) && key.starts_with('.') => {
                    Some(scope.matches(&source, &format!("(^|\\.){}$", regex::escape(&key[1..])), true)?)
                }
                None if is_wild(&key) => {
                    Some(source.satisfies(&format!("wildcard {}", quote(&key)), |_| None))
                }
                None => Some(format!("lower(to_string({})) eq {}", source.expression(false), quote(&key))),
            };
            Ok(self.value_at(line.argument(0), &scope, depth)?.or_else(condition.as_slice(), rest))
        })
    }

    /// The condition of an `if`, which binds as tightly as a comparison.
    pub(super) fn condition(&self, directive: &Directive, scope: &mut Scope) -> Result<String, String> {
        let mut words: Vec<&str> = directive.arguments.iter().map(String::as_str).collect();
        let last = words.len().checked_sub(1).ok_or("it has no condition")?;
        words[last] = words[last].strip_suffix(')').ok_or("a `)` is missing")?;
        words[0] = words[0].strip_prefix('(').ok_or("a `(` is missing")?;
        let range = usize::from(words[0].is_empty())..words.len() - usize::from(words[last].is_empty());
        let (left, operator, right) = match words.get(range).unwrap_or_default() {
            [only] => return Ok(self.value(only, scope)?.is_set()),
            [left, operator, right] => (self.value(left, scope)?, *operator, *right),
            // As after `try_files`, the origin serves the files too.
            ["!-f" | "!-e", _] if directive.block.iter().any(|line| line.is("proxy_pass")) => {
                return Ok("true".to_owned());
            }
            _ => return Err("a node has no files to test".to_owned()),
        };
        let condition = match operator.trim_start_matches('!') {
            "=" => {
                let right = self.value(right, scope)?.text().ok_or("it compares two variables")?;
                left.satisfies(&format!("eq {}", quote(&right)), |text| Some(text == right))
            }
            "~" | "~*" => scope.matches(&left, right, operator.ends_with('*'))?,
            _ => return Err(format!("`{operator}` is no operator")),
        };
        Ok(if operator.starts_with('!') { format!("not {condition}") } else { condition })
    }
}

/// The longest prefix counts.
fn geo(geo: &Directive) -> Result<Value, String> {
    if geo.arguments.len() > 1 && geo.argument(0) != "$remote_addr" {
        return Err("it reads another address than the client's".to_owned());
    }
    let mut by_length: BTreeMap<(u8, &str), Vec<&str>> = BTreeMap::new();
    let mut default = "";
    for line in geo.block.iter().filter(|line| !line.is_resolved) {
        let network = line
            .name
            .parse::<ipnet::IpNet>()
            .or_else(|_| line.name.parse::<std::net::IpAddr>().map(Into::into));
        match network {
            _ if line.is("default") => default = line.argument(0),
            Ok(network) => {
                by_length.entry((network.prefix_len(), line.argument(0))).or_default().push(&line.name)
            }
            Err(_) => return Err(format!("`{}` is not a network", line.name)),
        }
    }
    let text = |text: &str| Value::of(Part::Text(text.to_owned()));
    Ok(by_length.into_iter().fold(text(default), |rest, ((_, value), networks)| {
        text(value).or_else(&[format!("ip.src in {{{}}}", networks.join(" "))], rest)
    }))
}

/// Splits a pattern such as `^/(?!a|b)c`, whose look-ahead has a fixed position, into what must match and what must not.
fn anchored_look_ahead(pattern: &str) -> Option<[String; 2]> {
    let (head, ahead) = pattern.split_once("(?!")?;
    let is_fixed =
        head.strip_prefix('^')?.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_/".contains(&byte));
    let mut parts = ahead.match_indices(')').map(|(at, _)| (&ahead[..at], &ahead[at + 1..]));
    let (inside, rest) = parts.find(|(inside, _)| regex::Regex::new(inside).is_ok())?;
    // Groups in the look-ahead count in the numbers of later ones.
    let keeps_groups = !inside.contains('(') || !rest.contains('(');
    (is_fixed && keeps_groups && !rest.contains('|'))
        .then(|| [format!("{head}{rest}"), format!("{head}(?:{inside})")])
}

/// Splits a pattern that ends with a negative look-ahead for plain words, as in `/\.(?!well-known)`, into its start and a
/// pattern for all that begins with none of the words.
fn without_look_ahead(pattern: &str) -> Option<(&str, String)> {
    fn none_of(words: &[&str]) -> String {
        let firsts: BTreeSet<char> = words.iter().filter_map(|word| word.chars().next()).collect();
        let escaped = |first: &char| regex::escape(&first.to_string());
        let longer = firsts.iter().filter_map(|first| {
            let rests: Vec<_> = words.iter().filter_map(|word| word.strip_prefix(*first)).collect();
            (!rests.contains(&"")).then(|| format!("|{}{}", escaped(first), none_of(&rests)))
        });
        format!("(?:$|[^{}]{})", firsts.iter().map(escaped).collect::<String>(), longer.collect::<String>())
    }
    let (head, ahead) = pattern.split_once("(?!")?;
    let (words, rest) = ahead.split_once(')')?;
    let words = words.replace("\\/", "/").replace("\\-", "-");
    let is_plain = |word: &str| {
        (1..=40).contains(&word.len())
            && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_/".contains(&byte))
    };
    let words: Vec<_> = words.split('|').collect();
    (matches!(rest, "" | ".*" | ".*$") && words.iter().all(|word| is_plain(word)))
        .then(|| (head, none_of(&words)))
}
