//! Popularity from access logs: Starling's JSON lines, and the common and combined log formats.

use std::path::Path;

use anyhow::{Result, ensure};
use serde::Deserialize;

use super::{
    input::{self, Base},
    plan::{Candidates, Demand},
};
use crate::{
    admin::{WARM_PEER, target_url},
    output::complain,
};

const PROGRESS_EVERY_LINES: u64 = 1_000_000;

/// The fields of a line that a plan needs.
#[derive(Default, Deserialize)]
struct Record {
    method: String,
    path: String,
    status: u16,
    sent_bytes: u64,
    scheme: Option<String>,
    host: Option<String>,
    service: Option<String>,
    peer: Option<String>,
    /// Another node passed the request on, and has logged it too.
    hop: Option<String>,
    cache: Option<String>,
    whole: Option<bool>,
}

pub(super) fn read(
    file: &Path,
    base: Option<&Base>,
    service: Option<&str>,
    candidates: &mut Candidates,
) -> Result<()> {
    let (mut lines, mut unreadable) = (0_u64, 0_u64);
    let name = file.display();
    input::for_each_line(file, |line| {
        lines += 1;
        if lines.is_multiple_of(PROGRESS_EVERY_LINES) {
            complain(format_args!("{name}: {lines} lines read"));
        }
        let Some(record) = Record::parse(line) else {
            unreadable += 1;
            return Ok(());
        };
        let Some((demand, bytes)) = record.demand(service) else { return Ok(()) };
        match target_url(&record.url(base)?) {
            Ok(target) => candidates.add_target(target, demand, bytes)?,
            Err(_) => unreadable += 1,
        }
        Ok(())
    })?;
    if unreadable > 0 {
        ensure!(
            unreadable < lines,
            "{name} is not an access log in Starling's format or the combined format"
        );
        complain(format_args!("starling: note: {name}: {unreadable} of {lines} lines are not requests"));
    }
    Ok(())
}

impl Record {
    fn parse(line: &str) -> Option<Self> {
        if line.starts_with('{') {
            return serde_json::from_str(line).ok();
        }
        let (request, rest) = line.split_once("] \"")?.1.split_once("\" ")?;
        let (mut request, mut rest) = (request.split(' '), rest.split_whitespace());
        Some(Self {
            method: request.next()?.to_owned(),
            path: request.next()?.to_owned(),
            status: rest.next()?.parse().ok()?,
            sent_bytes: match rest.next()? {
                "-" => 0,
                bytes => bytes.parse().ok()?,
            },
            ..Self::default()
        })
    }

    /// The demand and the object size that a cacheable request implies.
    fn demand(&self, service: Option<&str>) -> Option<(Demand, Option<u64>)> {
        let is_cacheable = !matches!(self.cache.as_deref(), Some("uncacheable" | "pass" | "answered"));
        // Otherwise each plan would vote for itself in the next one.
        let is_prefill = self.peer.as_ref().is_some_and(|peer| peer.parse() == Ok(WARM_PEER));
        let is_other = service.zip(self.service.as_deref()).is_some_and(|(wanted, own)| wanted != own);
        if self.method != "GET" || !is_cacheable || is_prefill || is_other || self.hop.is_some() {
            return None;
        }
        let bytes = match self.status {
            200 if self.whole != Some(false) => Some(self.sent_bytes),
            200 | 206 | 304 => None,
            _ => return None,
        };
        Some((Demand::Logged { sent_bytes: self.sent_bytes }, bytes))
    }

    fn url(&self, base: Option<&Base>) -> Result<String> {
        let Some(host) = &self.host else { return input::absolute(&self.path, base) };
        let of_base = base.and_then(|Base(base)| Some(base.split_once("://")?.0));
        Ok(format!("{}://{host}{}", self.scheme.as_deref().or(of_base).unwrap_or("http"), self.path))
    }
}
