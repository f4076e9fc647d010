//! How a request enters a server, and which location it gets.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    rc::Rc,
};

use starling_proto::settings::units;
use starling_rules::language::quote;

use super::{
    Importer, State,
    directives::{is_among, is_handler},
    patterns::Groups,
    plan::Plan,
    redirects::OF_LOCATIONS,
    syntax::Directive,
    values::{Test, Value},
    variables::{PATH, QUERY},
};

/// nginx answers 500 after so many internal redirects.
const REDIRECTS_MAX: usize = 10;
/// Each further one whose target depends on the request would multiply the rules.
const OPEN_REDIRECTS_MAX: usize = 3;
/// A server may have so many ways, and so many more for each directive of the configuration.
const WAYS: (usize, usize) = (500, 8);

/// What holds for all requests of a server.
pub(super) struct Server<'a> {
    /// The clients that some location turns away, or treats in another way than others.
    pub exposed: Test,
    /// The `internal` locations to which no directive leads. They must be for `X-Accel-Redirect`.
    pub accelerated: Vec<&'a Directive>,
    /// Its files include programs, which no bucket may serve.
    pub has_programs: bool,
    /// No location takes a larger body.
    body_bytes_max: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Exact,
    Preferred,
    Prefix,
    Pattern,
    Named,
}

#[derive(Clone, Copy)]
pub(super) struct Location<'a> {
    pub block: &'a Directive,
    pub kind: Kind,
    pub text: &'a str,
}

