//! `[[logs]]`, `[tracing]` and `[alerts]`: what is sent to other systems.

use std::{path::Path, time::Duration};

use http::{HeaderMap, HeaderName, HeaderValue, Uri, header};

use super::{
    reader::{Found, Section},
    sections,
};
use crate::{
    telemetry::{
        Endpoint, Format, Settings, SinkSettings, TracingSettings,
        alerts::{self, Thresholds},
    },
    text,
    tracer::Sampling,
};

/// Each costs a thread, and a line for every request.
const SINKS_MAX: usize = 16;
const BATCH_BYTES_MAX: usize = 16 << 20;

#[derive(Clone, Copy, PartialEq)]
enum FormatName {
    Starling,
    Cloudflare,
    Common,
    Combined,
    Template,
}

pub(super) fn telemetry(root: &Section<'_, '_>) -> Settings {
    let mut logs: Vec<SinkSettings> = Vec::new();
    for section in root.tables("logs", |_| false) {
        let Some(sink) = sink(&section) else { continue };
        if logs.iter().any(|other| other.name == sink.name) {
            section
                .problem("name", format!("two [[logs]] are called {:?}: give each its own name", sink.name));
        }
        logs.push(sink);
    }
    if logs.len() > SINKS_MAX {
        root.problem("logs", format!("a node has at most {SINKS_MAX} [[logs]]"));
    }
    Settings { logs, tracing: tracing(root), alerts: alerts(root) }
}

fn sink(section: &Section<'_, '_>) -> Option<SinkSettings> {
    let name = sections::name(section, "name").unwrap_or_else(|| "default".to_owned());
    if name.starts_with('.') {
        section.problem("name", "the name is that of a folder, and must not begin with a dot");
    }
    let endpoint = endpoint(section, true, "");
    let format = format(section).unwrap_or_default();
    let filter = section
        .string("where")
        .and_then(|found| checked(section, &found, found.value.parse()))
        .unwrap_or_default();
    let sample_percent = section.percent("sample_percent", 100);
    let gzip = section.flag("gzip", true);
    let flush = section.duration("flush_ms", Duration::from_secs(5));
    let spool_bytes_max: u64 = section.bytes("spool_bytes_max", 16 << 10..u64::MAX, 256 << 20);
    // The spool holds the batch that is being sent and the newest one in any case.
    let largest = BATCH_BYTES_MAX.min((spool_bytes_max / 4) as usize);
    let batch_bytes_max = section.bytes("batch_bytes_max", 1 << 10..u64::MAX, largest.min(4 << 20));
    if batch_bytes_max > largest {
        section.problem("batch_bytes_max", "a batch has at most 16 MiB, and a quarter of `spool_bytes_max`");
    }
    section.close();
    Some(SinkSettings {
        name,
        endpoint: endpoint?,
        format,
        filter,
        sample_percent,
        gzip,
        batch_bytes_max,
        flush,
        spool_bytes_max,
    })
}

fn format(section: &Section<'_, '_>) -> Option<Format> {
    use FormatName::{Cloudflare, Combined, Common, Starling, Template};
    let names = [
        ("starling", Starling),
        ("cloudflare", Cloudflare),
        ("common", Common),
        ("combined", Combined),
        ("template", Template),
    ];
    let (template, fields) = (section.string("template"), section.strings("fields"));
    let name = section.choice("format", &names, if template.is_some() { Template } else { Starling });
    let format = match (name, template) {
        (Starling, None) => Format::default(),
        (Cloudflare, None) => Format::cloudflare(),
        (Common | Combined, None) => Format::common(name == Combined),
        (Template, Some(found)) => checked(section, &found, Format::template(&found.value))?,
        _ => {
            section.problem("template", "`template` and `format = \"template\"` belong together");
            return None;
        }
    };
    let Some(fields) = fields else { return Some(format) };
    let names: Vec<&str> = fields.value.iter().map(|found| found.value.as_str()).collect();
    checked(section, &fields, format.select(&names))
}

