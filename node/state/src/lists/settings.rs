//! The keys of `[[lists]]` and `[geo]`.

use std::{fmt, fs, path::PathBuf, time::SystemTime};

use starling_base::text;
use starling_proto::settings::Section;
use starling_rules::{
    geo::Geo,
    list,
    redirects::{self, Redirect},
};

use super::fetch::{REFRESH_MS_MIN, check_url};

starling_proto::settings! {
    /// What rules read beside the request.
    #[derive(Clone, Debug)]
    pub struct Settings {
        lists: Vec<ListSettings> = tables(),
        geo: GeoSettings = table(),
    }
    then Self::check;

    /// Rules read a [list](lists.md) as `$NAME`. The list has the entries below, and those that are added at
    /// run time.
    #[derive(Clone, Debug)]
    pub struct ListSettings {
        /// The name has letters, digits and `_`.
        name: String = text().try_map(|name| list::check_name(&name).map(|()| name)).required(),
        /// These are addresses, networks, AS numbers, countries, hosts or [redirects](redirects.md).
        entries: Vec<String> = text().try_map(|text| spell_entry(&text)).list(),
        /// More entries are read from this file, at each start and reload.
        file: Option<PathBuf> = file().optional(),
        /// One node fetches more entries from these URLs for the whole mesh.
        urls: Vec<String> = text().try_map(|url| check_url(&url).map(|_| url)).list(),
        /// The `urls` are fetched again at this interval.
        refresh_ms: u64 = millis(REFRESH_MS_MIN..).default("1h"),
    }
    then Self::check;

    /// The [places of clients](lists.md#countries-and-networks) come from MMDB files.
    #[derive(Clone, Debug)]
    pub struct GeoSettings {
        /// The node reads countries and AS numbers from these files, and reads them again when they change.
        files: Vec<PathBuf> = file().list(),
        opened: Opened = internal(Opened::default),
        /// The times of the files before they were read.
        modified: Vec<Option<SystemTime>> = internal(Vec::new),
    }
    then Self::check;
}

#[derive(Clone, Default)]
pub struct Opened(pub Geo);

impl Settings {
    /// What the files of lists have beside entries. It reads them again, since a released table has no place for that.
    #[doc(hidden)]
    pub fn notes(&self) -> Vec<String> {
        let note = |list: &ListSettings| {
            Some(format!("the file of the list {}: {}", list.name, list.read_file()?.ok()?.note()?))
        };
        self.lists.iter().filter_map(note).collect()
    }

    fn check(&mut self, root: &Section<'_>) {
        root.unique("lists", "name", self.lists.iter().map(|list| &list.name));
    }
}

impl ListSettings {
    fn check(&mut self, section: &Section<'_>) {
        let listed = self.read_file().and_then(|read| section.ok("file", read));
        self.entries.extend(listed.into_iter().flat_map(|listed| listed.entries));
        let lines = self.entries.iter().map(String::as_str).filter(|entry| redirects::is_entry(entry));
        section.ok("entries", redirects::check(&Vec::from_iter(lines)));
    }

    fn read_file(&self) -> Option<Result<list::Listed, String>> {
        self.file.as_ref().map(|file| text::read_configured(file).and_then(|text| read_entries(&text)))
    }
}

fn spell_entry(text: &str) -> Result<String, String> {
    if redirects::is_entry(text) { Ok(text.parse::<Redirect>()?.to_string()) } else { list::entry(text) }
}

fn read_entries(text: &str) -> Result<list::Listed, String> {
    if !redirects::is_table(text) {
        return list::read_despite_doubts(text);
    }
    let mut listed = list::Listed::default();
    listed.entries.extend(redirects::read(text)?.iter().map(Redirect::to_string));
    Ok(listed)
}

impl GeoSettings {
    fn check(&mut self, section: &Section<'_>) {
        self.modified = modified(&self.files);
        self.opened = Opened(section.ok("files", Geo::open(&self.files)).unwrap_or_default());
    }
}

pub(super) fn modified(files: &[PathBuf]) -> Vec<Option<SystemTime>> {
    files.iter().map(|file| fs::metadata(file).and_then(|file| file.modified()).ok()).collect()
}

impl fmt::Debug for Opened {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Opened")
    }
}
