//! The keys for DNS-01 at other name servers.

use std::{fmt, net::SocketAddr, os::unix::fs::PermissionsExt as _, path::PathBuf};

use aws_lc_rs::hmac;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use starling_base::text::read_configured;
use starling_proto::settings::{Format, Section};

use starling_base::dns::{PORT, RESOLVERS_MAX};

use super::resolver::{is_within, plain};

static ALGORITHMS: [(&str, hmac::Algorithm); 4] = [
    ("hmac-sha1", hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY),
    ("hmac-sha256", hmac::HMAC_SHA256),
    ("hmac-sha384", hmac::HMAC_SHA384),
    ("hmac-sha512", hmac::HMAC_SHA512),
];

starling_proto::settings! {
    /// The keys of `[acme]` for looking hosts up, and for proving them at other name servers.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct DnsSettings {
        /// The node looks up a host and its `_acme-challenge` name at these resolvers.
        resolvers: Vec<SocketAddr> =
            Format::new("an IP address, with a port unless that is 53", socket).list().shown("those of `/etc/resolv.conf`"),
        /// Once the name servers return the TXT record that `rfc2136` or the hook has added, the node waits
        /// this long, so that the record reaches all their locations.
        delay_ms as "dns_delay_ms": u64 = millis(..=300_000).default("5s"),
        zones as "rfc2136": Vec<UpdatedZone> = tables(),
    }
    then Self::check;

    /// The node proves the hosts of these zones by [dynamic updates](certificates.md#dynamic-updates) (RFC 2136).
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct UpdatedZone {
        /// The zone has this name, such as `"example.org"`.
        zone: String = dns_name().required(),
        /// This primary name server takes the updates, over TCP.
        server: String = Format::new("a host or an IP address, with a port unless that is 53", server).required(),
        /// The server knows the TSIG key by this name.
        key_name: String = dns_name().required(),
        /// The key is for this algorithm.
        algorithm: (&'static str, hmac::Algorithm) = choice(&ALGORITHMS.map(|one| (one.0, one))).default("hmac-sha256"),
        /// This is the key's secret, in base64.
        secret: Option<Secret> = text().try_map(Secret::decode).optional(),
        /// This file holds the secret instead.
        secret_file: Option<Secret> = file().try_map(|file| Secret::decode(read_configured(&file)?)).optional(),
    }
    then Self::check;
}

#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Vec<u8>);

impl DnsSettings {
    pub(super) fn zone_of(&self, name: &str) -> Option<&UpdatedZone> {
        self.zones.iter().filter(|one| is_within(name, &one.zone)).max_by_key(|one| one.zone.len())
    }

    fn check(&mut self, section: &Section<'_>) {
        section.at_most("resolvers", RESOLVERS_MAX);
        section.unique("rfc2136", "zone", self.zones.iter().map(|zone| &zone.zone));
    }
}

impl UpdatedZone {
    pub(super) fn key(&self) -> hmac::Key {
        let secret = self.secret.as_ref().or(self.secret_file.as_ref());
        hmac::Key::new(self.algorithm.1, secret.map_or(&[][..], |secret| &secret.0))
    }

    fn check(&mut self, section: &Section<'_>) {
        let has_one = section.is_set("secret") != section.is_set("secret_file");
        section.ensure(has_one, "secret", "the key needs either `secret` or `secret_file`");
    }
}

impl Secret {
    fn decode(text: String) -> Result<Self, String> {
        let bytes = STANDARD.decode(text.trim()).ok().filter(|bytes| !bytes.is_empty());
        bytes.map(Self).ok_or_else(|| "the secret is not in base64".to_owned())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

fn dns_name() -> Format<String> {
    Format::new("a DNS name, such as \"example.org\"", plain)
}

fn socket(text: &str) -> Option<SocketAddr> {
    text.parse().ok().or_else(|| Some(SocketAddr::new(text.parse().ok()?, PORT)))
}

fn server(text: &str) -> Option<String> {
    match (socket(text), text.split_once(':')) {
        (Some(address), _) => Some(address.to_string()),
        (None, Some((host, port))) => Some(format!("{}:{}", plain(host)?, port.parse::<u16>().ok()?)),
        (None, None) => Some(format!("{}:{PORT}", plain(text)?)),
    }
}

/// Checks that the file of a hook can be run. The path is made absolute, since a bare name would be looked up in `PATH`.
pub fn hook_program(file: PathBuf) -> Result<PathBuf, String> {
    let failed = |error| format!("{} cannot be run: {error}", file.display());
    let found = file.metadata().map_err(failed)?;
    if !found.is_file() || found.permissions().mode() & 0o111 == 0 {
        return Err(format!("{} is not an executable file", file.display()));
    }
    std::path::absolute(&file).map_err(failed)
}
