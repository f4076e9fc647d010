//! The lists of redirects that an import prints behind its services.

use std::collections::HashSet;

use starling_rules::{rate::mix, redirects::Redirect};

use crate::CheckRedirects;

/// The name of a list has room for so much of a host.
const HOST_BYTES_MAX: usize = 34;

pub(crate) struct RedirectLists {
    lists: Vec<List>,
    check: CheckRedirects,
    /// Why a mesh has no room for them.
    pub refusal: Option<String>,
}

pub struct List {
    pub name: String,
    pub redirects: Vec<Redirect>,
    host: String,
}

impl RedirectLists {
    pub fn new(check: CheckRedirects) -> Self {
        Self { lists: Vec::new(), check, refusal: None }
    }

    /// Returns the name of a list with these redirects. Of several with one source, it has the first.
    pub fn add<'a>(&mut self, host: &str, redirects: impl Iterator<Item = &'a Redirect>) -> String {
        let mut sources = HashSet::new();
        let distinct = redirects.filter(|redirect| sources.insert(redirect.source()));
        let redirects: Vec<_> = distinct.cloned().collect();
        if let Some(known) = self.lists.iter().find(|list| list.redirects == redirects) {
            return known.name.clone();
        }

        let host = as_name(host);
        let name = match self.lists.iter().filter(|list| list.host == host).count() {
            0 => format!("{host}_redirects"),
            earlier => format!("{host}_redirects_{}", earlier + 1),
        };
        self.lists.push(List { name: name.clone(), redirects, host });
        self.refusal = (self.check)(&self.lists).err();
        name
    }

    pub fn has(&self, name: &str) -> bool {
        self.lists.iter().any(|list| list.name == name)
    }

    pub fn toml(&self) -> String {
        let mut text = String::new();
        for List { name, redirects, .. } in &self.lists {
            text += &format!("\n[[lists]]\nname = \"{name}\"\nentries = [\n");
            // The line of a redirect has no character that TOML escapes.
            for redirect in redirects {
                text.extend(["    \"", redirect.line(), "\",\n"]);
            }
            text += "]\n";
        }
        text
    }
}

/// All services of a mesh share the names of lists, so the imports of two hosts must not choose the same one.
fn as_name(host: &str) -> String {
    let name = host.replace('-', "__").replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    if name.len() <= HOST_BYTES_MAX {
        return name;
    }
    format!("{}_{:08x}", &name[..HOST_BYTES_MAX - 9], mix(0, host.as_bytes()) >> 32)
}
