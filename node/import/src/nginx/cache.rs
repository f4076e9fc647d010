//! `proxy_cache` and `--cache`. Without that option, Starling may store less than nginx, but never more.
//! What is not understood is not cached.

use starling_proto::settings::units::show_millis;
use starling_rules::language::quote;

use super::{
    Fault, Importer, State,
    directives::is_among,
    plan::{Keys, list, string},
    proxy::millis,
    report::Outcome,
    syntax::Directive,
    values::{Doubt, Test},
    variables::{PATH, mentioned},
};

/// Every key of Starling has these.
const KEYED: &str = "scheme request_method proxy_host http_host host server_name request_uri uri is_args args query_string slice_range";
/// These values of `expires` and `Cache-Control` keep a shared cache from reusing a response.
const UNCACHEABLE: &str = "epoch -* 0 0s private no-cache no-store max-age=0 s-maxage=0";
/// `any` stands for these.
const STORABLE: [u16; 11] = [200, 203, 204, 300, 301, 302, 307, 308, 404, 405, 410];

/// Rules that precede the last one of a location, in reverse order.
type Earlier<'a> = Vec<(&'a Directive, Test, Keys)>;

/// How the requests of a location use the cache.
#[derive(Clone)]
pub(super) enum Caching<'a> {
    /// Their key also has these expressions, as TOML strings.
    On(Vec<String>),
    /// Neither nginx nor the operator asks for it.
    Off,
    Prevented(Fault<'a>),
}

impl Caching<'_> {
    pub fn keys(&self) -> Keys {
        match self {
            Self::On(key) => Vec::from_iter((!key.is_empty()).then(|| ("key", list(key)))),
            Self::Off | Self::Prevented(_) => bypass(),
        }
    }
}

impl<'a> Importer<'a> {
    /// How a location with an origin uses the cache.
    pub(super) fn cache(&self, state: &mut State<'a>) -> (Caching<'a>, Earlier<'a>) {
        state.translate_setting("proxy_cache", &self.report);
        let result = if state.is_cached() {
            self.cached(state).inspect_err(|(line, doubt)| {
                self.report.note(
                    line,
                    Outcome::Unsupported,
                    &format!("{}, so nothing is cached here", doubt.why),
                );
            })
        } else if self.options.cache {
            self.cached_by_preset(state).map(|earlier| (Caching::On(Vec::new()), earlier))
        } else {
            Ok((Caching::Off, Vec::new()))
        };
        result.unwrap_or_else(|fault| (Caching::Prevented(fault), Vec::new()))
    }

    /// The cache reads the origin's headers before rules edit them, so it would miss an edit that forbids caching.
    fn cached_by_preset(&self, state: &State<'a>) -> Result<Earlier<'a>, Fault<'a>> {
        if let Some(line) = state.location().one("grpc_pass").or(state.setting("proxy_cache")) {
            return Err((line, "it rules caching out".into()));
        }
        let mut earlier = Vec::new();
        for line in [state.inherited("expires"), state.inherited("add_header")].concat() {
            let text = line.arguments.join(" ").to_ascii_lowercase();
            if let Some(names) = text.strip_prefix("vary ") {
                let names = names.trim_end_matches(" always").split(',').map(str::trim);
                let key: Vec<_> =
                    names.filter(|name| *name != "accept-encoding").map(header_in_key).collect();
                earlier.push((line, Test::Is(!key.is_empty()), Caching::On(key).keys()));
            } else if line.is("expires") || text.starts_with("cache-control ") {
                if text.split([' ', ',']).any(|word| is_among(word, UNCACHEABLE)) {
                    return Err((line, "it rules caching out".into()));
                }
                // Such a variable usually tells files from pages by the response's type, which no bypass can wait for.
                let is_page = Test::of("not http.request.uri.path.is_static_file");
                earlier.push((line, Test::Is(text.contains('$')).and(is_page), bypass()));
            }
        }
        Ok(earlier)
    }

