//! The keys of `[acme]`.

use std::path::PathBuf;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use starling_base::{pem, text};
use starling_proto::settings::Section;

use super::{DnsSettings, plan};

starling_proto::settings! {
    /// With this section, the node orders and renews [certificates](certificates.md) for the hosts of all services.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Settings {
        dns: DnsSettings = flatten(),
        /// The certificate authority may write to this address. By setting it you accept the authority's terms of
        /// service.
        email: String = text().rule("this is an address such as \"ops@example.org\"", |text| is_email(text)).required(),
        /// This is the URL of the authority's directory.
        directory: String = text()
            .rule("a directory is at an `https://` URL", |url| url.starts_with("https://"))
            .default("https://acme-v02.api.letsencrypt.org/directory"),
        /// The node trusts these PEM certificates, and those of the system, when it connects to the directory.
        ca_file: Option<PathBuf> = file().try_map(checked_pem).optional(),
        external_account: Option<ExternalAccount> = flatten().convert(AccountKeys::build),
        /// The node orders certificates of this profile, such as `"shortlived"`.
        profile: Option<String> = text().optional().shown("the authority's default"),
        /// The authority validates a host on port 80, on port 443, or [by a TXT record](certificates.md#wildcards-and-dns-elsewhere). Wildcards need
        /// `"dns-01"`. After a failure the node tries the next challenge.
        challenges: Vec<Challenge> = choice(&[
            ("http-01", Challenge::Http01),
            ("tls-alpn-01", Challenge::TlsAlpn01),
            ("dns-01", Challenge::Dns01),
        ]).list_or(&["http-01", "tls-alpn-01"]),
        /// The node starts this many orders an hour, and may save up three hours' allowance for a burst. The
        /// default is the limit of a Let's Encrypt account.
        orders_per_hour: u64 = number(1..=3_600_000).default(100),
        /// A TLS handshake for one of these names [orders its certificate](certificates.md#on-demand). `"*.example.org"`
        /// stands for one label.
        on_demand_hosts: Vec<String> = text()
            .rule("this is a name in lower case, such as \"shop.example\" or \"*.example.org\"", |host| {
                plan::is_orderable(host) || plan::is_wildcard(host)
            })
            .list(),
        /// For any other name, the node requests this URL with `domain=NAME` in its query, and orders if it gets a 2xx.
        on_demand_ask: Option<String> = text()
            .rule("this is an `http://` or `https://` URL", |url| is_web_url(url))
            .optional(),
    }
    then Self::check;

    /// The written form of an [`ExternalAccount`].
    #[derive(Clone)]
    struct AccountKeys {
        /// This is the key id for external account binding, which some authorities require.
        id as "external_account": Option<String> = text().optional(),
        /// This file holds the key of that account, in base64url.
        key as "external_account_key_file": Option<Vec<u8>> = file().try_map(account_key).optional(),
    }
}

/// RFC 8555 section 7.3.4.
#[derive(Clone, PartialEq, Eq)]
pub struct ExternalAccount {
    pub id: String,
    /// The decoded key.
    pub key: Vec<u8>,
}

/// How an authority validates a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Challenge {
    /// An HTTP request to port 80 (RFC 8555 section 8.3).
    Http01,
    /// A TLS handshake on port 443 (RFC 8737).
    TlsAlpn01,
    /// A TXT record (RFC 8555 section 8.4). Required for wildcards.
    Dns01,
}

impl std::fmt::Debug for ExternalAccount {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ExternalAccount").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Settings {
    fn check(&mut self, _: &Section<'_>) {
        if self.challenges.is_empty() {
            self.challenges = Self::default().challenges;
        }
    }
}

impl AccountKeys {
    fn build(self, section: &Section<'_>) -> Option<ExternalAccount> {
        let (id, key) = ("external_account", "external_account_key_file");
        section.needs(id, key, "the account needs its key: add `external_account_key_file`");
        section.needs(key, id, "a key needs its account: add `external_account`");
        Some(ExternalAccount { id: self.id?, key: self.key? })
    }
}

fn is_email(text: &str) -> bool {
    let is_clean = text.bytes().all(|byte| byte.is_ascii_graphic() && !b",?<>".contains(&byte));
    is_clean && text.split_once('@').is_some_and(|(who, host)| !who.is_empty() && host.contains('.'))
}

fn is_web_url(text: &str) -> bool {
    let is_web = |url: http::Uri| matches!(url.scheme_str(), Some("http" | "https"));
    !text.contains('#') && text.parse().is_ok_and(is_web)
}

fn checked_pem(file: PathBuf) -> Result<PathBuf, String> {
    pem::certificates(&file).map_err(|error| format!("{} {error}", file.display()))?;
    Ok(file)
}

fn account_key(file: PathBuf) -> Result<Vec<u8>, String> {
    let key = URL_SAFE_NO_PAD.decode(text::read_configured(&file)?.trim().trim_end_matches('='));
    key.ok().filter(|key| !key.is_empty()).ok_or_else(|| format!("{file:?} holds no key in base64url"))
}
