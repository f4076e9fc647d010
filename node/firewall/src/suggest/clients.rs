//! Judges the clients of recorded requests.
//!
//! | a client is | if |
//! | --- | --- |
//! | authenticated | the origin has asked it for credentials, and has accepted a request with them |
//! | a scanner | a rule recognises its tool, it trips rules in many parts, or most of its requests are attacks or errors |
//!
//! The errors of an authenticated client are not held against it. A protocol such as that of container registries begins each
//! exchange with 401, and asks for what is absent before it uploads.

use std::{
    collections::{HashMap, HashSet},
    net::IpAddr,
    ops::Range,
};

use super::places::without_indices;
use crate::{ClientCounts, Event, Observed, event::is_accepted, history::client_of, policy};

/// The Core Rule Set recognises scanners with these rules.
const SCANNER_RULES: Range<u32> = 913_000..914_000;
/// A client that trips rules in more parameters than this is probing.
const PARTS_MAX: usize = 10;
/// An author has so many accepted writes with matches.
pub(super) const WRITES_MIN: usize = 3;

pub(super) type Client<'a> = (&'a str, IpAddr);

pub(super) struct Clients<'a> {
    authenticated: HashSet<Client<'a>>,
    scanners: HashSet<Client<'a>>,
}

impl<'a> Clients<'a> {
    pub fn of(observed: &'a Observed) -> Self {
        let mut counts = HashMap::<Client<'_>, ClientCounts>::new();
        for (service, address, at_node) in &observed.clients {
            *counts.entry((service, *address)).or_default() += *at_node;
        }

        let mut scanners = HashSet::new();
        let mut parts = HashMap::<_, HashSet<_>>::new();
        for event in &observed.events {
            let parts = parts.entry(client(event)).or_default();
            parts.extend(event.matches.iter().map(|found| outer_part(&found.variable)));
            if parts.len() > PARTS_MAX
                || event.matches.iter().any(|found| SCANNER_RULES.contains(&found.rule))
                || counts.get(&client(event)).is_none_or(mostly_fails)
            {
                scanners.insert(client(event));
            }
        }

        counts.retain(|_, counts| is_authenticated(counts));
        Self { authenticated: counts.into_keys().collect(), scanners }
    }

    pub fn is_authenticated(&self, event: &Event) -> bool {
        self.authenticated.contains(&client(event))
    }

    /// Why a request does not look like ordinary use.
    pub fn objection(&self, event: &Event) -> Option<&'static str> {
        // A request that only the set's lists have stopped shows no sign of an attack, so it needs no verdict of the origin.
        let is_only_policy = event.matches.iter().all(|found| policy::is_policy_rule(found.rule));
        if self.scanners.contains(&client(event)) {
            Some("the client behaves like a scanner")
        } else if policy::is_probing(&event.method) {
            Some("scanners try this method")
        } else if event.blocked && !is_only_policy {
            Some("blocked, so the origin's response is unknown")
        } else if !event.blocked && !is_accepted(event) {
            Some("the origin did not accept the request")
        } else if !event.has_session {
            Some("no cookie, credentials or page of the site is behind the request")
        } else {
            None
        }
    }
}

fn is_authenticated(counts: &ClientCounts) -> bool {
    counts.challenged > 0 && counts.authorized > 0
}

fn mostly_fails(counts: &ClientCounts) -> bool {
    let excused = if is_authenticated(counts) { counts.errors } else { 0 };
    counts.others.saturating_sub(excused) > counts.clean
}

/// A document in JSON, such as a notebook, is one part with all its members.
fn outer_part(variable: &str) -> String {
    let end = variable.match_indices('.').nth(1).filter(|_| variable.contains(":json."));
    without_indices(end.map_or(variable, |(at, _)| &variable[..at]))
}

/// The client that keeps writing, if there is just one. Of several, any may be an attacker.
pub(super) fn only_author<'a>(ordinary: impl Iterator<Item = &'a Event>) -> Option<IpAddr> {
    let mut writes = HashMap::<_, usize>::new();
    for event in ordinary.filter(|event| is_write(event)) {
        *writes.entry(client(event).1).or_default() += 1;
    }
    writes.retain(|_, count| *count >= WRITES_MIN);
    writes.keys().next().copied().filter(|_| writes.len() == 1)
}

pub(super) fn is_write(event: &Event) -> bool {
    matches!(&*event.method, "POST" | "PUT" | "PATCH")
}

pub(super) fn client(event: &Event) -> Client<'_> {
    (&event.service, client_of(event.client))
}
