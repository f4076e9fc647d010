//! What became of each directive.

use std::{cell::RefCell, collections::HashMap};

use super::syntax::Directive;

/// The beginnings of the names of directives that need no translation, and why.
const UNNECESSARY: [(&str, &str); 8] = [
    (
        "user worker_ events pid daemon load_module master_process pcre_jit use multi_accept accept_mutex sendfile tcp_ aio \
         directio output_buffers open_file_cache types server_names_hash map_hash variables_hash proxy_headers_hash server_tokens \
         keepalive reset_timedout http2 http3 quic_ chunked_transfer_encoding postpone_output lingering_ absolute_redirect \
         port_in_redirect server_name_in_redirect default_type zone env timer_resolution thread_pool",
        "",
    ),
    ("access_log error_log log_ rewrite_log", "see [log]"),
    ("ssl_ ssl", "certificates belong to the node or to [acme]"),
    ("gzip brotli zstd gunzip", "Starling compresses by itself"),
    (
        "proxy_buffer proxy_busy_buffers proxy_request_buffering proxy_max_temp_file proxy_temp_ client_body_buffer \
         client_body_temp client_body_in_ proxy_http_version proxy_socket_keepalive proxy_force_ranges proxy_pass_header \
         proxy_pass_request fastcgi_temp uwsgi_temp scgi_temp proxy_send_timeout",
        "Starling streams bodies",
    ),
    ("client_body_timeout client_header_ send_timeout large_client_header_buffers", "see [limits]"),
    (
        "proxy_cache_path proxy_cache_lock proxy_cache_use_stale proxy_cache_revalidate proxy_cache_background_update \
         proxy_cache_min_uses slice",
        "see [store] and [services.policy]",
    ),
    (
        "resolver least_conn random proxy_next_upstream proxy_ssl_session_reuse proxy_ssl_protocols proxy_ssl_server_name",
        "Starling resolves, balances and retries by itself",
    ),
];

/// Advice for directives that have no translation.
const ADVICE: [(&str, &str); 8] = [
    (
        "root alias index try_files autoindex disable_symlinks",
        "files come from the service's bucket: fill it with `starling push`",
    ),
    ("error_page proxy_intercept_errors recursive_error_pages", "see [[services.error_pages]]"),
    ("set_real_ip_from real_ip_", "set node.trusted_proxies"),
    ("limit_conn limit_rate", "a rule's bandwidth limits all downloads of a client together"),
    ("sub_filter", "a rule's replace changes every match, and respects letter case"),
    ("fastcgi_ uwsgi_ scgi_", "an origin must speak HTTP"),
    ("proxy_ignore_headers", "a rule's ttl overrides the origin's lifetime"),
    ("charset", "the origin's Content-Type is passed on"),
];

/// The beginnings of the names of directives that may keep a client out.
const OF_ACCESS: &str = "allow deny auth_ satisfy secure_link ssl_verify_client internal limit_except valid_referers access_by_lua \
                         rewrite_by_lua js_access modsecurity SecRule DeniedUrl include";

/// What differs for every service.
const DIFFERENCES: [&str; 5] = [
    "origins get X-Forwarded-For, -Host and -Proto with the node's own view, and no such fields of the client; also Via, CDN-Loop \
     and Starling-Request-Id",
    "clients get Via, Age and Cache-Status, the origin's Server and Date, and Starling's own error pages",
    "a redirect to a path has a relative Location",
    "doubled slashes are not merged when a location is chosen, but access rules hold for every reading of a path",
    "without client_max_body_size, a body may have limits.body_bytes_max; that directive checks only a declared length",
];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Unnecessary,
    Translated,
    Unsupported,
    /// It is unsupported, and may restrict access.
    Fails,
    /// It is left out together with all that it protects.
    Dropped,
}

/// The results by the address of their directive.
#[derive(Default)]
pub(super) struct Report(RefCell<HashMap<*const Directive, (Outcome, String)>>);

impl Report {
    /// A directive that several blocks inherit keeps its worst result.
    pub fn note(&self, directive: &Directive, outcome: Outcome, remark: impl Into<String>) {
        let (mut results, result) = (self.0.borrow_mut(), (outcome, remark.into()));
        let known = results.entry(directive).or_insert(result.clone());
        *known = result.max(known.clone());
    }

    pub fn translated(&self, directive: &Directive) {
        self.note(directive, Outcome::Translated, "");
    }

