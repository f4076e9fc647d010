//! The keys of a service that concern its origins.

use std::{fmt, path::PathBuf, time::Duration};

use http::Uri;
use starling_base::pem;
use starling_proto::settings::{Format, Section, formats};

use super::{connector, redirects, relocate::LocationPair, s3::S3Credentials, target::OriginUrl};

const ORIGIN: &str =
    "`http://host:port`, `https://host:port` or `h2c://host:port`, perhaps with a path, or `unix:/path`";

pub(super) const NO_FILES: &str = "a service of the whole mesh names no files: other nodes do not have them";
pub(super) const UNIX: &str = "unix:";

starling_proto::settings! {
    /// The origins of a service or route, and the connections to them.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct PoolSettings {
        origins: Vec<OriginSettings> = tables_or(text().try_map(|url| OriginSettings::at(&url))),
        /// A connection to an origin, including TLS, may take this long.
        connect_timeout as "origin.connect_timeout_ms": Duration = duration().default("10s"),
        /// The response head must arrive this long after the end of the request, or after the last interim response.
        head_timeout as "origin.head_timeout_ms": Duration = duration().default("60s"),
        /// A response body may pause for this long. If a download from the origin breaks, the node tries for
        /// this long to [resume it](large-files.md#failures).
        body_idle_timeout as "origin.body_idle_timeout_ms": Duration = duration().default("60s"),
        /// The node keeps an idle connection for this long.
        keep_alive as "origin.keep_alive_ms": Duration = duration().default("50s"),
        /// A connection takes new requests for this long, so traffic follows a [DNS change](origins.md#names-and-dns). No
        /// address is used for longer without resolving its name again.
        connection_age_max as "origin.connection_age_max_ms": Duration = duration().default("60s"),
        /// For ten minutes after a request, the node
        /// [keeps this many idle connections](origins.md#warm-connections) open to an origin, and replaces
        /// those that expire. For HTTP/1.1, you must set this key to get that.
        warm_connections as "origin.warm_connections": Option<usize> =
            number(0..=64).optional().shown("1 for HTTP/2 to another machine"),
        /// This many requests may be in flight to one origin, and further ones wait. One client address
        /// (IPv6: one /64) can take at most eight ninths of these slots. A download
        /// [gives up its slot](origins.md#large-bodies) when its client pauses.
        concurrency_max as "origin.concurrency_max": usize = number(1..).default(1024),
        /// This many requests may wait, and the node refuses further ones. One client address can fill at
        /// most eight ninths of the queue. The address with the fewest requests in flight goes next.
        queue_max as "origin.queue_max": usize = number(..).default(4096),
        /// A request may wait in the queue for this long.
        queue_timeout as "origin.queue_timeout_ms": Duration = duration().default("30s"),
        /// Retries may make up this share of the recent requests. A failover that succeeds does not count.
        retry_percent as "origin.retry_percent": u32 = percent().default(20),
        /// This many consecutive failures open an origin's circuit breaker. While another origin is available, 502, 503
        /// and 504 count as failures.
        breaker_failures as "origin.breaker_failures": u32 = number(1..=1_000_000).default(10),
        /// An open circuit breaker refuses requests for this long, and then lets one through as a probe.
        breaker_open as "origin.breaker_open_ms": Duration = duration().default("2s"),
        /// With `"address"`, all requests from one client address (IPv6: one /64) [go to the same origin](origins.md#sticky-sessions).
        sticky as "origin.sticky": Option<Sticky> = choice(&[("address", Sticky::Address)]).optional().since(3),
        /// This is like `ca_file`, but holds the PEM text itself. Use it in a service that is set at run
        /// time, which cannot name files.
        ca as "origin.ca": Option<String> = text().try_map(certificates).optional().since(3),
        /// This is like `client_cert_file`, but holds the PEM text itself.
        client_cert as "origin.client_cert": Option<String> = text().try_map(certificates).optional().since(3),
        /// This is like `client_key_file`, but holds the PEM text itself.
        client_key as "origin.client_key": Option<PrivateKey> = text().try_map(PrivateKey::parse).secret().optional().since(3),
        /// The node trusts these PEM certificates in addition to those of the system.
        ca_file as "origin.ca_file": Option<PathBuf> = file().optional(),
        /// The node presents this PEM certificate chain to origins that ask for one.
        client_cert_file as "origin.client_cert_file": Option<PathBuf> = file().optional(),
        /// This is the private key of that certificate.
        client_key_file as "origin.client_key_file": Option<PathBuf> = file().optional().shown("`client_cert_file`"),
        /// The node verifies the origin's certificate. `false` is meant for tests and causes a warning.
        tls_verify as "origin.tls_verify": bool = boolean().default(true),
        /// The node sends this as `Host`. `--origin URL` sets it to the URL's host, unless that is an IP
        /// address or `localhost`.
        host_header as "origin.host_header": Option<String> = host().optional().shown("the client's"),
        /// The node sends this name in SNI, and the origin's certificate must match it. `"origin"` is the
        /// name in the origin's URL, and `"host"` is the name sent as `Host`. With `"host"` and no
        /// `host_header`, the node also accepts a certificate for the URL's name, and tries that name if the
        /// origin refuses the client's.
        sni as "origin.sni": Sni = Format::new("`host`, `origin`, or a name", Sni::parse).default("host"),
        /// With `"1.1"`, the node [speaks only HTTP/1.1](origins.md#the-http-version) to `https://` origins, also if they
        /// offer HTTP/2.
        http_version as "origin.http_version": HttpVersion =
            choice(&[("auto", HttpVersion::Auto), ("1.1", HttpVersion::Http1)]).default("auto").since(3),
        /// The node refuses a larger response head.
        head_bytes_max as "origin.head_bytes_max": usize = bytes(1 << 10..16 << 20).default("64KiB"),
        /// The node follows the origin's redirects to these hosts, such as `"*.s3.amazonaws.com"` or
        /// `"storage.internal:9000"`, and [stores the result](origins.md#redirects-to-storage) under the first URL.
        follow_redirects as "origin.follow_redirects": Vec<String> = text().try_map(redirects::host_pattern).list(),
        /// Each entry is `"FROM TO"`, as in `"http://app.internal/ /app/"`. If a `Location` begins with
        /// `FROM`, the node [replaces that part](origins.md#the-origins-name) with `TO`.
        replace_location as "origin.replace_location": Vec<LocationPair> = text().try_map(|pair| LocationPair::parse(&pair)).list().since(2),
        s3 as "origin.s3": Option<S3Credentials> = optional_table(),
        health: Option<HealthSettings> = optional_table(),
    }
    then Self::check;

    /// A service without a `bucket` needs origins. You may write a URL in place of a table:
    /// `origins = ["https://origin.example.org"]`.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct OriginSettings {
        /// The origin is at `http://host:port` (HTTP/1.1), `https://host:port` (HTTP/2 if it offers that) or
        /// `h2c://host:port` (cleartext HTTP/2, as for gRPC), or at the socket `unix:/run/app.sock`. A path, as in
        /// `http://s3.example/bucket`, is prepended to all targets, including health checks, and is removed from redirects.
        /// `connector://office` is the server behind a [connector](connectors.md).
        url: String = text().try_map(|url| origin_url(&url)).required(),
        /// The healthy origins with the lowest number get all requests.
        priority: u32 = number(0..=1000).default(0),
        /// Origins of the same priority share requests in proportion to their weights.
        weight: u32 = number(1..=1000).default(1),
    }

    /// With this table, the node checks the health of each origin actively.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct HealthSettings {
        /// A check requests this path.
        path: String = url_path().default("/"),
        /// [Two nodes of each PoP](origins.md#health-checks) check each origin at this interval.
        interval as "interval_ms": Duration = duration().default("5s"),
        /// A check may take this long.
        timeout as "timeout_ms": Duration = duration().default("2s"),
        /// A lower status fails the check.
        status_min: u16 = number(100..=599).default(200),
        /// A higher status fails the check.
        status_max: u16 = number(100..=599).default(399),
        /// An origin becomes healthy after this many consecutive good checks.
        healthy_after: u32 = number(1..=1000).default(2),
        /// An origin becomes unhealthy after this many consecutive failed checks.
        unhealthy_after: u32 = number(1..=1000).default(3),
    }
}

