//! Takes the `[[lists]]` of redirects out of a file of services, since the mesh stores them apart.

use std::{ops::Range, path::Path};

use serde::Serialize;
use starling_inputs::{definition::replaced, redirects};
use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use crate::tables;

/// The whole content of a list, as the API takes it.
#[derive(Serialize)]
pub(crate) struct RedirectList {
    #[serde(skip)]
    pub name: String,
    add: Vec<String>,
    table: String,
    replace: bool,
}

/// Returns the text without those lists, and the lists. A list's `file` is relative to the folder of `path`.
pub(crate) fn split_off(text: String, path: &Path) -> Result<(String, Vec<RedirectList>), String> {
    if !text.contains("lists") {
        return Ok((text, Vec::new()));
    }
    let root = match DeTable::parse(&text) {
        Ok(root) => root.into_inner(),
        // The node would name only the length of a text with a long list.
        Err(error) if text.contains("[[lists]]") => return Err(format!("not TOML: {error}")),
        Err(_) => return Ok((text.clone(), Vec::new())),
    };
    let services = items(root.get("services")).iter().map(|service| service.get_ref().get("rules"));
    let rules = services.chain([root.get("rules")]).flat_map(items);
    let named = Vec::from_iter(rules.filter_map(|rule| text_at(rule.get_ref(), "redirect_list")));

    let mut lists = Vec::new();
    let mut spans = Vec::new();
    let written = items(root.get("lists"));
    for list in written {
        let Some(name) = text_at(list.get_ref(), "name") else { continue };
        let file = text_at(list.get_ref(), "file").map(|file| path.with_file_name("").join(file));
        let table = file.map(|file| tables::read(&file, tables::BYTES_MAX)).transpose();
        let first = items(list.get_ref().get("entries")).first().and_then(|entry| entry.get_ref().as_str());
        let has_table = matches!(&table, Ok(Some(table)) if redirects::is_table(table));
        if named.contains(&name) || first.is_some_and(redirects::is_entry) || has_table {
            let table = table.map_err(|error| format!("list {name}: {error:#}"))?.unwrap_or_default();
            let add = entries_of(list.get_ref()).map_err(|why| format!("list {name}: {why}"))?;
            lists.push(RedirectList { name: name.to_owned(), add, table, replace: true });
            spans.push(span_of(list, &text));
        }
    }

    // Of `lists = [{ … }]`, the key would be left over.
    if let Some((key, value)) = root.get_key_value("lists")
        && key.span().end < value.span().start
        && lists.len() == written.len()
    {
        spans.clear();
        spans.push(key.span().start..value.span().end);
    }
    Ok((replaced(&text, spans.into_iter().map(|span| (span, String::new())).collect()), lists))
}

fn entries_of(list: &DeValue<'_>) -> Result<Vec<String>, String> {
    let mut keys = list.as_table().into_iter().flat_map(|table| table.keys());
    if let Some(key) = keys.find(|key| !["name", "entries", "file"].contains(&&**key.get_ref())) {
        return Err(format!("a list of redirects takes `name`, `entries` and `file`, and not `{key}`"));
    }
    let texts = items(list.get("entries")).iter().map(|entry| entry.get_ref().as_str().map(str::to_owned));
    texts.collect::<Option<_>>().ok_or_else(|| "each entry is a text such as \"/old /new 301\"".to_owned())
}

/// A table from its header to its last value, with the comma that follows an inline table.
fn span_of(list: &Spanned<DeValue<'_>>, text: &str) -> Range<usize> {
    let values = list.get_ref().as_table().into_iter().flat_map(|table| table.values());
    let end = values.map(|value| value.span().end).fold(list.span().end, usize::max);
    let rest = text[end..].trim_start().strip_prefix(',').unwrap_or(&text[end..]);
    list.span().start..text.len() - rest.len()
}

/// A single value stands for a list of one.
fn items<'a, 't>(value: Option<&'a Spanned<DeValue<'t>>>) -> &'a [Spanned<DeValue<'t>>] {
    let Some(value) = value else { return &[] };
    value.get_ref().as_array().map_or(std::slice::from_ref(value), |items| items)
}

fn text_at<'a>(table: &'a DeValue<'_>, key: &str) -> Option<&'a str> {
    table.get(key)?.get_ref().as_str()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lists_of_redirects_leave_the_text() {
        for (text, rest) in [
            ("a = 1\n[[lists]]\nname = 'm'\nentries = ['/a /b']\n[b]", "a = 1\n\n[b]"),
            ("lists = [{ name = 'm', entries = '/a /b' }]\na = 1", "\na = 1"),
            ("lists = [{ name = 'm', entries = '/a /b' }, { name = 'ips' }]", "lists = [ { name = 'ips' }]"),
            (
                "rules = [{ redirect_list = 'm' }]\n[[lists]]\nname = 'm'",
                "rules = [{ redirect_list = 'm' }]\n",
            ),
        ] {
            let (found, lists) = split_off(text.to_owned(), Path::new("a.toml")).unwrap();
            assert_eq!((&*found, lists.len(), &*lists[0].name), (rest, 1, "m"));
        }
    }
}
