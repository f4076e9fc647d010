//! The edits of the origin's request and of the client's response.

use starling_rules::language::quote;

use super::{
    Fault, Importer, State,
    access::RENEWED,
    plan::{Keys, lines, string},
    proxy::millis,
    report::Outcome,
    syntax::Directive,
    values::{Doubt, Test, Value},
    variables::{PATH, mentioned},
};

/// `add_header` and `expires` apply to these, unless they have `always`.
const STATUSES: &str = ", statuses = [200, 201, 204, 206, 301, 302, 303, 304, 307, 308]";
const CHARSET_TYPES: &str = "text/xml text/plain text/vnd.wap.wml application/javascript application/rss+xml";
const CACHE_STATUS: &str =
    "it is HIT, STALE, REVALIDATED, MISS, or BYPASS for all that Starling does not look up";
const REQUEST_ID: &str = "the field is left out; origins and the log get Starling-Request-Id";

impl<'a> Importer<'a> {
    /// Returns the request's `Host`, unless that is the client's, and its edits.
    pub(super) fn request_headers(
        &self,
        state: &mut State<'a>,
        module: &str,
        upstream: &str,
    ) -> Result<(Option<String>, Keys), Fault<'a>> {
        let mut host = Some(upstream.to_owned());
        let mut edits = Vec::new();
        let mut names = Vec::new();
        for line in state.inherited(&format!("{module}_set_header")) {
            let name = line.argument(0).to_ascii_lowercase();
            let text = line.argument(1);
            let unnecessary = |why| self.report.note(line, Outcome::Unnecessary, why);
            match (&*name, text) {
                ("host", "$http_host" | "$host" | "$host:$server_port") => {
                    host = None;
                    self.report.differs(
                        line,
                        if text == "$http_host" {
                            ""
                        } else {
                            "the origin gets the client's Host, with the port that it names"
                        },
                    );
                }
                ("host", _) => {
                    let value = self.value(text, state);
                    let is_host = |text: &&str| text.parse::<http::uri::Authority>().is_ok();
                    host = Some(
                        value
                            .text()
                            .filter(is_host)
                            .ok_or((line, "Host is the client's or a constant".into()))?
                            .to_owned(),
                    );
                    self.report.translated(line);
                }
                ("x-forwarded-for", "$proxy_add_x_forwarded_for") => {
                    unnecessary("the origin gets the client's address, without what the client claims")
                }
                ("x-forwarded-for", "$remote_addr")
                | ("x-forwarded-proto", "$scheme")
                | ("x-forwarded-host", "$http_host") => unnecessary("Starling sets it"),
                ("range", "$slice_range") => unnecessary("the node asks for a range only when it needs one"),
                _ if is_framing(&name) => unnecessary("WebSocket and keep-alive work by themselves"),
                _ => {
                    let value = self.field_value(line, state);
                    if value.expression().contains("http.response.") {
                        return Err((line, "it reads the response".into()));
                    }
                    edits.push(
                        edit(if names.contains(&name) { "add" } else { "set" }, &name, &value, "")
                            .map_err(|doubt| (line, doubt))?,
                    );
                    names.push(name);
                }
            }
        }
        edits.retain(|edit| !edit.is_empty());
        Ok((host, Vec::from_iter((!edits.is_empty()).then(|| ("request_headers", lines(&edits))))))
    }

    /// Adds to `edits`. `module` has fetched the response, unless that is the node's own or a bucket's.
    pub(super) fn response_headers(
        &self,
        state: &mut State<'a>,
        mut edits: Vec<String>,
        module: Option<&str>,
        is_rewritten: bool,
    ) -> Result<Keys, Fault<'a>> {
        let mut edited = Vec::new();
        for line in module.map(|module| state.inherited(&format!("{module}_hide_header"))).unwrap_or_default()
        {
            self.report.translated(line);
            let name = line.argument(0).to_ascii_lowercase();
            if !is_framing(&name) {
                edits.push(edit("set", &name, &Value::default(), "").map_err(|doubt| (line, doubt))?);
            }
            edited.push(name);
        }
        let charset = if module.is_some() || !edits.is_empty() { state.switch("charset") } else { None };
        // An edit reads the path that the origin has got.
        let usable = |value: Value| {
            if is_rewritten && value.expression().contains(PATH) {
                Value::unknown("it reads the path from before a rewrite").then(&value)
            } else {
                value
            }
        };
        state.translate_setting("expires", &self.report);
        if let Some(line) = state.switch("expires") {
            let time = usable(self.value(line.argument(0), state));
            edits.extend(expires(&time).map_err(|doubt| (line, doubt))?);
            self.report.differs(line, "it sets Cache-Control, and no Expires");
            edited.push("cache-control".to_owned());
        }
        for line in state.inherited("add_header") {
            let name = line.argument(0).to_ascii_lowercase();
            let value = usable(self.field_value(line, state));
            let is_lost = |variable: String| {
                variable
                    .strip_prefix("upstream_http_")
                    .is_some_and(|field| module.is_none() || edited.contains(&field.replace('_', "-")))
            };
            if is_framing(&name) || (name == "set-cookie" && value == Value::unknown(RENEWED)) {
                self.report.note(line, Outcome::Unnecessary, "the node sets this field itself");
            } else if mentioned(line).any(is_lost) {
                if module.is_some() {
                    return Err((line, "it reads a field of the origin that is edited".into()));
                }
            } else {
                // nginx has no caching fields of its own, and a second `Content-Type` would be an error.
                let is_only = matches!(&*name, "content-type" | "etag" | "last-modified")
                    || (name == "cache-control" && module.is_none() && !edited.contains(&name));
                let statuses = if line.argument(2) == "always" { "" } else { STATUSES };
                edits.push(
                    edit(if is_only { "set" } else { "add" }, &name, &value, statuses)
                        .map_err(|doubt| (line, doubt))?,
                );
                edited.push(name);
            }
        }
        // `expires` and `add_header` read the type without it.
        if let Some(line) = charset
            && edited.iter().all(|name| name != "content-type")
        {
            edits.push(self.charset(line, state).map_err(|doubt| (line, doubt))?);
        }
        edits.retain(|edit| !edit.is_empty());
        Ok(Vec::from_iter((!edits.is_empty()).then(|| ("response_headers", lines(&edits)))))
    }

    fn field_value(&self, line: &Directive, state: &mut State<'a>) -> Value {
        let is_id = line.argument(1) == "$request_id";
        let is_status = mentioned(line).any(|name| name == "upstream_cache_status");
        self.report.differs(
            line,
            if is_id {
                REQUEST_ID
            } else if is_status {
                CACHE_STATUS
            } else {
                ""
            },
        );
        if is_id { Value::default() } else { self.value(line.argument(1), state) }
    }

    /// Adds the name to a type of text that has none.
    fn charset(&self, line: &'a Directive, state: &mut State<'a>) -> Result<String, Doubt> {
        let own = state.translate_setting("charset_types", &self.report);
        let types = own.map_or(CHARSET_TYPES.to_owned(), |one| one.arguments.join(" ").to_ascii_lowercase());
        let types: Vec<_> = ["text/html"].into_iter().chain(types.split(' ')).collect();
        let written = types.iter().map(|name| quote(name)).collect::<Vec<_>>().join(" ");
        let is_text = Test::Is(types.contains(&"*"))
            .or(Test::of(format!("http.response.content_type.media_type in {{{written}}}")));
        let field = Value::field("concat(http.response.headers[\"content-type\"][0], \"\")");
        let lacks_it = is_text
            .and(Test::of("not http.response.code in {301 302}"))
            .and(self.matches(&field, "^$|charset=", true).0.not());
        let suffix = Value::of("; charset=").then(&self.value(line.argument(0), state).map(&Value::of));
        self.report.translated(line);
        edit("set", "content-type", &field.then(&Value::choice([(lacks_it, suffix)], Value::default())), "")
    }
}

