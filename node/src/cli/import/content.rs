//! Where the responses of a location come from, and how their heads are edited.

use starling_proto::settings::units::show_millis;
use starling_rules::{Expression, language::quote};

use super::{
    Importer, Place, Rule, Rules, list,
    report::Outcome,
    string,
    syntax::Directive,
    values::{Case, PATH, Part, Value},
};

/// `add_header` and `expires` apply to these, unless they have `always`.
const STATUSES: &str = "statuses = [200, 201, 204, 206, 301, 302, 303, 304, 307, 308]";

pub(super) struct Upstream {
    pub origins: Vec<Server>,
    /// The default of `Host`.
    name: String,
}

pub(super) struct Server {
    pub url: String,
    weight: Option<String>,
    is_backup: bool,
}

impl<'a> Importer<'a> {
    /// Adds the rules of a location for the requests that its script has not answered. `target` is their rewritten one.
    pub(super) fn serve(&self, place: &Place<'a>, target: Option<String>, rules: &mut Rules) {
        let is_named = place.levels.len() > 2 && place.opener.argument(0).starts_with('@');
        self.restrict(place, !is_named, rules);
        // A handler is not inherited, except by an `if`.
        let own =
            || place.levels.iter().rev().take(if place.opener.is("if") { 2 } else { 1 }).flatten().copied();
        if let Some(files) = own().find(|one| one.is("try_files")).filter(|_| !is_named) {
            let is_it =
                |one: &&Directive| one.is("location") && files.arguments.last() == one.arguments.first();
            if let Some(named) =
                place.levels[1].iter().copied().filter(|one| one.argument(0).starts_with('@')).find(is_it)
            {
                self.report.note(
                    files,
                    Outcome::Translated,
                    "no file is tried, so the origin must serve the files too",
                );
                self.report.translated(named);
                let server = Place { levels: place.levels[..2].to_vec(), prefix: None, ..place.clone() };
                rules.late.extend(target.map(|target| place.rewriting(Some(target))));
                return self.location(server.inside(named, None), &[], rules);
            }
        }
        let Some(pass) = own().find(|one| one.name.ends_with("_pass")) else {
            rules.has_files = true;
            if place.opener.is("location") {
                self.report.note(
                    place.opener,
                    Outcome::Translated,
                    "it serves files, which come from the service's bucket with its caching fields",
                );
            }
            let rule = place.rewriting(target);
            return rules.late.push(self.last(rule, place, Vec::new()));
        };
        let passed = match &*pass.name {
            "proxy_pass" | "grpc_pass" => self.value(pass.argument(0), &place.scope).and_then(|url| {
                // A variable that is empty in some case leaves nginx without an address too.
                let cases = url.0.iter().filter(|case| {
                    url.0.len() == 1 || !case.text().is_some_and(|url| url.is_empty() || url.ends_with("://"))
                });
                let mut all = cases
                    .map(|case| self.pass(pass, case, place, target.clone()))
                    .collect::<Result<Vec<_>, _>>()?;
                all.extend(
                    all.last()
                        .is_none_or(|rule| rule.conditions.len() > place.conditions.len())
                        .then(|| self.fail(place)),
                );
                Ok(all)
            }),
            _ => Err("an origin must speak HTTP; the location answers 502".to_owned()),
        };
        let Some(passed) = self.report.attempt(pass, passed) else {
            return rules.late.push(self.fail(place));
        };
        self.cache(place, rules);
        rules.late.extend(passed);
    }

    /// Ends a location with the edits of its responses.
    pub(super) fn last(&self, mut rule: Rule, place: &Place<'a>, mut edits: Vec<String>) -> Rule {
        for directive in place.inherited(&["expires"]) {
            edits
                .extend(self.report.attempt(directive, self.expires(directive, place)).into_iter().flatten());
        }
        for directive in place.inherited(&["add_header"]) {
            // A second `Content-Type` would be an error.
            let verb = if directive.argument(0).eq_ignore_ascii_case("content-type") { "set" } else { "add" };
            let statuses =
                if directive.argument(2) == "always" { String::new() } else { format!(", {STATUSES}") };
            let value = self.value(directive.argument(1), &place.scope);
            if value.as_ref().is_ok_and(|value| value.text().is_some_and(|text| text.is_empty())) {
                self.report.note(directive, Outcome::Unnecessary, "the value is empty");
            } else if is_framing(directive.argument(0)) {
                self.report.note(directive, Outcome::Unnecessary, "the node sets this field itself");
            } else {
                edits.extend(self.report.attempt(
                    directive,
                    value.and_then(|value| edit(verb, directive.argument(0), &value, &statuses)),
                ));
            }
        }
        rule.keys.extend((!edits.is_empty()).then(|| ("response_headers", lines(&edits))));
        rule.keys.push(("last", "true".to_owned()));
        rule
    }

