//! Replaces many redirects of single URLs by one directive with a table, before the translation begins.
//!
//! | written as | its table stands |
//! | --- | --- |
//! | `rewrite ^/old$ /new permanent;` | at the first line of the run |
//! | `if ($request_uri = /old) { return 301 /new; }` | at the first line of the run |
//! | `location = /old { return 301 /new; }` | before the server's locations |
//! | `map $uri $new { /old /new; }` | before each `if ($new) { return 301 $new; }` |
//!
//! A line that no table can hold stays where it is, and gets a rule.

use std::collections::HashSet;

use starling_proto::settings::formats::is_dns_name;
use starling_rules::{
    language::encode_path,
    redirects::{Options, Redirect},
};

use super::{
    directives::harmless,
    locations::{Kind, Location},
    patterns::{Pattern, literal_paths},
    redirects::{IN_SCRIPT, OF_LOCATIONS, Row, Table},
    script::{OF_SCRIPT, condition_words, rewrite_status, status_and_text},
    syntax::Directive,
    variables::{mentioned, name_of},
};

/// Fewer redirects are easier to read as rules.
const LINES_MIN: usize = 16;
/// Each table of a script counts as a fork, of which a request may take only some dozen.
const RUNS_MAX: usize = 16;
/// A run goes on behind so many other rewrites. Each of its later paths is tried against them.
const PATTERNS_MAX: usize = 256;

/// What nginx compares with the text of a source.
#[derive(Clone, Copy, Default)]
struct Subject {
    has_host: bool,
    /// It is `$request_uri`, and not `$uri`.
    is_raw: bool,
    ignores_case: bool,
}

/// A `return` or `rewrite` that redirects.
#[derive(Clone, Copy)]
struct Action<'a> {
    target: &'a str,
    status: u16,
    appends_query: bool,
}

/// The lines that one table replaces.
#[derive(Default)]
struct Run {
    positions: Vec<usize>,
    rows: Vec<Row>,
    /// The rewrites between those lines. A path that one of them takes must not be redirected before it.
    patterns: Vec<Pattern>,
}

/// An `if` that redirects to the value of a `map`.
struct MapReader<'a> {
    /// The positions that lead to it from the `http` block.
    place: Vec<usize>,
    line: &'a Directive,
    action: Action<'a>,
    hosts: Vec<String>,
}

pub(super) fn fold_redirects(http: &mut Directive) {
    for server in http.block.iter_mut().filter(|one| one.is("server")) {
        let hosts = hosts_of(server);
        fold_locations(server, &hosts);
        fold_script(server, &hosts);
    }
    for at in 0..http.block.len() {
        if http.block[at].is("map") && http.block[at].block.len() >= LINES_MIN {
            fold_map(http, at);
        }
    }
}

fn fold_locations(server: &mut Directive, hosts: &[String]) {
    let mut run = Run::default();
    for (at, block) in server.block.iter().enumerate().filter(|(_, one)| one.is("location")) {
        if let Location { kind: Kind::Exact, text, .. } = Location::of(block)
            && let Some(action) = Action::within(block)
            && let Some(rows) = action.rows(Subject::default(), text, hosts)
        {
            run.positions.push(at);
            run.rows.extend(rows);
        }
    }
    replace(server, vec![run], OF_LOCATIONS);
}

fn fold_script(block: &mut Directive, hosts: &[String]) {
    let mut runs = Vec::new();
    let mut run = Run::default();
    for (at, line) in block.block.iter().enumerate().filter(|(_, line)| OF_SCRIPT.contains(&&*line.name)) {
        match rows_of(line, hosts) {
            Some(rows) if !rows.iter().any(|row| run.is_shadowed(row)) => {
                // A list has no order, which would have to decide between a path and a raw target.
                if run.rows.first().is_some_and(|first| first.options.raw != rows[0].options.raw) {
                    runs.push(std::mem::take(&mut run));
                }
                run.positions.push(at);
                run.rows.extend(rows);
            }
            _ if run.rows.is_empty() => {}
            _ => match final_pattern(line) {
                Some(pattern) if run.patterns.len() < PATTERNS_MAX && !run.rows[0].options.raw => {
                    run.patterns.push(pattern);
                }
                _ => runs.push(std::mem::take(&mut run)),
            },
        }
    }
    runs.push(run);
    replace(block, runs, IN_SCRIPT);

    for location in block.block.iter_mut().filter(|one| one.is("location")) {
        fold_script(location, hosts);
    }
}

