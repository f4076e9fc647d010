//! The directives of nginx's rewrite module, which run in the order in which they are written.

use super::{
    Fault, Importer, State,
    content::target_of,
    directives::is_handler,
    plan::{Keys, Plan, Target, string},
    redirects::IN_SCRIPT,
    syntax::Directive,
    values::{Test, Value},
    variables::name_of,
};

pub(super) const OF_SCRIPT: [&str; 6] = ["set", "if", "return", "rewrite", "break", IN_SCRIPT];
/// `mime.types` gives the text of a `return` the type of the path's ending.
const TYPES: [(&str, &str); 5] = [
    (".txt", "text/plain"),
    (".html", "text/html"),
    (".json", "application/json"),
    (".xml", "text/xml"),
    (".js", "application/javascript"),
];

impl<'a> Importer<'a> {
    /// Runs `lines` and then `outer`, which follow the `if` that has those lines.
    pub(super) fn script(
        &self,
        mut state: State<'a>,
        mut lines: &'a [Directive],
        mut outer: &'a [Directive],
    ) -> Plan<'a> {
        if !self.may_fork(&mut state) {
            return Plan::none();
        }
        let mut cases = Vec::new();
        let last = loop {
            let Some(at) = lines.iter().position(|line| OF_SCRIPT.contains(&&*line.name)) else {
                if outer.is_empty() {
                    break self.after_script(state.clone());
                }
                lines = std::mem::take(&mut outer);
                continue;
            };
            let line = &lines[at];
            let rest = &lines[at + 1..];
            let readers = [line].into_iter().chain(line.all("set"));
            if let Some(plan) = self.by_table(&state, readers, &|state| self.script(state, lines, outer)) {
                break plan;
            }
            self.report.translated(line);
            lines = rest;
            let (test, taken) = match &*line.name {
                "return" => break self.returned(line, state.clone()),
                IN_SCRIPT => {
                    // A pattern that does not match clears the groups.
                    if line.table.as_ref().is_some_and(|table| table.has_patterns) {
                        state.capture(Vec::new());
                    }
                    break self.look_up(line, &state, || self.script(state.clone(), rest, outer));
                }
                "break" => break self.stop(state.clone()),
                "set" => match self.set(line, &mut state) {
                    Ok(()) => continue,
                    Err(fault) => break self.lost(&state, fault),
                },
                "if" => match self.condition(line, &mut state) {
                    (test, taken) if self.merge(line, &test, &taken, &mut state) => continue,
                    fork => fork,
                },
                _ => self.fork(&state.uri.clone(), line.argument(0), false, &mut state),
            };
            let follow = || {
                if line.is("if") {
                    self.enter_if(line, taken, rest)
                } else {
                    self.rewrite(line, taken, rest, outer)
                }
            };
            match test {
                Test::Is(false) => {}
                Test::Is(true) => break follow(),
                Test::Expression(_) => cases.push((test, follow())),
                Test::Unknown(doubt) => {
                    break self.gap(&state, (line, doubt), || {
                        vec![follow(), self.script(state.clone(), rest, outer)]
                    });
                }
            }
        };
        cases.push((Test::Is(true), last));
        self.choose(&state, cases)
    }

    fn after_script(&self, state: State<'a>) -> Plan<'a> {
        if state.location().is("server") || state.is_changed { self.locate(state) } else { self.admit(state) }
    }

    /// Ends the script, and stays in the location.
    fn stop(&self, mut state: State<'a>) -> Plan<'a> {
        state.has_left_prefix |= std::mem::take(&mut state.is_changed);
        self.after_script(state)
    }

    fn set(&self, line: &'a Directive, state: &mut State<'a>) -> Result<(), Fault<'a>> {
        let name = name_of(line.argument(0));
        let value = self.value(line.argument(1), state);
        match &*name {
            "args" => (state.query, state.is_as_sent) = (value, false),
            "limit_rate" => self.report.differs(line, "downloads are not slowed: see a rule's bandwidth"),
            _ if name.starts_with("http_") || name.starts_with("arg_") || name.starts_with("cookie_") => {
                return Err((line, "it hides a variable of the request".into()));
            }
            _ => drop(state.variables.insert(name, value)),
        }
        Ok(())
    }

    /// The condition that a value matches, and the state after a match. `state` becomes that after a mismatch.
    fn fork(
        &self,
        value: &Value,
        pattern: &str,
        ignores_case: bool,
        state: &mut State<'a>,
    ) -> (Test, State<'a>) {
        let (test, groups) = self.matches(value, pattern, ignores_case);
        state.capture(Vec::new());
        let mut matched = state.clone();
        matched.capture(groups);
        (test, matched)
    }

    /// The condition of an `if`, and the state where it holds.
    fn condition(&self, line: &'a Directive, state: &mut State<'a>) -> (Test, State<'a>) {
        let test = match condition_words(line)[..] {
            [only] => self.value(only, state).is_set(),
            [left, operator @ ("=" | "!="), right] => {
                let left = self.value(left, state);
                let right = self.value(right, state);
                let test = match (left.text(), right.text()) {
                    (_, Some(text)) => left.equals(text),
                    (Some(text), _) => right.equals(text),
                    _ => Value::unknown("it compares two variables").then(&left).then(&right).is_set(),
                };
                if operator == "=" { test } else { test.not() }
            }
            [left, operator @ ("~" | "~*" | "!~" | "!~*"), pattern] => {
                let (test, matched) =
                    self.fork(&self.value(left, state), pattern, operator.ends_with('*'), state);
                return if operator.starts_with('!') {
                    (test.not(), std::mem::replace(state, matched))
                } else {
                    (test, matched)
                };
            }
            ["!-f" | "!-e", _] if !self.listeners.has_fallback() && line.one("proxy_pass").is_some() => {
                self.report.differs(line, "no file is tried, so the origin must serve the files too");
                Test::Is(true)
            }
            [_, _] => Test::Unknown("a node has no files to test".into()),
            _ => Test::Unknown("this is no condition".into()),
        };
        (test, state.clone())
    }

    /// An `if` that only sets variables needs no way of its own, unless it hides an earlier `if` or `try_files`.
    fn merge(&self, line: &'a Directive, test: &Test, taken: &State<'a>, state: &mut State<'a>) -> bool {
        let is_plain = |set: &Directive| set.is("set") && name_of(set.argument(0)) != "args";
        let hides = state.block().is("if")
            || (state.block().is("location") && state.block().one("try_files").is_some());
        if hides || matches!(test, Test::Is(_)) || !line.block.iter().all(is_plain) {
            return false;
        }
        let mut taken = taken.clone();
        if line.block.iter().any(|set| self.set(set, &mut taken).is_err()) {
            return false;
        }
        // A table that only some requests have looked up yet may give the others another value later.
        if taken
            .variables
            .keys()
            .any(|name| !state.variables.contains_key(name) && self.definitions.is_table(name))
        {
            return false;
        }
        line.block.iter().for_each(|set| self.report.translated(set));
        let names: Vec<_> = taken
            .variables
            .keys()
            .chain(state.variables.keys().filter(|name| !taken.variables.contains_key(*name)))
            .cloned()
            .collect();
        for name in names {
            let [then, otherwise] =
                [&taken, &*state].map(|side| side.variables.get(&name).cloned().unwrap_or_default());
            state.variables.insert(name, Value::choice([(test.clone(), then)], otherwise).bounded());
        }
        true
    }

    /// In a location, the last `if` that holds replaces the settings of earlier ones.
    fn enter_if(&self, line: &'a Directive, mut state: State<'a>, rest: &'a [Directive]) -> Plan<'a> {
        if state.location().is("location") {
            let former = state.levels.pop_if(|block| block.is("if"));
            state.had_origin |= former.is_some_and(|former| former.block.iter().any(is_handler));
            state.levels.push(line);
        }
        self.checked(&state, &[line], || self.script(state.clone(), &line.block, rest))
    }

    fn rewrite(
        &self,
        line: &'a Directive,
        mut state: State<'a>,
        rest: &'a [Directive],
        outer: &'a [Directive],
    ) -> Plan<'a> {
        let text = line.argument(1);
        let flag = line.argument(2);
        let (text, kept) =
            text.strip_suffix('?').map_or((text, state.query.clone()), |bare| (bare, Value::default()));
        let (path, written) = text.split_once('?').map_or((text, None), |(path, query)| (path, Some(query)));
        let path = self.value(path, &mut state);
        let query = written.map(|written| self.value(written, &mut state).then(&kept.behind("&")));
        if let Some(status) = rewrite_status(line) {
            let query = query.map_or_else(|| kept.behind("?"), |query| Value::of("?").then(&query));
            return self.redirect(line, state, status, path.then(&query));
        }
        (state.uri, state.query) = (path, query.unwrap_or(kept).bounded());
        (state.is_as_sent, state.is_internal, state.is_changed) = (false, true, true);
        let is_empty = state.uri.equals("");
        let failure = matches!(is_empty, Test::Expression(_) | Test::Is(true))
            .then(|| self.status(line, state.clone(), 500));
        let next = || match flag {
            "break" => self.stop(state),
            "last" => self.after_script(state),
            _ => self.script(state, rest, outer),
        };
        match failure {
            Some(failure) if is_empty == Test::Is(true) => failure,
            Some(failure) => Plan::choice(vec![(is_empty, failure), (Test::Is(true), next())]),
            None => next(),
        }
    }

    fn returned(&self, line: &'a Directive, mut state: State<'a>) -> Plan<'a> {
        let (status, text) = status_and_text(line);
        let value = self.value(text, &mut state);
        match (status, value.text()) {
            (301..=303 | 307 | 308, Some("")) | (..200 | 600.., _) => {
                self.gap(&state, (line, "rules cannot answer so".into()), Vec::new)
            }
            (301..=303 | 307 | 308, _) => self.redirect(line, state, status, value),
            (_, Some("")) => {
                if status == 444 {
                    self.report.differs(line, "the client gets the status 444, and keeps its connection");
                }
                self.status(line, state, status)
            }
            (_, Some(body)) => {
                let keys = vec![("respond", status.to_string()), ("body", string(body))];
                let media_type = self.media_type(line, &state);
                self.answer(line, state, status, keys, Some(media_type))
            }
            _ => {
                let doubt = Value::unknown("the body of a rule has no variables").then(&value).known().err();
                self.gap(&state, (line, doubt.unwrap_or_else(|| "".into())), Vec::new)
            }
        }
    }

    fn media_type(&self, line: &Directive, state: &State<'a>) -> &'a str {
        let has_types = state.setting("types").is_none()
            && self.http.all("include").any(|one| one.argument(0).ends_with("mime.types"));
        let known = TYPES
            .iter()
            .find(|(ending, _)| has_types && state.uri.text().is_some_and(|path| path.ends_with(ending)));
        if known.is_none() {
            self.report.differs(line, "the text has the default_type, whatever the path ends with");
        }
        let default = state.translate_setting("default_type", &self.report);
        known.map(|(_, known)| *known).or(default.map(|one| one.argument(0))).unwrap_or("text/plain")
    }

    pub(super) fn redirect(
        &self,
        source: &'a Directive,
        state: State<'a>,
        status: u16,
        target: Value,
    ) -> Plan<'a> {
        match target_of(&target) {
            Ok(url) => self.page(state, status, |state| {
                self.answer(
                    source,
                    state,
                    status,
                    vec![("redirect", url), ("redirect_status", status.to_string())],
                    None,
                )
            }),
            Err(doubt) => self.gap(&state, (source, doubt), Vec::new),
        }
    }

    /// Answers with nginx's own page for a status.
    pub(super) fn status(&self, source: &'a Directive, state: State<'a>, status: u16) -> Plan<'a> {
        self.page(state, status, |state| {
            self.answer(source, state, status, vec![("respond", status.to_string())], None)
        })
    }

    /// Goes on unless an `error_page` turns the status into another response.
    pub(super) fn page(
        &self,
        state: State<'a>,
        status: u16,
        next: impl FnOnce(State<'a>) -> Plan<'a>,
    ) -> Plan<'a> {
        match state.replacing_page(status) {
            Some(page) => {
                let fault = (page, "it replaces a response by that of another URL".into());
                self.gap(&state, fault, || vec![self.divert(page, state.clone()), next(state.clone())])
            }
            None => next(state),
        }
    }

    pub(super) fn answer(
        &self,
        source: &'a Directive,
        mut state: State<'a>,
        status: u16,
        mut keys: Keys,
        media_type: Option<&str>,
    ) -> Plan<'a> {
        let readers = [state.inherited("add_header"), state.inherited("expires")].concat();
        if let Some(plan) = self
            .by_table(&state, readers, &|state| self.answer(source, state, status, keys.clone(), media_type))
        {
            return plan;
        }
        let own = media_type
            .map(|media_type| format!("{{ set = \"content-type\", value = {} }}", string(media_type)));
        let plan = match self.response_headers(&mut state, Vec::from_iter(own), None, false) {
            Ok(edits) => {
                keys.extend(edits);
                Plan::last(source, keys, Target::Nowhere)
            }
            // A refusal matters more than its fields.
            Err((line, _)) if status >= 400 => {
                self.report.differs(line, "refusals lack the fields of this block");
                Plan::last(source, keys, Target::Nowhere)
            }
            Err(fault) => self.gap(&state, fault, Vec::new),
        };
        Plan { is_refusal: status >= 300, ..plan }
    }
}

