//! Formats a node's responses as text.

mod analytics;
mod audit;
mod certificates;
mod check;
mod connectors;
mod dns;
mod doctor;
mod functions;
mod invites;
mod mesh;
mod plan;
mod purge;
mod push;
mod records;
mod requests;
mod routes;
mod rules;
mod services;
pub(super) mod settings;
pub mod table;
mod tokens;
mod visitors;
pub(super) mod waf;
mod why;

use std::fmt::Write;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;
use starling_api::status::{DiskStatus, MemoryStatus, ProblemReport, StatusReport};
use starling_portable::{
    output::{complain, print_line},
    text::{printable, size},
};

pub(super) use self::{
    analytics::{stats, top, usage},
    audit::audit,
    certificates::{certificate_set, certificates, pending_certificate},
    check::check,
    connectors::connectors,
    dns::dns_choice,
    doctor::diagnosis,
    functions::{function, function_change, functions},
    invites::{invite, invites},
    mesh::{order, peers, recovery, regions, ring},
    purge::{coverage, preview, receipt, receipts},
    push::{copies, release_receipt, released, releases},
    records::records,
    requests::requests,
    routes::{blackholes, drain, routes},
    rules::{list_change, list_entries, lists, rules},
    services::{applied, diff, history, service, service_set, services, staged, staged_list},
    tokens::{caller, cell, person, removal, team, token_change, tokens},
    visitors::{rum, steering},
    why::why,
};
pub use self::{
    plan::plan,
    rules::{explanation, rule_table},
};
use crate::items;

/// Prints `answer` as JSON, or formats it with `human`.
pub fn print<T: DeserializeOwned>(answer: &Value, json: bool, human: impl FnOnce(T) -> String) {
    if json {
        return print_line(format_args!("{answer:#}"));
    }
    for warning in items(&answer["warnings"]).filter_map(Value::as_str) {
        complain(format_args!("starling: warning: {warning}"));
    }
    print_line(read(answer, human).trim_end());
}

/// Prints `answer` as JSON, or else this text.
pub fn print_text(answer: &Value, json: bool, text: String) {
    print(answer, json, |IgnoredAny| text);
}

/// A response of another release that cannot be parsed is printed as JSON.
pub(super) fn read<T: DeserializeOwned>(answer: &Value, render: impl FnOnce(T) -> String) -> String {
    T::deserialize(answer).map_or_else(|_| format!("{answer:#}"), render)
}

pub(super) fn reloaded(answer: Value) -> String {
    let notes = items(&answer["notes"]).filter_map(Value::as_str);
    std::iter::once("reloaded").chain(notes).collect::<Vec<_>>().join("\n")
}

fn volume(disk: &DiskStatus) -> String {
    let mut line = format!("{}: {}", disk.path, disk.state);
    if disk.bytes_max > 0 {
        let _ = write!(line, ", {} of {}", size(disk.bytes), size(disk.bytes_max));
    }
    let _ = write!(line, ", {} written in a day", size(disk.written_bytes_day));
    for (kind, latency) in [("reads", disk.read_latency_us), ("writes", disk.write_latency_us)] {
        line.extend(latency.map(|micros| format!(", {kind} {:.2} ms", micros as f64 / 1e3)));
    }
    line
}

fn budget(memory: &MemoryStatus) -> String {
    let held = memory.leased_bytes.iter().filter(|(_, bytes)| **bytes > 0);
    let uses: Vec<_> = held.map(|(name, bytes)| format!("{name} {}", size(*bytes))).collect();
    let sum = memory.leased_bytes.values().sum();
    format!("budget  {} of {}: {}\n", size(sum), size(memory.budget_bytes), uses.join(", "))
}

pub(super) fn status(s: StatusReport) -> String {
    let state = match (s.draining, s.ready) {
        (true, _) => "draining",
        (false, true) => "ready",
        (false, false) => "starting",
    };
    let ratio = match s.cache.requests {
        0 => "no requests yet".to_owned(),
        all => format!(
            "{:.1} % hits of {all} requests at this node since its start",
            100.0 * s.cache.hits as f64 / all as f64
        ),
    };
    let mut text = format!(
        "{} ({}/{}) is {state}, {}{}, up {} s\n",
        s.node,
        s.region,
        s.pop,
        s.version,
        s.commit.as_ref().map_or_else(String::new, |commit| format!(" ({commit})")),
        s.uptime_ms / 1000
    );
    let _ = writeln!(text, "cache   {ratio}, {} errors, {} sent", s.cache.errors, size(s.cache.sent_bytes));
    let tier = |objects, bytes, max| format!("{objects} objects, {} of {}", size(bytes), size(max));
    let memory = tier(s.store.memory_objects, s.store.memory_bytes, s.store.memory_bytes_max);
    let disk = tier(s.store.disk_objects, s.store.disk_bytes, s.store.disk_bytes_max);
    let _ = writeln!(text, "memory  {memory}\ndisk    {disk}");
    for disk in &s.disks {
        let _ = writeln!(text, "volume  {}", volume(disk));
    }
    text.extend(s.memory.as_ref().map(budget));
    for (region, version) in &s.versions {
        let _ =
            writeln!(text, "purges  the log of region {region} is applied up to {}", mesh::entry(version));
    }
    if let Some(mesh) = &s.mesh {
        let _ = writeln!(text, "mesh    {}", mesh::line(mesh));
    }
    for line in mesh::path_lines(&s.paths) {
        let _ = writeln!(text, "path    {line}");
    }
    if let Some(group) = &s.group {
        for line in mesh::group(group, &s.added_shields) {
            let _ = writeln!(text, "region  {line}");
        }
        let _ = writeln!(text, "trust   {}", mesh::trust(&s));
    }
    if let Some(order) = &s.order {
        let _ = writeln!(text, "order   {}", mesh::order(order));
    }
    for ProblemReport { summary, text: detail, remedy, code, .. } in &s.diagnosis {
        let _ = writeln!(text, "problem {summary}: {remedy} [{code}]");
        if summary != detail {
            let _ = writeln!(text, "        {}", printable(detail));
        }
    }
    // An earlier release sends only these lines.
    if s.diagnosis.is_empty() {
        text.extend(s.problems.iter().map(|problem| format!("problem {problem}\n")));
    }
    for origin in &s.origins {
        let health = if origin.healthy { "healthy" } else { origin.reason.as_deref().unwrap_or("unhealthy") };
        let problem = origin.problem.as_ref().map_or_else(String::new, |problem| format!(" ({problem})"));
        let _ = writeln!(
            text,
            "origin  {} {}: {health}, {} under way{problem}",
            origin.service, origin.url, origin.in_flight
        );
    }
    text
}
