//! Response documents.

use std::fmt::Display;

use axum::response::{IntoResponse, Response};
use http::{HeaderName, header};
use starling_base::access_log::timestamp;
use starling_bucket::File;

pub(super) const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";
const NAMESPACE: &str = " xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"";
pub(super) const CONTENT_TYPE: [(HeaderName, &str); 1] = [(header::CONTENT_TYPE, "application/xml")];

/// An element with its content so far.
pub(super) struct Xml {
    name: &'static str,
    content: String,
}

impl Xml {
    pub fn new(name: &'static str) -> Self {
        Self { name, content: String::new() }
    }

    pub fn text(self, name: &'static str, value: impl Display) -> Self {
        self.child(Self { name, content: quick_xml::escape::escape(value.to_string()).into_owned() })
    }

    pub fn optional(self, name: &'static str, value: Option<impl Display>) -> Self {
        value.into_iter().fold(self, |xml, value| xml.text(name, value))
    }

    pub fn child(mut self, Self { name, content }: Self) -> Self {
        self.content.extend(["<", name, ">", &content, "</", name, ">"]);
        self
    }

    pub fn children(self, children: impl IntoIterator<Item = Self>) -> Self {
        children.into_iter().fold(self, Self::child)
    }

    pub fn version(self, etag: &str, modified_ms: u64) -> Self {
        // Listings must agree with `Last-Modified`, which has whole seconds.
        self.text("LastModified", timestamp(modified_ms / 1000 * 1000)).text("ETag", quoted(etag))
    }

    pub fn file(self, file: &File) -> Self {
        self.version(&file.etag, file.modified_ms).text("Size", file.content.bytes)
    }

    pub fn into_root(self) -> String {
        let Self { name, content } = self;
        // Clients recognise an error only without the namespace.
        format!("<{name}{}>{content}</{name}>", if name == "Error" { "" } else { NAMESPACE })
    }
}

impl IntoResponse for Xml {
    fn into_response(self) -> Response {
        (CONTENT_TYPE, format!("{DECLARATION}{}", self.into_root())).into_response()
    }
}

pub(super) fn quoted(etag: &str) -> String {
    format!("\"{etag}\"")
}