/// The server name of TLS connections to an origin; see [`PoolSettings::sni`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sni {
    Host,
    Origin,
    Name(String),
}

/// What keeps a visitor at one origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sticky {
    Address,
}

/// PEM text that no log may show.
#[derive(Clone, PartialEq, Eq)]
pub struct PrivateKey(pub(super) String);

impl PrivateKey {
    fn parse(text: String) -> Result<Self, String> {
        pem::key_in(text.clone().into()).map_err(|error| format!("the text {error}"))?;
        Ok(Self(text))
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("PrivateKey").finish_non_exhaustive()
    }
}

/// The versions of HTTP that the node offers to an origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpVersion {
    /// The scheme of the origin's URL decides, and with TLS the origin does.
    Auto,
    Http1,
}

impl PoolSettings {
    /// Whether a service or route has any of these keys.
    pub fn is_set(section: &Section<'_>) -> bool {
        ["origins", "origin", "health"].into_iter().any(|key| section.is_set(key))
    }

    /// How long a request can wait for its head if it tries every origin, and none sends an interim response.
    pub fn head_wait_max(&self) -> Duration {
        let at_one =
            self.queue_timeout.saturating_add(self.connect_timeout).saturating_add(self.head_timeout);
        at_one.saturating_mul(u32::try_from(self.origins.len()).unwrap_or(u32::MAX))
    }