fn tracing(root: &Section<'_, '_>) -> Option<TracingSettings> {
    let section = root.table("tracing");
    let endpoint = endpoint(&section, root.is_set("tracing"), "/v1/traces");
    let percent = section.parsed::<f64>("sample_percent", "a number from 0 to 100");
    if let Some(found) = percent.as_ref().filter(|found| !(0.0..=100.0).contains(&found.value)) {
        section.wrong(found, format!("found {}, but this is a number from 0 to 100", found.value));
    }
    let sampling = Sampling {
        per_million: (percent.map_or(1.0, |found| found.value) * 10_000.0).round() as u32,
        parent_based: section.flag("parent_based", true),
        per_second_max: section.number("traces_per_s_max", 1..100_001, 1_000),
    };
    let service_name =
        section.string("service_name").map_or_else(|| "starling".to_owned(), |found| found.value);
    section.close();
    Some(TracingSettings { endpoint: endpoint?, sampling, service_name })
}

fn alerts(root: &Section<'_, '_>) -> Option<alerts::Settings> {
    let section = root.table("alerts");
    let endpoint = endpoint(&section, root.is_set("alerts"), "");
    let interval = section.duration("interval_ms", Duration::from_secs(10));
    let thresholds = Thresholds {
        for_ms: section.millis("for_ms", 30_000),
        hit_ratio_min_percent: section.percent("hit_ratio_min_percent", 50),
        errors_max_percent: section.percent("errors_max_percent", 5),
        window_ms: section.millis("window_ms", 300_000),
        requests_min: section.number("requests_min", 1..u64::MAX, 100),
    };
    section.close();
    Some(alerts::Settings { endpoint: endpoint?, interval, thresholds })
}

/// The keys that all receivers have. `default_path` completes a URL that has no path.
fn endpoint(section: &Section<'_, '_>, is_required: bool, default_path: &str) -> Option<Endpoint> {
    let (headers, ca_file) = (headers(section), section.string("ca_file"));
    let timeout = section.duration("timeout_ms", Duration::from_secs(10));
    if is_required && !section.is_set("url") {
        section.problem("url", "missing: the URL of the receiver");
    }
    let found = section.string("url")?;
    let url = checked(section, &found, url(found.value.trim(), default_path))?;
    let endpoint =
        Endpoint::new(url, headers, ca_file.as_ref().map(|found| Path::new(&found.value)), timeout);
    let at_fault = ca_file.as_ref().unwrap_or(&found);
    checked(section, at_fault, endpoint.map_err(|error| format!("{} {error}", at_fault.value)))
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

fn headers(section: &Section<'_, '_>) -> HeaderMap {
    let wanted = "a list such as [\"Authorization: Bearer TOKEN\"]";
    let listed = section
        .list("headers", wanted, |text| Some(text.to_owned()))
        .into_iter()
        .flat_map(|found| found.value);
    let mut headers: HeaderMap =
        listed.filter_map(|found| checked(section, &found, header(&found.value))).collect();
    if let Some(found) = section.string("headers_file") {
        let read = text::read(Path::new(&found.value))
            .map_err(|error| format!("{:?} cannot be read: {error}", found.value));
        let text = checked(section, &found, read).unwrap_or_default();
        for (number, line) in (1..).zip(text.replace("\r\n", "\n").split(['\r', '\n']).map(str::trim)) {
            if !line.is_empty() && !line.starts_with('#') {
                let header = header(line).map_err(|why| format!("{}, line {number}: {why}", found.value));
                headers.extend(checked(section, &found, header));
            }
        }
    }
    headers
}

fn header(line: &str) -> Result<(HeaderName, HeaderValue), String> {
    let parsed = line
        .split_once(':')
        .and_then(|(name, value)| name.trim().parse().ok().zip(value.trim().parse().ok()));
    let (name, value) = parsed.ok_or("a header is written as `Name: value`")?;
    if [header::CONTENT_LENGTH, header::CONTENT_ENCODING, header::TRANSFER_ENCODING].contains(&name) {
        return Err(format!("the node sets `{name}` itself"));
    }
    Ok((name, value))
}

fn checked<T, F>(section: &Section<'_, '_>, found: &Found<F>, result: Result<T, String>) -> Option<T> {
    result.map_err(|why| section.wrong(found, why)).ok()
}
