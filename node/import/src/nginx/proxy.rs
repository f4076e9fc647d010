//! `proxy_pass` and `grpc_pass`: the origins of a request, and the target that they get.

use starling_origin::OriginSettings;
use starling_proto::settings::units::show_millis;

use super::{
    Fault, Importer, State,
    branches::unknown_in,
    content::{rewriting, rewriting_to},
    directives::{self, is_among},
    locations::{Kind, Location},
    plan::{Keys, Plan, Target, lines, list, string},
    report::Outcome,
    syntax::Directive,
    values::{Doubt, Test, Value},
    variables::TARGET,
};

pub(super) struct Upstream {
    pub servers: Vec<Server>,
    /// The default of `Host`.
    name: String,
}

pub(super) struct Server {
    pub url: String,
    weight: u16,
    is_backup: bool,
}

impl<'a> Importer<'a> {
    pub(super) fn proxy(&self, pass: &'a Directive, state: &State<'a>) -> Plan<'a> {
        let mut state = state.clone();
        let url = self.value(pass.argument(0), &mut state);
        self.proxy_to(pass, &state, &url)
    }

    /// Each address that the URL may have gets its own rules.
    fn proxy_to(&self, pass: &'a Directive, state: &State<'a>, url: &Value) -> Plan<'a> {
        let has_path = url.split().0.split_once("://").is_some_and(|(_, rest)| rest.contains('/'));
        if !has_path && let Some(cases) = url.cases() {
            let mut cases = cases.into_iter().map(|(test, url)| (test, pass, url));
            return self.branch(state, &mut cases, &|url| {
                let mut state = state.clone();
                if self.may_fork(&mut state) { self.proxy_to(pass, &state, &url) } else { Plan::none() }
            });
        }
        if url.text().is_some_and(|url| url.is_empty() || url.ends_with("://")) {
            return self.status(pass, state.clone(), 500);
        }
        self.passed(pass, state.clone(), url).unwrap_or_else(|fault| self.unserved(state, fault))
    }

    fn passed(&self, pass: &'a Directive, mut state: State<'a>, url: &Value) -> Result<Plan<'a>, Fault<'a>> {
        let module = if pass.is("grpc_pass") { "grpc" } else { "proxy" };
        let here = |doubt: Doubt| (pass, doubt);
        let is_in_effect = |one: &&Directive| {
            one.name.starts_with(module)
                && state.setting(&one.name).is_some_and(|last| !directives::is_known(last))
        };
        if let Some(unknown) = state.levels.iter().flat_map(|level| unknown_in(level)).find(is_in_effect) {
            return Err((unknown, directives::advice(unknown).into()));
        }
        if let Some(line) = state.switch("proxy_intercept_errors")
            && state.setting("error_page").is_some()
        {
            return Err((line, "an error_page replaces the origin's errors".into()));
        }
        if let Some(one) = state.setting("proxy_intercept_errors") {
            self.report.note(one, Outcome::Unnecessary, "");
        }
        let url = url.clone().known().map_err(here)?;
        let (start, rest) = url.split();
        let start = match start.strip_prefix("grpc") {
            _ if module == "proxy" => start.to_owned(),
            Some(rest) if rest.starts_with("s://") => format!("http{rest}"),
            _ => format!("h2c://{}", start.trim_start_matches("grpc://")),
        };
        let (upstream, path) = self.upstream(pass, &start)?;
        if self.listeners.has_fallback()
            && upstream.servers.iter().any(|server| server.url.starts_with("unix:"))
        {
            return Err(here("only nginx's machine has this socket".into()));
        }
        if path.is_empty() && rest.text().is_none() && !rest.start().starts_with('/') {
            return Err(here("its address depends on the request".into()));
        }
        let location = Location::of(state.location());
        let own = Value::of(path).then(&rest);
        let is_plain = !pass.argument(0).contains('$');
        let replaced = (is_plain
            && !path.is_empty()
            && matches!(location.kind, Kind::Exact | Kind::Preferred | Kind::Prefix))
        .then_some(location.text);
        let mut keys = Vec::new();
        let mut is_path = Test::Is(true);
        let prefix = if state.has_left_prefix { None } else { replaced };
        match prefix {
            // With a variable, nginx sends exactly this target.
            _ if !is_plain && own == Value::starting(TARGET, "/") => {}
            _ if !is_plain && own.text() != Some("") => {
                // A rewrite without a `?` would keep the client's query.
                let end = if own.expression().contains('?') || own.expression().contains("raw.") {
                    Value::choice([(self.matches(&own, r"\?", false).0, Value::default())], Value::of("?"))
                } else {
                    Value::of("?")
                };
                keys = rewriting_to(&own.then(&end)).map_err(here)?;
            }
            Some(prefix) => {
                keys = rewriting(&state, Some(own.then(&state.uri.after(prefix.len()).escaped())))
                    .map_err(here)?;
            }
            _ if state.is_as_sent => {}
            _ => {
                is_path = state.uri.starts_with("/");
                keys = rewriting(&state, Some(state.uri.escaped())).map_err(here)?;
            }
        }
        self.report.differs(
            pass,
            if is_path == Test::Is(true) { "" } else { "a rewritten path without a first slash gets 500" },
        );
        let is_rewritten = !keys.is_empty();
        state.variables.insert("proxy_host".to_owned(), Value::of(&upstream.name));
        let (host, edits) = self.request_headers(&mut state, module, &upstream.name)?;
        let mut pool = self.pool(&upstream, host, module, &state)?;
        pool.extend(self.redirects(&mut state)?);
        keys.extend(edits);
        keys.extend(self.replacements(&mut state)?);
        let (caching, earlier) = self.cache(&mut state);
        keys.extend(caching.keys());
        keys.extend(self.response_headers(&mut state, Vec::new(), Some(module), is_rewritten)?);
        let plan = Plan::last(state.block(), keys, Target::Origins(pool)).serving(&state, caching);
        let plan = earlier.into_iter().fold(plan, |plan, (line, test, keys)| plan.after(line, test, keys));

        // This failure guards nothing, so a bucket's other names for a path must not cause it.
        let failure = vec![("respond", "500".to_owned()), ("every_name", "false".to_owned())];
        Ok(plan.after(pass, is_path.not(), failure))
    }

    /// The servers of a URL, and its path.
    pub(super) fn upstream<'u>(
        &self,
        pass: &'a Directive,
        url: &'u str,
    ) -> Result<(Upstream, &'u str), Fault<'a>> {
        let (scheme, rest) =
            url.split_once("://").ok_or((pass, "its address depends on the request".into()))?;
        let (name, path) = match rest.strip_prefix("unix:") {
            Some(socket) => socket.find(':').map_or((rest, ""), |end| (&rest[..end + 5], &socket[end + 1..])),
            None => rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len())),
        };
        let server = |address: &str| {
            if address.starts_with("unix:") { address.to_owned() } else { format!("{scheme}://{address}") }
        };
        let mut servers = vec![Server { url: server(name), weight: 1, is_backup: false }];
        if let Some(block) = self.http.all("upstream").find(|one| one.argument(0).eq_ignore_ascii_case(name))
        {
            let of = |line: &Directive| {
                // In an upstream, the default port is 80 whatever the scheme.
                let address = line.argument(0);
                let port = if address.ends_with(']') || !address.contains(':') { ":80" } else { "" };
                let weight = line.option("weight").and_then(|weight| weight.parse().ok()).unwrap_or(1);
                Server { url: server(&[address, port].concat()), weight, is_backup: line.has("backup") }
            };
            servers = block.all("server").filter(|line| !line.has("down")).map(of).collect();
            let is_known = |line: &&Directive| {
                line.is_resolved
                    || is_among(&line.name, "server zone keepalive keepalive_* least_conn random resolver")
                    || (servers.len() == 1 && is_among(&line.name, "ip_hash hash"))
            };
            if let Some(line) = block.block.iter().find(|line| !is_known(line)) {
                return Err((line, "Starling chooses among origins only by weight and priority".into()));
            }
            self.report.differs(block, "Starling balances by weight, and has its own limits and checks");
        }
        for server in &servers {
            OriginSettings::at(&server.url).map_err(|why| (pass, why.into()))?;
        }
        if servers.is_empty() {
            return Err((pass, "all its servers are down".into()));
        }
        let name = name.strip_suffix(if scheme == "https" { ":443" } else { ":80" }).unwrap_or(name);
        Ok((
            Upstream { servers, name: if name.starts_with("unix:") { "localhost" } else { name }.to_owned() },
            path,
        ))
    }

    fn pool(
        &self,
        upstream: &Upstream,
        host: Option<String>,
        module: &str,
        state: &State<'a>,
    ) -> Result<Keys, Fault<'a>> {
        let written = |Server { url, weight, is_backup }: &Server| match (weight, is_backup) {
            (1, false) => string(url),
            _ => format!(
                "{{ url = {}, weight = {}, priority = {} }}",
                string(url),
                weight.clamp(&1, &1_000),
                u8::from(*is_backup)
            ),
        };
        let setting = |name: &str| state.translate_setting(&format!("{module}_{name}"), &self.report);
        let mut keys = vec![("origins", list(upstream.servers.iter().map(written)))];
        keys.extend(host.map(|host| ("origin.host_header", string(&host))));
        let timeouts = [
            ("connect_timeout", "origin.connect_timeout"),
            ("read_timeout", "origin.head_timeout"),
            ("read_timeout", "origin.body_idle_timeout"),
        ];
        for (line, key) in timeouts.into_iter().filter_map(|(name, key)| Some((setting(name)?, key))) {
            keys.push((
                key,
                string(&show_millis(millis(line.argument(0)).map_err(|why| (line, why.into()))?.max(1))),
            ));
        }
        if upstream.servers.iter().any(|server| server.url.starts_with("https:")) {
            // nginx verifies nothing by default.
            keys.push((
                "origin.tls_verify",
                setting("ssl_verify").is_some_and(|one| one.has("on")).to_string(),
            ));
        }
        Ok(keys)
    }

    /// `proxy_redirect`. The node removes the origin's own name without being asked.
    fn redirects(&self, state: &mut State<'a>) -> Result<Keys, Fault<'a>> {
        // Inner blocks inherit the default of the outermost `proxy_pass` without variables.
        let default = state.levels.iter().find_map(|&block| {
            let pass = block.one("proxy_pass").filter(|pass| !pass.argument(0).contains('$'))?;
            let url = pass.argument(0);
            let (_, path) = self.report.muted(|| self.upstream(pass, url)).ok()?;
            Some(if path.is_empty() {
                format!("{url}/ /")
            } else {
                format!("{url} {}", Location::of(block).text)
            })
        });
        let all = state.inherited("proxy_redirect");
        let mut pairs = Vec::from_iter(
            default
                .clone()
                .filter(|pair| all.is_empty() && !(pair.ends_with("/ /") && pair.matches('/').count() == 4)),
        );
        for line in all {
            self.report.translated(line);
            let [from, to] = [0, 1].map(|at| self.value(line.argument(at), state));
            match (from.text(), to.text()) {
                (Some("off"), Some("")) => {
                    self.report.differs(line, "the origin's own name is removed all the same")
                }
                (Some("default"), Some("")) => pairs.extend(default.clone()),
                (Some(from), Some(to)) if !from.starts_with('~') => pairs.push(format!("{from} {to}")),
                _ => return Err((line, "only constant texts are replaced in a Location".into())),
            }
        }
        let is_pair = |pair: &String| {
            pair.split(' ')
                .map(|part| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_graphic()))
                .eq([true; 2])
        };
        if !pairs.iter().all(is_pair) {
            return Err((state.block(), "a Location would get a start that is no part of a URL".into()));
        }
        Ok(Vec::from_iter(
            (!pairs.is_empty())
                .then(|| ("origin.replace_location", list(pairs.iter().map(|pair| string(pair))))),
        ))
    }

    fn replacements(&self, state: &mut State<'a>) -> Result<Keys, Fault<'a>> {
        let mut all = Vec::new();
        for line in state.inherited("sub_filter") {
            let [text, with] = [0, 1].map(|at| self.value(line.argument(at), state));
            let (Some(text), Some(with), Some(once)) =
                (text.text(), with.text(), state.setting("sub_filter_once").filter(|once| once.has("off")))
            else {
                return Err((line, "a rule replaces only constant texts, and each of their matches".into()));
            };
            [once]
                .into_iter()
                .chain(state.setting("sub_filter_types"))
                .for_each(|one| self.report.translated(one));
            self.report
                .differs(line, "letter case counts, all types of text change, and Last-Modified stays");
            all.push(format!("{{ text = {}, with = {} }}", string(text), string(with)));
        }
        Ok(Vec::from_iter((!all.is_empty()).then(|| ("replace", lines(&all)))))
    }
}

/// Reads a time such as `1h30m`. A bare number is seconds.
pub(super) fn millis(text: &str) -> Result<u64, String> {
    const DAY: u64 = 86_400_000;
    let units = [
        ("ms", 1),
        ("s", 1_000),
        ("m", 60_000),
        ("h", 3_600_000),
        ("d", DAY),
        ("w", 7 * DAY),
        ("M", 30 * DAY),
        ("y", 365 * DAY),
        ("", 1_000),
    ];
    let mut rest = text;
    let mut total = 0_u64;
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len()));
        let number: u64 = number.parse().map_err(|_| format!("`{text}` is no time"))?;
        let (after, unit_ms) =
            units.iter().find_map(|(unit, ms)| Some((after.strip_prefix(unit)?, ms))).unwrap_or((after, &0));
        (rest, total) = (after.trim_start(), total.saturating_add(number.saturating_mul(*unit_ms)));
    }
    Ok(total)
}
