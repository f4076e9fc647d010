//! The keys of `[[logs]]` and `[tracing]`, and those that all receivers share.

use std::{path::PathBuf, time::Duration};

use http::{HeaderMap, HeaderName, HeaderValue, Uri, header};
use starling_base::{text, tracer::Sampling};
use starling_proto::{field_list::parse_header, settings::Section};

use super::{Endpoint, Filter, Format, alerts};

/// Each sink costs a thread, and a line for every request.
const SINKS_MAX: usize = 16;

type Header = (HeaderName, HeaderValue);

starling_proto::settings! {
    /// A reload applies all of these settings.
    #[derive(Clone, Debug)]
    pub struct Settings {
        logs: Vec<SinkSettings> = tables(),
        tracing: Option<TracingSettings> = optional_table().convert(if_url),
        alerts: Option<alerts::Settings> = optional_table(),
    }
    then Self::check;

    /// The node ships [request logs](logs.md) to each of at most 16 receivers.
    #[derive(Clone, Debug)]
    pub struct SinkSettings {
        endpoint: Endpoint = flatten().convert(EndpointKeys::build),
        /// The spool directory and the metrics have this name, which is unique on the node.
        name: String = name()
            .rule("the name of a directory must not begin with a dot", |name| !name.starts_with('.'))
            .default("default"),
        format: Format = flatten().convert(|keys: FormatKeys, section| keys.build(section).unwrap_or_default()),
        /// The node sends only requests that match this [filter](logs.md).
        filter as "where": Filter = text().try_map(|text| text.parse()).computed("all requests", Filter::default),
        /// The node sends this share of the matching requests.
        sample_percent: u32 = percent().default(100),
        /// The node compresses batches.
        gzip: bool = boolean().default(true),
        /// A line waits at most this long for its batch to fill.
        flush as "flush_ms": Duration = duration().default("5s"),
        /// A batch has at most this size before compression, and at most a quarter of `spool_bytes_max`.
        batch_bytes_max: usize = bytes(1 << 10..=16 << 20).default("4MiB"),
        /// Waiting batches may use this much disk. Beyond it, the node drops the oldest.
        spool_bytes_max: u64 = bytes(16 << 10..).default("256MiB"),
    }
    then Self::check;

    /// The written form of a log format.
    #[derive(Debug)]
    struct FormatKeys {
        /// Lines have this format.
        format: FormatName = choice(&[
            ("starling", FormatName::Starling),
            ("cloudflare", FormatName::Cloudflare),
            ("common", FormatName::Common),
            ("combined", FormatName::Combined),
            ("template", FormatName::Template),
        ]).default("starling"),
        /// Each line is this text with every `${field}` filled in. The key implies `format = "template"`.
        template: Option<Format> = text().try_map(|text| Format::template(&text)).optional(),
        /// A JSON format has only these fields.
        fields: Option<Vec<String>> = text().list().convert(|names, _| Some(names)).shown("all"),
    }

    /// With this section, the node exports [traces](tracing.md) by OTLP/HTTP. If `url` has no path, the node adds
    /// `/v1/traces`.
    #[derive(Clone, Debug)]
    pub struct TracingSettings {
        endpoint: Endpoint =
            flatten().convert(|keys: EndpointKeys, section| keys.with_path("/v1/traces", section).unwrap_or_default()),
        sampling: Sampling = flatten(),
        /// Spans have this resource attribute `service.name`.
        service_name: String = text().default("starling"),
    }

    /// The written form of an [`Endpoint`].
    #[derive(Clone)]
    pub(super) struct EndpointKeys {
        /// The node posts to this `https://` or `http://` URL.
        url: Option<String> = text().optional().shown("required"),
        /// Each request has these headers, such as `["Authorization: Bearer TOKEN"]`.
        headers: Vec<Header> = text().try_map(|line| header(&line)).list(),
        /// This file holds more headers, one on each line.
        headers_file: Vec<Header> = file().try_map(read_headers).computed("", Vec::new),
        /// The node trusts these PEM certificates in addition to those of the system.
        ca_file: Option<PathBuf> = file().optional(),
        /// One request may take this long.
        timeout as "timeout_ms": Duration = duration().default("10s"),
    }
}

#[derive(Clone, Copy, Debug)]
enum FormatName {
    Starling,
    Cloudflare,
    Common,
    Combined,
    Template,
}

impl Settings {
    fn check(&mut self, root: &Section<'_>) {
        root.at_most("logs", SINKS_MAX);
        root.unique(
            "logs",
            "name",
            self.logs.iter().map(|sink| format!("a receiver called {:?}", sink.name)),
        );
    }
}