fn expires(time: &Value) -> Result<[String; 2], Doubt> {
    let kept = |name: &str| Value::field(&format!("concat(http.response.headers[\"{name}\"][0], \"\")"));
    let control = time.map(&|time| match time {
        "off" | "" => kept("cache-control"),
        "max" => Value::of("max-age=315360000"),
        time if time == "epoch" || time.starts_with('-') => Value::of("no-cache"),
        time => millis(time.trim_start_matches('+'))
            .map_or_else(Value::unknown, |ms| Value::of(&format!("max-age={}", ms / 1_000))),
    });
    let date = time.map(&|time| if matches!(time, "off" | "") { kept("expires") } else { Value::default() });
    Ok([edit("set", "cache-control", &control, STATUSES)?, edit("set", "expires", &date, STATUSES)?])
}

/// It is empty if it would do nothing.
fn edit(verb: &str, name: &str, value: &Value, more: &str) -> Result<String, Doubt> {
    name.parse::<http::HeaderName>().map_err(|_| "this is not the name of a field")?;
    let name = string(name);
    Ok(match value.clone().bounded().known()?.text() {
        Some("") if verb == "add" => String::new(),
        Some("") => format!("{{ remove = {name}{more} }}"),
        Some(text) => {
            let text = text.lines().map(str::trim).collect::<Vec<_>>().join(" ");
            format!("{{ {verb} = {name}, value = {}{more} }}", string(text.trim()))
        }
        None => format!("{{ {verb} = {name}, expression = {}{more} }}", string(&value.expression())),
    })
}

fn is_framing(name: &str) -> bool {
    starling_service::settings::FRAMING.contains(&name)
}
