//! The keys of `[[purge_forward]]`.

use std::{fmt, path::PathBuf, time::Duration};

use http::{HeaderMap, Uri};
use starling_base::text;
use starling_proto::settings::{Format, Section, formats};
use starling_telemetry::Endpoint;

/// Each has a task at every node, and a record.
const TARGETS_MAX: usize = 256;

starling_proto::settings! {
    /// The mesh [sends a service's purges](purge-forwarding.md) to each of these CDNs too. [Set them for the mesh](settings.md).
    #[derive(Clone, Debug)]
    pub struct Target {
        /// The CDN has this API.
        api: Api = choice(&Api::ALL).computed("", || Api::Cloudflare).required(),
        /// The purges of this service are sent.
        service: String = name().required(),
        /// Receipts and metrics have this name, which is unique. After a change of the name, only later
        /// purges are sent, and not those that were still waiting.
        name: String = name().computed("`SERVICE-API`", String::new),
        /// This is the id of Cloudflare's zone, Fastly's service or CloudFront's distribution, or Akamai's CP code.
        id: String = name().required(),
        /// This is the API token, the secret access key of AWS, or Akamai's client secret.
        token: Option<Secret> = secret().optional(),
        /// This file holds the token instead.
        token_file: Option<PathBuf> = file().optional(),
        /// This is the access key id of AWS, or Akamai's client token.
        key_id: Option<Secret> = secret().optional(),
        /// This is Akamai's access token.
        access_token: Option<Secret> = secret().optional(),
        /// The API has this scheme and host. Akamai requires it.
        url: Option<Uri> = parsed("a URL").rule("this is `https://HOST`, without a path", is_origin).optional()
            .shown("the vendor's"),
        /// If the API cannot express a purge, such as a prefix at Fastly, the node purges everything at that
        /// CDN. With `false`, the purge fails for that CDN instead.
        widen: bool = boolean().default(true),
        /// The node trusts these PEM certificates in addition to those of the system.
        ca_file: Option<PathBuf> = file().optional(),
        /// One request may take this long.
        timeout as "timeout_ms": Duration = duration().default("10s"),
        /// It is absent only from invalid settings.
        endpoint: Option<Endpoint> = internal(|| None),
    }
    then Self::check;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Api {
    Cloudflare,
    Fastly,
    CloudFront,
    Akamai,
}

/// A credential, which is never shown.
#[derive(Clone)]
pub struct Secret(String);

impl Api {
    const ALL: [(&str, Self); 4] = [
        ("cloudflare", Self::Cloudflare),
        ("fastly", Self::Fastly),
        ("cloudfront", Self::CloudFront),
        ("akamai", Self::Akamai),
    ];

    pub(crate) fn as_str(self) -> &'static str {
        Self::ALL[self as usize].0
    }

    fn url(self) -> Option<Uri> {
        Some(Uri::from_static(match self {
            Self::Cloudflare => "https://api.cloudflare.com",
            Self::Fastly => "https://api.fastly.com",
            Self::CloudFront => "https://cloudfront.amazonaws.com",
            Self::Akamai => return None,
        }))
    }
}

impl Target {
    /// Checks the tables against each other.
    pub fn check_all(targets: &[Self], root: &Section<'_>) {
        root.at_most("purge_forward", TARGETS_MAX);
        root.unique(
            "purge_forward",
            "name",
            targets.iter().map(|target| format!("a CDN called {:?}", target.name)),
        );
    }

    fn check(&mut self, section: &Section<'_>) {
        if self.name.is_empty() {
            self.name = format!("{}-{}", self.service, self.api.as_str());
        }
        let has_one = section.is_set("token") != section.is_set("token_file");
        section.ensure(has_one, "token", "set one of `token` and `token_file`");
        if let Some(file) = &self.token_file {
            self.token = section.ok("token_file", text::read_configured(file).and_then(Secret::new));
        }
        let is_akamai = self.api == Api::Akamai;
        for (key, is_needed) in
            [("key_id", is_akamai || self.api == Api::CloudFront), ("access_token", is_akamai)]
        {
            let message = if is_needed { "missing: this API needs it" } else { "this API has no use for it" };
            section.ensure(section.is_set(key) == is_needed, key, message);
        }
        section.ensure(!is_akamai || self.id.parse::<u64>().is_ok(), "id", "a CP code is a number");
        section.ensure(
            !is_akamai || section.is_set("url"),
            "url",
            "missing: it is `host` in Akamai's .edgerc",
        );
        self.url = self.url.take().or_else(|| self.api.url());
        self.endpoint = self.url.clone().and_then(|url| {
            let endpoint = Endpoint::new(url, HeaderMap::new(), self.ca_file.as_deref(), self.timeout);
            section.ok("ca_file", endpoint.map_err(|error| error.to_string()))
        });
    }
}

impl Secret {
    pub(crate) fn new(text: String) -> Result<Self, String> {
        let text = text.trim();
        let is_word = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
        is_word
            .then(|| Self(text.to_owned()))
            .ok_or_else(|| "this is one word of ASCII characters".to_owned())
    }

    pub(crate) fn text(secret: &Option<Self>) -> &str {
        secret.as_ref().map_or("", |secret| &secret.0)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}

fn secret() -> Format<Secret> {
    formats::parsed("a secret").secret().try_map(Secret::new)
}

fn is_origin(url: &Uri) -> bool {
    let has_host = url.authority().is_some_and(|authority| !authority.as_str().contains('@'));
    matches!(url.scheme_str(), Some("http" | "https"))
        && has_host
        && url.path() == "/"
        && url.query().is_none()
}
