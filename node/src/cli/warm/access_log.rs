//! Popularity from access logs: Starling's JSON lines, and the common and combined log formats.

use std::{
    net::{IpAddr, SocketAddr},
    path::Path,
};

use anyhow::{Result, ensure};
use chrono::DateTime;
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

/// The fields of a line that a plan or a replay needs.
#[derive(Default, Deserialize)]
pub(in crate::cli) struct Record {
    pub method: String,
    path: String,
    pub status: u16,
    sent_bytes: u64,
    scheme: Option<String>,
    host: Option<String>,
    service: Option<String>,
    peer: Option<String>,
    /// Another node passed the request on, and has logged it too.
    pub hop: Option<String>,
    pub cache: Option<String>,
    whole: Option<bool>,
    time: Option<String>,
    pub reason: Option<String>,
    pub rule: Option<String>,
    pub user_agent: Option<String>,
    pub referer: Option<String>,
    pub country: Option<String>,
    pub asn: Option<u32>,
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
    pub fn parse(line: &str) -> Option<Self> {
        if line.starts_with('{') {
            return serde_json::from_str(line).ok();
        }
        let (start, rest) = line.split_once("] \"")?;
        let (request, rest) = rest.split_once("\" ")?;
        let quoted = |index| rest.split('"').nth(index).filter(|text| *text != "-").map(str::to_owned);
        let (referer, user_agent) = (quoted(1), quoted(3));
        let (mut request, mut rest) = (request.split(' '), rest.split_whitespace());
        Some(Self {
            method: request.next()?.to_owned(),
            path: request.next()?.to_owned(),
            status: rest.next()?.parse().ok()?,
            sent_bytes: match rest.next()? {
                "-" => 0,
                bytes => bytes.parse().ok()?,
            },
            peer: start.split(' ').next().map(str::to_owned),
            time: start.rsplit('[').next().map(str::to_owned),
            referer,
            user_agent,
            ..Self::default()
        })
    }

    pub fn address(&self) -> Option<IpAddr> {
        let peer = self.peer.as_ref()?;
        peer.parse().ok().or_else(|| Some(peer.parse::<SocketAddr>().ok()?.ip()))
    }

    pub fn time_ms(&self) -> Option<u64> {
        let text = self.time.as_ref()?;
        let time = DateTime::parse_from_rfc3339(text)
            .or_else(|_| DateTime::parse_from_str(text, "%d/%b/%Y:%H:%M:%S %z"));
        time.ok()?.timestamp_millis().try_into().ok()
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

    pub fn url(&self, base: Option<&Base>) -> Result<String> {
        let Some(host) = &self.host else { return input::absolute(&self.path, base) };
        let of_base = base.and_then(|Base(base)| Some(base.split_once("://")?.0));
        Ok(format!("{}://{host}{}", self.scheme.as_deref().or(of_base).unwrap_or("http"), self.path))
    }
}
