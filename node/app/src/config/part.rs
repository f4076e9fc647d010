//! Texts that are less than a node's file, such as the examples of the manual.

use starling_proto::settings::{Content, Value};

use super::{
    document::Document,
    overrides::{find, set},
};

/// What a text holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Form {
    File,
    Service,
    /// Tables such as `[[services.rules]]`, without their service.
    PartOfService,
    /// Sections of a node's file, without a service, a data directory or listeners for clients.
    Sections,
}

impl Form {
    pub fn of(text: &str) -> Self {
        Document::parse("", text, "").map_or(Self::File, |document| document.form())
    }
}

impl Document<'_> {
    pub fn form(&self) -> Form {
        let has = |path: &str| find(&self.root, path).is_some();
        let is_empty = matches!(&self.root.content, Content::Table(entries) if entries.is_empty());
        let is_of_node = ["node.data", "node.http", "node.https", "node.mesh"].into_iter().any(has);
        let is_whole = has("services.hosts") || has("services.origins");
        match find(&self.root, "services") {
            _ if self.is_rearranged && is_whole => Form::Service,
            _ if is_of_node || is_empty => Form::File,
            None => Form::Sections,
            Some(service) if service.is_table() && !is_whole => Form::PartOfService,
            Some(_) => Form::File,
        }
    }

    /// Adds what a part needs to be read.
    pub fn add_service(&mut self, host: &str) {
        let waf = find(&self.root, "services.waf").map(|_| ("waf.rules", "crs"));
        for (key, text) in [("name", "default"), ("hosts", host), ("origins", "http://origin.invalid")]
            .into_iter()
            .chain(waf)
        {
            self.supply(&format!("services.{key}"), text);
        }
    }

    pub fn supply(&mut self, path: &str, text: &str) {
        if find(&self.root, path).is_none() {
            let value = Value { content: Content::Text(text.to_owned()), source: self.root.source.clone() };
            set(&mut self.root, path, value);
        }
    }
}