    /// Notes the result of a translation, and returns its value.
    pub fn attempt<T>(&self, directive: &Directive, result: Result<T, String>) -> Option<T> {
        match &result {
            Ok(_) => self.translated(directive),
            Err(why) => self.note(
                directive,
                if restricts(directive) { Outcome::Fails } else { Outcome::Unsupported },
                why,
            ),
        }
        result.ok()
    }

    /// The lines of the report, and the number of failures.
    pub fn lines(&self, top: &[Directive]) -> (Vec<String>, usize) {
        let (mut lines, mut counts) = (Vec::new(), [0; 5]);
        self.describe(top, None, &mut |directive, (outcome, remark)| {
            let word = [
                "unnecessary",
                "translated",
                "unsupported",
                "unsupported, and it may restrict access",
                "unsupported",
            ][outcome as usize];
            let remark = if remark.is_empty() { remark } else { format!(" ({remark})") };
            lines.push(format!("{}:{}: {word}: {directive}{remark}", directive.file, directive.line));
            counts[outcome as usize] += 1;
        });
        lines.extend(DIFFERENCES.map(|difference| format!("differs: {difference}")));
        let [unnecessary, translated, unsupported, failures, dropped] = counts;
        lines.push(format!(
            "{translated} translated, {unnecessary} unnecessary, {} unsupported",
            unsupported + failures + dropped
        ));
        (lines, failures)
    }

    /// `outer` is the result of an enclosing block that decides for all within it.
    fn describe(
        &self,
        block: &[Directive],
        outer: Option<Outcome>,
        emit: &mut dyn FnMut(&Directive, (Outcome, String)),
    ) {
        for directive in block {
            let noted = self.0.borrow().get(&std::ptr::from_ref(directive)).cloned();
            let result = noted
                .or(outer.map(|outcome| (outcome, String::new())))
                .unwrap_or_else(|| unvisited(directive));
            let inner = match result.0 {
                Outcome::Translated if !["map", "geo"].contains(&&*directive.name) => None,
                Outcome::Fails => Some(Outcome::Unsupported),
                outcome => Some(outcome),
            };
            emit(directive, result);
            self.describe(&directive.block, inner, emit);
        }
    }
}

fn is_among(directive: &Directive, starts: &str) -> bool {
    starts.split(' ').any(|start| directive.name.starts_with(start))
}

/// Whether leaving it out might let a client in.
fn restricts(directive: &Directive) -> bool {
    let refuses = directive.is("return") && directive.argument(0).starts_with('4');
    let is_off = directive.argument(0) == "off" || (directive.is("include") && directive.is_resolved);
    refuses || (is_among(directive, OF_ACCESS) && !is_off) || directive.block.iter().any(restricts)
}

fn unvisited(directive: &Directive) -> (Outcome, String) {
    let find = |table: &[(&str, &'static str)]| {
        table.iter().find(|(starts, _)| is_among(directive, starts)).map(|(_, text)| *text)
    };
    let is_standard = [
        "mime.types",
        "options-ssl-nginx.conf",
        "_params",
        "fastcgi.conf",
        "modules-enabled/*.conf",
        "modules/*.conf",
    ];
    let (outcome, remark) = match &*directive.name {
        "http" => (Outcome::Translated, ""),
        "include" if directive.is_resolved => (Outcome::Translated, ""),
        "include" if is_standard.iter().any(|end| directive.argument(0).ends_with(end)) => {
            (Outcome::Unnecessary, "")
        }
        "include" if directive.argument(0).contains('*') => {
            (Outcome::Unsupported, "there is no such directory")
        }
        "include" => (Outcome::Fails, "there is no such file"),
        "stream" | "mail" => (Outcome::Dropped, "Starling serves HTTP"),
        "map" | "geo" | "upstream" | "limit_req_zone" => (Outcome::Unnecessary, "no translated line uses it"),
        "location" if directive.argument(0).starts_with('@') => {
            (Outcome::Dropped, "no translated line leads here")
        }
        _ if restricts(directive) => (Outcome::Fails, ""),
        _ if directive.argument(0) == "off" && is_among(directive, OF_ACCESS) => (Outcome::Unnecessary, ""),
        _ => match find(&UNNECESSARY).filter(|_| !directive.is("userid")) {
            Some(why) => (Outcome::Unnecessary, why),
            None => (Outcome::Unsupported, find(&ADVICE).unwrap_or_default()),
        },
    };
    (outcome, remark.to_owned())
}