/// The redirects of a line of a script, if it does nothing else.
fn rows_of(line: &Directive, hosts: &[String]) -> Option<Vec<Row>> {
    if line.is("rewrite") {
        let action = Action::of(line)?;
        let mut rows = Vec::new();
        for path in literal_paths(line.argument(0))? {
            rows.extend(action.rows(Subject::default(), &path, hosts)?);
        }
        return Some(rows);
    }
    match condition_words(line)[..] {
        [variable @ ("$uri" | "$request_uri"), "=", text] if !text.contains('$') => {
            Action::within(line)?.rows(Subject::of(variable)?, text, hosts)
        }
        _ => None,
    }
}

/// The pattern of a rewrite that ends the script if it matches, and otherwise changes nothing.
fn final_pattern(line: &Directive) -> Option<Pattern> {
    let is_final = line.is("rewrite") && (line.arguments.len() == 3 || rewrite_status(line).is_some());
    if is_final { Pattern::new(line.argument(0), false).ok() } else { None }
}

fn replace(block: &mut Directive, runs: Vec<Run>, name: &str) {
    let mut lines: Vec<_> = std::mem::take(&mut block.block).into_iter().map(Some).collect();
    for run in runs.into_iter().filter(|run| run.positions.len() >= LINES_MIN).take(RUNS_MAX) {
        let folded: Vec<_> = run.positions.iter().filter_map(|at| lines[*at].take()).collect();
        let has_patterns = folded.iter().any(|line| line.is("rewrite"));
        let table = Table { rows: run.rows, has_patterns, ..Table::default() };
        lines[run.positions[0]] = Some(folded[0].with_table(name, folded.len(), table));
    }
    block.fill(lines.into_iter().flatten().collect());
}

/// Moves the plain keys of a `map` into a table for each of its readers. nginx tries those keys before all patterns.
fn fold_map(http: &mut Directive, at: usize) {
    let map = &http.block[at];
    let variable = name_of(map.argument(1));
    let Some(subject) = Subject::of(map.argument(0)) else { return };
    let subject = Subject { ignores_case: true, ..subject };
    let Some(readers) = readers_of(map, http, &[], &[]) else { return };
    if readers.is_empty() || map.one("volatile").is_some() || map.one("hostnames").is_some() {
        return;
    }

    let mut tables: Vec<_> =
        readers.iter().map(|_| Table { variable: Some(variable.clone()), ..Table::default() }).collect();
    let mut folded = HashSet::new();
    let templates: Option<Vec<_>> = readers.iter().map(|one| around(one.action.target, &variable)).collect();
    let Some(templates) = templates else { return };
    for (position, entry) in map.block.iter().enumerate() {
        if entry.name.starts_with(['~', '\\']) || matches!(entry.argument(0), "" | "0") {
            continue;
        }
        let rows = readers.iter().zip(&templates).map(|(reader, &(before, after))| {
            let target = [before, entry.argument(0), after].concat();
            Action { target: &target, ..reader.action }.rows(subject, &entry.name, &reader.hosts)
        });
        let Some(rows) = rows.collect::<Option<Vec<_>>>() else { continue };
        folded.insert(position);
        for (table, rows) in tables.iter_mut().zip(rows) {
            table.rows.extend(rows);
        }
    }
    if folded.len() < LINES_MIN {
        return;
    }

    let placed = readers.into_iter().zip(tables);
    let placed: Vec<_> =
        placed.map(|(one, table)| (one.place, one.line.with_table(IN_SCRIPT, folded.len(), table))).collect();
    // An insertion moves what follows it, so the last one goes first.
    for (place, table) in placed.into_iter().rev() {
        let Some((position, outer)) = place.split_last() else { continue };
        let block = outer.iter().fold(&mut *http, |block, at| &mut block.block[*at]);
        let mut lines = std::mem::take(&mut block.block);
        lines.insert(*position, table);
        block.fill(lines);
    }
    let entries = std::mem::take(&mut http.block[at].block).into_iter().enumerate();
    http.block[at]
        .fill(entries.filter(|(position, _)| !folded.contains(position)).map(|(_, entry)| entry).collect());
}

/// The readers of a `map` within a block. `None` if something else needs its value too.
fn readers_of<'a>(
    map: &Directive,
    block: &'a Directive,
    place: &[usize],
    hosts: &[String],
) -> Option<Vec<MapReader<'a>>> {
    let variable = name_of(map.argument(1));
    let hosts = if block.is("server") { hosts_of(block) } else { hosts.to_vec() };
    let mut readers = Vec::new();
    for (at, line) in block.block.iter().enumerate().filter(|(_, line)| !std::ptr::eq(*line, map)) {
        let place = || [place, &[at]].concat();
        if mentioned(line).any(|name| name == variable) && !line.is("log_format") {
            let asks_for_value = matches!(condition_words(line)[..], [_] | [_, "!=", ""]);
            if !line.is("if") || !asks_for_value || place().len() == 1 {
                return None;
            }
            readers.push(MapReader {
                place: place(),
                line,
                action: Action::within(line)?,
                hosts: hosts.clone(),
            });
        } else if !line.block.is_empty() {
            readers.extend(readers_of(map, line, &place(), &hosts)?);
        }
    }
    Some(readers)
}

