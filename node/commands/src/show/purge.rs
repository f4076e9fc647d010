//! Formats receipts and previews.

use serde_json::Value;
use starling_api::{
    preview::{NodePreview, PurgePreview},
    purge::{ForwardState, Forwarded, PopApplied, PurgeBody, PurgeReceipt, ReceiptList, ReceiptReport},
};
use starling_portable::text::{printable, size};

use super::{
    read,
    table::{Left, Right, table},
};

/// The receipt of a larger mesh has a row for each PoP.
const NODE_ROWS_MAX: usize = 40;

/// One purge: every node on a line, those that have not applied it last.
pub(crate) fn receipt(ReceiptReport { receipt, lagging, pops }: ReceiptReport) -> String {
    let Some(id) = &receipt.id else {
        return "accepted: the node continues with the purge, which may still fail".to_owned();
    };
    let mut text = format!("purged {id}");
    if let Some(at) = &receipt.committed_at {
        text.push_str(&format!(", committed at {at}"));
    }
    if !nodes(&receipt).is_empty() {
        text.push_str(&format!(", applied by {}", nodes(&receipt)));
    }
    text.push_str(if receipt.fenced { ", fenced\n" } else { "\n" });
    let applied = receipt.applied.iter().map(|at| [at.node.clone(), format!("{} ms", at.after_ms)]);
    let missing = receipt.missing.iter().map(|node| [node.clone(), "not yet".to_owned()]);
    let state = |node: &String| if lagging.contains(node) { "lagging" } else { "dead" };
    let dead = receipt.dead.iter().map(|node| [node.clone(), state(node).to_owned()]);
    let rows: Vec<_> = applied.chain(missing).chain(dead).collect();
    if rows.len() > NODE_ROWS_MAX && !pops.is_empty() {
        text.push_str(&by_pop(&pops));
    } else if !rows.is_empty() {
        text.push_str(&table([Left("NODE"), Right("APPLIED AFTER")], rows));
    }
    let row = |cdn: &Forwarded| {
        [cdn.name.clone(), format!("{:?}", cdn.state).to_lowercase(), cdn.error.clone().unwrap_or_default()]
    };
    if !receipt.cdns.is_empty() {
        text.push_str(&table([Left("CDN"), Left("STATE"), Left("")], receipt.cdns.iter().map(row)));
    }
    text
}

fn by_pop(pops: &[PopApplied]) -> String {
    let row = |pop: &PopApplied| {
        let nodes = pop.applied + pop.missing.len() + pop.dead.len();
        [
            format!("{}/{}", pop.region, pop.pop),
            format!("{} of {nodes}", pop.applied),
            pop.after_ms.map_or_else(|| "-".to_owned(), |ms| format!("{ms} ms")),
            pop.missing.join(", "),
            pop.dead.join(", "),
        ]
    };
    table(
        [Left("POP"), Right("APPLIED"), Right("AFTER"), Left("NOT YET"), Left("DEAD OR LAGGING")],
        pops.iter().map(row),
    )
}

/// What a purge covers: `covers: the URL example.org/a, the tag news`.
pub(crate) fn coverage(purge: &PurgeBody) -> String {
    const SHOWN_MAX: usize = 5;
    let mut all = Vec::new();
    if purge.all {
        all.push(format!("all of {}", purge.service.as_deref().unwrap_or("the service")));
    }
    all.extend(purge.hosts.iter().map(|host| format!("the host {host}")));
    all.extend(purge.prefixes.iter().map(|prefix| format!("the prefix {prefix}")));
    all.extend(purge.tags.iter().map(|tag| format!("the tag {tag}")));
    all.extend(purge.urls.iter().map(|url| covered_by_url(url)));

    if all.len() > SHOWN_MAX {
        let more = all.split_off(SHOWN_MAX).len();
        all.push(format!("and {more} more"));
    }
    printable(&format!("covers: {}{}", all.join(", "), if purge.soft { " (soft)" } else { "" }))
}

fn covered_by_url(url: &str) -> String {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    if let Some(prefix) = url.strip_suffix('*').filter(|prefix| !prefix.contains('?')) {
        format!("the prefix {prefix}")
    } else if rest.contains(['/', '?']) {
        format!("the URL {url}")
    } else {
        format!("only the home page {url}/ (`--host {rest}` purges all of its pages)")
    }
}