    pub fn follows_redirects(&self) -> bool {
        !self.follow_redirects.is_empty()
    }

    pub fn require_origins(&self, section: &Section<'_>) {
        let message = match section.is_set("origins") {
            true => "no usable origin is left",
            false => "missing: set a list such as [\"https://origin.example.org\"]",
        };
        section.ensure(!self.origins.is_empty(), "origins", message);
    }

    fn check(&mut self, section: &Section<'_>) {
        if self.health.as_ref().is_some_and(|health| health.status_min > health.status_max) {
            section
                .problem("health.status_min", "the status is larger than `status_max`, so none is healthy");
        }
        section.needs("origin.client_key_file", "origin.client_cert_file", "`client_cert_file` is missing");
        section.needs("origin.client_key", "origin.client_cert", "`client_cert` is missing");
        section.needs("origin.client_cert", "origin.client_key", "`client_key` is missing");
        let has_h2c =
            self.origins.iter().any(|origin| OriginUrl::parse(&origin.url).is_ok_and(|url| url.is_h2c));
        if has_h2c && self.http_version == HttpVersion::Http1 {
            section
                .problem("origin.http_version", "found \"1.1\", but `h2c://` means HTTP/2: write `http://`");
        }
        let is_local = |origin: &OriginSettings| origin.url.starts_with(UNIX);
        if !section.allows_files() && self.origins.iter().any(is_local) {
            section.problem(
                "origins",
                format!("{NO_FILES}; a service with a socket is set in the file of each node"),
            );
        }
        for (key, file) in [
            ("ca_file", &self.ca_file),
            ("client_cert_file", &self.client_cert_file),
            ("client_key_file", &self.client_key_file),
        ] {
            let Some(file) = file else { continue };
            let path = format!("origin.{key}");
            let as_text = key.trim_end_matches("_file");
            if section.is_set(&format!("origin.{as_text}")) {
                section.problem(&path, format!("`{as_text}` is set too: give either the file or its text"));
            } else if !section.allows_files() {
                section.problem(&path, format!("{NO_FILES}; put its text into `{as_text}`"));
            } else if let Err(error) = std::fs::File::open(file) {
                section.problem(&path, format!("{file:?} cannot be read: {error}"));
            }
        }
    }
}

impl OriginSettings {
    /// An origin with the default priority and weight.
    pub fn at(url: &str) -> Result<Self, String> {
        Ok(Self { url: origin_url(url)?, ..Self::default() })
    }
}

impl Sni {
    fn parse(text: &str) -> Option<Self> {
        match text {
            "host" => Some(Self::Host),
            "origin" => Some(Self::Origin),
            name => formats::is_dns_name(name).then(|| Self::Name(name.to_owned())),
        }
    }
}

fn certificates(text: String) -> Result<String, String> {
    pem::certificates_in(text.clone().into()).map_err(|error| format!("the text {error}"))?;
    Ok(text)
}

fn host() -> Format<String> {
    formats::parsed("a host, such as \"origin.example.org\"")
        .map(|host: http::uri::Authority| host.to_string())
}

fn origin_url(url: &str) -> Result<String, String> {
    normalise(url).map_err(|why| format!("found {url:?}, but an origin is {ORIGIN}: {why}"))
}

/// Returns scheme, authority, and a path that does not end with `/`.
fn normalise(url: &str) -> Result<String, &'static str> {
    if let Some(path) = url.strip_prefix(UNIX) {
        return match path.trim_start_matches('/') {
            rest if rest.is_empty() || rest == path => Err("the socket needs an absolute path"),
            rest => Ok(format!("{UNIX}/{rest}")),
        };
    }
    let uri: Uri = url.parse().map_err(|_| "this is not a URL")?;
    let scheme = uri.scheme_str().ok_or("the scheme is missing")?;
    if let Some(name) = connector::name_in(url) {
        if !connector::is_name(name) {
            return Err("a connector is given by its name alone, as in `connector://office`");
        }
    } else if !matches!(scheme, "http" | "https" | "h2c") {
        return Err("the scheme is another one");
    }
    let authority = uri.authority().ok_or("the host is missing")?;
    if authority.as_str().contains('@') {
        return Err("user names do not belong in it");
    }
    if authority.port().is_some_and(|port| port.as_u16() == 0) || authority.as_str().ends_with(':') {
        return Err("a port is a number from 1 to 65535");
    }
    if authority.host().is_empty() {
        return Err("the host is missing");
    }
    if url.contains(['?', '#']) {
        return Err("a query or fragment does not belong in it");
    }
    Ok(format!("{scheme}://{authority}{}", uri.path().trim_end_matches('/')))
}