    fn cached(&self, state: &mut State<'a>) -> Result<(Caching<'a>, Earlier<'a>), Fault<'a>> {
        let mut earlier = Vec::new();
        let zone = state
            .setting("proxy_cache")
            .map(|line| (line, self.value(line.argument(0), state).equals("off")));
        let mut conditions = Vec::from_iter(zone);
        for line in [state.inherited("proxy_cache_bypass"), state.inherited("proxy_no_cache")].concat() {
            conditions.extend(line.arguments.iter().map(|text| (line, self.value(text, state).is_set())));
        }
        for (line, test) in conditions {
            match test {
                Test::Unknown(doubt) => return Err((line, doubt)),
                // Such a rule cannot be limited to a location.
                Test::Expression(text) if text.contains("http.response.") => {
                    if text.contains(PATH) || text.contains("cache_status") {
                        return Err((line, "it reads more than the response".into()));
                    }
                    self.report.differs(line, "it holds for the whole site");
                    self.unstored.borrow_mut().push(Test::of(text));
                }
                test => earlier.push((line, test, bypass())),
            }
            self.report.translated(line);
        }

        let ignored = state.inherited("proxy_ignore_headers");
        let ignores = |name: &str| {
            ignored
                .iter()
                .copied()
                .find(|line| line.arguments.iter().any(|one| one.eq_ignore_ascii_case(name)))
        };
        let overrides = match (ignores("cache-control"), ignores("expires")) {
            (Some(line), None) | (None, Some(line)) => {
                return Err((line, "rules ignore Cache-Control and Expires only together".into()));
            }
            (line, _) => line,
        };
        ignored.iter().for_each(|line| {
            self.report.differs(line, "Vary, Set-Cookie, `private` and `no-store` still count")
        });
        for line in state.inherited("proxy_cache_valid") {
            let (time, statuses) = lifetime(line).map_err(|doubt| (line, doubt))?;
            let mut keys = vec![
                (if overrides.is_some() { "ttl" } else { "default_ttl" }, time),
                ("ttl_statuses", statuses),
            ];
            keys.extend(overrides.map(|_| ("ignore_no_cache", "true".to_owned())));
            self.report.translated(line);
            earlier.push((line, Test::Is(true), keys));
        }
        earlier.extend(overrides.map(|line| (line, Test::Is(true), vec![("ttl", "0".to_owned())])));

        let mut parts = Vec::new();
        if let Some(line) = state.setting("proxy_cache_key") {
            for name in mentioned(line).filter(|name| !is_among(name, KEYED)) {
                let value =
                    self.value(&format!("${{{name}}}"), state).known().map_err(|doubt| (line, doubt))?;
                if value.expression().contains("http.response.") {
                    return Err((line, "it reads the response".into()));
                }
                parts.extend(value.text().is_none().then(|| string(&value.expression())));
            }
            self.report.differs(line, "scheme, host, path and query are always part of the key");
        }
        Ok((Caching::On(parts), earlier))
    }
}

impl State<'_> {
    pub fn is_cached(&self) -> bool {
        self.switch("proxy_cache").is_some() && self.location().one("grpc_pass").is_none()
    }
}

/// The part of a key for a request header, as a TOML string.
pub(super) fn header_in_key(name: &str) -> String {
    string(&format!("join(http.request.headers[{}], \",\")", quote(name)))
}

fn bypass() -> Keys {
    vec![("bypass", "true".to_owned())]
}

fn lifetime(line: &Directive) -> Result<(String, String), Doubt> {
    let (time, words) = line.arguments.split_last().ok_or("it has no time")?;
    let statuses = match words {
        [] => vec![200, 301, 302],
        _ if line.has("any") => STORABLE.to_vec(),
        _ => {
            let status = |word: &String| word.parse().ok().filter(|status| (200..600).contains(status));
            words.iter().map(status).collect::<Option<_>>().ok_or("this is no status")?
        }
    };
    Ok((string(&show_millis(millis(time)?)), list(statuses)))
}