/// The last purges, one line each.
pub(crate) fn receipts(answer: Value) -> String {
    read(&answer, |report: ReceiptList| {
        if report.purges.is_empty() {
            return "there are no recent purges".to_owned();
        }
        let none = || "-".to_owned();
        let row = |(index, receipt): (usize, &PurgeReceipt)| {
            let cdns = receipt.cdns.iter().filter(|cdn| cdn.state != ForwardState::Accepted);
            let cdns: Vec<_> = cdns.map(|cdn| cdn.name.clone()).collect();
            [
                receipt.id.clone().unwrap_or_else(none),
                receipt.committed_at.clone().unwrap_or_else(none),
                Some(nodes(receipt)).filter(|nodes| !nodes.is_empty()).unwrap_or_else(none),
                if receipt.fenced { "yes".to_owned() } else { none() },
                Some([&receipt.missing[..], &receipt.dead, &cdns].concat().join(", "))
                    .filter(|missing| !missing.is_empty())
                    .unwrap_or_else(none),
                selectors(&answer["purges"][index]).unwrap_or_else(none),
            ]
        };
        let columns = ["ID", "COMMITTED", "APPLIED", "FENCED", "MISSING", "PURGED"].map(Left);
        table(columns, report.purges.iter().map(|purge| &purge.receipt).enumerate().map(row))
    })
}

pub(crate) fn preview(preview: PurgePreview) -> String {
    let PurgePreview { service, objects, copies, origin, .. } = &preview;
    let about = if preview.estimated { "about " } else { "" };
    let (verb, fetched) =
        if preview.soft { ("mark as stale", "if all have changed") } else { ("remove", "in all") };
    let counted =
        |count: u64, one: &str, many: &str| format!("{count} {}", if count == 1 { one } else { many });
    let mut text = format!(
        "dry run: the purge would {verb} {about}{} of {service}: {} with {}\n",
        counted(*objects, "object", "objects"),
        counted(*copies, "copy", "copies"),
        size(preview.bytes)
    );
    if origin.requests > 0 {
        text += &format!(
            "origin:  up to {about}{}, with {} {fetched}\n         it gets {:.1} requests/s now, and at most {:.1}/s until the cache has refilled\n",
            counted(origin.requests, "request", "requests"),
            size(origin.bytes),
            origin.requests_per_second_now,
            origin.requests_per_second_now + origin.hits_per_second_now
        );
    }
    let least = preview.nodes.iter().map(|node| node.share_read).fold(1.0, f64::min);
    if least < 1.0 {
        let unseen = (3.0 / least).ceil();
        text +=
            &format!("this is an estimate from a sample, which may miss up to {unseen} objects at a node\n");
    }
    text.extend(preview.missing.iter().map(|one| format!("{} is not counted: {}\n", one.node, one.reason)));
    let row = |node: &NodePreview| {
        let read = format!("{:.*} %", usize::from(node.share_read < 0.1), 100.0 * node.share_read);
        [node.node.clone(), node.copies.to_string(), size(node.bytes), read]
    };
    let columns = [Left("NODE"), Right("COPIES"), Right("SIZE"), Right("CACHE READ")];
    text + "\n" + &table(columns, preview.nodes.iter().map(row))
}

/// `shop: tag news, and 2 more (soft)`
fn selectors(purge: &Value) -> Option<String> {
    let mut text = format!("{}: {}", purge["service"].as_str()?, purge["selectors"][0].as_str()?);
    if let Some(count @ 2..) = purge["selector_count"].as_u64() {
        text.push_str(&format!(", and {} more", count - 1));
    }
    if purge["soft"] == true {
        text.push_str(" (soft)");
    }
    Some(printable(&text))
}

/// `8 of 9 nodes`; empty when no node is known to be asked.
fn nodes(receipt: &PurgeReceipt) -> String {
    match receipt.applied.len() + receipt.missing.len() + receipt.dead.len() {
        0 => String::new(),
        1 => format!("{} of 1 node", receipt.applied.len()),
        all => format!("{} of {all} nodes", receipt.applied.len()),
    }
}
