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

/// `seen` holds the earlier tables. One with the same keys is only a row of the table around it.
fn section<'a>(table: &'a Key, blocks: &mut Vec<String>, seen: &mut Vec<&'a Key>) {
    let level = if table.path.contains('.') { "###" } else { "##" };
    let (open, close) = if table.shape == Shape::Tables { ("[[", "]]") } else { ("[", "]") };
    blocks.extend([format!("{level} `{open}{}{close}`", table.path), prose(table.doc)]);
    if twin(table, seen).is_some() {
        return;
    }
    seen.push(table);
    let (mut rows, mut inner_blocks) = (String::from_iter(values(table).map(row)), Vec::new());
    for inner in SCHEMA.keys(&table.path).iter().filter(|key| is_table(key)) {
        if let Some(same) = twin(inner, seen) {
            let description = if same.doc == inner.doc { String::new() } else { inner.description() };
            rows += &format!("\n| `{}` | like {} | {description} |", spelling::name(inner), link(&same.path));
        } else {
            section(inner, &mut inner_blocks, seen);
        }
    }
    blocks.push(format!("| key | **default**, values | description |\n| --- | --- | --- |{rows}"));
    blocks.extend(values(table).filter_map(|key| Some(prose(key.doc.split_once("\n\n")?.1))));
    blocks.extend(inner_blocks);
}

fn twin<'a>(table: &Key, seen: &[&'a Key]) -> Option<&'a Key> {
    seen.iter().copied().find(|earlier| values(earlier).map(row).eq(values(table).map(row)))
}

fn is_table(key: &Key) -> bool {
    matches!(key.shape, Shape::Table | Shape::Tables)
}

fn values(table: &Key) -> impl Iterator<Item = &Key> {
    SCHEMA.keys(&table.path).iter().filter(|key| !is_table(key))
}

fn row(key: &Key) -> String {
    let description = key.description().replace('|', "\\|");
    assert!(!description.is_empty(), "{} has no doc comment", key.path);
    let flag = key.flag.map(|flag| format!(", `--{}`", flag.name)).unwrap_or_default();
    let variable =
        key.flag.and_then(|flag| flag.variable).map(|name| format!(", `{name}`")).unwrap_or_default();
    let mut allowed = key.values.trim_start_matches("one of ");
    if key.default.starts_with('`') {
        // The default shows the type, so only bounds remain to be said.
        for kind in ["true or false", "text", "a name", "a time", "a size", "a whole number", "of ", "from "]
        {
            allowed = allowed.trim_start_matches(kind).trim_start();
        }
    }
    let value = match (&*key.default, allowed) {
        ("" | "none", _) => allowed.to_owned(),
        (default, "") => format!("**{default}**"),
        (default, _) => format!("**{default}**, {allowed}"),
    };
    format!("\n| `{}`{flag}{variable} | {value} | {description} |", spelling::name(key))
}

fn prose(doc: &str) -> String {
    doc.lines().map(str::trim).collect::<Vec<_>>().join("\n")
}

fn link(path: &str) -> String {
    format!("[`{path}`](#{})", path.replace('.', ""))
}
