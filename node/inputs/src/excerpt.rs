//! Takes one service out of a node's file, so that neither the other services nor the node's secrets are sent with it.

use std::collections::{BTreeMap, BTreeSet};

use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use crate::definition::name_of;

/// The tables at the top of a node's file that are no part of a service.
pub const SECTIONS: [&str; 26] = [
    "access",
    "acme",
    "admin",
    "alerts",
    "anycast",
    "buckets",
    "certificates",
    "dns",
    "flows",
    "functions",
    "geo",
    "limits",
    "lists",
    "log",
    "logs",
    "mail",
    "mesh",
    "metrics",
    "node",
    "prefetch",
    "purge_forward",
    "region",
    "relay",
    "requests",
    "store",
    "tracing",
];

/// All excerpts of a file may hold this many empty lines. Beyond that, a refusal counts the lines of the excerpt.
const EMPTY_LINES_MAX: usize = 8 << 20;

/// A file of `[[services]]`, cut at the headers of its tables.
pub struct Excerpts<'t> {
    text: &'t str,
    names: Vec<Option<String>>,
    /// In the order of the text.
    blocks: Vec<Block<'t>>,
    /// A header for each section.
    sections: Vec<&'t str>,
}

struct Block<'t> {
    owner: Owner,
    first_line: usize,
    text: &'t str,
}

#[derive(Clone, Copy, PartialEq)]
enum Owner {
    AllServices,
    Service(usize),
    Section(&'static str),
}

impl<'t> Excerpts<'t> {
    pub fn of(text: &'t str) -> Self {
        let root = DeTable::parse(text).map(Spanned::into_inner).unwrap_or_default();
        let services =
            root.get("services").and_then(|all| all.get_ref().as_array()).map_or(&[][..], |all| all);
        let names = Vec::from_iter(services.iter().map(|service| name_of(service).map(str::to_owned)));

        let mut starts = BTreeMap::from([(0, Owner::AllServices)]);
        for (key, value) in root.iter().filter(|(key, _)| key.get_ref() != "services") {
            let section = SECTIONS.into_iter().find(|section| section == key.get_ref());
            find_headers(text, value, section.map_or(Owner::AllServices, Owner::Section), &mut starts);
        }
        for (index, service) in services.iter().enumerate() {
            find_headers(text, service, Owner::Service(index), &mut starts);
        }

        let (mut blocks, mut sections, mut seen, mut first_line) =
            (Vec::new(), Vec::new(), BTreeSet::new(), 0);
        let ends = starts.keys().copied().skip(1).chain([text.len()]);
        for ((&start, &owner), end) in starts.iter().zip(ends) {
            let text = &text[start..end];
            if let Owner::Section(name) = owner
                && seen.insert(name)
            {
                sections.extend(text.lines().next());
            }
            blocks.push(Block { owner, first_line, text });
            first_line += text.matches('\n').count();
        }
        Self { text, names, blocks, sections }
    }

    /// The file without what the service does not need. Its lines keep their numbers, for the node's refusals.
    ///
    /// Headers stand for what is left out, so the node gives the warnings and stores the form that it would for the whole file.
    /// A text that is invalid, or in which the service is not clear, stays whole for the node to judge.
    pub fn service(&self, name: &str) -> String {
        let is_only = self.names.len() == 1;
        let is_meant = |index: &usize| is_only || self.names[*index].as_deref() == Some(name);
        let [own] = Vec::from_iter((0..self.names.len()).filter(is_meant))[..] else {
            return self.text.to_owned();
        };
        if !self.blocks.iter().any(|block| block.owner == Owner::Service(own)) {
            return self.text.to_owned();
        }

        let keeps_lines =
            self.blocks.last().is_none_or(|last| last.first_line * self.names.len() <= EMPTY_LINES_MAX);
        let (mut excerpt, mut line) = (String::new(), 0);
        for block in self
            .blocks
            .iter()
            .filter(|block| [Owner::AllServices, Owner::Service(own)].contains(&block.owner))
        {
            if keeps_lines {
                excerpt += &"\n".repeat(block.first_line - line);
                line = block.first_line + block.text.matches('\n').count();
            }
            excerpt += block.text;
        }
        for header in self.sections.iter().copied().chain((!is_only).then_some("[[services]]\nname = ''")) {
            excerpt.extend(["\n", header]);
        }
        excerpt
    }
}

/// Notes where the line of each header begins.
fn find_headers(text: &str, value: &Spanned<DeValue<'_>>, owner: Owner, starts: &mut BTreeMap<usize, Owner>) {
    let start = value.span().start;
    match value.get_ref() {
        DeValue::Array(items) => items.iter().for_each(|item| find_headers(text, item, owner, starts)),
        DeValue::Table(table) => {
            if text[start..].starts_with('[') {
                starts.insert(text[..start].trim_end_matches([' ', '\t']).len(), owner);
            }
            table.values().for_each(|inner| find_headers(text, inner, owner, starts));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::Excerpts;

    #[test]
    fn only_a_header_remains_of_what_a_service_does_not_need() {
        let file = "[[admin.tokens]]\ntoken = 'secret'\n[[services]]\nname = 'a'\nnote = '''\n[x]'''\n\
                    [[services]]\nname = 'b'\n[[rules]]\nttl = 0\n  [services.origin]\nsni = 'b'\n";
        let rest = "\n[[admin.tokens]]\n[[services]]\nname = ''";
        let excerpts = Excerpts::of(file);
        assert_eq!(
            excerpts.service("a"),
            format!("\n\n[[services]]\nname = 'a'\nnote = '''\n[x]'''\n\n\n[[rules]]\nttl = 0\n{rest}")
        );
        assert_eq!(
            excerpts.service("b"),
            format!(
                "\n\n\n\n\n\n[[services]]\nname = 'b'\n[[rules]]\nttl = 0\n  [services.origin]\nsni = 'b'\n{rest}"
            )
        );
    }

    #[test]
    fn a_text_stays_whole_if_it_has_nothing_else_or_the_service_is_not_clear() {
        for text in [
            "hosts = ['a']\n[prefetch]\n",
            "# The shop\n[[services]]\nhosts = ['a']\n[services.origin]\nsni = 'b'",
            "[[services]]\n[[services]]",
            "[[services]]\nname = 'a'\n[[services]]\nname = 'a'\n",
            "services = [{ name = 'a' }, { name = 'b' }]",
            "[node]\n[[services]]\nname = ",
        ] {
            assert_eq!(Excerpts::of(text).service("a"), text);
        }
    }

    #[test]
    fn the_excerpts_of_very_many_services_are_not_much_longer_than_their_file() {
        let file = String::from_iter(
            (0..5_000).map(|n| format!("[[services]]\nname = 's{n}'\nhosts = ['s{n}.test']\n")),
        );
        let excerpts = Excerpts::of(&file);
        let bytes: usize = (0..5_000).map(|n| excerpts.service(&format!("s{n}")).len()).sum();
        assert!(bytes < 2 * file.len(), "{bytes}");
    }
}
