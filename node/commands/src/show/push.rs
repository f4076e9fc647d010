//! Formats releases and their receipts.

use serde_json::Value;
use starling_api::buckets::{Changes, Copies, Receipt, Released, Summary};
use starling_portable::text::size;

use super::{
    read,
    table::{Left, Right, table},
};

/// A dry run also lists every path that would change.
pub(crate) fn released(answer: Value) -> String {
    read(&answer, |Released { changes: Changes { added, changed, removed }, receipt }| {
        let bytes = size(answer["upload_bytes"].as_u64().unwrap_or_default());
        let counts = format!(
            "{} files: {} added, {} changed, {} removed",
            answer["files"],
            added.len(),
            changed.len(),
            removed.len()
        );
        if let Some(receipt) = receipt {
            return format!("{counts}; {bytes} uploaded\n{}", release_receipt(receipt));
        }
        let marked = [('+', added), ('~', changed), ('-', removed)];
        let paths =
            marked.iter().flat_map(|(mark, paths)| paths.iter().map(move |path| format!("{mark} {path}\n")));
        format!("{}dry run of {counts}; {bytes} to upload", paths.collect::<String>())
    })
}

pub(crate) fn releases(Summary { releases, .. }: Summary) -> String {
    if releases.is_empty() {
        return "the bucket has no releases".to_owned();
    }
    let rows = releases.into_iter().map(|release| {
        let state = if release.current { "current" } else { "" }.to_owned();
        let [number, files] = [release.release, release.files].map(|count| count.to_string());
        [number, state, release.created_at, files, size(release.bytes), release.message]
    });
    let columns =
        [Right("RELEASE"), Left(""), Left("CREATED"), Right("FILES"), Right("SIZE"), Left("MESSAGE")];
    table(columns, rows)
}

pub(crate) fn copies(Copies { copies, blocks, under_replicated, lost }: Copies) -> String {
    format!("{blocks} blocks: {under_replicated} with fewer copies than {copies}, {lost} on no live node")
}

pub(crate) fn release_receipt(receipt: Receipt) -> String {
    let Receipt { id, release, copies, pops, applied, missing, .. } = &receipt;
    let nodes = applied.len() + missing.len();
    let mut text = format!("release {release} is live on {} of {nodes} nodes ({id})\n", applied.len());
    if !missing.is_empty() {
        text += &format!("not yet on: {}\n", missing.join(", "));
    }
    if *copies > 0 {
        let copies = format!("{copies} {}", if *copies == 1 { "copy" } else { "copies" });
        text += &format!(
            "every block has {copies} on disk, in {pops} {}\n",
            if *pops == 1 { "PoP" } else { "PoPs" }
        );
        let rows = receipt.stored_on.into_iter().map(|at| [at.node, at.pop, size(at.bytes)]);
        text += &table([Left("NODE"), Left("POP"), Right("STORED")], rows);
    }
    text
}
