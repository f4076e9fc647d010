//! Generates `docs/reference/configuration.md` from the declarations of the keys. The text above the marker is kept.

use starling_proto::settings::{Key, Shape};

use crate::config::{schema::SCHEMA, spelling};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/configuration.md");
const COMMAND: &str = "UPDATE_DOCS=1 cargo test --workspace --lib config::tests::reference";

#[test]
fn the_page_is_up_to_date() {
    let page = std::fs::read_to_string(PAGE).unwrap();
    let marker = format!("<!-- The rest of this page is generated: {COMMAND} -->");
    let (introduction, _) = page.split_once(&marker).expect("the page has the marker");
    let contents: Vec<String> = SCHEMA.keys("").iter().map(|table| link(&table.path)).collect();
    let mut blocks = vec![marker, format!("Sections: {}.", contents.join(", "))];
    let mut seen = Vec::new();
    for table in SCHEMA.keys("") {
        section(table, &mut blocks, &mut seen);
    }
    blocks.retain(|block| !block.is_empty());
    let generated = format!("{introduction}{}\n", blocks.join("\n\n"));
    if std::env::var_os("UPDATE_DOCS").is_some() {
        return std::fs::write(PAGE, generated).unwrap();
    }
    assert!(page == generated, "docs/reference/configuration.md is out of date; run `{COMMAND}`");
}

/// `seen` holds the earlier tables with their rows, so that the page does not repeat them.
fn section<'a>(table: &'a Key, blocks: &mut Vec<String>, seen: &mut Vec<(&'a Key, String)>) {
    let (tables, keys): (Vec<&Key>, Vec<&Key>) =
        SCHEMA.keys(&table.path).iter().partition(|key| matches!(key.shape, Shape::Table | Shape::Tables));
    let level = if table.path.contains('.') { "###" } else { "##" };
    let (open, close) = if table.shape == Shape::Tables { ("[[", "]]") } else { ("[", "]") };
    blocks.push(format!("{level} `{open}{}{close}`", table.path));
    let rows: String = keys.iter().copied().map(row).collect();
    if let Some((same, _)) = seen.iter().find(|(_, earlier)| *earlier == rows) {
        blocks.extend((same.doc != table.doc).then(|| prose(table.doc)));
        blocks.push(format!("The keys are those of {}.", link(&same.path)));
    } else {
        blocks.push(prose(table.doc));
        blocks.push(format!("| key | default | value | description |\n| --- | --- | --- | --- |{rows}"));
        blocks.extend(keys.iter().filter_map(|key| Some(prose(key.doc.split_once("\n\n")?.1))));
        seen.push((table, rows));
    }
    for table in tables {
        section(table, blocks, seen);
    }
}

fn row(key: &Key) -> String {
    let mut description = key.description().replace('|', "\\|");
    assert!(!description.is_empty(), "{} has no doc comment", key.path);
    if let Some(flag) = key.flag {
        let variable = flag.variable.map(|name| format!(" (`{name}`)")).unwrap_or_default();
        description = format!("{description} The flag is `--{}`{variable}.", flag.name);
    }
    let default = if key.default.is_empty() { "none" } else { &key.default };
    format!("\n| `{}` | {default} | {} | {description} |", spelling::name(key), key.values)
}

fn prose(doc: &str) -> String {
    doc.lines().map(str::trim).collect::<Vec<_>>().join("\n")
}

fn link(path: &str) -> String {
    format!("[`{path}`](#{})", path.replace('.', ""))
}
