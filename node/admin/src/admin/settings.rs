//! The keys of the admin API.

use std::{net::SocketAddr, path::PathBuf};

use starling_base::{
    text,
    tokens::{Scope, Token, TokenSecret},
};
use starling_proto::{settings::Section, traffic::Prefix};

starling_proto::settings! {
    /// These keys control access to the admin API, which listens on `node.admin`. From another machine, call it with
    /// `starling status --admin https://HOST:9000 --token "$TOKEN"`, and add `--ca-file FILE` for a private authority.
    #[derive(Clone, Debug)]
    pub struct Settings {
        /// The admin API listens on these addresses. Any address other than loopback needs tokens.
        listen as "/node.admin": Vec<SocketAddr> =
            address_in(without_scheme).list_or(&["127.0.0.1:9000"]).flag("admin", "ADDR"),
        /// Where the API needs no token, a request's `Host` must be one of these names, an IP address or
        /// `localhost`. Otherwise it gets 421.
        hosts: Vec<String> = text().map(|host| host.to_ascii_lowercase()).list(),
        tokens: Vec<Token> = tables_of(TokenKeys::build),
    }

    /// This section opens `/metrics`, `/readyz` and the list of nodes to [Prometheus](monitoring.md#prometheus).
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct MetricsSettings {
        /// Clients in these networks may connect. Without any, the port is closed.
        allow: Vec<Prefix> = network().list(),
        /// Each node listens on this port, at the IP address of `node.mesh`. A standalone node listens at all
        /// IPv4 or all IPv6 addresses, depending on the first network in `allow`.
        port: u16 = number(1..=65_535).default(9180),
    }

    /// Without tokens in this file, the API may listen only on loopback, where by default clients
    /// [need no token](tokens.md#loopback). Each token has exactly one of `token`, `token_file` and
    /// `token_blake3`.
    #[derive(Clone)]
    struct TokenKeys {
        /// Logs show this name in place of the token. Clients that sign requests (CloudFront, Akamai) use it as their
        /// key id.
        name: String = name().required(),
        /// This is the token itself, of at least 16 characters.
        token: Option<String> = text().try_map(long_enough).optional(),
        /// This file holds the token.
        token_file: Option<String> = file().try_map(read_token).try_map(long_enough).optional(),
        /// This is the BLAKE3 hash of the token in hexadecimal: `printf %s "$TOKEN" | b3sum`. Clients that sign cannot
        /// use such a token, because the node needs the token itself to check a signature.
        token_blake3: Option<blake3::Hash> = text().try_map(parse_hash).optional(),
        /// The scopes say what the holder may do: `"purge"` (purge, receipts, warm), `"read"` (status, receipts,
        /// services, metrics), `"upload"` (files of a service) or `"admin"`. The last allows everything, including
        /// service changes, drains and [tokens for all nodes](tokens.md).
        scopes: Vec<Scope> = choice(&Scope::OF_FILE.map(|scope| (scope.as_str(), scope))).list().required(),
        /// The token is valid only for these services. It then cannot have the scope `"admin"`.
        services: Option<Vec<String>> = text().list().convert(|names, _| Some(names)).shown("all"),
        /// The token is refused from this time on, such as `"2027-01-31T12:00:00Z"`. A date alone means its start in UTC.
        expires: Option<u64> = text().try_map(parse_time).optional().shown("never"),
    }
}

impl TokenKeys {
    fn build(self, section: &Section<'_>) -> Option<Token> {
        let Self { name, scopes, services, expires: expires_ms, .. } = self;
        if let Some(services) = services.as_ref().filter(|_| scopes.contains(&Scope::Admin)) {
            let message = format!("a token for {} cannot hold the scope \"admin\"", services.join(", "));
            section.problem("services", message);
        }
        let given = ["token", "token_file", "token_blake3"].into_iter().filter(|key| section.is_set(key));
        let message = "set exactly one of `token`, `token_file` and `token_blake3`";
        section.ensure(given.count() == 1, "token", message);
        let secret = self.token.or(self.token_file);
        let hash = secret.as_ref().map(|token| blake3::hash(token.as_bytes())).or(self.token_blake3)?;
        Some(Token { name, hash, scopes, services, secret: secret.map(TokenSecret::new), expires_ms })
    }
}

/// `STARLING_ADMIN` serves both the node and the client commands, so it may be a URL.
fn without_scheme(text: &str) -> &str {
    text.strip_prefix("http://").unwrap_or(text).trim_end_matches('/')
}

fn read_token(file: PathBuf) -> Result<String, String> {
    Ok(text::read_configured(&file)?.trim().to_owned())
}

fn long_enough(token: String) -> Result<String, String> {
    let message = "a token has at least 16 characters, so that it cannot be guessed";
    if token.len() < 16 { Err(message.to_owned()) } else { Ok(token) }
}

/// Reads RFC 3339, or a date, as Unix milliseconds.
pub(super) fn parse_time(text: String) -> Result<u64, String> {
    let parse = |text: &str| chrono::DateTime::parse_from_rfc3339(text).ok();
    let time = parse(&text).or_else(|| parse(&format!("{text}T00:00:00Z")));
    time.and_then(|time| time.timestamp_millis().try_into().ok())
        .ok_or_else(|| format!("{text:?} is neither a date nor a time such as \"2027-01-31T12:00:00Z\""))
}

fn parse_hash(hex: String) -> Result<blake3::Hash, String> {
    let message = "this is not the BLAKE3 hash of a token: 64 hexadecimal digits";
    blake3::Hash::from_hex(hex).map_err(|_| message.to_owned())
}
