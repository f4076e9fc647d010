//! Looks a request up in a table of redirects.

use std::{cell::OnceCell, collections::BTreeSet};

use starling_rules::{
    language::quote,
    redirects::{Options, Redirect},
};

use super::{
    Importer, State,
    plan::{Plan, string},
    syntax::Directive,
    values::{Test, Value},
    variables::QUERY,
};

/// The names of the directives that hold a table.
pub(super) const IN_SCRIPT: &str = "redirects";
pub(super) const OF_LOCATIONS: &str = "redirecting locations";
/// A list reads the client's path. A rewritten one is compared with at most so many rows, by a rule for each.
const RULES_MAX: usize = 256;

#[derive(Default)]
pub(super) struct Table {
    pub rows: Vec<Row>,
    /// Its rows come from the `map` for this variable.
    pub variable: Option<String>,
    /// Some of its sources were written as patterns.
    pub has_patterns: bool,
    /// The name of its list, once a rule reads that.
    pub list: OnceCell<String>,
}

pub(super) struct Row {
    pub redirect: Redirect,
    /// Empty for all hosts.
    pub host: String,
    pub path: String,
    pub target: String,
    pub status: u16,
    pub options: Options,
}

impl<'a> Importer<'a> {
    /// Redirects the requests that the table of `line` has. `others` gives the plan for the rest.
    pub(super) fn look_up(
        &self,
        line: &'a Directive,
        state: &State<'a>,
        others: impl FnOnce() -> Plan<'a>,
    ) -> Plan<'a> {
        let Some(table) = &line.table else { return others() };
        // nginx evaluates a `map` once, and a request that was in it has been redirected then.
        let is_evaluated = table.variable.as_ref().is_some_and(|name| state.variables.contains_key(name));
        // A way that gets no rules is followed to learn what a request may reach, and a redirect adds nothing to that.
        if self.report.is_muted() || is_evaluated {
            return others();
        }
        let is_raw = table.rows[0].options.raw;
        if state.is_as_sent || (is_raw && state.query == Value::field(QUERY)) {
            return self.by_list(line, table, state).before(others());
        }

        let cases = table.rows.iter().map(|row| (row.matches(&state.uri), row));
        let cases: Vec<_> = cases.filter(|(test, _)| *test != Test::Is(false)).take(RULES_MAX + 1).collect();
        if is_raw || cases.len() > RULES_MAX {
            let fault = (line, "a list cannot look up a rewritten request".into());
            return self.gap(state, fault, || vec![others()]);
        }
        self.report.translated(line);
        let rest = others();
        let mut cases = cases.into_iter().map(|(test, row)| (test, line, Some(row))).chain([(
            Test::Is(true),
            line,
            None,
        )]);
        self.branch(state, &mut cases, &|row| match row {
            Some(row) => {
                let mut state = state.clone();
                let scheme =
                    self.value(if row.target.starts_with("//") { "$scheme:" } else { "" }, &mut state);
                let target = scheme.then(&row.target_for(&state.query));
                self.redirect(line, state, row.status, target)
            }
            None => rest.clone(),
        })
    }

    fn by_list(&self, line: &'a Directive, table: &Table, state: &State<'a>) -> Plan<'a> {
        let statuses: BTreeSet<_> = table.rows.iter().map(|row| row.status).collect();
        if let Some(page) = statuses.into_iter().find_map(|status| state.replacing_page(status)) {
            return self.lost(state, (page, "it replaces a redirect".into()));
        }
        let name = table.list.get_or_init(|| {
            let redirects = table.rows.iter().map(|row| &row.redirect);
            let name = self.lists.borrow_mut().add(&self.service_name.borrow(), redirects);
            let mut remark = format!("they are the list {name}");
            if table.has_patterns {
                remark += "; a `.` in their patterns matches only a dot";
            }
            if table.rows.iter().any(|row| !row.host.is_empty()) {
                remark += "; those with $host apply only to the hosts that the file names";
            }
            self.report.differs(line, &remark);
            name
        });
        let plan = self.answer(line, state.clone(), 301, vec![("redirect_list", string(name))], None);
        // A gap has no list to choose its requests by, and so takes those for all later locations too.
        match plan.first_gap() {
            Some(fault) => self.lost(state, fault),
            None => plan,
        }
    }
}

impl Row {
    fn matches(&self, path: &Value) -> Test {
        let is_path = if self.options.ignore_case {
            let wanted = self.path.to_ascii_lowercase();
            if !wanted.starts_with(&path.start().to_ascii_lowercase()) {
                return Test::Is(false);
            }
            path.test(
                |text| text.eq_ignore_ascii_case(&wanted),
                |path| format!("lower({path}) eq {}", quote(&wanted)),
            )
        } else {
            path.equals(&self.path)
        };
        if self.host.is_empty() { is_path } else { is_path.and(Value::field("http.host").equals(&self.host)) }
    }

    fn target_for(&self, query: &Value) -> Value {
        let target = Value::of(&self.target);
        if !self.options.append_query_string {
            return target;
        }
        target.then(&query.behind(if self.target.contains('?') { "&" } else { "?" }))
    }
}