    fn fail(&self, place: &Place<'a>) -> Rule {
        self.last(place.rule([("respond", "502".to_owned())]), place, Vec::new())
    }

    fn pass(
        &self,
        directive: &Directive,
        url: &Case,
        place: &Place<'a>,
        target: Option<String>,
    ) -> Result<Rule, String> {
        let constant = url.parts.iter().take_while(|part| matches!(part, Part::Text(_))).count();
        let start =
            Case { parts: url.parts[..constant].to_vec(), ..Case::default() }.text().unwrap_or_default();
        let start = match start.strip_prefix("grpc") {
            _ if !directive.is("grpc_pass") => start,
            Some(rest) if rest.starts_with("s://") => format!("http{rest}"),
            _ => format!("h2c://{}", start.trim_start_matches("grpc://")),
        };
        let (upstream, path) = self.upstream(&start)?;
        let variables = &url.parts[constant..];
        let is_whole = |part: &Part| *part == Part::Expression("raw.http.request.uri".to_owned());
        if path.is_empty()
            && variables.first().is_some_and(|first| !is_whole(first) && !matches!(first, Part::Decoded(_)))
        {
            return Err("its address depends on the request".to_owned());
        }
        let target = match (directive.argument(0).contains('$'), place.prefix) {
            _ if path.is_empty() && variables.iter().all(is_whole) => target,
            // With a variable, nginx sends exactly this target.
            (true, _) => {
                let has_query = path.contains('?')
                    || ["$request_uri", "$is_args", "?"]
                        .iter()
                        .any(|mark| directive.argument(0).contains(mark));
                let end = (!has_query).then(|| Part::Text("?".to_owned()));
                let parts = [Part::Text(path.to_owned())]
                    .into_iter()
                    .chain(variables.iter().cloned())
                    .chain(end)
                    .collect();
                Some(Case { parts, ..Case::default() }.expression(true))
            }
            (false, Some(prefix)) if target.is_none() && prefix != path => {
                Some(format!("concat({}, path_encode(substring({PATH}, {})))", quote(path), prefix.len()))
            }
            _ => target,
        };
        let mut rule = place.and(url.conditions.clone()).rewriting(target);
        let host = self.request_headers(place, &upstream.name, &mut rule);
        rule.pool = self.pool(&upstream, host, place);
        let is_cached = place
            .setting("proxy_cache")
            .inspect(|one| self.report.translated(one))
            .is_some_and(|one| one.argument(0) != "off");
        rule.keys.extend((!is_cached).then(|| ("bypass", "true".to_owned())));
        for directive in place.inherited(&["proxy_redirect"]) {
            let remark = "Starling replaces only the origin's own address in Location";
            let is_own = matches!(directive.argument(0), "off" | "default");
            self.report.note(
                directive,
                if is_own { Outcome::Unnecessary } else { Outcome::Unsupported },
                remark,
            );
        }
        let hidden =
            place.inherited(&["proxy_hide_header"]).into_iter().filter(|one| !is_framing(one.argument(0)));
        let hidden = hidden
            .inspect(|one| self.report.translated(one))
            .map(|one| format!("{{ remove = {} }}", string(one.argument(0))));
        Ok(self.last(rule, place, hidden.collect()))
    }

