//! `--bucket`: files come from the service's bucket, which chooses them and their types by rules of its own.
//!
//! Each directive that has a part in nginx's choice is reported with the difference. Where the bucket would lose URLs, the
//! location is closed.

use super::{
    Fault, Importer, State,
    cache::Caching,
    content::rewriting,
    directives::is_among,
    locations::{Kind, Location},
    plan::{Plan, Target},
    syntax::Directive,
};

/// The candidates of `try_files` that a bucket tries too.
const TRIED: &str = "$uri $uri/ $uri.html $uri/index.html";
const LOOKUP: &str =
    "a bucket answers /a with the file a, a.html or a/index.html, so a refusal of /a.html covers /a";

/// The settings that a bucket ignores, and what it does instead.
const IGNORED: [(&str, &str); 9] = [
    ("index", "a bucket's only index is index.html"),
    (
        "default_type",
        "a file with an unknown ending is application/octet-stream, unless `_headers` gives it a type",
    ),
    ("types", "a bucket has its own types, unless `_headers` gives others"),
    ("charset charset_types", "a bucket adds charset=utf-8 to all text/* and to nothing else"),
    ("error_page", "a missing file gets the bucket's 404.html, and other errors get Starling's page"),
    ("autoindex", "a bucket lists no directory"),
    ("etag if_modified_since", "a bucket always sends an ETag, and never Last-Modified"),
    ("gzip_static brotli_static zstd_static", "a bucket needs the file that is not compressed"),
    ("disable_symlinks", "`starling push` follows symbolic links"),
];

/// What a site's verdict says of any bucket.
pub(super) const DIFFERENCES: [&str; 3] = [
    LOOKUP,
    "a bucket has its own types, ETag and 404 page, sends no Last-Modified, and lacks the files whose names begin with a dot",
    "a bucket adds CDN-Cache-Control, and `Cache-Control: public, max-age=0, must-revalidate` where nginx sends none",
];

/// The files that a bucket needs for a location.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Folder {
    /// The start of their paths.
    pub path: String,
    /// What takes the place of that start on nginx's disk.
    pub directory: String,
}

impl<'a> Importer<'a> {
    pub(super) fn bucket(&self, source: &'a Directive, mut state: State<'a>) -> Result<Plan<'a>, Fault<'a>> {
        if state.server.has_programs {
            return Err((source, "the files include programs".into()));
        }
        if let Some(line) = state.setting("sub_filter") {
            return Err((line, "the files of a bucket are not edited".into()));
        }
        if let Some(page) = state.replacing_page(404) {
            return Err((page, "a bucket answers 404 for a missing file".into()));
        }
        if source.is("try_files") {
            self.try_in_bucket(source, &state)?;
        }
        let folder = self.folder(source, &mut state)?;
        for (names, remark) in IGNORED {
            for line in names.split(' ').flat_map(|name| state.inherited(name)) {
                self.report.differs(line, remark);
            }
        }

        let mut keys = rewriting(&state, (!state.is_as_sent).then(|| state.uri.escaped()))
            .map_err(|doubt| (source, doubt))?;
        let is_rewritten = !keys.is_empty();
        keys.extend(self.response_headers(&mut state, Vec::new(), None, is_rewritten)?);
        Ok(Plan::last(source, keys, Target::Bucket(folder)).serving(&state, Caching::On(Vec::new())))
    }

    fn try_in_bucket(&self, line: &'a Directive, state: &State<'a>) -> Result<(), Fault<'a>> {
        // A last `=404` says what a bucket does anyway, and a constant file before it is the page for all other paths.
        let mut files: Vec<_> = line.arguments.iter().map(String::as_str).collect();
        files.pop_if(|last| *last == "=404");
        let page = files.pop_if(|last| last.starts_with('/'));
        let page = page.map(|page| page.split('?').next().unwrap_or(page).trim_end_matches("$is_args$args"));
        let other = files.iter().copied().find(|file| !is_among(file, TRIED));
        if let Some(file) = other.or(page.filter(|page| page.contains('$'))) {
            return Err((line, format!("a bucket does not try {file}").into()));
        }
        if !files.contains(&"$uri") {
            return Err((line, "a bucket would serve $uri too".into()));
        }
        let beyond = self.report.muted(|| self.divert(line, state.clone()));
        if !beyond.rules.iter().all(|rule| matches!(rule.target, Target::Bucket(_) | Target::Nowhere)) {
            return Err((line, "a node has no files to try".into()));
        }

        let start = state.uri.start();
        let advice = page
            .map(|page| format!("; for other paths its `_redirects` needs the line `{start}* {page} 200`"));
        self.report.differs(line, &format!("{LOOKUP}{}", advice.unwrap_or_default()));
        Ok(())
    }

    fn folder(&self, source: &'a Directive, state: &mut State<'a>) -> Result<Folder, Fault<'a>> {
        let found = state
            .levels
            .iter()
            .rev()
            .find_map(|&block| Some((block, block.one("alias").or(block.one("root"))?)));
        let (block, line) = found.ok_or((source, "it has no root".into()))?;
        let directory = self.value(line.argument(0), state);
        let directory = directory.text().ok_or((line, "its directory depends on the request".into()))?;
        let path = match Location::of(block) {
            Location { kind: Kind::Exact | Kind::Preferred | Kind::Prefix, text, .. }
                if block.is("location") =>
            {
                text
            }
            _ if line.is("alias") => return Err((line, "a bucket has each file under one path".into())),
            _ => "/",
        };
        let directory = if line.is("alias") {
            directory.to_owned()
        } else {
            [directory.trim_end_matches('/'), path].concat()
        };
        self.report.differs(line, &format!("the bucket needs {directory} as {path}"));
        Ok(Folder { path: path.to_owned(), directory })
    }
}

impl Folder {
    /// Whether a bucket with this folder has the other one too.
    pub fn includes(&self, other: &Self) -> bool {
        other
            .path
            .strip_prefix(&self.path)
            .is_some_and(|rest| other.directory == [&self.directory, rest].concat())
    }
}
