//! One line of a log: Starling's JSON, the common or combined format, or `NUMBER [SIZE]` of a trace.

use std::borrow::Cow;

use chrono::DateTime;
use serde::Deserialize;

/// A text that borrows from the line unless it has escapes.
#[derive(Deserialize)]
pub(super) struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

#[derive(Default, Deserialize)]
#[serde(bound(deserialize = "'de: 'a"))]
pub(super) struct Line<'a> {
    pub time: Option<Text<'a>>,
    pub method: Option<Text<'a>>,
    pub scheme: Option<Text<'a>>,
    pub host: Option<Text<'a>>,
    pub path: Option<Text<'a>>,
    pub status: u16,
    pub sent_bytes: Option<u64>,
    pub whole: Option<bool>,
    pub first_byte_ms: Option<f64>,
    pub cache: Option<Text<'a>>,
    pub reason: Option<Text<'a>>,
    pub service: Option<Text<'a>>,
    pub key: Option<Text<'a>>,
    pub user_agent: Option<Text<'a>>,
    pub country: Option<Text<'a>>,
    /// Another node passed the request on, and has logged it too.
    pub hop: Option<Text<'a>>,
}

/// The text of a field, which is empty if the line lacks it.
pub(super) fn text<'a>(field: &'a Option<Text<'_>>) -> &'a str {
    field.as_ref().map_or("", |text| &text.0)
}

impl<'a> Line<'a> {
    pub fn parse(line: &'a str) -> Option<Self> {
        if line.starts_with('{') {
            return serde_json::from_str(line).ok().filter(|line: &Self| line.path.is_some());
        }
        let some = |text: &'a str| Some(Text(text.into()));
        let Some((start, rest)) = line.split_once("] \"") else {
            let mut words = line.split_ascii_whitespace();
            let object = words.next().filter(|word| word.parse::<u64>().is_ok())?;
            let sent_bytes = words.next().map(str::parse).transpose().ok()?;
            let line =
                Self { method: some("GET"), path: some(object), status: 200, sent_bytes, ..Self::default() };
            return words.next().is_none().then_some(line);
        };
        let (request, rest) = rest.split_once("\" ")?;
        let (mut request, mut numbers) = (request.split(' '), rest.split(' '));
        Some(Self {
            time: start.rsplit('[').next().and_then(some),
            method: some(request.next()?),
            path: some(request.next()?),
            status: numbers.next()?.parse().ok()?,
            sent_bytes: numbers.next()?.parse().ok(),
            user_agent: rest.split('"').nth(3).and_then(some),
            ..Self::default()
        })
    }

    pub fn time_ms(&self) -> Option<u64> {
        let time = Some(text(&self.time)).filter(|time| !time.is_empty())?;
        let time = DateTime::parse_from_rfc3339(time)
            .or_else(|_| DateTime::parse_from_str(time, "%d/%b/%Y:%H:%M:%S %z"));
        time.ok()?.timestamp_millis().try_into().ok()
    }

    /// The size of the object, if the response had all of it.
    pub fn object_bytes(&self) -> Option<u64> {
        let is_whole =
            !matches!(self.status, 206 | 304) && self.whole != Some(false) && text(&self.method) == "GET";
        self.sent_bytes.filter(|_| is_whole)
    }
}