    /// The servers of a URL, and its path.
    pub(super) fn upstream<'u>(&self, url: &'u str) -> Result<(Upstream, &'u str), String> {
        let (scheme, rest) = url.split_once("://").ok_or("its address depends on the request")?;
        let (name, path) = match rest.strip_prefix("unix:") {
            Some(socket) => socket.find(':').map_or((rest, ""), |end| (&rest[..end + 5], &socket[end + 1..])),
            None => rest.split_at(rest.find('/').unwrap_or(rest.len())),
        };
        let server = |address: &str| match address.starts_with("unix:") {
            true => address.to_owned(),
            false => format!("{scheme}://{address}"),
        };
        let mut origins = vec![Server { url: server(name), weight: None, is_backup: false }];
        if let Some(block) = self.http.iter().find(|one| one.is("upstream") && one.argument(0) == name) {
            self.report.translated(block);
            let lines = block
                .block
                .iter()
                .filter(|line| line.is("server"))
                .inspect(|line| self.report.translated(line));
            let of = |line: &Directive| Server {
                url: server(line.argument(0)),
                weight: line.option("weight").map(str::to_owned),
                is_backup: line.has("backup"),
            };
            origins = lines.filter(|line| !line.has("down")).map(of).collect();
        }
        origins.iter().try_for_each(|server| crate::origin::OriginSettings::at(&server.url).map(drop))?;
        Ok((
            Upstream { origins, name: if name.starts_with("unix:") { "localhost" } else { name }.to_owned() },
            path,
        ))
    }

    fn pool(
        &self,
        upstream: &Upstream,
        host: Option<String>,
        place: &Place<'a>,
    ) -> Vec<(&'static str, String)> {
        let written = |Server { url, weight, is_backup }: &Server| match (weight, is_backup) {
            (None, false) => string(url),
            _ => format!(
                "{{ url = {}, weight = {}, priority = {} }}",
                string(url),
                weight.as_deref().unwrap_or("1"),
                u8::from(*is_backup)
            ),
        };
        let mut keys = vec![("origins", list(upstream.origins.iter().map(written)))];
        keys.extend(host.map(|host| ("origin.host_header", string(&host))));
        for (name, key) in [
            ("proxy_connect_timeout", "origin.connect_timeout"),
            ("proxy_read_timeout", "origin.head_timeout"),
            ("proxy_read_timeout", "origin.body_idle_timeout"),
        ] {
            let ms = place.setting(name).and_then(|one| self.report.attempt(one, millis(one.argument(0))));
            keys.extend(ms.map(|ms| (key, string(&show_millis(ms.max(1))))));
        }
        if upstream.origins.iter().any(|server| server.url.starts_with("https:")) {
            let verify = place.setting("proxy_ssl_verify").inspect(|one| self.report.translated(one));
            // nginx verifies nothing by default.
            keys.push(("origin.tls_verify", verify.is_some_and(|one| one.argument(0) == "on").to_string()));
        }
        keys
    }

    /// Adds the edits of the request. Returns its `Host`, unless that is the client's.
    fn request_headers(&self, place: &Place<'a>, upstream: &str, rule: &mut Rule) -> Option<String> {
        let (mut host, mut edits, mut scope) = (Some(upstream.to_owned()), Vec::new(), place.scope.clone());
        scope.0.insert("proxy_host".to_owned(), Ok(Value::of(Part::Text(upstream.to_owned()))));
        let is_copied =
            |text| place.inherited(&["auth_request_set"]).iter().any(|set| set.argument(0) == text);
        for directive in place.inherited(&["proxy_set_header", "grpc_set_header"]) {
            let (name, text) = (directive.argument(0).to_ascii_lowercase(), directive.argument(1));
            match (&*name, text) {
                ("host", _) => {
                    host = self
                        .value(text, &scope)
                        .ok()
                        .and_then(|value| value.text())
                        .filter(|host| !host.is_empty());
                    let is_plain = host.is_some() || text == "$http_host";
                    self.report.note(
                        directive,
                        Outcome::Translated,
                        if is_plain { "" } else { "the origin gets the client's Host, with its port" },
                    );
                }
                ("x-forwarded-for", "$proxy_add_x_forwarded_for") => {
                    self.report.note(
                        directive,
                        Outcome::Unnecessary,
                        "the origin gets the client's address, without what the client claims",
                    );
                }
                ("x-forwarded-for", "$remote_addr")
                | ("x-forwarded-proto", "$scheme")
                | ("x-forwarded-host", "$http_host") => {
                    self.report.note(directive, Outcome::Unnecessary, "Starling sets it");
                }
                ("range", "$slice_range") => {
                    self.report.note(
                        directive,
                        Outcome::Unnecessary,
                        "the node asks for a range only when it needs one",
                    );
                }
                _ if is_framing(&name) => self.report.note(
                    directive,
                    Outcome::Unnecessary,
                    "WebSocket and keep-alive work by themselves",
                ),
                _ if is_copied(text) => self.report.translated(directive),
                _ => {
                    let made = self.value(text, &scope).and_then(|value| edit("set", &name, &value, ""));
                    let made = made.and_then(|made| {
                        if made.contains("http.response.") {
                            Err("it reads the response".to_owned())
                        } else {
                            Ok(made)
                        }
                    });
                    // The origin may trust this field, so the client must not be able to set it.
                    edits.push(
                        self.report
                            .attempt(directive, made)
                            .unwrap_or_else(|| format!("{{ remove = {} }}", string(&name))),
                    );
                }
            }
        }
        rule.keys.extend((!edits.is_empty()).then(|| ("request_headers", lines(&edits))));
        host
    }

    fn cache(&self, place: &Place<'a>, rules: &mut Rules) {
        let family = ["proxy_cache_valid", "proxy_cache_bypass", "proxy_no_cache", "proxy_cache_key"];
        let directives = family.into_iter().flat_map(|name| place.inherited(&[name]).into_iter().rev());
        let is_cached = place.setting("proxy_cache").is_some_and(|one| one.argument(0) != "off");
        for directive in directives {
            if !is_cached {
                self.report.note(directive, Outcome::Unnecessary, "there is no proxy_cache");
                continue;
            }
            rules.late.extend(self.report.attempt(directive, self.cache_rule(directive, place)).flatten());
        }
    }

    fn cache_rule(&self, directive: &Directive, place: &Place<'a>) -> Result<Option<Rule>, String> {
        if directive.is("proxy_cache_valid") {
            let (time, statuses) = directive.arguments.split_last().ok_or("it has no time")?;
            let statuses = match statuses {
                [] => list([200, 301, 302]),
                [any] if any == "any" => list([200, 203, 204, 300, 301, 302, 307, 308, 404, 410]),
                statuses => list(statuses),
            };
            self.report.note(
                directive,
                Outcome::Translated,
                "it also replaces a lifetime that the origin states",
            );
            return Ok(Some(
                place.rule([("ttl", string(&show_millis(millis(time)?))), ("ttl_statuses", statuses)]),
            ));
        }
        if directive.is("proxy_cache_key") {
            let mut text = directive.argument(0).to_owned();
            for keyed in [
                "$scheme",
                "$request_method",
                "$proxy_host",
                "$http_host",
                "$host",
                "$request_uri",
                "$uri",
                "$is_args",
                "$args",
            ] {
                text = text.replace(keyed, "/");
            }
            let rest = self.value(&text, &place.scope)?;
            self.report.note(
                directive,
                Outcome::Translated,
                "scheme, host, path and query are always part of the key",
            );
            return Ok(rest
                .text()
                .is_none()
                .then(|| place.rule([("key", list([string(&rest.expression(false))]))])));
        }
        let conditions = directive.arguments.iter().map(|text| Ok(self.value(text, &place.scope)?.is_set()));
        let any = conditions.collect::<Result<Vec<_>, String>>()?.join(" or ");
        if any.contains("http.response.") {
            return Err("it reads the response".to_owned());
        }
        Ok(Some(place.and([format!("({any})")]).rule([("bypass", "true".to_owned())])))
    }

    fn expires(&self, directive: &Directive, place: &Place<'a>) -> Result<Vec<String>, String> {
        let mut value = self.value(directive.argument(0), &place.scope)?;
        for case in &mut value.0 {
            let control = match &*case.text().ok_or("the time depends on the request")? {
                "off" | "" => Part::Expression("http.response.headers[\"cache-control\"][0]".to_owned()),
                "max" => Part::Text("max-age=315360000".to_owned()),
                time if time == "epoch" || time.starts_with('-') => Part::Text("no-cache".to_owned()),
                time => Part::Text(format!("max-age={}", millis(time.trim_start_matches('+'))? / 1_000)),
            };
            case.parts = vec![control];
        }
        if directive.argument(0) == "off" {
            return Ok(Vec::new());
        }
        self.report.note(directive, Outcome::Translated, "it sets Cache-Control, and no Expires");
        Ok(vec![edit("set", "cache-control", &value, &format!(", {STATUSES}"))?])
    }
}