impl<'a> State<'a> {
    /// The `error_page` that turns this status into another response.
    pub fn replacing_page(&self, status: u16) -> Option<&'a Directive> {
        let page = self.inherited("error_page").into_iter().find(|page| page.has(&status.to_string()));
        page.filter(|page| changes_status(page))
    }
}

/// The arguments of an `if`, without their parentheses.
pub(super) fn condition_words(line: &Directive) -> Vec<&str> {
    let mut words: Vec<&str> = line.arguments.iter().map(String::as_str).collect();
    let Some(first) = words.first().and_then(|first| first.strip_prefix('(')) else { return words };
    let last = words.len() - 1;
    words[0] = first;
    words[last] = words[last].strip_suffix(')').unwrap_or(words[last]);
    words
        .get(usize::from(words[0].is_empty())..last + usize::from(!words[last].is_empty()))
        .unwrap_or_default()
        .to_vec()
}

/// The status of a `return`, and its target or body.
pub(super) fn status_and_text(line: &Directive) -> (u16, &str) {
    line.argument(0).parse().map_or((302, line.argument(0)), |status| (status, line.argument(1)))
}

/// The status of a `rewrite` that redirects the client.
pub(super) fn rewrite_status(line: &Directive) -> Option<u16> {
    match line.argument(2) {
        "permanent" => Some(301),
        "redirect" => Some(302),
        _ => ["http://", "https://", "$scheme"]
            .iter()
            .any(|start| line.argument(1).starts_with(start))
            .then_some(302),
    }
}

pub(super) fn changes_status(page: &Directive) -> bool {
    page.arguments.iter().any(|word| word.starts_with('='))
        || page.arguments.last().is_some_and(|target| !target.starts_with(['/', '@']))
}
