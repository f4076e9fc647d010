//! Finds the files of the manual. All paths start at the root of the repository.

use std::{collections::BTreeMap, fs, io, path::Path};

use pulldown_cmark::{Event, Options, Parser, Tag};

pub const SUMMARY: &str = "docs/SUMMARY.md";
const ASSETS: [&str; 2] = ["node/dashboard/dist/manual.css", "node/dashboard/dist/manual.js"];

pub struct Sources {
    pub files: BTreeMap<String, Source>,
}

pub enum Source {
    /// A page, or the listing of a directory.
    Markdown(String),
    Verbatim(Vec<u8>),
}

impl Sources {
    pub fn read(root: &Path) -> io::Result<Self> {
        let mut files = BTreeMap::new();
        let mut unread = Vec::from(ASSETS.map(str::to_owned));
        unread.push(SUMMARY.to_owned());
        while let Some(path) = unread.pop() {
            if files.contains_key(&path) {
                continue;
            }
            let file = root.join(&path);
            let source = Source::read(&file).map_err(|error| io::Error::other(format!("{path}: {error}")))?;
            if let Source::Markdown(text) = &source {
                let follows_links = path.starts_with("docs/") || file.is_dir();
                for event in parse(text) {
                    let target = match event {
                        Event::Start(Tag::Link { dest_url, .. }) if follows_links => {
                            resolve(&path, &dest_url)
                        }
                        Event::Start(Tag::Image { dest_url, .. }) => resolve(&path, &dest_url),
                        _ => None,
                    };
                    unread.extend(target.filter(|target| root.join(target).exists()));
                }
            }
            files.insert(path, source);
        }
        Ok(Self { files })
    }

    /// The path below `/manual/` at which a file is served, if the manual has it.
    pub fn url_of(&self, path: &str) -> Option<String> {
        let source = self.files.get(path)?;
        if path == "docs/README.md" {
            return Some("index.html".to_owned());
        }
        let own = path.strip_prefix("docs/").or(path.strip_prefix("node/dashboard/dist/"));
        let url = own.map_or_else(|| format!("sources/{path}"), str::to_owned);
        Some(match source {
            Source::Markdown(_) => format!("{}.html", url.trim_end_matches(".md")),
            Source::Verbatim(_) => url,
        })
    }
}

impl Source {
    fn read(file: &Path) -> io::Result<Self> {
        if file.is_dir() {
            listing(file).map(Self::Markdown)
        } else if file.extension().is_some_and(|extension| extension == "md") {
            fs::read_to_string(file).map(Self::Markdown)
        } else {
            fs::read(file).map(Self::Verbatim)
        }
    }
}

/// A page that links to the files of a directory. It omits hidden ones, since `.env` and its like may hold a builder's secrets.
fn listing(directory: &Path) -> io::Result<String> {
    let title = directory.file_name().unwrap_or_default().to_string_lossy();
    let mut lines = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.file_type()?.is_file() && !name.starts_with('.') {
            lines.push(format!("- [{name}]({title}/{name})\n"));
        }
    }
    lines.sort();
    Ok(format!("# {title}\n\n{}", lines.concat()))
}

pub fn parse(markdown: &str) -> Parser<'_> {
    Parser::new_ext(markdown, Options::ENABLE_TABLES)
}

/// The file to which a link of `page` leads, unless it stays within the page or leaves the repository.
pub fn resolve(page: &str, link: &str) -> Option<String> {
    let path = link.split('#').next()?;
    if path.is_empty() || path.contains(':') {
        return None;
    }
    let mut segments = Vec::from_iter(page.split('/'));
    segments.pop();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => {
                segments.pop()?;
            }
            name => segments.push(name),
        }
    }
    Some(segments.join("/"))
}
