//! The keys of `error_pages`.

use std::path::PathBuf;

use starling_base::text;
use starling_proto::settings::Section;

const BYTES_MAX: usize = 256 << 10;

starling_proto::settings! {
    /// An error page replaces the text of the node's own errors. The first page that lists the error's status
    /// applies. The node fills in `{status}`, `{title}` (such as "Bad Gateway"), `{reason}` (the `detail` of
    /// `Cache-Status`) and `{request_id}`.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ErrorPage {
        /// The page is for these statuses.
        statuses: Vec<u16> = number(400..=599).list().shown("500, 502, 503, 504"),
        /// This is the page, of at most 256 KiB.
        html: String = text().computed("none", String::new),
        /// The page is read from this file instead, at each start and reload.
        file: Option<PathBuf> = file().optional(),
        /// The page also replaces the origin's responses with these statuses.
        replace_origin: bool = boolean().default(false),
    }
    then Self::check;
}

impl ErrorPage {
    fn check(&mut self, section: &Section<'_>) {
        let has_one = section.is_set("html") != section.is_set("file");
        section.ensure(has_one, "html", "a page has exactly one of `html` and `file`");
        match &self.file {
            Some(_) if !section.allows_files() => {
                section
                    .problem("file", "a service of the whole mesh names no files: put the page into `html`");
            }
            Some(file) => match text::read_configured(file) {
                Ok(html) => self.html = html,
                Err(why) => section.problem("file", why),
            },
            None => {}
        }
        let key = if self.file.is_some() { "file" } else { "html" };
        section.ensure(self.html.len() <= BYTES_MAX, key, "the page is larger than 256 KiB");
    }

    #[doc(hidden)]
    pub fn is_for(&self, status: u16) -> bool {
        if self.statuses.is_empty() {
            matches!(status, 500 | 502..=504)
        } else {
            self.statuses.contains(&status)
        }
    }
}