impl SinkSettings {
    /// The spool always holds the batch that is being sent and the newest one.
    fn check(&mut self, section: &Section<'_>) {
        let largest = (self.spool_bytes_max / 4) as usize;
        if self.batch_bytes_max > largest && section.is_set("batch_bytes_max") {
            section.problem("batch_bytes_max", "a batch has at most a quarter of `spool_bytes_max`");
        }
        self.batch_bytes_max = self.batch_bytes_max.min(largest);
    }
}

impl FormatKeys {
    fn build(self, section: &Section<'_>) -> Option<Format> {
        let format = match (self.format, self.template) {
            (FormatName::Starling, None) => Format::default(),
            (FormatName::Cloudflare, None) => Format::cloudflare(),
            (FormatName::Common, None) => Format::common(false),
            (FormatName::Combined, None) => Format::common(true),
            (FormatName::Template, Some(template)) => template,
            (_, Some(template)) if !section.is_set("format") => template,
            _ => {
                section.problem("template", "`template` and `format = \"template\"` belong together");
                return None;
            }
        };
        let Some(fields) = self.fields else { return Some(format) };
        section.ok("fields", format.select(&fields.iter().map(String::as_str).collect::<Vec<_>>()))
    }
}

impl EndpointKeys {
    pub(super) fn build(self, section: &Section<'_>) -> Endpoint {
        self.with_path("", section).unwrap_or_default()
    }

    /// For a section that is of use without a receiver.
    pub(super) fn build_if_any(self, section: &Section<'_>) -> Endpoint {
        let is_meant = self.url.is_some() || !self.headers.is_empty() || !self.headers_file.is_empty();
        if is_meant { self.build(section) } else { Endpoint::default() }
    }

    /// `default_path` completes a URL that has no path.
    fn with_path(self, default_path: &str, section: &Section<'_>) -> Option<Endpoint> {
        section.ensure(self.url.is_some() || !section.is_in_file(), "url", "missing: set the receiver's URL");
        let url = section.ok("url", url(self.url?.trim(), default_path))?;
        let headers = self.headers.into_iter().chain(self.headers_file).collect();
        let endpoint = Endpoint::new(url, headers, self.ca_file.as_deref(), self.timeout);
        let file = self.ca_file.unwrap_or_default();
        section.ok("ca_file", endpoint.map_err(|error| format!("{} {error}", file.display())))
    }
}

/// This placeholder stands in for a receiver whose keys are invalid, so that the other keys can be checked.
impl Default for Endpoint {
    fn default() -> Self {
        Self::new(Uri::default(), HeaderMap::new(), None, Duration::ZERO)
            .expect("only TLS reads certificates")
    }
}

/// Flags and variables may tune a receiver that is off.
fn if_url<T>(settings: Option<T>, section: &Section<'_>) -> Option<T> {
    settings.filter(|_| section.is_set("url"))
}

/// No message repeats the URL, which may hold a secret.
fn url(text: &str, default_path: &str) -> Result<Uri, String> {
    let is_http = |url: &Uri| matches!(url.scheme_str(), Some("http" | "https")) && url.host() != Some("");
    let url =
        text.parse().ok().filter(is_http).ok_or("this is a URL such as \"https://logs.example.org/in\"")?;
    let authority = url.authority().map_or("", |authority| authority.as_str());
    if authority.contains('@') {
        return Err("credentials go into `headers`, as \"Authorization: Basic ...\"".to_owned());
    }
    if url.port().is_none() && url.host() != Some(authority) {
        return Err("the port is a number up to 65535".to_owned());
    }
    let has_path = url.path() != "/" || url.query().is_some();
    Ok(if has_path {
        url
    } else {
        format!("{}{default_path}", text.trim_end_matches('/')).parse().unwrap_or(url)
    })
}

fn read_headers(file: PathBuf) -> Result<Vec<Header>, String> {
    let text = text::read_configured(&file)?.replace("\r\n", "\n");
    (1..)
        .zip(text.split(['\r', '\n']).map(str::trim))
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
        .map(|(number, line)| header(line).map_err(|why| format!("{}, line {number}: {why}", file.display())))
        .collect()
}

fn header(line: &str) -> Result<Header, String> {
    let (name, value) = parse_header(line).ok_or("a header is written as `Name: value`")?;
    if [header::CONTENT_LENGTH, header::CONTENT_ENCODING, header::TRANSFER_ENCODING].contains(&name) {
        return Err(format!("the node sets `{name}` itself"));
    }
    Ok((name, value))
}
