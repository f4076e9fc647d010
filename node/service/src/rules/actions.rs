//! The keys of the actions that have a table.

use std::path::PathBuf;

use http::{HeaderName, HeaderValue, StatusCode, Uri};
use starling_base::text;
use starling_origin::{OriginSettings, PoolSettings};
use starling_proto::settings::Section;
use starling_rules::{Expression, bandwidth::Allowance, language::quote, list, password::User, rate::Rate};

use super::settings::{expression, status};
use crate::settings::{EditKeys, HeaderEdit};

const DAY_MS: u64 = 24 * 3_600_000;

starling_proto::settings! {
    /// The rule [limits the rate](protection.md#rate-limits) of the requests that it matches. It counts them
    /// in groups, by default one for each client address.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Limit {
        /// Each group may have this many requests in one period.
        requests: u32 = number(1..).required(),
        /// This is the period.
        per: u32 = millis(10..=7 * DAY_MS).default("1s"),
        /// Requests form one group if they agree in all of these: `"ip"` (IPv6: the /64), `"ip/24"`,
        /// `"ip/24/48"`, `"country"`, `"asn"`, `"header:NAME"`, `"cookie:NAME"`, `"arg:NAME"`, or an
        /// expression.
        by: Vec<KeyPart> = text().try_map(KeyPart::parse).list_or(&["ip"]),
        /// The limit counts and refuses all `"requests"`, or only `"misses"`.
        is_of_misses as "count": bool = choice(&[("requests", false), ("misses", true)]).default("requests"),
        /// Only responses with these statuses count.
        statuses: Vec<u16> = number(200..=599).list().shown("all"),
        /// The count is shared by one `"node"`, the `"pop"` or the `"mesh"`.
        scope: Scope = choice(&[("node", Scope::Node), ("pop", Scope::Pop), ("mesh", Scope::Mesh)]).default("pop"),
        /// A group that exceeds the limit is refused for this long.
        penalty_ms: u32 = millis(0..=30 * DAY_MS).default(0),
        /// The address of a client that exceeds the limit is added to this [list](lists.md) on all nodes, for
        /// the time of `penalty`.
        list: Option<String> = text().try_map(|name| list::check_name(&name).map(|()| name)).optional(),
        /// A refusal has this status.
        status: StatusCode = number::<u16>(400..=599).map(status).default(429),
        /// The limits of one service that name the same counter and have the same rate count together.
        counter: Option<String> = name().optional().shown("the rule's own"),
    }
    then Self::check;

    /// The rule [limits the bytes](protection.md#bandwidth) of the responses that it matches, at each node.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Bandwidth {
        /// The responses of one group (see `by`) together get this many bytes a second.
        rate: Option<u64> = bytes(1_024..).optional().shown("no limit"),
        /// A group that has been idle gets this many bytes at full speed. The allowance refills at `rate`.
        burst: u64 = bytes(..).default(0),
        /// A group may have this many requests in progress. A further one gets 429.
        parallel: Option<u32> = number(1..).optional().shown("no limit"),
        /// Requests form one group if they agree in all of these, as for a `limit`. With `[]`, all requests
        /// form one group.
        by: Vec<KeyPart> = text().try_map(KeyPart::parse).list_or(&["ip"]),
    }
    then Self::check;

    /// The request needs the name and the password of a user, and gets 401 without them.
    #[derive(Clone, Debug, PartialEq)]
    pub struct BasicAuth {
        /// Browsers may show this text.
        realm: String = text().rule("a realm is ASCII without quotes", is_realm).default("Restricted"),
        /// Each user is `NAME:HASH`, as `htpasswd -nB NAME` prints it.
        users: Vec<User> = text().secret().try_map(|line| User::parse(&line)).list(),
        /// More users are read from this `htpasswd` file, at each start and reload.
        file: Option<PathBuf> = file().optional(),
    }
    then Self::check;

    /// Another server [decides about the request](protection.md#authentication).
    #[derive(Clone, Debug, PartialEq)]
    pub struct ForwardAuth {
        /// The node sends a GET with the client's fields to this URL. A 2xx admits the request, and any other response goes
        /// to the client.
        url: Uri = parsed("a URL").required(),
        /// These fields of a 2xx replace those of the request, and become part of the cache key. The node
        /// removes a client's own fields of these names on every path of the service.
        copy_headers: Vec<HeaderName> = header_name().list(),
        /// The server has this long to answer. After that the client gets 503.
        timeout as "timeout_ms": std::time::Duration = duration().default("10s"),
        pool: PoolSettings = internal(PoolSettings::default),
    }
    then Self::check;

    /// The written form of an [`Edit`].
    #[derive(Debug)]
    pub(super) struct RuleEditKeys {
        edit: EditKeys = flatten(),
        /// The field gets the value of this expression instead of `value`. If that is empty, the field is left out.
        expression: Option<Expression> = expression().optional(),
        /// The edit applies only to responses with these statuses.
        statuses: Vec<u16> = number(100..=599).list().shown("all"),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    Node,
    Pop,
    Mesh,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Challenge {
    Pressure,
    Misses,
    Always,
}

/// One part of the key of a limit.
#[derive(Clone, Debug, PartialEq)]
pub enum KeyPart {
    /// The lengths of the prefix for IPv4 and for IPv6.
    Network(u8, u8),
    Value(Expression),
}

/// A header edit of a rule.
#[derive(Clone, Debug, PartialEq)]
pub struct Edit {
    pub edit: HeaderEdit,
    /// It supplies the value instead.
    pub expression: Option<Expression>,
    pub statuses: Vec<u16>,
}

impl Limit {
    #[doc(hidden)]
    pub fn rate(&self) -> Rate {
        Rate { requests: self.requests, period_ms: self.per, penalty_ms: self.penalty_ms }
    }

    fn check(&mut self, section: &Section<'_>) {
        section.needs(
            "list",
            "penalty_ms",
            "`penalty` is missing: it says how long the address stays in the list",
        );
    }
}

impl Bandwidth {
    #[doc(hidden)]
    pub fn allowance(&self) -> Allowance {
        Allowance { rate: self.rate, burst_bytes: self.burst, parallel: self.parallel }
    }

    fn check(&mut self, section: &Section<'_>) {
        section.ensure(
            section.is_set("rate") || section.is_set("parallel"),
            "rate",
            "missing: set `rate` or `parallel`",
        );
        section.needs("burst", "rate", "`rate` is missing: it applies after the burst");
    }
}

impl KeyPart {
    pub(super) fn expression(&self) -> Option<&Expression> {
        if let Self::Value(expression) = self { Some(expression) } else { None }
    }

    fn parse(text: String) -> Result<Self, String> {
        let bits = |text: &str, max| {
            text.parse().ok().filter(|bits| *bits <= max).ok_or(format!("`{text}` is no prefix length"))
        };
        let expression = match (&text.split('/').collect::<Vec<_>>()[..], text.split_once(':')) {
            (["ip" | "ip.src"], _) => return Ok(Self::Network(32, 64)),
            (["ip", v4], _) => return bits(v4, 32).map(|v4| Self::Network(v4, 2 * v4)),
            (["ip", v4, v6], _) => return Ok(Self::Network(bits(v4, 32)?, bits(v6, 128)?)),
            (["country"], _) => "ip.src.country".to_owned(),
            (["asn"], _) => "ip.src.asnum".to_owned(),
            (_, Some(("header", name))) => format!("http.request.headers[{}][0]", quote(name)),
            (_, Some(("cookie", name))) => format!("http.request.cookies[{}][0]", quote(name)),
            (_, Some(("arg", name))) => format!("url_decode(http.request.uri.args[{}][0])", quote(name)),
            _ => text.clone(),
        };
        expression.parse().map(Self::Value)
    }
}

impl BasicAuth {
    fn check(&mut self, section: &Section<'_>) {
        section.ensure(
            section.is_set("users") || section.is_set("file"),
            "users",
            "missing: set `users` or `file`",
        );
        let Some(file) = &self.file else { return };
        let users = match section.allows_files() {
            true => text::read_configured(file).and_then(|text| User::all_in(&text)),
            false => Err("rules of the whole mesh name no files: put the lines into `users`".to_owned()),
        };
        self.users.extend(section.ok("file", users).into_iter().flatten());
    }
}

impl ForwardAuth {
    fn check(&mut self, section: &Section<'_>) {
        self.pool = pool_at(&self.url, section, "url");
    }
}

/// A pool with the server of the URL that this key has.
pub(super) fn pool_at(url: &Uri, section: &Section<'_>, key: &str) -> PoolSettings {
    let server = url.scheme().zip(url.authority()).map(|(scheme, host)| format!("{scheme}://{host}"));
    let origin = OriginSettings::at(&server.unwrap_or_else(|| url.to_string()));
    PoolSettings { origins: Vec::from_iter(section.ok(key, origin)), ..PoolSettings::default() }
}

impl RuleEditKeys {
    pub(super) fn build(mut self, section: &Section<'_>) -> Option<Edit> {
        if section.is_set("expression") {
            section.ensure(
                self.edit.value.is_none(),
                "expression",
                "`value` is set too: set only one of them",
            );
            self.edit.value = Some(HeaderValue::from_static(""));
        }
        Some(Edit { edit: self.edit.build(section)?, expression: self.expression, statuses: self.statuses })
    }
}

impl From<&HeaderEdit> for Edit {
    fn from(edit: &HeaderEdit) -> Self {
        Self { edit: edit.clone(), expression: None, statuses: Vec::new() }
    }
}

impl Edit {
    pub fn name(&self) -> &HeaderName {
        self.edit.name()
    }

    /// Edits a head. `computed` is the value of the expression, if there is one.
    #[inline]
    #[doc(hidden)]
    pub fn apply(&self, fields: &mut starling_proto::FieldList, computed: Option<&[u8]>) {
        let name = self.name().as_str();
        if !matches!(self.edit, HeaderEdit::Add(..)) {
            fields.remove(name);
        }
        match (&self.edit, computed) {
            (HeaderEdit::Remove(_), _) | (_, Some([])) => {}
            (_, Some(value)) => fields.add(name, value),
            (HeaderEdit::Set(_, value) | HeaderEdit::Add(_, value), None) => fields.add(name, value),
        }
    }
}

fn is_realm(realm: &impl AsRef<str>) -> bool {
    realm.as_ref().bytes().all(|byte| matches!(byte, b' '..=b'~') && !b"\"\\".contains(&byte))
}