/// The text before and behind a variable.
fn around<'a>(text: &'a str, variable: &str) -> Option<(&'a str, &'a str)> {
    let lower = text.to_ascii_lowercase();
    let (before, after) =
        lower.split_once(&format!("${{{variable}}}")).or(lower.split_once(&format!("${variable}")))?;
    let is_longer_name = after.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_');
    (!is_longer_name).then(|| (&text[..before.len()], &text[text.len() - after.len()..]))
}

/// The names of a server, or none if one of them stands for many hosts.
fn hosts_of(server: &Directive) -> Vec<String> {
    let names = server.all("server_name").flat_map(|line| &line.arguments);
    let hosts =
        names.map(|name| (name.contains('.') && is_dns_name(name)).then(|| name.to_ascii_lowercase()));
    hosts.collect::<Option<_>>().unwrap_or_default()
}

impl Run {
    fn is_shadowed(&self, row: &Row) -> bool {
        self.patterns.iter().any(|pattern| pattern.may_match(&row.path))
    }
}

impl Subject {
    fn of(text: &str) -> Option<Self> {
        let without_host = text.strip_prefix("$host");
        let is_raw = match without_host.unwrap_or(text) {
            "$uri" | "$document_uri" => false,
            "$request_uri" => true,
            _ => return None,
        };
        Some(Self { has_host: without_host.is_some(), is_raw, ignores_case: false })
    }
}

impl<'a> Action<'a> {
    fn of(line: &'a Directive) -> Option<Self> {
        if line.is("return") {
            let (status, target) = status_and_text(line);
            return Some(Self { target, status, appends_query: false });
        }
        let bare = line.argument(1).strip_suffix('?');
        let status = rewrite_status(line)?;
        Some(Self { target: bare.unwrap_or(line.argument(1)), status, appends_query: bare.is_none() })
    }

    /// The redirect of a block that does nothing else.
    fn within(block: &'a Directive) -> Option<Self> {
        let redirects_all = |line: &Directive| {
            line.is("return")
                || (line.is("rewrite") && matches!(line.argument(0), "^" | ".*" | "(.*)" | "^.*$" | "^(.*)$"))
        };
        let is_plain =
            |line: &Directive| redirects_all(line) || (harmless(line).is_some() && !line.is("error_page"));
        if !block.block.iter().all(is_plain) {
            return None;
        }
        Self::of(block.block.iter().find(|line| redirects_all(line))?)
    }

    /// The rows that redirect one source, unless a list cannot say the same. There is at least one.
    fn rows(self, subject: Subject, source: &str, hosts: &[String]) -> Option<Vec<Row>> {
        let (host, path) = source.split_at(source.find('/')?);
        if host.is_empty() == subject.has_host {
            return None;
        }
        let mut options = Options {
            append_query_string: self.appends_query,
            ignore_case: subject.ignores_case,
            raw: subject.is_raw,
            ..Options::default()
        };
        if !self.target.contains('$') {
            return Some(vec![self.row(host, path, self.target, options)?]);
        }

        let mut target = self.target;
        if let Some(bare) =
            target.strip_suffix("$is_args$args").or(target.strip_suffix("$is_args$query_string"))
            && !self.appends_query
            && !bare.contains(['?', '#'])
        {
            target = bare;
            options.append_query_string = true;
        }
        let own = target.strip_prefix("$scheme://$host").or(target.strip_prefix("$scheme://$http_host"));
        let mut target = own.or(target.strip_prefix("$scheme:")).unwrap_or(target).to_owned();
        if let Some(first) = hosts.first() {
            target = target.replace("//$server_name/", &format!("//{first}/"));
        }
        let hosts = if target.contains("//$host/") && host.is_empty() { hosts } else { &[host.to_owned()] };
        let rows = hosts.iter().map(|host| {
            let target = target.replace("//$host/", &format!("//{host}/"));
            if target.contains('$') { None } else { self.row(host, path, &target, options) }
        });
        rows.collect::<Option<Vec<_>>>().filter(|rows| !rows.is_empty())
    }

    fn row(self, host: &str, path: &str, target: &str, options: Options) -> Option<Row> {
        let source = if options.raw {
            // `$request_uri` has the query, so a key without one matches no request with one.
            [host, path, if path.contains('?') { "" } else { "?" }].concat()
        } else {
            format!("{host}{}", encode_path(path.as_bytes()))
        };
        Some(Row {
            redirect: Redirect::new(&source, target, self.status, options).ok()?,
            host: host.to_ascii_lowercase(),
            path: path.to_owned(),
            target: target.to_owned(),
            status: self.status,
            options,
        })
    }
}