/// A location, and the blocks around it.
type Candidate<'a> = (Location<'a>, Rc<[&'a Directive]>);

enum Found<'a> {
    Location(Candidate<'a>, Groups),
    /// The path lacks only the last slash of this one.
    Slash(Candidate<'a>),
    Nothing,
}

impl<'a> Importer<'a> {
    /// The rules of a server. `groups` are those of its name.
    pub(super) fn server(&self, block: &'a Directive, is_tls: Test, groups: Groups, size: usize) -> Plan<'a> {
        self.report.translated(block);
        let all = block.descendants();
        let inherited = self.http.one("client_max_body_size");
        let limits = all.iter().copied().filter(|one| one.is("client_max_body_size")).map(Some);
        let server = Server {
            exposed: self.exposed_in(block),
            accelerated: accelerated(&all),
            has_programs: all.iter().any(|one| is_among(&one.name, "fastcgi_pass scgi_pass")),
            body_bytes_max: limits
                .chain([block.one("client_max_body_size").or(inherited)])
                .map(body_bytes)
                .max()
                .unwrap_or_default(),
        };
        let name = block.all("server_name").next().map_or("", |one| one.argument(0)).trim_start_matches('.');
        let mut state = State {
            server: Rc::new(server),
            levels: vec![self.http, block],
            variables: BTreeMap::from([("server_name".to_owned(), Value::of(&name.to_ascii_lowercase()))]),
            uri: Value::starting(PATH, "/"),
            query: Value::field(QUERY),
            is_tls,
            is_as_sent: true,
            is_changed: false,
            has_left_prefix: false,
            is_internal: false,
            is_counted: false,
            had_origin: false,
            has_index: false,
            body_bytes_max: u64::MAX,
            visited: Vec::new(),
            depth: 0,
            forks: 0,
        };
        state.capture(groups);
        self.budget.set(WAYS.0 + WAYS.1 * size);
        let plan = self.checked(&state, &state.levels, || self.script(state.clone(), &block.block, &[]));
        match self.budget.get() {
            0 => self.lost(&state, (block, "its conditions and rewrites combine in too many ways".into())),
            _ => plan,
        }
    }

    /// Chooses the location for the present path.
    pub(super) fn locate(&self, mut state: State<'a>) -> Plan<'a> {
        let source = state.location();
        state.levels.truncate(2);
        (state.is_changed, state.had_origin) = (false, false);
        if let Some(doubt) = state.uri.doubt() {
            return self.lost(&state, (source, doubt.clone()));
        }
        let open = state.visited.iter().filter(|(_, uri)| uri.text().is_none()).count();
        if state.visited.len() > REDIRECTS_MAX || (open > OPEN_REDIRECTS_MAX && state.uri.text().is_none()) {
            self.report.differs(source, "a path that is rewritten a fourth time in a row gets 500");
            // A path that only grows behind a constant start meets no new location.
            let grows = state
                .visited
                .iter()
                .any(|(_, uri)| uri.start().len() > 1 && state.uri.start().starts_with(uri.start()));
            let exposed = if grows { Test::Is(false) } else { state.server.exposed.clone() };
            return Plan {
                exposed,
                ..self.answer(source, state, 500, vec![("respond", "500".to_owned())], None)
            };
        }
        let bytes = state.server.body_bytes_max;
        self.limit_body(state.levels[1], bytes, state, |state| {
            let search = || self.search(&state, state.levels[..].into(), &[], None);
            match state.levels[1].one(OF_LOCATIONS) {
                Some(line) => self.look_up(line, &state, search),
                None => search(),
            }
        })
    }

    /// Follows the internal redirect that the last argument of a directive names.
    pub(super) fn divert(&self, line: &'a Directive, mut state: State<'a>) -> Plan<'a> {
        let text = line.arguments.last().map_or("", String::as_str);
        if let Some(named) =
            state.levels[1].all("location").find(|one| text.starts_with('@') && one.argument(0) == text)
        {
            if state.visited.iter().any(|(known, _)| std::ptr::eq(*known, named)) {
                return Plan::none();
            }
            state.levels.truncate(2);
            (state.is_changed, state.had_origin, state.is_internal) = (false, false, true);
            return self.enter(state.inside(named));
        }
        if text.starts_with(['=', '@']) || text.contains("://") {
            return Plan::none();
        }
        let (path, query) = text.split_once('?').or(text.split_once("$is_args")).unwrap_or((text, ""));
        let path = self.value(path, &mut state);
        let query = self.value(query, &mut state);
        self.restart(State { query, ..state }, path)
    }

    /// Begins again with the server's script.
    pub(super) fn restart(&self, mut state: State<'a>, uri: Value) -> Plan<'a> {
        if state.visited.iter().any(|(_, known)| *known == uri) {
            return Plan::none();
        }
        state.levels.truncate(2);
        let lines = &state.levels[1].block;
        self.script(
            State { uri, is_as_sent: false, is_internal: true, has_left_prefix: false, ..state },
            lines,
            &[],
        )
    }

    /// The order is: the exact path, the longest prefix if it has `^~` or inner locations, the patterns as they are written,
    /// and the longest prefix. `outer` has the patterns of the enclosing blocks, and `own` is the location of this one.
    fn search(
        &self,
        state: &State<'a>,
        levels: Rc<[&'a Directive]>,
        outer: &[Candidate<'a>],
        own: Option<Location<'a>>,
    ) -> Plan<'a> {
        let block = levels[levels.len() - 1];
        let is_in_pattern = own.is_some_and(|own| own.kind == Kind::Pattern);
        let mut all: Vec<_> = block.all("location").map(Location::of).collect();
        all.retain(|one| one.kind == Kind::Pattern || (!is_in_pattern && one.kind != Kind::Named));
        let of = |kinds: &'static [Kind]| all.iter().copied().filter(|one| kinds.contains(&one.kind));
        let candidate = |one: Location<'a>| (one, Rc::clone(&levels));
        let found = |test, one: Location<'a>| (test, one.block, Found::Location(candidate(one), Vec::new()));

        let mut prefixes: Vec<_> = of(&[Kind::Preferred, Kind::Prefix]).collect();
        prefixes.sort_by_key(|one| Reverse(one.text.len()));
        let special: Vec<_> = prefixes
            .iter()
            .copied()
            .filter(|one| one.kind == Kind::Preferred || one.block.one("location").is_some())
            .collect();
        let (early, late): (Vec<_>, Vec<_>) = prefixes
            .into_iter()
            .partition(|one| special.iter().any(|known| one.text.starts_with(known.text)));
        let patterns: Vec<_> = of(&[Kind::Pattern]).map(candidate).chain(outer.iter().cloned()).collect();
        // Of two locations with one text, the exact one adds the slash.
        let texts: HashMap<_, _> = of(&[Kind::Preferred, Kind::Prefix])
            .chain(of(&[Kind::Exact]))
            .map(|one| (one.text, one))
            .collect();
        let slashes = of(&[Kind::Exact, Kind::Preferred, Kind::Prefix]).filter_map(|one| {
            let bare = one
                .text
                .strip_suffix('/')
                .filter(|bare| !texts.contains_key(bare) && one.block.block.iter().any(is_handler))?;
            Some((state.uri.equals(bare), one.block, Found::Slash(candidate(texts[one.text]))))
        });
        let by_pattern = |(one, around): &Candidate<'a>| {
            let (test, groups) = self.matches(&state.uri, one.text, one.block.argument(0).starts_with("~*"));
            (test, one.block, Found::Location((*one, Rc::clone(around)), groups))
        };
        let mut cases = of(&[Kind::Exact])
            .map(|one| found(state.uri.equals(one.text), one))
            .chain(slashes)
            .chain(early.iter().map(|one| found(state.uri.starts_with(one.text), *one)))
            .chain(patterns.iter().map(by_pattern))
            .chain(late.iter().map(|one| found(state.uri.starts_with(one.text), *one)))
            .chain([(Test::Is(true), block, Found::Nothing)]);

        self.branch(state, &mut cases, &|found| {
            let within = |around: &[&'a Directive], one: Location<'a>| State {
                levels: [around, &[one.block]].concat(),
                ..state.clone()
            };
            match found {
                Found::Nothing => self.arrive(State { levels: levels.to_vec(), ..state.clone() }, false),
                Found::Slash((one, around)) => self.arrive(
                    State { uri: Value::of(&one.text[..one.text.len() - 1]), ..within(&around, one) },
                    true,
                ),
                Found::Location((one, around), groups) => {
                    let mut inner = within(&around, one);
                    match one.kind {
                        Kind::Exact => {
                            return self.arrive(State { uri: Value::of(one.text), ..inner }, false);
                        }
                        Kind::Pattern => inner.capture(groups),
                        _ if inner.is_as_sent => inner.uri = Value::starting(PATH, one.text),
                        _ => {}
                    }
                    let outer = match one.kind {
                        Kind::Preferred => outer,
                        Kind::Prefix if early.iter().any(|known| std::ptr::eq(known.block, one.block)) => {
                            &patterns[..]
                        }
                        _ => &[],
                    };
                    self.search(&inner, inner.levels[..].into(), outer, Some(one))
                }
            }
        })
    }

    /// The checks of a location that the path has chosen.
    fn arrive(&self, state: State<'a>, lacks_slash: bool) -> Plan<'a> {
        let block = state.block();
        self.report.translated(block);
        if let Some(internal) = state.translate_setting("internal", &self.report)
            && !state.is_internal
        {
            return self.status(internal, state, 404);
        }
        let limit = state.translate_setting("client_max_body_size", &self.report);
        self.limit_body(block, body_bytes(limit), state, |state| {
            if !lacks_slash {
                return self.enter(state);
            }
            let target = state.uri.escaped().then(&Value::of("/")).then(&state.query.behind("?"));
            self.redirect(block, state, 301, target)
        })
    }

    fn limit_body(
        &self,
        source: &'a Directive,
        bytes: u64,
        mut state: State<'a>,
        next: impl FnOnce(State<'a>) -> Plan<'a>,
    ) -> Plan<'a> {
        let is_new = bytes < state.body_bytes_max;
        state.body_bytes_max = state.body_bytes_max.min(bytes);
        let plan = next(state);
        let test =
            Test::Is(is_new && !plan.is_gap()).and(Test::of(format!("http.request.body.size gt {bytes}")));
        plan.after(source, test, vec![("respond", "413".to_owned())])
    }

    /// The methods that `limit_except` does not name skip the location's script.
    fn enter(&self, mut state: State<'a>) -> Plan<'a> {
        let block = state.block();
        self.report.translated(block);
        if state.visited.iter().any(|(known, uri)| std::ptr::eq(*known, block) && *uri == state.uri)
            && state.visited.len() > 2
        {
            return self.answer(block, state, 500, vec![("respond", "500".to_owned())], None);
        }
        state.visited.push((block, state.uri.clone()));
        let run = |state: State<'a>| {
            if block.is("server") { self.admit(state) } else { self.script(state, &block.block, &[]) }
        };
        self.checked(&state, &state.levels[2..], || {
            let Some(methods) = block.one("limit_except") else { return run(state.clone()) };
            self.report.translated(methods);
            let mut named: Vec<_> =
                methods.arguments.iter().map(|name| quote(&name.to_ascii_uppercase())).collect();
            named.extend(named.contains(&quote("GET")).then(|| quote("HEAD")));
            let limited = self.checked(&state, &[methods], || self.admit(state.inside(methods)));
            let is_limited = Test::of(format!("not http.request.method in {{{}}}", named.join(" ")));
            Plan::choice(vec![(is_limited, limited), (Test::Is(true), run(state.clone()))])
        })
    }
}

impl<'a> Location<'a> {
    pub fn of(block: &'a Directive) -> Self {
        let first = block.argument(0);
        let modifiers = [
            ("=", Kind::Exact),
            ("^~", Kind::Preferred),
            ("~*", Kind::Pattern),
            ("~", Kind::Pattern),
            ("@", Kind::Named),
        ];
        let found =
            modifiers.into_iter().find_map(|(modifier, kind)| Some((first.strip_prefix(modifier)?, kind)));
        let (rest, kind) = found.unwrap_or((first, Kind::Prefix));
        Self { block, kind, text: if rest.is_empty() { block.argument(1) } else { rest } }
    }
}

fn accelerated<'a>(all: &[&'a Directive]) -> Vec<&'a Directive> {
    let leaders =
        || all.iter().filter(|one| is_among(&one.name, "auth_request error_page try_files rewrite mirror"));
    let is_reached = |Location { kind, text, .. }: Location<'_>| {
        let start = if kind == Kind::Pattern { super::patterns::literal_start(text) } else { text };
        kind == Kind::Named
            || (start.len() > 1
                && leaders().flat_map(|one| &one.arguments).any(|target| target.starts_with(start)))
    };
    all.iter()
        .copied()
        .filter(|one| one.is("location") && one.one("internal").is_some() && !is_reached(Location::of(one)))
        .collect()
}

/// The limit of a `client_max_body_size`. A size that cannot be read counts as the default.
fn body_bytes(directive: Option<&Directive>) -> u64 {
    let text = directive.map(|one| one.argument(0).to_ascii_uppercase()).unwrap_or_default();
    match units::parse_bytes(&if text.ends_with(['K', 'M', 'G']) { text + "iB" } else { text }) {
        Ok(0) => u64::MAX,
        bytes => bytes.unwrap_or(1 << 20),
    }
}