fn edit(verb: &str, name: &str, value: &Value, more: &str) -> Result<String, String> {
    name.parse::<http::HeaderName>().map_err(|_| "this is not the name of a field")?;
    let name = string(name);
    Ok(match value.text() {
        Some(text) if text.is_empty() => format!("{{ remove = {name} }}"),
        Some(text) => format!(
            "{{ {verb} = {name}, value = {}{more} }}",
            string(&text.lines().map(str::trim).collect::<Vec<_>>().join(" "))
        ),
        None => {
            let expression = value.expression(false);
            expression.parse::<Expression>()?;
            format!("{{ {verb} = {name}, expression = {}{more} }}", string(&expression))
        }
    })
}

fn is_framing(name: &str) -> bool {
    crate::edge::FRAMING.iter().any(|known| known.eq_ignore_ascii_case(name))
}

fn lines(items: &[String]) -> String {
    format!("[\n{}]", items.iter().map(|item| format!("    {item},\n")).collect::<String>())
}

/// Reads a time such as `1h30m`. A bare number is seconds.
fn millis(text: &str) -> Result<u64, String> {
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
    let (mut rest, mut total) = (text, 0_u64);
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len()));
        let number: u64 = number.parse().map_err(|_| format!("`{text}` is no time"))?;
        let (after, unit_ms) =
            units.iter().find_map(|(unit, ms)| Some((after.strip_prefix(unit)?, ms))).unwrap_or((after, &0));
        (rest, total) = (after.trim_start(), total.saturating_add(number.saturating_mul(*unit_ms)));
    }
    Ok(total)
}
